//! Detects an input that was replaced or rewritten during a job. Appending to a file is allowed,
//! because those rows are never read.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

use mapreduce_data::{Digest, Format, Found, StreamDigest, input_mark, open_range};

use crate::input::InputError;

/// A file or object as it was inspected.
#[derive(Clone, Debug)]
pub(super) struct Version {
    location: String,
    len: u64,
    is_parquet: bool,
    /// See [`input_mark`].
    mark: Option<u32>,
    /// `None` for an object, whose mark is exact.
    stamp: Option<Stamp>,
    /// The digest of all bytes, which tells exactly whether a file that grew was only appended to.
    digest: Option<Digest>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
struct Stamp {
    inode: u64,
    len: u64,
    modified: SystemTime,
}

impl Version {
    pub(super) fn of(found: &Found) -> Result<Self, InputError> {
        let Found { location, len, .. } = found;
        Ok(Self {
            location: location.clone(),
            len: *len,
            is_parquet: found.guess().0 == Format::Parquet,
            mark: input_mark(location, *len)?,
            stamp: Stamp::of(location),
            digest: None,
        })
    }

    /// Reads a file completely, because its rows will be read again after the job. A Parquet file
    /// cannot be appended to, so it needs no digest.
    pub(super) fn make_exact(&mut self) -> Result<(), InputError> {
        if self.digest.is_none() && self.stamp.is_some() && !self.is_parquet {
            self.digest = Some(digest(&self.location, self.len)?);
        }
        Ok(())
    }

    /// Fails if the rows that the job reads may have changed. Reading reports an input that is gone.
    /// Returns the location of a file that has grown, and of which only samples were compared.
    pub(super) fn check(&self) -> Result<Option<&str>, InputError> {
        let Some(mark) = input_mark(&self.location, self.len)? else { return Ok(None) };
        let is_same = Some(mark) == self.mark
            && match (self.stamp.zip(Stamp::of(&self.location)), self.digest) {
                (None, _) => true,
                (Some((before, now)), _) if before == now => true,
                (Some(_), Some(before)) => digest(&self.location, self.len)? == before,
                (Some((before, now)), None)
                    if now.inode == before.inode && now.len > before.len =>
                {
                    return Ok(Some(&self.location));
                }
                (Some(_), None) => false,
            };
        if is_same { Ok(None) } else { Err(InputError::changed(&self.location)) }
    }
}

impl Stamp {
    fn of(location: &str) -> Option<Self> {
        let found = fs::metadata(location).ok()?;
        Some(Self { inode: found.ino(), len: found.len(), modified: found.modified().ok()? })
    }
}

fn digest(location: &str, len: u64) -> Result<Digest, InputError> {
    let mut reader = BufReader::with_capacity(256 << 10, open_range(location, 0..len)?);
    let mut digest = StreamDigest::new();
    while let block @ [_, ..] = reader.fill_buf().map_err(InputError::io(location))? {
        let read = block.len();
        digest.update(block);
        reader.consume(read);
    }
    Ok(digest.finish())
}
