//! A data directory's owner, and the detection of copies.
//!
//! A region that is restored from a copy could spend coins again that it has spent since. The
//! directory therefore has a file whose inode and ctime no copy preserves. Without that proof, the
//! region synchronizes with all others before it spends.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::journal::JournalError;

pub(crate) const NAME: &str = "GEO";
const PROOF_NAME: &str = "place";
/// What a new file system has, and what a start or a restore writes before the owner's file.
const UNOWNED_NAMES: [&str; 4] = ["lost+found", "GEO.new", "RESTORING", "state.new"];
/// What stands in for the proof in a directory that was created empty, and in a copy.
const NEW: &str = "new";
const NO_PROOF: &str = "none";
/// Opening a directory raises its version, so that no earlier program misreads it. One that wrote
/// version 1 would miss the per-writer parts of accounts, and one that wrote 2 the generations.
const FIRST_LINE: &str = "kontiki geo 3";
const EARLIER_FIRST_LINES: [&str; 2] = ["kontiki geo 1", "kontiki geo 2"];

/// The reason why a directory cannot be used.
#[derive(Debug, Error)]
pub enum PlaceError {
    /// It has another owner.
    #[error("{} belongs to the region {found}: start it with --region {found}, or choose another directory", dir.display())]
    OtherRegion {
        /// The directory.
        dir: PathBuf,
        /// The region that owns it.
        found: String,
    },
    /// It is not a region's directory, and not empty.
    #[error("{} holds {found}, which is not a geo region's: choose a new or empty directory", dir.display())]
    Foreign {
        /// The directory.
        dir: PathBuf,
        /// One of its entries.
        found: String,
    },
    /// It was made by something else, or by a newer version.
    #[error("{} has an unknown format: use a newer version, or choose another directory", path.display())]
    Unknown {
        /// The file that names its owner.
        path: PathBuf,
    },
}

/// A region's directory.
#[derive(Clone, Debug)]
pub(crate) struct DataDir {
    dir: PathBuf,
    region: String,
    /// The number of this region's part of every counter.
    pub(crate) writer: u64,
    /// The directory is the original, so no newer state of this region exists.
    pub(crate) is_proven: bool,
    /// It is neither proven nor new, so it may lack regions that have joined the store.
    pub(crate) is_copy: bool,
}

