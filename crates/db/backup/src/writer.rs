//! Writing a backup.

use std::io::{self, Write};

use crate::about::About;
use crate::format::{ABOUT, END, Header, LZ4, MAGIC, PLAIN, VERSION};

/// The size of a compressed block. A node that shares the CPU waits a fraction of a millisecond for
/// one.
const BLOCK_BYTES: usize = 256 << 10;

/// Blocks stored uncompressed after one that shrank by less than an eighth, so that incompressible
/// data costs almost no CPU time.
const PLAIN_BLOCKS: u32 = 15;

/// Encodes the bytes of a snapshot as a backup file.
#[derive(Debug)]
pub struct Writer<W> {
    out: W,
    plain: Vec<u8>,
    packed: Vec<u8>,
    checksum: u32,
    /// The uncompressed size of all blocks so far.
    plain_bytes: u64,
    file_bytes: u64,
    /// Blocks until the next attempt to compress one.
    resigned: u32,
}

impl<W: Write> Writer<W> {
    /// Writes the header.
    ///
    /// # Errors
    ///
    /// The error of `out`.
    pub fn new(out: W, about: &About) -> io::Result<Self> {
        let line = [MAGIC, format!("{VERSION}\n").as_bytes()].concat();
        let mut writer = Self {
            out,
            plain: Vec::with_capacity(BLOCK_BYTES),
            packed: vec![0; lz4_flex::block::get_maximum_output_size(BLOCK_BYTES)],
            checksum: crc32c::crc32c(&line),
            plain_bytes: 0,
            file_bytes: line.len() as u64,
            resigned: 0,
        };
        writer.out.write_all(&line)?;
        let about = about.encode();
        writer.block(ABOUT, about.len(), about.as_bytes())?;
        Ok(writer)
    }

    /// Bytes of the file so far.
    pub const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Completes the backup, which is invalid until then.
    ///
    /// # Errors
    ///
    /// The error of `out`.
    pub fn finish(mut self) -> io::Result<(W, u64)> {
        self.write_plain()?;
        let end = self.plain_bytes.to_le_bytes();
        self.block(END, end.len(), &end)?;
        self.out.flush()?;
        Ok((self.out, self.file_bytes))
    }

    fn write_plain(&mut self) -> io::Result<()> {
        if self.plain.is_empty() {
            return Ok(());
        }
        let mut plain = std::mem::take(&mut self.plain);
        let written = self.write_block(&plain);
        plain.clear();
        self.plain = plain;
        written
    }

    fn write_block(&mut self, plain: &[u8]) -> io::Result<()> {
        self.plain_bytes += plain.len() as u64;
        self.resigned = self.resigned.saturating_sub(1);
        let mut packed = std::mem::take(&mut self.packed);
        let length = if self.resigned == 0 { pack(plain, &mut packed)? } else { usize::MAX };
        let written = if length <= plain.len() - plain.len() / 8 {
            self.block(LZ4, plain.len(), &packed[..length])
        } else {
            if self.resigned == 0 {
                self.resigned = PLAIN_BLOCKS + 1;
            }
            self.block(PLAIN, plain.len(), plain)
        };
        self.packed = packed;
        written
    }

    fn block(&mut self, kind: u8, plain: usize, stored: &[u8]) -> io::Result<()> {
        let length = |bytes: usize| u32::try_from(bytes).expect("blocks are short");
        let header = Header { kind, stored: length(stored.len()), plain: length(plain) };
        self.checksum = header.checksum(self.checksum, stored);
        self.out.write_all(&header.encode())?;
        self.out.write_all(&self.checksum.to_le_bytes())?;
        self.out.write_all(stored)?;
        self.file_bytes += (header.encode().len() + 4 + stored.len()) as u64;
        Ok(())
    }
}

/// Compresses a block. Not generic, so that it is compiled with this crate's optimization level.
#[inline(never)]
fn pack(plain: &[u8], into: &mut [u8]) -> io::Result<usize> {
    lz4_flex::block::compress_into(plain, into).map_err(io::Error::other)
}

impl<W: Write> Write for Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.plain.is_empty()
            && let Some((block, _)) = bytes.split_at_checked(BLOCK_BYTES)
        {
            self.write_block(block)?;
            return Ok(block.len());
        }
        let count = bytes.len().min(BLOCK_BYTES - self.plain.len());
        self.plain.extend_from_slice(&bytes[..count]);
        if self.plain.len() == BLOCK_BYTES {
            self.write_plain()?;
        }
        Ok(count)
    }

    /// Blocks are written when they are full.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
