//! A dump file: a header, a sequence of opcodes and keys, and a checksum.

use std::io::Read;

use crate::codes::{self, Dialect};
use crate::error::{Error, FileError, Result};
use crate::event::{Event, Unsupported, Visit};
use crate::input::Input;
use crate::parser::Parser;

const HEADER_BYTES: u64 = 9;

/// The first version whose files end with a checksum.
const CHECKSUM_VERSION: u16 = 5;

/// `redis-cli --rdb -` leaves the delimiter of a diskless transfer after the dump.
const DELIMITER_BYTES: usize = 40;

/// Reads a dump to its end. `source` should be buffered. A string or encoded node (such as a
/// listpack) longer than `string_bytes_max` is skipped and reported.
///
/// The checksum comes last, so a caller that must not act on corrupt data reads the dump twice.
///
/// # Errors
///
/// When the dump is malformed, cannot be read, or `visit` returns false.
pub fn read_file(
    source: &mut dyn Read,
    string_bytes_max: usize,
    visit: Visit<'_>,
) -> core::result::Result<(), FileError> {
    let mut parser = Parser::new(Input::new(source, string_bytes_max), Dialect::Redis, visit);
    parser.file().map_err(|cause| FileError { offset: parser.input.offset, cause })
}

/// The properties that precede a key.
#[derive(Default)]
struct Context {
    database: u64,
    expires_ms: Option<u64>,
    metadata: Option<Unsupported>,
}

impl Parser<'_> {
    fn file(&mut self) -> Result {
        let version = parse_header(&self.input.up_to(HEADER_BYTES)?)?;
        self.dialect = Dialect::of(version).ok_or(Error::Version(version))?;
        let mut context = Context::default();
        loop {
            match self.input.byte()? {
                codes::END => break,
                code => self.record(code, &mut context)?,
            }
        }
        if version >= CHECKSUM_VERSION {
            let (computed, stored) = (self.input.checksum(), self.input.array()?);
            // With `rdbchecksum no` it is zero.
            if stored != [0; 8] && stored != computed.to_le_bytes() {
                return Err(Error::Checksum);
            }
        }
        let rest = self.input.up_to(DELIMITER_BYTES as u64 + 1)?;
        let is_delimiter = rest.len() == DELIMITER_BYTES && rest.iter().all(u8::is_ascii_hexdigit);
        let has_ended = rest.is_empty() || is_delimiter;
        has_ended.then_some(()).ok_or(Error::Trailing)
    }

    fn record(&mut self, code: u8, context: &mut Context) -> Result {
        match (code, self.dialect) {
            (codes::SELECT, _) => context.database = self.input.number()?,
            (codes::EXPIRES_MS, _) => context.expires_ms = self.input.date()?,
            (codes::EXPIRES_SECONDS, _) => {
                let seconds = u32::from_le_bytes(self.input.array()?);
                context.expires_ms = Some(u64::from(seconds) * 1_000);
            }
            (codes::FREQUENCY, _) => self.input.skip(1)?,
            (codes::IDLE_TIME, _) => self.input.skip_numbers(1)?,
            (codes::TABLE_SIZES, _) => self.input.skip_numbers(2)?,
            (codes::SLOT_SIZES, _) => self.input.skip_numbers(3)?,
            (codes::AUXILIARY, _) => match (self.input.string()?, self.input.string()?) {
                (Ok(name), Ok(value)) => self.emit(Event::Auxiliary(&name, &value))?,
                (Err(reason), _) | (_, Err(reason)) => self.emit(Event::Skipped(reason))?,
            },
            (codes::FUNCTION, _) => match self.input.string()? {
                Ok(source) => self.emit(Event::Library(&source))?,
                Err(reason) => self.emit(Event::Skipped(reason))?,
            },
            (codes::MODULE_DATA, _) => {
                let reason = self.skip_module()?;
                self.emit(Event::Skipped(reason))?;
            }
            (codes::TEMPLATE, Dialect::Redis) => self.template()?,
            (codes::KEY_METADATA, Dialect::Redis) => {
                context.metadata = Some(self.skip_key_metadata()?);
            }
            (codes::VALKEY_SLOT_IMPORT, Dialect::Valkey) => {
                // The job's name, and its ranges of slots.
                drop(self.input.string()?);
                self.repeat(|it| it.input.skip_numbers(2))?;
                let reason = Unsupported::Feature("the rest of an unfinished slot migration");
                self.emit(Event::Skipped(reason))?;
            }
            (..=codes::HASH_TEMPLATE_REFERENCE, _) => self.key(code, context)?,
            _ => return Err(Error::UnknownType(code)),
        }
        Ok(())
    }

    fn key(&mut self, code: u8, context: &mut Context) -> Result {
        let name = self.string()?;
        self.emit(Event::Key {
            database: context.database,
            name: &name,
            expires_ms: context.expires_ms.take(),
        })?;
        if let Some(reason) = context.metadata.take() {
            self.emit(Event::Skipped(reason))?;
        }
        self.value(code)
    }
}

/// The version in `REDIS0011` or `VALKEY080`.
fn parse_header(header: &[u8]) -> Result<u16> {
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
    if digits.is_some() && (header.len() as u64) < HEADER_BYTES {
        return Err(Error::Truncated);
    }
    let version = digits.and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    version.ok_or(Error::NotRdb(match header {
        [] => "it is empty",
        [0x1f, 0x8b, ..] => "it is compressed with gzip",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed with zstd",
        [0xfd, b'7', b'z', b'X', b'Z', ..] => "it is compressed with xz",
        [b'B', b'Z', b'h', ..] => "it is compressed with bzip2",
        [0x04, 0x22, 0x4d, 0x18, ..] => "it is compressed with lz4",
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] => {
            "it begins with a byte order mark, so an editor or a shell has converted it to text"
        }
        [b'P', b'K', 3, 4, ..] => "it is a ZIP archive",
        [b'*', b'0'..=b'9', ..] => "it is an append-only file; load it into Redis and run SAVE",
        _ => "it does not begin with REDIS or VALKEY",
    }))
}
