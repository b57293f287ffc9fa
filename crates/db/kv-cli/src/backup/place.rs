//! A backup's destination or source: a file, an object, or standard output.

use std::fs::{self, File};
use std::io::{self, ErrorKind, IsTerminal as _, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use io_formats::storage::{self, Created, StorageError, Upload};
use rustix::fs::{CWD, FlockOperation, RenameFlags, flock, renameat_with};

use crate::error::Hint;

/// The least time between two syncs of a backup's file.
const IDLE_MIN: Duration = Duration::from_millis(4);

/// The location of a backup.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Place {
    /// Standard output.
    Stdout,
    /// A file, a pipe or a device.
    File(PathBuf),
    /// An object in a store.
    Object {
        /// The URL of its folder.
        folder: String,
        /// Its name in that folder.
        name: String,
    },
}

impl Place {
    /// Parses `-`, a path, or the URL of an object.
    ///
    /// # Errors
    ///
    /// If a URL has an unknown scheme or names no object.
    pub fn new(text: &str) -> Result<Self> {
        if text == "-" {
            return Ok(Self::Stdout);
        }
        let Some((scheme, rest)) = text.split_once("://") else {
            return Ok(Self::File(PathBuf::from(text)));
        };
        ensure!(
            storage::is_remote(text),
            Hint::new(
                format!("{scheme}:// is not a supported backup location"),
                "name a file, or an object such as s3://bucket/name, gs:// or az://"
            )
        );
        let named = rest.split_once('/').is_some_and(|(bucket, key)| {
            !bucket.is_empty() && !key.is_empty() && !key.ends_with('/')
        });
        let (folder, name) = text.rsplit_once('/').unwrap_or_default();
        ensure!(named, Hint::new(format!("{text} names no object"), "write scheme://bucket/name"));
        Ok(Self::Object { folder: folder.to_owned(), name: name.to_owned() })
    }

    /// Opens it for reading; with its length, if that is known.
    pub(super) fn open(&self) -> Result<(Box<dyn Read>, Option<u64>)> {
        match self {
            Self::Stdout => bail!(Hint::new(
                "a backup can't be read from standard input",
                "it is read twice: write it to a file first"
            )),
            Self::File(path) => {
                let failed = || format!("cannot read {}", path.display());
                let file = File::open(path).with_context(failed)?;
                let meta = file.metadata().with_context(failed)?;
                ensure!(
                    !meta.is_dir(),
                    Hint::new(
                        format!("{} is a directory", path.display()),
                        "name the backup's file; for an archive, see `kontiki restore --to` and \
                         `kontiki backup list`"
                    )
                );
                Ok((Box::new(file), Some(meta.len())))
            }
            Self::Object { folder, name } => {
                let object = storage::open(folder).and_then(|storage| storage.open(name));
                let object = object.map_err(explain)?;
                let object = object.with_context(|| {
                    Hint::new(
                        format!("{folder}/{name} does not exist"),
                        "check the name; an archive needs `kontiki restore --to`",
                    )
                })?;
                Ok((object, None))
            }
        }
    }

    /// Checks the destination before the server is asked for a snapshot.
    ///
    /// # Errors
    ///
    /// If it cannot take a backup, or if it exists and `force` is not set.
    pub fn check(&self, force: bool) -> Result<()> {
        match self {
            Self::Stdout => ensure!(
                !io::stdout().is_terminal(),
                Hint::new(
                    "a backup cannot be written to a terminal",
                    "name a file, or use a pipe: kontiki backup - | ssh other 'cat > file'"
                )
            ),
            Self::File(path) => match fs::metadata(path) {
                Ok(meta) if meta.is_dir() => bail!(Hint::new(
                    format!("{} is a directory", path.display()),
                    format!("name a file in it, such as {}", path.join("kontiki.backup").display())
                )),
                Ok(meta) if meta.is_file() && !force => bail!(exists(&path.display().to_string())),
                _ => {}
            },
            Self::Object { folder, name } if !force => {
                let found = storage::open(folder).and_then(|storage| storage.open(name));
                if found.map_err(explain)?.is_some() {
                    bail!(exists(&format!("{folder}/{name}")));
                }
            }
            Self::Object { .. } => {}
        }
        Ok(())
    }