impl DataDir {
    /// Opens or creates a region's directory. `random` becomes the writer ID of a new one, or of a
    /// copy.
    pub(crate) fn open(
        dir: &Path,
        region: &str,
        random: u64,
    ) -> Result<Result<Self, PlaceError>, JournalError> {
        if let Some(found) = foreign_entry(dir).map_err(JournalError::io("read", dir))? {
            return Ok(Err(PlaceError::Foreign { dir: dir.to_owned(), found }));
        }
        files::make_private_dir(dir).map_err(JournalError::io("make", dir))?;
        let path = dir.join(NAME);
        let mut data_dir = Self {
            dir: dir.to_owned(),
            region: region.to_owned(),
            writer: random,
            is_proven: false,
            is_copy: false,
        };
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                data_dir.write(NEW)?;
                return Ok(Ok(data_dir));
            }
            Err(error) => return Err(JournalError::io("read", &path)(error)),
        };
        let mut lines = text.lines();
        let version = lines.next();
        let is_known =
            version.is_some_and(|it| it == FIRST_LINE || EARLIER_FIRST_LINES.contains(&it));
        let mut field = |name| lines.next().and_then(|line| line.strip_prefix(name));
        let (Some(found), Some(writer), Some(proof)) =
            (field("region "), field("writer "), field("place "))
        else {
            return Ok(Err(PlaceError::Unknown { path }));
        };
        let Some(writer) = u64::from_str_radix(writer, 16).ok().filter(|_| is_known) else {
            return Ok(Err(PlaceError::Unknown { path }));
        };
        if found != region {
            let (dir, found) = (dir.to_owned(), found.to_owned());
            return Ok(Err(PlaceError::OtherRegion { dir, found }));
        }
        data_dir.is_proven = data_dir.proof().is_ok_and(|now| now == proof);
        if data_dir.is_proven {
            data_dir.writer = writer;
            if version != Some(FIRST_LINE) {
                data_dir.write(proof)?;
            }
        } else {
            // It stays unproven until its peers have confirmed that it is current.
            data_dir.is_copy = proof != NEW;
            data_dir.write(if data_dir.is_copy { NO_PROOF } else { NEW })?;
        }
        Ok(Ok(data_dir))
    }

    /// Records that no peer knows more about this region than its directory.
    pub(crate) fn prove(&self) -> Result<(), JournalError> {
        let path = self.dir.join(PROOF_NAME);
        let made = File::create(&path).and_then(|file| file.sync_all());
        made.and_then(|()| files::sync_names_around(&path))
            .map_err(JournalError::io("write", &path))?;
        let proof = self.proof().map_err(JournalError::io("inspect", &path))?;
        self.write(&proof)
    }

    /// Treats the directory as a copy from now on, with `random` as its new writer ID.
    pub(crate) fn disprove(&mut self, random: u64) -> Result<(), JournalError> {
        (self.is_proven, self.is_copy, self.writer) = (false, true, random);
        self.write(NO_PROOF)
    }

    fn proof(&self) -> io::Result<String> {
        let file = fs::metadata(self.dir.join(PROOF_NAME))?;
        Ok(format!("{} {} {}", file.ino(), file.ctime(), file.ctime_nsec()))
    }

    fn write(&self, proof: &str) -> Result<(), JournalError> {
        let path = self.dir.join(NAME);
        let (region, writer) = (&self.region, self.writer);
        let text = format!("{FIRST_LINE}\nregion {region}\nwriter {writer:x}\nplace {proof}\n");
        files::replace(&path, text.as_bytes()).map_err(JournalError::io("write", &path))
    }
}

/// An entry that shows that a directory without an owner's file belongs to something else.
fn foreign_entry(dir: &Path) -> io::Result<Option<String>> {
    if !dir.is_dir() || dir.join(NAME).exists() {
        return Ok(None);
    }
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') && !UNOWNED_NAMES.contains(&&*name) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path, region: &str, random: u64) -> DataDir {
        DataDir::open(dir, region, random).unwrap().unwrap()
    }

    #[test]
    fn a_copy_is_distinguished_from_the_original() {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (dir.path().join("one"), dir.path().join("two"));
        let data_dir = open(&one, "eu", 1);
        assert!(!data_dir.is_proven);
        assert!(!open(&one, "eu", 2).is_proven, "no peer has confirmed it");
        let data_dir = open(&one, "eu", 3);
        assert!(!data_dir.is_copy);
        data_dir.prove().unwrap();
        let again = open(&one, "eu", 4);
        assert_eq!((again.is_proven, again.writer), (true, 3));

        let text = fs::read_to_string(one.join(NAME)).unwrap();
        for earlier in EARLIER_FIRST_LINES {
            fs::write(one.join(NAME), text.replace(FIRST_LINE, earlier)).unwrap();
            assert!(open(&one, "eu", 4).is_proven, "an upgrade keeps the proof");
            assert_eq!(fs::read_to_string(one.join(NAME)).unwrap(), text);
        }

        fs::create_dir(&two).unwrap();
        for name in [NAME, PROOF_NAME] {
            fs::copy(one.join(name), two.join(name)).unwrap();
        }
        let copy = open(&two, "eu", 5);
        assert_eq!((copy.is_proven, copy.is_copy, copy.writer), (false, true, 5));
        assert!(open(&two, "eu", 6).is_copy);
        let other = DataDir::open(&one, "us", 7).unwrap().unwrap_err();
        assert!(matches!(other, PlaceError::OtherRegion { .. }), "{other}");
    }
}
