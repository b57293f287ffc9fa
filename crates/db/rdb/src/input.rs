//! Decodes the format's numbers and strings, and keeps a running CRC-64 of the input.

use std::io::{ErrorKind, Read};

use crc::{CRC_64_REDIS, Crc, Digest, Table};

use crate::error::{Error, Result};
use crate::event::Unsupported;
use crate::lzf;

pub(crate) static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// A string is read in steps of this size, so a false length allocates no more than the input has.
const STEP_BYTES: usize = 64 << 10;

pub(crate) struct Input<'a> {
    source: &'a mut dyn Read,
    digest: Digest<'static, u64, Table<16>>,
    pub(crate) offset: u64,
    string_bytes_max: usize,
}

/// The first bytes of a number or string.
enum Prefix {
    Length(u64),
    Encoding(u8),
}

impl<'a> Input<'a> {
    pub(crate) fn new(source: &'a mut dyn Read, string_bytes_max: usize) -> Self {
        Self { source, digest: CRC.digest(), offset: 0, string_bytes_max }
    }

    /// The checksum of all bytes so far.
    pub(crate) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }

    /// Reads up to `count` bytes; fewer only at the end of the input.
    pub(crate) fn up_to(&mut self, count: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let mut limited = Read::take(&mut *self.source, count);
        limited.read_to_end(&mut bytes).map_err(Error::Io)?;
        self.note(&bytes);
        Ok(bytes)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }

    pub(crate) fn byte(&mut self) -> Result<u8> {
        Ok(self.array::<1>()?[0])
    }

    /// A date in milliseconds; `None` if it is negative, which means unset.
    pub(crate) fn date(&mut self) -> Result<Option<u64>> {
        Ok(u64::try_from(i64::from_le_bytes(self.array()?)).ok())
    }

    pub(crate) fn number(&mut self) -> Result<u64> {
        match self.prefix()? {
            Prefix::Length(number) => Ok(number),
            Prefix::Encoding(_) => Err(Error::Corrupt("length")),
        }
    }

    pub(crate) fn skip_numbers(&mut self, count: usize) -> Result {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// A string in any encoding. One above the limit is skipped.
    pub(crate) fn string(&mut self) -> Result<core::result::Result<Vec<u8>, Unsupported>> {
        let decimal = |number: i32| Ok(Ok(number.to_string().into_bytes()));
        let (stored, expanded) = match self.prefix()? {
            Prefix::Length(length) => (length, None),
            Prefix::Encoding(0) => return decimal(i8::from_le_bytes(self.array()?).into()),
            Prefix::Encoding(1) => return decimal(i16::from_le_bytes(self.array()?).into()),
            Prefix::Encoding(2) => return decimal(i32::from_le_bytes(self.array()?)),
            Prefix::Encoding(3) => (self.number()?, Some(self.number()?)),
            Prefix::Encoding(_) => return Err(Error::Corrupt("string encoding")),
        };
        let longest = stored.max(expanded.unwrap_or(0));
        let length = usize::try_from(longest).ok();
        if length.is_none_or(|length| length > self.string_bytes_max) {
            self.skip(stored)?;
            return Ok(Err(Unsupported::TooLong(longest)));
        }
        let bytes = self.bytes(stored)?;
        let Some(expanded) = expanded else {
            return Ok(Ok(bytes));
        };
        let expanded = usize::try_from(expanded).ok();
        let bytes = expanded.and_then(|length| lzf::decompress(&bytes, length));
        bytes.map(Ok).ok_or(Error::Corrupt("LZF string"))
    }

    pub(crate) fn bytes(&mut self, count: u64) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        for step in steps(count) {
            let start = bytes.len();
            bytes.resize(start + step, 0);
            self.fill(&mut bytes[start..])?;
        }
        Ok(bytes)
    }

    pub(crate) fn skip(&mut self, count: u64) -> Result {
        steps(count).try_for_each(|step| self.bytes(step as u64).map(drop))
    }

    fn prefix(&mut self) -> Result<Prefix> {
        Ok(Prefix::Length(match self.byte()? {
            first @ 0..0x40 => first.into(),
            first @ 0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            0x82..0xc0 => return Err(Error::Corrupt("length")),
            first @ 0xc0.. => return Ok(Prefix::Encoding(first & 0x3f)),
        }))
    }

    fn fill(&mut self, bytes: &mut [u8]) -> Result {
        match self.source.read_exact(bytes) {
            Ok(()) => self.note(bytes),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => return Err(Error::Truncated),
            Err(error) => return Err(Error::Io(error)),
        }
        Ok(())
    }

    fn note(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
        self.offset += bytes.len() as u64;
    }
}

/// Divides a length into steps.
fn steps(count: u64) -> impl Iterator<Item = usize> {
    let left = move |done| usize::try_from(count - done).unwrap_or(usize::MAX);
    let starts = (0..count).step_by(STEP_BYTES);
    starts.map(move |done| left(done).min(STEP_BYTES))
}
