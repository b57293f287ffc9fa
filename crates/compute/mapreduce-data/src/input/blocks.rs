//! Reading a split as blocks of whole records.
//!
//! Large reads fill one buffer. After each block, the trailing partial record moves to the front.

use std::io::Read;

use memchr::{memchr, memchr_iter, memrchr};

use crate::digest::{Digest, StreamDigest};
use crate::error::InputError;
use crate::input::encoding::{Encoding, Writing};
use crate::input::records::{self, End};
use crate::input::{opening, source};
use crate::limits;
use crate::split::{Compression, Format, Split};

/// The read size: large enough to amortize the system call, small enough for the CPU cache.
const READ_BYTES: usize = 512 << 10;

/// How records end.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Ends {
    /// At line feeds.
    Lines,
    /// At line feeds outside quotes. Holds the field delimiter.
    Quoted(u8),
}

/// A block of complete records.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// The records, with their terminators.
    pub bytes: &'a [u8],
    /// The offset of the first byte in the decompressed file.
    position: u64,
    ends: Ends,
    /// Whether blank lines are skipped.
    skip_blank: bool,
    /// Whether the file has a single-byte encoding.
    narrow: bool,
}

impl<'a> Block<'a> {
    /// The number of records.
    #[must_use]
    pub fn count(&self) -> u64 {
        if self.ends != Ends::Lines || self.skip_blank {
            return self.records().count() as u64;
        }
        let ends = memchr_iter(b'\n', self.bytes).count() as u64;
        ends + u64::from(self.bytes.last().is_some_and(|last| *last != b'\n'))
    }

    /// Each record's offset in the decompressed file, and its bytes without the terminator.
    pub fn records(&self) -> impl Iterator<Item = (u64, &'a [u8])> + use<'a> {
        let Self { bytes, position, ends, skip_blank, narrow } = *self;
        let stored_len = move |text: &[u8]| stored_len(text, narrow);
        let (mut at, mut next) = (0, position);
        core::iter::from_fn(move || {
            loop {
                let rest = bytes.get(at..).filter(|rest| !rest.is_empty())?;
                let end = match ends {
                    Ends::Lines => memchr(b'\n', rest),
                    Ends::Quoted(delimiter) => match records::end(rest, delimiter) {
                        End::At(end) => Some(end),
                        End::Missing => None,
                        // A quote that the block does not close is a literal character.
                        End::Open(quote) => memchr(b'\n', &rest[quote..]).map(|at| quote + at),
                    },
                };
                let len = end.unwrap_or(rest.len());
                let start = next;
                at += len + 1;
                next += stored_len(&rest[..len]) + 1;
                let record = rest[..len].strip_suffix(b"\r").unwrap_or(&rest[..len]);
                if skip_blank && record.trim_ascii().is_empty() {
                    continue;
                }
                return Some((start, record));
            }
        })
    }
}

/// The length of a text in its file's encoding.
#[inline]
fn stored_len(text: &[u8], narrow: bool) -> u64 {
    if !narrow {
        return text.len() as u64;
    }
    // Each UTF-8 character has exactly one non-continuation byte.
    text.iter().filter(|byte| **byte & 0xc0 != 0x80).count() as u64
}

/// The offset after the last complete record.
fn whole(ends: Ends, bytes: &[u8]) -> Option<usize> {
    match ends {
        Ends::Lines => memrchr(b'\n', bytes).map(|at| at + 1),
        Ends::Quoted(delimiter) => records::whole(bytes, delimiter),
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Reading,
    Done,
}

/// Reads the records of a split, a block at a time.
pub struct Reader {
    source: Box<dyn Read>,
    location: String,
    ends: Ends,
    skip_blank: bool,
    buffer: Vec<u8>,
    /// The bytes at the front of `buffer` that were already returned.
    used: usize,
    /// The number of valid bytes in `buffer`.
    filled: usize,
    /// The offset of `buffer` in the decompressed file.
    position: u64,
    /// Records that start here or later belong to another split.
    end: u64,
    /// The start of the first record is still to be found.
    unaligned: bool,
    header: bool,
    state: State,
    digest: StreamDigest,
    header_digest: Digest,
    /// The encoding of what `source` yields.
    encoding: Encoding,
    /// The lines of the last block, if they were converted.
    converted: Vec<u8>,
    found: Found,
}

/// The properties detected when a file is opened at its start.
#[derive(Debug)]
struct Found {
    is_cuttable: bool,
    is_plain: bool,
    notes: Vec<String>,
}

impl core::fmt::Debug for Reader {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Reader")
            .field("location", &self.location)
            .field("position", &self.position)
            .finish_non_exhaustive()
    }
}

impl Reader {
    /// Opens a split. Unless its encoding says otherwise, records are decompressed and converted to
    /// UTF-8.
    ///
    /// # Errors
    ///
    /// If it cannot be opened, or is not text.
    pub fn open(split: &Split) -> Result<Self, InputError> {
        if matches!(split.format, Format::Parquet | Format::Files) {
            return Ok(Self::over(source::open(split, 0)?, split, 0));
        }
        if split.start > 0 || split.encoding.is_bytes() {
            // The preceding byte tells whether a record starts at the split's start.
            let start = split.start.saturating_sub(1);
            return Ok(Self::over(source::open(split, start)?, split, start));
        }
        Self::from_start(source::open_stored(split, 0)?, split)
    }

