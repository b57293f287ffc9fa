//! Online backups: the file format, saving, and restoring into a new data directory.
//!
//! A file is a magic number, checksummed records with 32-bit lengths, and a length of zero. The
//! first record names the region, the second has its version vectors, and the rest its keys.
//!
//! A restored directory lacks the proof that it is the region's latest, so the region treats it as
//! a copy: it writes new counter and account parts, synchronizes with every other region before it
//! spends, and drops the keys that were deleted since.

pub mod fuzz;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use geo_core::{Change, Entry, Incarnation, Key, Record, Space, Stamp, Time};
use thiserror::Error;
use tonic::{Status, Streaming};

use crate::actors::Snapshot;
use crate::data_dir::{self, DataDir, PlaceError};
use crate::journal::JournalError;
use crate::proto as pb;

/// The last byte is the version. Version 1 has the same layout, but no generations of keys.
const MAGIC: &[u8; 8] = b"KTGEOBK\x02";

/// The records after the first are the body of a checkpoint file of this version.
const CHECKPOINT_MAGIC: &[u8; 8] = b"KTGEO\0\0\x01";
const CHECKPOINT_NAME: &str = "state";
const CHECKPOINT_STAGED_NAME: &str = "state.new";

/// A record ends with the key that takes it past this size.
const RECORD_BYTES: usize = 256 << 10;

/// A longer record is damaged.
const RECORD_BYTES_MAX: u32 = 64 << 20;

/// The contents of a backup.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary {
    /// The region that it was taken from.
    pub region: String,
    /// Its values, without counters, sets and accounts.
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The incarnations in its version vector. Backups of one store share some.
    history: BTreeSet<Incarnation>,
    /// It has a key of any type, an account or a user.
    has_data: bool,
}

