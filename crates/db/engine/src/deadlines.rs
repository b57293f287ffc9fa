//! The deadlines of records, in order, in memory that does not grow with their number.
//!
//! They are the index on disk, overridden by the changes that a checkpoint is writing, overridden by
//! those since its cut. The *window* caches the earliest ones. It is refilled in the background, and
//! by a sweep that reaches its end, so records expire at the same log position on every replica.

mod rebuild;

use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use self::rebuild::Rebuild;
use crate::disk::{Deadline, Disk};
use crate::error::EngineError;
use crate::pool::discard;

/// A deadline's memory besides its key: its share of a B-tree node, and the allocator's rounding.
const OVERHEAD_BYTES: u64 = 64;

/// The deadlines that are read at once: about half a millisecond.
const CHUNK_BYTES: u64 = 128 << 10;
const WINDOW_BYTES_MAX: u64 = 2 * CHUNK_BYTES;

/// A sweep reads the index only this far ahead. The next live entry may lie behind millions of
/// deleted ones, which the LSM skips one by one.
const LOOKAHEAD_MS: u64 = 1_000;

/// The deadlines of a store.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    count: u64,
    /// Exactly the deadlines below `horizon`; all of them if that is `None`.
    window: BTreeSet<Deadline>,
    window_bytes: u64,
    horizon: Option<Deadline>,
    changes: Changes,
    /// The changes before the last cut, until a checkpoint has written them.
    unwritten: Option<Arc<Changes>>,
    /// Everything was cleared since the index was written.
    is_index_obsolete: bool,
}

/// Deadlines to add to the index (`true`) or to delete from it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Changes {
    entries: BTreeMap<Deadline, bool>,
    bytes: u64,
}

/// The entries of the index in a range.
#[derive(Debug)]
pub(crate) struct Chunk {
    from: Deadline,
    deadlines: Vec<Deadline>,
    end: Option<Deadline>,
}

impl Deadlines {
    /// `count` deadlines that are only in the index, none of them before `earliest_ms`.
    pub(crate) fn unread(count: u64, earliest_ms: u64) -> Self {
        let horizon = (count > 0).then(|| (earliest_ms, Box::default()));
        Self { count, horizon, ..Self::default() }
    }

    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    /// The memory of the changes since the last cut.
    pub(crate) const fn dirty_bytes(&self) -> u64 {
        self.changes.bytes
    }