    /// Opens a split at the start of its file, which `file` reads.
    pub(crate) fn from_start(file: Box<dyn Read>, split: &Split) -> Result<Self, InputError> {
        let opened = opening::open(&split.location, file, split.compression, split.encoding)?;
        let mut reader = Self::over(opened.source, split, opened.before);
        // The first record belongs to this split, even if the split ends within the byte order
        // mark.
        reader.end = match opened.is_cuttable {
            true => reader.end.max(opened.before + 1),
            false => u64::MAX,
        };
        reader.encoding = if opened.is_converted { Encoding::Bytes } else { split.encoding };
        reader.found = Found {
            is_cuttable: opened.is_cuttable,
            is_plain: opened.is_plain,
            notes: opened.notes,
        };
        Ok(reader)
    }

    /// Whether the file is splittable at any line. Compressed and UTF-16 files are not. Known only
    /// if it was opened at its start.
    #[must_use]
    pub const fn is_cuttable(&self) -> bool {
        self.found.is_cuttable
    }

    /// Where the next block starts.
    pub(super) const fn position(&self) -> u64 {
        self.position + self.used as u64
    }

    /// Whether the file matches its extension and is UTF-8 without a byte order mark, so that
    /// [`Encoding::Bytes`] gives the same records.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.found.is_plain
    }