/// Why a backup was not saved or restored.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum BackupError {
    /// The region refused or aborted the backup.
    #[error("the backup was interrupted: {}", .0.message())]
    Source(#[from] Status),
    /// The file is not a backup.
    #[error("this is not a backup of a geo store: make one with `kontiki geo backup`")]
    Foreign,
    /// The file has a later version.
    #[error("the backup was written by a newer version: use that one")]
    Newer,
    /// The file is truncated, or a checksum is wrong.
    #[error("the backup is truncated or damaged at byte {0}")]
    Damaged(u64),
    /// The target directory of a restore is not empty.
    #[error("{} is not empty: restore into a new directory", .0.display())]
    NotEmpty(PathBuf),
    /// Saving would destroy a file that the new backup does not stand in for.
    #[error("the file exists and {0}: choose another name, or remove it")]
    Occupied(&'static str),
    /// The region could take the backup for one of its own files.
    #[error("it would be in a region's data directory: choose another directory")]
    InDataDir,
    /// A file could not be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The data directory could not be created.
    #[error(transparent)]
    Directory(#[from] JournalError),
    /// Another process has claimed the data directory.
    #[error(transparent)]
    Owner(#[from] PlaceError),
}

/// Encodes a snapshot as the chunks of a backup file.
pub(crate) struct Encoder {
    snapshot: Snapshot,
    head: Option<Bytes>,
    /// The index of the current space; one past the last for the end marker.
    space: usize,
    after: Option<Bytes>,
}

impl Encoder {
    pub(crate) fn new(region: &str, snapshot: Snapshot) -> Self {
        let key = Key { space: Space::Region, name: Bytes::copy_from_slice(region.as_bytes()) };
        let entry = Entry { stamp: Stamp::default(), seen: Time::ZERO, value: None };
        let label = frame_changes(vec![Change::new(key, entry)]);
        let head = [&MAGIC[..], &label, &frame(&snapshot.vectors)].concat();
        Self { snapshot, head: Some(head.into()), space: 0, after: None }
    }
}

impl Iterator for Encoder {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        while let Some(&space) = Space::ALL.get(self.space) {
            let (mut changes, mut bytes) = (Vec::new(), 0);
            for row in self.snapshot.table.rows(space, b"", self.after.as_deref()) {
                bytes += row.bytes();
                changes.push(row.to_change());
                if bytes >= RECORD_BYTES {
                    break;
                }
            }
            self.after = changes.last().map(|change| change.key.name.clone());
            if !changes.is_empty() {
                return Some(frame_changes(changes).into());
            }
            self.space += 1;
        }
        self.space += 1;
        (self.space == Space::ALL.len() + 1).then(|| Bytes::from_static(&[0; 4]))
    }
}

/// Writes the response of `Query.Backup` to a file that only its owner can read. This blocks on
/// file I/O.
///
/// An existing file must be a backup of the same store. It is replaced only by a backup that is
/// complete, verified and durable, and never by that of an empty store.
///
/// # Errors
///
/// If the stream breaks off, or the file cannot be written.
pub async fn save(
    mut stream: Streaming<pb::BackupResponse>,
    path: &Path,
) -> Result<Summary, BackupError> {
    if path.with_file_name(data_dir::NAME).is_file() {
        return Err(BackupError::InDataDir);
    }
    let mut staged = path.as_os_str().to_owned();
    staged.push(format!(".{}.partial", std::process::id()));
    let mut file = files::open_private(staged.as_ref())?;
    let _staged = Staged(staged.as_ref());
    file.set_len(0)?;
    while let Some(piece) = stream.message().await? {
        file.write_all(&piece.data)?;
    }
    file.sync_all()?;
    let summary = verify(File::open(&staged)?, &mut io::sink())?;
    check_replaceable(path, &summary)?;
    fs::rename(&staged, path)?;
    files::sync_names_around(path)?;
    Ok(summary)
}

fn check_replaceable(path: &Path, new: &Summary) -> Result<(), BackupError> {
    match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
        Ok(found) if !found.is_file() => return Err(BackupError::Occupied("is no regular file")),
        Ok(found) if found.len() == 0 => return Ok(()),
        Ok(_) => {}
    }
    Err(BackupError::Occupied(match verify(File::open(path)?, &mut io::sink()) {
        Ok(old) if !old.has_data => return Ok(()),
        Ok(old) if old.history.is_disjoint(&new.history) => "is a backup of another store",
        Ok(_) if !new.has_data => "has data, whereas the store is empty",
        Ok(_) => return Ok(()),
        Err(BackupError::Io(error)) => return Err(error.into()),
        Err(_) => "is not a whole backup of a geo store",
    }))
}

/// Creates the data directory of the backup's region. `dir` must be absent or empty.
///
/// # Errors
///
/// If the file is not a whole backup, or the directory cannot be written. It then stays empty.
pub fn restore(path: &Path, dir: &Path) -> Result<Summary, BackupError> {
    let source = File::open(path)?;
    // The root of a dedicated file system is not quite empty.
    let is_content = |entry: io::Result<fs::DirEntry>| {
        !entry.is_ok_and(|entry| entry.file_name() == "lost+found")
    };
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.any(is_content)) {
        return Err(BackupError::NotEmpty(dir.to_owned()));
    }
    files::restoring::begin(dir)?;
    let (staged, checkpoint) = (dir.join(CHECKPOINT_STAGED_NAME), dir.join(CHECKPOINT_NAME));
    let write = || {
        let _staged = Staged(&staged);
        let mut out = BufWriter::new(files::open_private(&staged)?);
        out.write_all(CHECKPOINT_MAGIC)?;
        let summary = verify(&source, &mut out)?;
        out.flush()?;
        out.get_ref().sync_all()?;
        DataDir::open(dir, &summary.region, 0)??.disprove(0)?;
        fs::rename(&staged, &checkpoint)?;
        files::sync_names_around(&checkpoint)?;
        Ok::<_, BackupError>(summary)
    };
    let written = write();
    let ended = files::restoring::end(dir);
    let summary = written?;
    ended?;
    Ok(summary)
}

