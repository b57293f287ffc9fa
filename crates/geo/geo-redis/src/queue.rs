//! Commands that wait to run, with their arguments in one buffer.

use core::ops::Index;

use resp::Request;

use crate::commands::{Command, Kind};

/// The capacity of each buffer that an idle connection keeps.
const BYTES_KEPT: usize = 64 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Entry {
    Command(Command),
    /// Its only argument is an encoded reply.
    Reply,
    /// This many entries follow, and are one transaction with one reply.
    Exec(usize),
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    bytes: Vec<u8>,
    /// The end of each argument in `bytes`.
    ends: Vec<usize>,
    /// Each entry, and the end of its arguments in `ends`.
    entries: Vec<(Entry, usize)>,
    pub(crate) has_writes: bool,
    pub(crate) has_scripts: bool,
}

/// The arguments of a command, without its name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'a> {
    bytes: &'a [u8],
    start: usize,
    ends: &'a [usize],
}

impl Queue {
    #[inline]
    pub(crate) fn push<'a>(&mut self, entry: Entry, arguments: impl IntoIterator<Item = &'a [u8]>) {
        for argument in arguments {
            self.bytes.extend_from_slice(argument);
            self.ends.push(self.bytes.len());
        }
        self.entries.push((entry, self.ends.len()));
        if let Entry::Command(command) = entry {
            self.has_writes |= command.may_write();
            self.has_scripts |= matches!(command.kind(), Kind::Script(..));
        }
    }

    #[inline]
    pub(crate) fn push_request(&mut self, command: Command, request: &Request<'_>) {
        self.push(Entry::Command(command), request.iter().skip(1));
    }

    #[inline]
    pub(crate) fn get(&self, at: usize) -> (Entry, Arguments<'_>) {
        let first = at.checked_sub(1).map_or(0, |before| self.entries[before].1);
        let (entry, end) = self.entries[at];
        let start = first.checked_sub(1).map_or(0, |before| self.ends[before]);
        (entry, Arguments { bytes: &self.bytes, start, ends: &self.ends[first..end] })
    }

    pub(crate) const fn len(&self) -> usize {
        self.entries.len()
    }

    /// The memory that it needs.
    pub(crate) const fn bytes(&self) -> usize {
        let entries = self.entries.len() * size_of::<(Entry, usize)>();
        self.bytes.len() + self.ends.len() * size_of::<usize>() + entries
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
        self.entries.clear();
        self.bytes.shrink_to(BYTES_KEPT);
        self.ends.shrink_to(BYTES_KEPT / size_of::<usize>());
        self.entries.shrink_to(BYTES_KEPT / size_of::<usize>());
        (self.has_writes, self.has_scripts) = (false, false);
    }
}

impl<'a> Arguments<'a> {
    pub(crate) const fn len(self) -> usize {
        self.ends.len()
    }

    pub(crate) fn get(self, at: usize) -> Option<&'a [u8]> {
        let end = *self.ends.get(at)?;
        let start = at.checked_sub(1).map_or(self.start, |it| self.ends[it]);
        Some(&self.bytes[start..end])
    }

    /// The arguments from this index on.
    pub(crate) fn rest(self, first: usize) -> impl Iterator<Item = &'a [u8]> {
        (first..self.len()).filter_map(move |at| self.get(at))
    }
}

impl Index<usize> for Arguments<'_> {
    type Output = [u8];

    fn index(&self, at: usize) -> &[u8] {
        self.get(at).expect("the arity was checked")
    }
}