    /// Opens it for writing about `bytes` bytes.
    pub(super) fn create(&self, force: bool, bytes: u64) -> Result<Target> {
        Ok(match self {
            Self::Stdout => Target::Stream(Box::new(io::stdout())),
            Self::File(path) => match fs::metadata(path) {
                // A pipe or a device is written directly, without a temporary file.
                Ok(meta) if !meta.is_file() => {
                    let file = File::options().write(true).open(path);
                    let file = file.with_context(|| format!("cannot write {}", path.display()))?;
                    Target::Stream(Box::new(file))
                }
                _ => Target::File(Draft::create(path, force)?),
            },
            Self::Object { folder, name } => {
                let upload = storage::upload(folder, name, bytes).map_err(explain)?;
                Target::Object(Box::new(upload), (!force).then(|| format!("{folder}/{name}")))
            }
        })
    }
}

fn exists(what: &str) -> Hint {
    Hint::new(
        format!("{what} exists"),
        "choose another name, or pass --force to replace it once the new backup is complete",
    )
}

/// An object store's error, with a hint.
pub(super) fn explain(error: StorageError) -> anyhow::Error {
    let hint = match &error {
        StorageError::Refused { location, .. } => {
            let variables = match location.split("://").next() {
                Some("gs") => "GOOGLE_SERVICE_ACCOUNT",
                Some("az") => "AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
                _ => "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            };
            format!(
                "credentials come from the environment, such as {variables}, and need permission \
                 to read, write and delete"
            )
        }
        other => match other.advice() {
            Some(advice) => advice.to_owned(),
            None => return error.into(),
        },
    };
    let message = error.to_string();
    anyhow::Error::from(error).context(Hint::new(message, hint))
}

/// A backup being written. It becomes visible only when it is finished.
pub(super) enum Target {
    Stream(Box<dyn Write + Send>),
    File(Draft),
    /// With its URL, if it must not replace an object.
    Object(Box<Upload>, Option<String>),
}

impl Target {
    /// Does the slow part of an upload, after which it can still be abandoned.
    pub(super) fn prepare(&mut self) -> Result<()> {
        match self {
            Self::Stream(_) | Self::File(_) => Ok(()),
            Self::Object(upload, _) => upload.send_rest().map_err(explain),
        }
    }

    /// Publishes the backup durably.
    pub(super) fn finish(self) -> Result<()> {
        match self {
            Self::Stream(mut out) => out.flush().context("cannot write"),
            Self::File(draft) => draft.publish(),
            Self::Object(upload, None) => upload.finish().map_err(explain),
            Self::Object(upload, Some(url)) => match upload.finish_new().map_err(explain)? {
                Created::New => Ok(()),
                Created::Existed => bail!(exists(&url)),
            },
        }
    }
}

impl Write for Target {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Stream(out) => out.write(bytes),
            Self::File(draft) => draft.write(bytes),
            Self::Object(upload, _) => upload.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Stream(out) => out.flush(),
            Self::File(_) | Self::Object(..) => Ok(()),
        }
    }
}

/// Such a file is overwritten, so no other program may use this suffix.
pub(super) const DRAFT_SUFFIX: &str = ".kontiki-part";

/// A temporary file that is renamed when complete, and removed if dropped earlier.
pub(super) struct Draft {
    file: File,
    /// Bytes written since the last sync.
    waiting: usize,
    /// The end of that sync, or of the pause after it.
    resumed_at: Instant,
    path: PathBuf,
    /// The temporary path.
    draft: PathBuf,
    force: bool,
}

