//! Reading a backup.

use std::io::{self, Read};

use crate::about::About;
use crate::error::BackupError;
use crate::format::{
    ABOUT, BLOCK_BYTES_MAX, END, HEADER_BYTES, Header, LZ4, MAGIC, PLAIN, VERSION,
    VERSION_DIGITS_MAX,
};

/// Decodes a backup file into the bytes of its snapshot. The end is reported only once the whole
/// file is verified; errors hold a [`BackupError`].
#[derive(Debug)]
pub struct Reader<R> {
    source: Counted<R>,
    about: About,
    checksum: u32,
    /// The offset of the current block.
    block_at: u64,
    stored: Vec<u8>,
    plain: Vec<u8>,
    /// Bytes of `plain` already consumed.
    taken: usize,
    plain_bytes: u64,
    is_over: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    ///
    /// If it is not a backup, or one that this release cannot read.
    pub fn open(source: R) -> Result<Self, BackupError> {
        let mut source = Counted { source, at: 0 };
        let checksum = read_line(&mut source)?;
        let mut reader = Self {
            source,
            about: About::default(),
            checksum,
            block_at: 0,
            stored: Vec::new(),
            plain: Vec::new(),
            taken: 0,
            plain_bytes: 0,
            is_over: false,
        };
        let header = reader.next_block()?;
        if header.kind != ABOUT {
            return Err(reader.damaged("the metadata block is missing"));
        }
        reader.about = About::decode(&reader.stored);
        Ok(reader)
    }

    /// The backup's provenance.
    pub const fn about(&self) -> &About {
        &self.about
    }

    /// Bytes of the file that were read.
    pub const fn file_bytes(&self) -> u64 {
        self.source.at
    }

    /// The offset of the last block read.
    pub(crate) const fn block_at(&self) -> u64 {
        self.block_at
    }

    fn damaged(&self, what: &str) -> BackupError {
        BackupError::damaged(self.block_at, what)
    }

    /// Reads a block into `stored`, and checks it.
    fn next_block(&mut self) -> Result<Header, BackupError> {
        self.block_at = self.source.at;
        let mut bytes = [0; HEADER_BYTES];
        self.source.fill(&mut bytes)?;
        let number = |at: usize| {
            let bytes = bytes[at..].first_chunk().expect("all are in the header");
            u32::from_le_bytes(*bytes)
        };
        let header = Header { kind: bytes[0], stored: number(4), plain: number(8) };
        let length = header.stored as usize;
        if length > BLOCK_BYTES_MAX || header.plain as usize > BLOCK_BYTES_MAX {
            return Err(self.damaged("a block is too long"));
        }
        self.stored.resize(length, 0);
        self.source.fill(&mut self.stored)?;
        let checksum = header.checksum(self.checksum, &self.stored);
        if checksum != number(12) || bytes[..HEADER_BYTES - 4] != header.encode() {
            return Err(self.damaged("its checksum is wrong"));
        }
        self.checksum = checksum;
        Ok(header)
    }

    /// Reads blocks until data is available or the file ends.
    fn refill(&mut self) -> Result<(), BackupError> {
        self.taken = 0;
        self.plain.clear();
        while self.plain.is_empty() && !self.is_over {
            let header = self.next_block()?;
            match header.kind {
                PLAIN if header.plain == header.stored => {
                    std::mem::swap(&mut self.plain, &mut self.stored);
                }
                LZ4 => {
                    self.plain.resize(header.plain as usize, 0);
                    let unpacked = lz4_flex::block::decompress_into(&self.stored, &mut self.plain);
                    if unpacked.ok() != Some(self.plain.len()) {
                        return Err(self.damaged("it can't be decompressed"));
                    }
                }
                END if self.stored == self.plain_bytes.to_le_bytes() => {
                    self.is_over = true;
                    if self.source.read(&mut [0])? > 0 {
                        return Err(self.damaged("trailing data after the end block"));
                    }
                }
                _ => return Err(self.damaged("invalid block")),
            }
            self.plain_bytes += self.plain.len() as u64;
        }
        Ok(())
    }
}

impl<R: Read> Read for Reader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.taken == self.plain.len() {
            self.refill().map_err(io::Error::other)?;
        }
        let rest = &self.plain[self.taken..];
        let count = rest.len().min(into.len());
        into[..count].copy_from_slice(&rest[..count]);
        self.taken += count;
        Ok(count)
    }
}

/// Reads the first line and returns its checksum.
fn read_line<R: Read>(source: &mut Counted<R>) -> Result<u32, BackupError> {
    let mut line = vec![0; MAGIC.len()];
    match source.fill(&mut line) {
        Err(BackupError::Cut { .. }) => return Err(BackupError::Foreign),
        other => other?,
    }
    if line != MAGIC {
        return Err(BackupError::Foreign);
    }
    loop {
        let mut next = [0];
        source.fill(&mut next)?;
        line.push(next[0]);
        let digits = &line[MAGIC.len()..line.len() - 1];
        match next[0] {
            b'0'..=b'9' if digits.len() < VERSION_DIGITS_MAX => {}
            b'\n' if digits == VERSION.to_string().as_bytes() => return Ok(crc32c::crc32c(&line)),
            b'\n' => {
                let found = std::str::from_utf8(digits).ok();
                let found = found.and_then(|digits| digits.parse().ok());
                let newer = found.filter(|found| *found > VERSION);
                return Err(newer.map_or_else(
                    || BackupError::damaged(0, "invalid format version"),
                    |found| BackupError::Newer { found, known: VERSION },
                ));
            }
            _ => return Err(BackupError::damaged(0, "invalid format version")),
        }
    }
}

/// A reader that counts the bytes read.
#[derive(Debug)]
struct Counted<R> {
    source: R,
    at: u64,
}

impl<R: Read> Counted<R> {
    fn read(&mut self, into: &mut [u8]) -> Result<usize, BackupError> {
        loop {
            match self.source.read(into) {
                Ok(count) => {
                    self.at += count as u64;
                    return Ok(count);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(source) => {
                    let at = self.at;
                    return Err(BackupError::Read { at, source });
                }
            }
        }
    }

    fn fill(&mut self, mut into: &mut [u8]) -> Result<(), BackupError> {
        while !into.is_empty() {
            match self.read(into)? {
                0 => return Err(BackupError::Cut { at: self.at }),
                count => into = &mut into[count..],
            }
        }
        Ok(())
    }
}