    /// The memory of all changes that are not on disk.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.layers().map(|layer| layer.bytes).sum()
    }

    /// A lower bound on all deadlines, which is exact unless the window is empty.
    pub(crate) fn earliest_ms(&self) -> Option<u64> {
        self.window.first().or(self.horizon.as_ref()).map(|(deadline_ms, _)| *deadline_ms)
    }

    /// The first deadline if it is due. Reads as much of the index as it takes to know that.
    pub(crate) fn first_due(
        &mut self,
        now_ms: u64,
        disk: &Disk,
    ) -> Result<Option<&Deadline>, EngineError> {
        while self.window.is_empty()
            && let Some(from) = self.horizon.as_ref().filter(|it| it.0 <= now_ms)
        {
            let chunk = Chunk::read(disk, from.clone(), now_ms.checked_add(LOOKAHEAD_MS))?;
            self.add(chunk, disk)?;
        }
        Ok(self.window.first().filter(|first| first.0 <= now_ms))
    }

    /// Visits the deadlines up to a time in order, until `visit` returns false.
    pub(crate) fn for_each(
        &self,
        disk: &Disk,
        last_ms: u64,
        mut visit: impl FnMut(&[u8]) -> Result<bool, EngineError>,
    ) -> Result<(), EngineError> {
        let (mut chunk, mut next) = (Cow::Borrowed(&self.window), self.horizon.clone());
        loop {
            for (deadline_ms, key) in chunk.iter() {
                if *deadline_ms > last_ms || !visit(key)? {
                    return Ok(());
                }
            }
            let Some(from) = next.filter(|it| it.0 <= last_ms) else { return Ok(()) };
            let (live, end) = self.merge(Chunk::read(disk, from, last_ms.checked_add(1))?);
            (chunk, next) = (Cow::Owned(live), end);
        }
    }

    /// The keys that are due, as far as their removal leaves the window with some deadlines.
    pub(crate) fn due_in_window(&self, now_ms: u64) -> impl Iterator<Item = &[u8]> {
        let count = match self.horizon {
            Some(_) => self.window.len().div_ceil(2),
            None => self.window.len(),
        };
        self.window.iter().take(count).take_while(move |it| it.0 <= now_ms).map(|it| &*it.1)
    }

    pub(crate) fn insert(&mut self, deadline_ms: u64, key: &[u8]) {
        let deadline = (deadline_ms, Box::from(key));
        self.count += 1;
        if is_below(&deadline, self.horizon.as_ref()) {
            self.window_bytes += bytes_of(&deadline);
            self.window.insert(deadline.clone());
            self.trim_window();
        }
        self.changes.toggle(deadline, true);
    }

    pub(crate) fn remove(&mut self, deadline_ms: u64, key: &[u8]) {
        let deadline = (deadline_ms, Box::from(key));
        self.count -= 1;
        if is_below(&deadline, self.horizon.as_ref()) && self.window.remove(&deadline) {
            self.window_bytes -= bytes_of(&deadline);
        }
        if self.window.len() as u64 == self.count {
            self.horizon = None;
        }
        self.changes.toggle(deadline, false);
    }

    /// Removes all deadlines. The next checkpoint must begin a new generation.
    pub(crate) fn clear(&mut self) {
        let allocations = self.layers().map(|layer| layer.entries.len() as u64).sum();
        let empty = Self { is_index_obsolete: true, ..Self::default() };
        discard(core::mem::replace(self, empty), allocations);
    }

    /// Begins a checkpoint, and returns what it must write, including what a failed one did not.
    pub(crate) fn cut(&mut self) -> Arc<Changes> {
        let mut changes = core::mem::take(&mut self.changes);
        if let Some(older) = self.unwritten.take() {
            let newer = core::mem::replace(&mut changes, Arc::unwrap_or_clone(older));
            for (deadline, exists) in newer.entries {
                changes.set(deadline, exists);
            }
        }
        Arc::clone(self.unwritten.insert(Arc::new(changes)))
    }

    /// Ends a checkpoint that was written.
    pub(crate) fn end_checkpoint(&mut self) {
        // There is nothing to take if everything was cleared since the cut.
        if self.unwritten.take().is_some() {
            self.is_index_obsolete = false;
        }
    }

    /// The start of the next chunk, if the window has room for one.
    pub(crate) fn wanted_from(&self) -> Option<&Deadline> {
        self.horizon.as_ref().filter(|_| self.window_bytes < CHUNK_BYTES)
    }

    /// Extends the window by a chunk. No checkpoint may have ended since that was read.
    pub(crate) fn add(&mut self, chunk: Chunk, disk: &Disk) -> Result<(), EngineError> {
        if self.horizon.as_ref() != Some(&chunk.from) {
            return Ok(());
        }
        let (mut live, end) = self.merge(chunk);
        let is_all = (self.window.len() + live.len()) as u64 == self.count;
        if end.is_none() && !is_all {
            return Err(disk.corrupt("the number of deadlines differs from its summary's"));
        }
        self.window_bytes += live.iter().map(bytes_of).sum::<u64>();
        self.window.append(&mut live);
        self.horizon = end.filter(|_| !is_all);
        self.trim_window();
        Ok(())
    }

    /// Applies the unwritten changes to a chunk. Returns its deadlines, and its new end.
    pub(crate) fn merge(&self, chunk: Chunk) -> (BTreeSet<Deadline>, Option<Deadline>) {
        let Chunk { from, mut deadlines, mut end } = chunk;
        if self.is_index_obsolete {
            (deadlines, end) = (Vec::new(), None);
        }
        let ends = self.layers().filter_map(|layer| layer.chunk_end(&from));
        let end = ends.chain(end.as_ref()).min().cloned();
        deadlines.retain(|it| is_below(it, end.as_ref()));
        let mut live = BTreeSet::from_iter(deadlines);
        for layer in self.layers() {
            let changes = layer.entries.range::<Deadline, _>(&from..);
            for (deadline, exists) in changes.take_while(|it| is_below(it.0, end.as_ref())) {
                match exists {
                    true => live.insert(deadline.clone()),
                    false => live.remove(deadline),
                };
            }
        }
        (live, end)
    }

    /// Oldest first.
    fn layers(&self) -> impl Iterator<Item = &Changes> {
        self.unwritten.as_deref().into_iter().chain([&self.changes])
    }

    fn trim_window(&mut self) {
        while self.window_bytes > WINDOW_BYTES_MAX
            && let Some(last) = self.window.pop_last()
        {
            self.window_bytes -= bytes_of(&last);
            self.horizon = Some(last);
        }
    }
}

