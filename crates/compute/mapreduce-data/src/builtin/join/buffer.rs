//! The rows of one key in one input of a join, in bounded memory.

use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read as _, Write as _};
use std::path::PathBuf;

use crate::error::UserError;
use crate::progress::Cancel;

/// The memory for one input's rows of a key.
const BYTES_MAX: usize = 8 << 20;

/// Fragments of lines, in memory.
#[derive(Default)]
pub(super) struct Block {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Block {
    #[inline]
    pub(super) fn push(&mut self, fragment: &[u8]) {
        self.bytes.extend_from_slice(fragment);
        self.ends.push(self.bytes.len());
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends.iter().map(move |end| &self.bytes[core::mem::replace(&mut start, *end)..*end])
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    #[inline]
    pub(super) const fn is_full(&self) -> bool {
        self.bytes.len() + self.ends.len() * size_of::<usize>() >= BYTES_MAX
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// Any number of fragments: the latest in memory, and those before them in a temporary file.
pub(super) struct Buffer {
    latest: Block,
    path: PathBuf,
    /// Each fragment after its length.
    file: Option<BufWriter<File>>,
    spilled: usize,
    cancel: Cancel,
}

impl Buffer {
    pub(super) fn new(path: PathBuf, cancel: Cancel) -> Self {
        Self { latest: Block::default(), path, file: None, spilled: 0, cancel }
    }

    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.spilled + self.latest.ends.len()
    }

    /// All fragments, if they are in memory.
    #[inline]
    pub(super) fn in_memory(&self) -> Option<&Block> {
        (self.spilled == 0).then_some(&self.latest)
    }

    #[inline]
    pub(super) fn push(&mut self, fragment: &[u8]) -> Result<(), UserError> {
        if self.latest.is_full() {
            self.spill().map_err(|error| self.failed(&error))?;
        }
        self.latest.push(fragment);
        Ok(())
    }

    /// Visits all fragments in order.
    #[inline]
    pub(super) fn for_each(
        &self,
        mut visit: impl FnMut(&[u8]) -> Result<(), UserError>,
    ) -> Result<(), UserError> {
        if self.spilled > 0 {
            self.read(&mut visit)?;
        }
        self.latest.iter().try_for_each(visit)
    }

    #[inline]
    pub(super) fn clear(&mut self) -> Result<(), UserError> {
        self.latest.clear();
        if self.spilled > 0 {
            (self.file, self.spilled) = (None, 0);
            fs::remove_file(&self.path).map_err(|error| self.failed(&error))?;
        }
        Ok(())
    }

    #[cold]
    fn spill(&mut self) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(BufWriter::new(File::create(&self.path)?)),
        };
        for fragment in self.latest.iter() {
            file.write_all(&fragment.len().to_le_bytes())?;
            file.write_all(fragment)?;
        }
        self.spilled += self.latest.ends.len();
        self.latest.clear();
        file.flush()
    }

    #[cold]
    fn read(&self, visit: &mut dyn FnMut(&[u8]) -> Result<(), UserError>) -> Result<(), UserError> {
        let failed = |error| self.failed(&error);
        let mut file = BufReader::new(File::open(&self.path).map_err(failed)?);
        let (mut length, mut fragment) = ([0; size_of::<usize>()], Vec::new());
        for _ in 0..self.spilled {
            if self.cancel.is_cancelled() {
                return Err(crate::error::Stopped.into());
            }
            file.read_exact(&mut length).map_err(failed)?;
            fragment.resize(usize::from_le_bytes(length), 0);
            file.read_exact(&mut fragment).map_err(failed)?;
            visit(&fragment)?;
        }
        Ok(())
    }

    fn failed(&self, error: &io::Error) -> UserError {
        let path = self.path.display();
        UserError::Failed(format!("cannot keep the rows of a frequent key in {path}: {error}"))
    }
}