/// Checks a whole backup, and copies everything after its first record.
fn verify(source: impl Read, body: &mut impl Write) -> Result<Summary, BackupError> {
    let mut source = BufReader::new(source);
    let mut read = |count: u32| {
        let mut bytes = Vec::new();
        (&mut source).take(count.into()).read_to_end(&mut bytes)?;
        Ok::<_, io::Error>(bytes)
    };
    match read(8)?.split_last() {
        Some((_, name)) if name != &MAGIC[..7] => return Err(BackupError::Foreign),
        Some((version, _)) if !(1..=MAGIC[7]).contains(version) => return Err(BackupError::Newer),
        Some(_) => {}
        None => return Err(BackupError::Foreign),
    }
    let (mut region, mut keys, mut offset) = (None, 0, MAGIC.len() as u64);
    let (mut history, mut has_data) = (BTreeSet::new(), false);
    loop {
        let damaged = move || BackupError::Damaged(offset);
        let prefix: [u8; 4] = read(4)?.try_into().map_err(|_| damaged())?;
        let length = u32::from_le_bytes(prefix);
        offset += 4 + u64::from(length);
        if length == 0 {
            body.write_all(&prefix)?;
            let is_end = read(1)?.is_empty();
            return Ok(Summary {
                region: region.filter(|_| is_end).ok_or_else(damaged)?,
                keys,
                bytes: offset,
                history,
                has_data,
            });
        }
        let bytes = read(length.min(RECORD_BYTES_MAX))?;
        let record = Record::decode(&bytes).ok();
        let record = record.filter(|_| bytes.len() as u64 == u64::from(length));
        let Record { changes, known, .. } = record.ok_or_else(damaged)?;
        if region.is_none() {
            let name = changes.first().map(|label| label.key.name.to_vec());
            region = Some((name.and_then(|it| String::from_utf8(it).ok())).ok_or_else(damaged)?);
            continue;
        }
        history.extend(known.iter().map(|(origin, _)| origin.life()));
        has_data |=
            changes.iter().any(|it| it.key.space != Space::Region && it.entry.value.is_some());
        let is_value = |it: &&Change| it.key.space == Space::Value && it.entry.value.is_some();
        keys += changes.iter().filter(is_value).count() as u64;
        body.write_all(&prefix)?;
        body.write_all(&bytes)?;
    }
}

fn frame_changes(changes: Vec<Change>) -> Vec<u8> {
    frame(&Record { changes, ..Record::default() })
}

fn frame(record: &Record) -> Vec<u8> {
    let bytes = record.encode();
    let length = u32::try_from(bytes.len()).expect("a record has a few megabytes at most");
    [&length.to_le_bytes()[..], &bytes].concat()
}

/// A temporary file. Dropping it removes the file, unless that has been renamed.
struct Staged<'a>(&'a Path);

impl Drop for Staged<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(self.0)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!("cannot remove {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use geo_core::Table;

    use super::*;

    #[test]
    fn every_truncation_and_every_flipped_bit_is_noticed() {
        let mut table = Table::new(0);
        for (space, name) in [(Space::Value, ""), (Space::Value, "a"), (Space::Wish, "b")] {
            let entry =
                Entry { stamp: Stamp::default(), seen: Time::ZERO, value: Some("v".into()) };
            let name = name.into();
            table.apply(Change::new(Key { space, name }, entry), 0);
        }
        let vectors = Record::default();
        let pieces = Encoder::new("eu", Snapshot { table, vectors });
        let file = pieces.collect::<Vec<_>>().concat();
        let check = |bytes: &[u8]| verify(bytes, &mut io::sink());
        let summary = check(&file).unwrap();
        assert_eq!((&*summary.region, summary.keys), ("eu", 2));
        assert_eq!(summary.bytes, file.len() as u64);
        check(&[&file[..], b"\n"].concat()).unwrap_err();
        for at in 0..file.len() {
            check(&file[..at]).unwrap_err();
            for bit in 0..8 {
                let mut damaged = file.clone();
                damaged[at] ^= 1 << bit;
                check(&damaged).unwrap_err();
            }
        }
    }
}