impl Changes {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Deadline, bool)> {
        self.entries.iter().map(|(deadline, exists)| (deadline, *exists))
    }

    /// A deadline is added and removed in turns, so a change cancels an earlier one.
    fn toggle(&mut self, deadline: Deadline, exists: bool) {
        let bytes = bytes_of(&deadline);
        match self.entries.entry(deadline) {
            Entry::Occupied(earlier) => {
                earlier.remove();
                self.bytes -= bytes;
            }
            Entry::Vacant(vacant) => {
                vacant.insert(exists);
                self.bytes += bytes;
            }
        }
    }

    fn set(&mut self, deadline: Deadline, exists: bool) {
        let bytes = bytes_of(&deadline);
        if self.entries.insert(deadline, exists).is_none() {
            self.bytes += bytes;
        }
    }

    /// The first change that does not fit a chunk.
    fn chunk_end(&self, from: &Deadline) -> Option<&Deadline> {
        let mut bytes = 0;
        self.entries.range::<Deadline, _>(from..).map(|(deadline, _)| deadline).find(|deadline| {
            bytes += bytes_of(deadline);
            bytes > CHUNK_BYTES
        })
    }
}

impl Chunk {
    pub(crate) fn read(
        disk: &Disk,
        from: Deadline,
        before_ms: Option<u64>,
    ) -> Result<Self, EngineError> {
        let (mut deadlines, mut bytes) = (Vec::new(), 0);
        for deadline in disk.deadlines(&from, before_ms)? {
            let deadline = deadline?;
            if bytes >= CHUNK_BYTES {
                return Ok(Self { from, deadlines, end: Some(deadline) });
            }
            bytes += bytes_of(&deadline);
            deadlines.push(deadline);
        }
        Ok(Self { from, deadlines, end: before_ms.map(|it| (it, Box::default())) })
    }
}

fn bytes_of((_, key): &Deadline) -> u64 {
    OVERHEAD_BYTES + key.len() as u64
}

fn is_below(deadline: &Deadline, end: Option<&Deadline>) -> bool {
    end.is_none_or(|end| deadline < end)
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;
    use crate::disk::Saved;
    use crate::options::Options;

    /// Takes each step of a checkpoint and of a refill at random. Long keys make the window short.
    #[test]
    fn deadlines_equal_a_sorted_set_in_bounded_memory() {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        let disk = Disk::open(dir.path(), &Options::default()).unwrap();
        let (mut real, mut model) = (Deadlines::default(), BTreeSet::<Deadline>::new());
        let (mut prng, mut now_ms, mut beyond_window) = (Prng::from_seed(1), 0, 0);
        let (mut cut, mut is_written, mut chunk) = (None::<Arc<Changes>>, false, None);
        for _ in 0..4_000 {
            match prng.below(100) {
                0..75 => {
                    let key = vec![*prng.choose(b"abcd").unwrap(); 16_000];
                    let deadline = (now_ms + 100 * prng.below(50), Box::from(&key[..]));
                    if model.remove(&deadline) {
                        real.remove(deadline.0, &key);
                    } else {
                        real.insert(deadline.0, &key);
                        model.insert(deadline);
                    }
                }
                75..77 => {
                    now_ms += 100 * prng.below(20);
                    while let Some(due) = real.first_due(now_ms, &disk).unwrap().cloned() {
                        real.remove(due.0, &due.1);
                        assert!(model.pop_first() == Some(due));
                    }
                    assert!(model.first().is_none_or(|it| it.0 > now_ms));
                }
                77..82 => match (&cut, is_written) {
                    (None, _) => cut = Some(real.cut()),
                    (Some(changes), false) if prng.chance(3, 4) => {
                        let saved = Some(Saved::default());
                        disk.change(|it| it.put_deadlines(changes.iter()).map(|()| saved)).unwrap();
                        is_written = true;
                    }
                    _ => {
                        if is_written {
                            real.end_checkpoint();
                            assert_eq!(real.memory_bytes(), real.dirty_bytes());
                        }
                        (cut, is_written, chunk) = (None, false, None);
                    }
                },
                82 => {
                    let (mut keys, last_ms) =
                        (Vec::<Box<[u8]>>::new(), now_ms + 100 * prng.below(60));
                    let visit = |key: &[u8]| {
                        keys.push(key.into());
                        Ok(true)
                    };
                    real.for_each(&disk, last_ms, visit).unwrap();
                    assert!(
                        keys.iter().eq(model.iter().filter(|it| it.0 <= last_ms).map(|it| &it.1))
                    );
                }
                _ => {
                    if let Some(chunk) = chunk.take() {
                        real.add(chunk, &disk).unwrap();
                    }
                    let from = real.wanted_from().cloned();
                    chunk = from.map(|from| Chunk::read(&disk, from, None).unwrap());
                }
            }
            assert!(real.window.iter().eq(model.iter().take(real.window.len())));
            assert!(real.window.iter().map(bytes_of).sum::<u64>() <= WINDOW_BYTES_MAX);
            assert!(real.earliest_ms() <= model.first().map(|it| it.0));
            beyond_window += usize::from(real.horizon.is_some());
        }
        assert!(beyond_window > 2_000, "{beyond_window}");
    }
}
