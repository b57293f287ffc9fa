//! The content of an archive's files, inside the blocks of the backup format.
//!
//! ```text
//! content    "archive 2\n" | count u64 | position .. | item ..
//!            "archive 3\n" | count u64 | position .. | total u64 | count u64 | segment .. | item ..
//! position   group u64 | index u64 | cluster time u64           none in a full backup
//! segment    time u64 | nonce u64 | number u64
//! item       group u64 | index u64 | length u64 | bytes
//! ```
//!
//! An item is a log entry's payload or, with index 0, a chunk of a snapshot. An empty chunk ends
//! the snapshot. Version 3 is written only once there are segments.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, Read, Write};

use stdx::{GroupId, LogIndex};

use crate::about::About;
use crate::archive::name::PointId;
use crate::archive::segment::{Segment, Segments};
use crate::reader::Reader;
use crate::writer::Writer;

const MAGIC: [u8; 10] = *b"archive 2\n";
const SEGMENTED_MAGIC: [u8; 10] = *b"archive 3\n";
/// The layout of version 2, but no point has a prepared transaction, which its readers would not resolve.
const FIRST_MAGIC: [u8; 10] = *b"archive 1\n";

/// The largest item, which is also the largest message between nodes.
const ITEM_BYTES_MAX: u64 = 64 << 20;

/// A group's state at a restore point.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Position {
    /// Its last entry.
    pub index: LogIndex,
    /// Its cluster time after that entry.
    pub now_ms: u64,
}

/// The groups of a restore point. The home group is the first.
pub type Positions = BTreeMap<GroupId, Position>;

/// Writes a file. Every error is that of the output.
pub struct FileWriter<'a>(Writer<&'a mut dyn Write>);

impl<'a> FileWriter<'a> {
    /// Writes the header of a file without segments.
    ///
    /// # Errors
    ///
    /// When the write fails.
    pub fn new(out: &'a mut dyn Write, about: &About, positions: &Positions) -> io::Result<Self> {
        Self::with_segments(out, about, positions, &Segments::default())
    }

    /// Writes the header.
    ///
    /// # Errors
    ///
    /// When the write fails.
    pub fn with_segments(
        out: &'a mut dyn Write,
        about: &About,
        positions: &Positions,
        segments: &Segments,
    ) -> io::Result<Self> {
        let mut file = Self(Writer::new(out, about)?);
        let is_segmented = *segments != Segments::default();
        file.0.write_all(if is_segmented { &SEGMENTED_MAGIC } else { &MAGIC })?;
        file.numbers(&[positions.len() as u64])?;
        for (group, position) in positions {
            file.numbers(&[group.get(), position.index.get(), position.now_ms])?;
        }
        if is_segmented {
            file.numbers(&[segments.total, segments.own.len() as u64])?;
            for Segment { id, number } in &segments.own {
                file.numbers(&[id.time_ms, id.nonce, *number])?;
            }
        }
        Ok(file)
    }

    /// Appends all items of another file.
    ///
    /// # Errors
    ///
    /// When the write fails, or the other file is damaged.
    pub fn append(&mut self, mut other: FileReader<'_>) -> io::Result<()> {
        while let Some((group, index)) = other.advance()? {
            self.entry(group, index, &other.item)?;
        }
        Ok(())
    }

    /// Appends a log entry.
    ///
    /// # Errors
    ///
    /// When the write fails.
    pub fn entry(&mut self, group: GroupId, index: LogIndex, payload: &[u8]) -> io::Result<()> {
        self.numbers(&[group.get(), index.get(), payload.len() as u64])?;
        self.0.write_all(payload)
    }

    /// Appends a chunk of a snapshot. The last one is empty.
    ///
    /// # Errors
    ///
    /// When the write fails.
    pub fn snapshot_chunk(&mut self, group: GroupId, chunk: &[u8]) -> io::Result<()> {
        self.entry(group, LogIndex::ZERO, chunk)
    }