impl Draft {
    fn create(path: &Path, force: bool) -> Result<Self> {
        // Replace a symlink's target, not the symlink.
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_path_buf());
        let mut name = path.file_name().unwrap_or_default().to_owned();
        name.push(DRAFT_SUFFIX);
        let draft = path.with_file_name(name);
        // A temporary file left by a crash is reused.
        let file = files::open_private(&draft);
        let file = file.map_err(|error| {
            let hint = match error.kind() {
                ErrorKind::NotFound => "make the directory first",
                ErrorKind::PermissionDenied => "choose a directory in which you may write",
                _ => "choose another location",
            };
            let message = format!("cannot write {}", path.display());
            anyhow::Error::from(error).context(Hint::new(message, hint))
        })?;
        if flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
            bail!(Hint::new(
                format!("another backup is being written to {}", path.display()),
                "wait for it, or choose another name"
            ));
        }
        file.set_len(0).with_context(|| format!("cannot write {}", draft.display()))?;
        Ok(Self { file, waiting: 0, resumed_at: Instant::now(), path, draft, force })
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.waiting += written;
        // Sync in small steps and throttle: a node may have its log on the same disk.
        if self.waiting >= files::PIECE_BYTES {
            self.waiting = 0;
            let begun = Instant::now();
            self.file.sync_data()?;
            // The disk has also been idle while this piece was received and compressed.
            if begun - self.resumed_at < begun.elapsed().max(IDLE_MIN) {
                files::rest(begun.elapsed());
            }
            self.resumed_at = Instant::now();
        }
        Ok(written)
    }

    fn publish(self) -> Result<()> {
        let failed = || format!("cannot write {}", self.path.display());
        self.file.sync_all().with_context(failed)?;
        if self.force {
            fs::rename(&self.draft, &self.path).with_context(failed)?;
        } else {
            let renamed = renameat_with(CWD, &self.draft, CWD, &self.path, RenameFlags::NOREPLACE);
            match renamed.map_err(io::Error::from) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    bail!(exists(&self.path.display().to_string()));
                }
                // Some file systems lack a no-replace rename. The lock keeps other backups out.
                Err(_) if self.path.exists() => bail!(exists(&self.path.display().to_string())),
                Err(_) => fs::rename(&self.draft, &self.path).with_context(failed)?,
            }
        }
        files::sync_names_around(&self.path).with_context(failed)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // The file has either been renamed already or is being discarded.
        let _gone = fs::remove_file(&self.draft);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_understood_or_refused_with_advice() {
        let object = |folder: &str, name: &str| Place::Object {
            folder: folder.to_owned(),
            name: name.to_owned(),
        };
        assert_eq!(Place::new("-").unwrap(), Place::Stdout);
        assert_eq!(Place::new("a/b").unwrap(), Place::File("a/b".into()));
        assert_eq!(
            Place::new("s3://bucket/deep/name").unwrap(),
            object("s3://bucket/deep", "name")
        );
        assert_eq!(Place::new("gs://bucket/name").unwrap(), object("gs://bucket", "name"));
        for text in ["hdfs://a/b", "http://a/b", "s3://bucket", "s3://bucket/", "s3:///a"] {
            Place::new(text).unwrap_err();
        }
    }

    #[test]
    fn a_file_appears_when_it_is_whole_and_replaces_nothing_by_accident() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("backup");
        let names = || fs::read_dir(dir.path()).unwrap().count();
        let write = |force, finish| -> Result<()> {
            let mut draft = Target::File(Draft::create(&path, force)?);
            draft.write_all(b"new")?;
            let error = Draft::create(&path, force).err().unwrap();
            assert!(error.to_string().contains("another backup"), "{error}");
            if finish { draft.finish() } else { Ok(()) }
        };
        write(false, false).unwrap();
        assert_eq!(names(), 0, "given up");
        write(false, true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        fs::write(&path, "old").unwrap();
        write(false, true).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        write(true, true).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(names(), 1);
    }
}