    /// Decisions about the file, to report to the user.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        &self.found.notes
    }

    /// Reads a split from its bytes, which begin at `start`.
    pub(crate) fn over(source: Box<dyn Read>, split: &Split, start: u64) -> Self {
        let packed = split.compression != Compression::None;
        let rows = matches!(split.format, Format::Parquet | Format::Files);
        let is_empty = split.len == 0 && split.format != Format::Files;
        let (ends, header) = match &split.format {
            Format::Csv(csv) if csv.multiline => (Ends::Quoted(csv.delimiter), csv.header),
            Format::Csv(csv) => (Ends::Lines, csv.header),
            Format::Text | Format::JsonLines | Format::Parquet | Format::Files => {
                (Ends::Lines, false)
            }
        };
        Self {
            source,
            location: split.location.clone(),
            ends,
            skip_blank: split.format == Format::JsonLines,
            buffer: vec![0; READ_BYTES],
            used: 0,
            filled: 0,
            position: start,
            end: if packed || rows { u64::MAX } else { split.start + split.len },
            unaligned: split.start > 0 && !rows,
            header: header && split.start == 0,
            state: if is_empty { State::Done } else { State::Reading },
            digest: StreamDigest::new(),
            header_digest: Digest::EMPTY,
            encoding: split.encoding,
            converted: Vec::new(),
            found: Found { is_cuttable: !packed, is_plain: true, notes: Vec::new() },
        }
    }

    /// The digest of the records returned so far, and of the header before them.
    #[must_use]
    pub fn digest(&self) -> Digest {
        self.records_digest().plus(self.header_digest)
    }

    pub(super) fn records_digest(&self) -> Digest {
        self.digest.finish()
    }

    /// The next records; `None` after the last.
    ///
    /// # Errors
    ///
    /// When it can't be read, or has a record that is too long.
    pub fn next_block(&mut self) -> Result<Option<Block<'_>>, InputError> {
        loop {
            if self.state == State::Done {
                return Ok(None);
            }
            let Some((start, end)) = self.find_block()? else {
                continue;
            };
            self.used = end;
            if start == end {
                continue;
            }
            let bytes = &self.buffer[start..end];
            // Most CSV blocks have no quotes, and splitting by lines is faster.
            let is_quoted = self.ends != Ends::Lines && memchr(b'"', bytes).is_some();
            let block = Block {
                bytes,
                position: self.position + start as u64,
                ends: if is_quoted { self.ends } else { Ends::Lines },
                skip_blank: self.skip_blank,
                narrow: false,
            };
            if end - start > limits::RECORD_BYTES_MAX {
                self.check_lengths(&block)?;
            }
            self.encoding.check(bytes).map_err(|(at, error)| InputError::Malformed {
                location: self.location.clone(),
                offset: block.position + at as u64,
                reason: error.to_string(),
            })?;
            if let (Writing::Narrow(page), _) = self.encoding.writing(&[])
                && let Some(text) = page.convert(bytes)
            {
                self.converted = text;
                self.digest.update(&self.converted);
                return Ok(Some(Block { bytes: &self.converted, narrow: true, ..block }));
            }
            self.digest.update(bytes);
            return Ok(Some(Block { bytes: &self.buffer[start..end], ..block }));
        }
    }

    #[cold]
    fn check_lengths(&self, block: &Block<'_>) -> Result<(), InputError> {
        let mut records = block.records();
        let long = records.find(|(_, record)| record.len() > limits::RECORD_BYTES_MAX);
        long.map_or(Ok(()), |(offset, _)| Err(self.too_long(offset)))
    }

    fn too_long(&self, offset: u64) -> InputError {
        InputError::RecordTooLong {
            location: self.location.clone(),
            offset,
            limit: limits::RECORD_BYTES_MAX,
        }
    }

    /// Reads until the buffer holds complete records, and returns their range.
    fn find_block(&mut self) -> Result<Option<(usize, usize)>, InputError> {
        let more = self.fill()?;
        let filled = &self.buffer[..self.filled];
        let mut start = 0;
        if self.unaligned {
            let Some(at) = memchr(b'\n', filled) else {
                // All of this belongs to the previous split.
                self.used = self.filled;
                if !more || self.position + self.used as u64 >= self.end {
                    self.state = State::Done;
                }
                return Ok(None);
            };
            start = at + 1;
            self.unaligned = false;
        }
        if self.header {
            let end = match self.ends {
                Ends::Lines => memchr(b'\n', &filled[start..]),
                Ends::Quoted(delimiter) => match records::end(&filled[start..], delimiter) {
                    End::At(end) => Some(end),
                    End::Missing | End::Open(_) => None,
                },
            };
            let end = match end {
                Some(at) => start + at + 1,
                None if more => return self.grow(start).map(|()| None),
                None => self.filled,
            };
            self.header_digest = Digest::of(&filled[start..end], b"");
            start = end;
            self.header = false;
        }
        if self.position + start as u64 >= self.end {
            self.state = State::Done;
            return Ok(None);
        }
        let room = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        if room <= self.filled {
            // The split's last record starts before `room`; it ends at the first terminator at or
            // after the split's last byte.
            let rest = &filled[room - 1..];
            if let Some(at) = memchr(b'\n', rest) {
                self.state = State::Done;
                return Ok(Some((start, room + at)));
            }
        }
        if !more {
            self.state = State::Done;
            return Ok(Some((start, self.filled)));
        }
        match whole(self.ends, &filled[start..]) {
            Some(len) => Ok(Some((start, start + len))),
            None => self.grow(start).map(|()| None),
        }
    }

    /// Grows the buffer when it holds no complete record.
    fn grow(&mut self, start: usize) -> Result<(), InputError> {
        if self.filled - start > limits::RECORD_BYTES_MAX {
            if let Ends::Quoted(delimiter) = self.ends
                && let End::Open(quote) = records::end(&self.buffer[start..self.filled], delimiter)
            {
                return Err(InputError::Malformed {
                    location: self.location.clone(),
                    offset: self.position + (start + quote) as u64,
                    reason: "a quoted field starts here and is never closed: fix it, or read \
                             plain lines and ignore quotes (--format text)"
                        .to_owned(),
                });
            }
            return Err(self.too_long(self.position + start as u64));
        }
        self.used = start;
        if start == 0 && self.filled == self.buffer.len() {
            let len = (2 * self.buffer.len()).min(limits::RECORD_BYTES_MAX + READ_BYTES);
            self.buffer.resize(len, 0);
        }
        Ok(())
    }

    /// Moves what is left to the front and fills the buffer; false at the end of the input.
    fn fill(&mut self) -> Result<bool, InputError> {
        self.buffer.copy_within(self.used..self.filled, 0);
        self.filled -= self.used;
        self.position += self.used as u64;
        self.used = 0;
        while self.filled < self.buffer.len() {
            let read = self.source.read(&mut self.buffer[self.filled..]);
            match read {
                Ok(0) => return Ok(false),
                Ok(count) => self.filled += count,
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(source) => return Err(self.failed(source)),
            }
            if self.position + self.filled as u64 > self.end {
                break;
            }
        }
        Ok(true)
    }

    #[cold]
    fn failed(&self, source: std::io::Error) -> InputError {
        InputError::Io {
            location: format!(
                "{} after byte {}",
                self.location,
                self.position + self.filled as u64
            ),
            source,
        }
    }
}