    /// Completes the file.
    ///
    /// # Errors
    ///
    /// When the write fails.
    pub fn finish(self) -> io::Result<()> {
        self.0.finish().map(drop)
    }

    fn numbers(&mut self, numbers: &[u64]) -> io::Result<()> {
        numbers.iter().try_for_each(|number| self.0.write_all(&number.to_le_bytes()))
    }
}

impl fmt::Debug for FileWriter<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileWriter").finish_non_exhaustive()
    }
}

/// Reads a file. An error means that it is damaged or unreadable.
pub struct FileReader<'a> {
    reader: Reader<&'a mut dyn Read>,
    /// The groups of its restore point.
    pub positions: Positions,
    /// The segments that must be read before its items.
    pub segments: Segments,
    /// The bytes of the current item.
    pub(super) item: Vec<u8>,
}

impl<'a> FileReader<'a> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// When the read fails, or this is no file of an archive.
    pub fn open(source: &'a mut dyn Read) -> io::Result<Self> {
        let mut reader = Reader::open(source).map_err(io::Error::other)?;
        let mut magic = [0; MAGIC.len()];
        reader.read_exact(&mut magic)?;
        if ![FIRST_MAGIC, MAGIC, SEGMENTED_MAGIC].contains(&magic) {
            return Err(io::Error::other("it is not an archive's file, or needs a newer release"));
        }
        let mut positions = Positions::new();
        for _ in 0..number(&mut reader)? {
            let group = GroupId::new(number(&mut reader)?);
            let index = LogIndex::new(number(&mut reader)?);
            positions.insert(group, Position { index, now_ms: number(&mut reader)? });
        }
        let mut segments = Segments::default();
        if magic == SEGMENTED_MAGIC {
            segments.total = number(&mut reader)?;
            for _ in 0..number(&mut reader)? {
                let id = PointId { time_ms: number(&mut reader)?, nonce: number(&mut reader)? };
                segments.own.push(Segment { id, number: number(&mut reader)? });
            }
        }
        Ok(Self { reader, positions, segments, item: Vec::new() })
    }

    /// The file's provenance.
    #[must_use]
    pub const fn about(&self) -> &About {
        self.reader.about()
    }

    /// Reads the rest of the file, which verifies its checksums.
    ///
    /// # Errors
    ///
    /// When the read fails, or the file is damaged.
    pub fn verify(mut self) -> io::Result<()> {
        while self.advance()?.is_some() {}
        Ok(())
    }

    /// Reads the next item.
    pub(super) fn advance(&mut self) -> io::Result<Option<(GroupId, LogIndex)>> {
        let mut first = [0];
        if self.reader.read(&mut first)? == 0 {
            return Ok(None);
        }
        let group = number(&mut first.as_slice().chain(&mut self.reader))?;
        let (index, length) = (number(&mut self.reader)?, number(&mut self.reader)?);
        self.item.clear();
        self.reader.by_ref().take(length.min(ITEM_BYTES_MAX)).read_to_end(&mut self.item)?;
        if self.item.len() as u64 != length {
            return Err(io::Error::other("an item is truncated or too long"));
        }
        Ok(Some((GroupId::new(group), LogIndex::new(index))))
    }
}

impl fmt::Debug for FileReader<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FileReader").finish_non_exhaustive()
    }
}

/// The snapshot that begins with a file's current item.
pub(super) struct Snapshot<'f, 'a> {
    pub(super) file: &'f mut FileReader<'a>,
    /// The bytes of the current item that were read.
    pub(super) taken: usize,
}

impl Read for Snapshot<'_, '_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.taken > 0 && self.taken == self.file.item.len() {
            self.taken = 0;
            if self.file.advance()?.is_none_or(|(_, index)| index != LogIndex::ZERO) {
                return Err(io::Error::other("a snapshot is truncated"));
            }
        }
        let count = (&self.file.item[self.taken..]).read(into)?;
        self.taken += count;
        Ok(count)
    }
}

fn number(source: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    source.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}
