//! Output under a prefix of an object store.
//!
//! An object appears atomically when its upload completes. Object stores cannot rename, so a file
//! gets its final name by a server-side copy.

use std::collections::{BTreeSet, VecDeque};
use std::fs::File;
use std::future::Future;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use object_store::path::{Path as Key, PathPart};
use object_store::{Error, MultipartUpload, ObjectStore, ObjectStoreExt as _, PutMode};
use tokio::runtime::Runtime;
use tokio_stream::StreamExt as _;

use crate::limits;
use crate::objects::{ObjectReader, Pending, Version, connect, runtime, split_url};
use crate::progress::{Cancel, Progress};
use crate::storage::{Created, Move, Storage, StorageError};

mod answers;
mod claim;
mod copy;
mod upload;

pub use answers::{explain, explained};
use copy::{Copy, copy_all};
pub use upload::Upload;

/// Copying 5 GB, or sending a part over a slow line, takes longer than the library's 30 s.
const OPTIONS: &[(&str, &str)] = &[("timeout", "300 seconds")];

#[derive(Clone, Debug)]
pub(super) struct Objects {
    location: String,
    store: Arc<dyn ObjectStore>,
    runtime: &'static Runtime,
    prefix: Key,
    part_bytes: u64,
    copy_bytes_max: u64,
}

/// In-memory output for tests, freed with its last handle.
///
/// # Errors
///
/// If the runtime's thread cannot be started.
pub fn in_memory() -> Result<Arc<dyn Storage>, StorageError> {
    let store = Arc::new(object_store::memory::InMemory::new());
    Ok(Arc::new(Objects::new("memory://test/out", store, "out")?))
}

impl Objects {
    pub(super) fn open(location: &str) -> Result<Self, StorageError> {
        let location = location.trim_end_matches('/');
        let failed = |reason| StorageError::Unsupported { location: location.to_owned(), reason };
        let (bucket, prefix) = split_url(location).map_err(failed)?;
        let store = connect(bucket, OPTIONS).map_err(failed)?;
        Self::new(location, store, prefix)
    }

    fn new(
        location: &str,
        store: Arc<dyn ObjectStore>,
        prefix: &str,
    ) -> Result<Self, StorageError> {
        let failed = |reason| StorageError::Unsupported { location: location.to_owned(), reason };
        Ok(Self {
            location: location.to_owned(),
            store,
            runtime: runtime().map_err(|error| failed(error.to_string()))?,
            prefix: Key::parse(prefix).map_err(|error| failed(error.to_string()))?,
            part_bytes: limits::PART_BYTES,
            copy_bytes_max: if location.starts_with("s3://") {
                limits::COPY_BYTES_MAX
            } else {
                u64::MAX
            },
        })
    }

    fn key(&self, name: &str) -> Key {
        let parts = name.split('/').filter(|part| !part.is_empty());
        // `from` percent-encodes, so it is only for what no key may contain.
        let parts = parts.map(|part| PathPart::parse(part).unwrap_or_else(|_| part.into()));
        self.prefix.parts().chain(parts).collect()
    }

    /// Runs a request and blocks until it completes.
    fn ask<T: Send + 'static>(
        &self,
        request: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, StorageError> {
        let answer = Pending::start(self.runtime, request).wait();
        answer.map_err(|error| explain(&self.location, &error))
    }

    /// The length of an object, if it exists.
    fn len(&self, name: &str) -> Result<Option<u64>, StorageError> {
        let (store, key) = (Arc::clone(&self.store), self.key(name));
        self.ask(async move {
            match store.head(&key).await {
                Err(Error::NotFound { .. }) => Ok(None),
                other => other.map(|found| Some(found.size)),
            }
        })
    }

    /// Opens an object of an earlier release, which percent-encoded its name.
    fn open_encoded(&self, name: &str) -> Result<Option<Box<dyn Read>>, StorageError> {
        let encoded = Key::from(name);
        let (name, is_same) = (encoded.as_ref(), self.key(name) == self.key(encoded.as_ref()));
        let len = if is_same { None } else { self.len(name)? };
        Ok(len.map(|len| self.reader(name, len)))
    }

    fn reader(&self, name: &str, len: u64) -> Box<dyn Read> {
        let (store, key) = (Arc::clone(&self.store), self.key(name));
        let reader = ObjectReader::new(self.runtime, store, key, Version::new(Some(len)), 0..len);
        explained(&self.location, reader)
    }

    fn put(&self, name: &str, content: Vec<u8>) -> Result<(), StorageError> {
        let (store, key) = (Arc::clone(&self.store), self.key(name));
        self.ask(async move { store.put(&key, content.into()).await.map(drop) })
    }

    /// Sends a file in parts, several at once.
    fn send(
        &self,
        upload: &mut dyn MultipartUpload,
        file: &mut Draft<'_>,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<(), StorageError> {
        // Some stores require parts of equal size.
        let part_bytes = self.part_bytes.max(file.rest.div_ceil(limits::PARTS_MAX));
        let mut sending: VecDeque<(u64, Pending<()>)> = VecDeque::new();
        loop {
            if cancel.is_cancelled() {
                return Err(StorageError::Cancelled);
            }
            if file.rest > 0 && sending.len() < limits::PARTS_AT_ONCE {
                let part = file.read(part_bytes)?;
                let len = part.len() as u64;
                let request = upload.put_part(part.into());
                sending.push_back((len, Pending::start(self.runtime, request)));
                continue;
            }
            let Some((len, part)) = sending.pop_front() else {
                return Ok(());
            };
            part.wait().map_err(|error| explain(&self.location, &error))?;
            Progress::add(&progress.uploaded_bytes, len);
        }
    }
}

impl Storage for Objects {
    fn location(&self) -> &str {
        &self.location
    }

    fn directory(&self) -> Option<&Path> {
        None
    }

    fn entries(
        &self,
        folder: &str,
        is_last: fn(&str) -> bool,
    ) -> Result<Vec<String>, StorageError> {
        let folder = self.key(folder);
        let mut objects = self.store.list(Some(&folder));
        self.ask(async move {
            let mut names: Vec<String> = Vec::new();
            while let Some(object) = objects.next().await {
                let location = object?.location;
                // Other tools create folder marker objects, which have the folder's name.
                let name = location.prefix_match(&folder).and_then(|mut rest| rest.next());
                let Some(name) = name.map(|name| name.as_ref().to_owned()) else {
                    continue;
                };
                if names.last() == Some(&name) {
                    continue;
                }
                let enough = is_last(&name);
                names.push(name);
                if enough {
                    break;
                }
            }
            Ok(names)
        })
    }

    fn children(&self, folder: &str) -> Result<Vec<String>, StorageError> {
        let (store, folder) = (Arc::clone(&self.store), self.key(folder));
        self.ask(async move {
            let found = store.list_with_delimiter(Some(&folder)).await?;
            let keys = found.objects.into_iter().map(|it| it.location).chain(found.common_prefixes);
            let names =
                keys.filter_map(|key| Some(key.prefix_match(&folder)?.next()?.as_ref().to_owned()));
            Ok(Vec::from_iter(names.collect::<BTreeSet<_>>()))
        })
    }

    fn open(&self, name: &str) -> Result<Option<Box<dyn Read>>, StorageError> {
        match self.len(name)? {
            Some(len) => Ok(Some(self.reader(name, len))),
            None => self.open_encoded(name),
        }
    }

    fn exists(&self, name: &str) -> Result<bool, StorageError> {
        Ok(self.len(name)?.is_some() || self.open_encoded(name)?.is_some())
    }

    fn create(&self, name: &str, content: &[u8]) -> Result<Created, StorageError> {
        let (store, key) = (Arc::clone(&self.store), self.key(name));
        let content = content.to_vec();
        let created = self.ask(async move {
            match store.put_opts(&key, content.into(), PutMode::Create.into()).await {
                Err(Error::AlreadyExists { .. }) => Ok(Created::Existed),
                other => other.map(|_| Created::New),
            }
        })?;
        // S3 returns the same error for a concurrent creation, which may still fail.
        if created == Created::Existed && self.len(name)?.is_none() {
            return Err(StorageError::Away {
                location: self.location.clone(),
                reason: format!("another writer is creating {name}"),
            });
        }
        Ok(created)
    }

    fn replace(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        self.put(name, content.to_vec())
    }

    fn draft(&self, name: &str, scratch: &Path) -> PathBuf {
        scratch.join(name.rsplit('/').next().unwrap_or(name))
    }

    fn deliver(
        &self,
        name: &str,
        draft: &Path,
        progress: &Progress,
        cancel: &Cancel,
    ) -> Result<(), StorageError> {
        let mut file = Draft::open(draft)?;
        if file.rest <= self.part_bytes {
            let content = file.read(self.part_bytes)?;
            let len = content.len() as u64;
            self.put(name, content)?;
            Progress::add(&progress.uploaded_bytes, len);
            return Ok(());
        }
        let (store, key) = (Arc::clone(&self.store), self.key(name));
        let mut upload = self.ask(async move { store.put_multipart(&key).await })?;
        let sent = self.send(&mut *upload, &mut file, progress, cancel);
        let is_sent = sent.is_ok();
        let completed = self.ask(async move {
            let completed = if is_sent { upload.complete().await.map(drop) } else { Ok(()) };
            if !is_sent || completed.is_err() {
                // Abort, or the parts take up invisible space. If this fails too, the bucket's
                // lifecycle rules for incomplete uploads remove them.
                let _kept = upload.abort().await;
            }
            completed
        });
        sent.and(completed)
    }

    fn place(&self, moves: &[Move]) -> Result<(), StorageError> {
        let copy = |Move { from, to, bytes }: &Move| Copy {
            store: Arc::clone(&self.store),
            from: self.key(from),
            to: self.key(to),
            bytes: *bytes,
            by_store: *bytes <= self.copy_bytes_max,
            part_bytes: self.part_bytes.max(bytes.div_ceil(limits::PARTS_MAX)),
        };
        let copies: Vec<Copy> = moves.iter().map(copy).collect();
        let missing = self.ask(copy_all(copies))?;
        missing.map_or(Ok(()), |name| {
            Err(StorageError::Missing {
                location: self.location.clone(),
                name: name.filename().unwrap_or_default().to_owned(),
            })
        })
    }

    fn remove(&self, names: &[&str]) -> Result<(), StorageError> {
        let keys: Vec<_> = names.iter().map(|name| Ok(self.key(name))).collect();
        let removed = self.store.delete_stream(Box::pin(tokio_stream::iter(keys)));
        self.ask(finish(removed))
    }

    fn remove_folder(&self, folder: &str) -> Result<(), StorageError> {
        let found = self.store.list(Some(&self.key(folder)));
        let keys = found.map(|object| object.map(|object| object.location));
        let removed = self.store.delete_stream(Box::pin(keys));
        self.ask(finish(removed))
    }
}

/// Waits for all deletions. Missing objects are ignored.
async fn finish(
    mut removed: impl tokio_stream::Stream<Item = object_store::Result<Key>> + Unpin + Send,
) -> object_store::Result<()> {
    while let Some(removed) = removed.next().await {
        match removed {
            Ok(_) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A local file that is read once.
struct Draft<'a> {
    path: &'a Path,
    file: File,
    rest: u64,
}

impl<'a> Draft<'a> {
    fn open(path: &'a Path) -> Result<Self, StorageError> {
        let failed = |error| StorageError::disk(path, "read", error);
        let file = File::open(path).map_err(failed)?;
        let rest = file.metadata().map_err(failed)?.len();
        Ok(Self { path, file, rest })
    }

    /// Reads `bytes` bytes, or fewer at the end of the file.
    fn read(&mut self, bytes: u64) -> Result<Vec<u8>, StorageError> {
        let bytes = self.rest.min(bytes);
        let failed = |error| StorageError::disk(self.path, "read", error);
        let len = usize::try_from(bytes).map_err(|error| failed(std::io::Error::other(error)))?;
        let mut part = vec![0; len];
        self.file.read_exact(&mut part).map_err(failed)?;
        self.rest -= bytes;
        Ok(part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_stored_as_written_and_encoded_ones_still_open() {
        let store = Arc::new(object_store::memory::InMemory::new());
        let storage = Objects::new("s3://test/out", store, "out").unwrap();
        let read = |name| std::io::read_to_string(storage.open(name).unwrap().unwrap()).unwrap();
        storage.replace("%C3%BC%7E50%25", b"old").unwrap();
        assert_eq!(read("\u{fc}~50%"), "old");
        storage.replace("\u{fc}~50%", b"new").unwrap();
        assert_eq!(read("\u{fc}~50%"), "new");
        let names = storage.entries("", |_| false).unwrap();
        assert_eq!(names, ["%C3%BC%7E50%25", "\u{fc}~50%"]);
    }

    #[test]
    fn large_files_go_in_parts_and_pass_through_what_the_store_cannot_copy() {
        let store = Arc::new(object_store::memory::InMemory::new());
        let mut storage = Objects::new("s3://test/out", store, "out").unwrap();
        storage.part_bytes = 10;
        storage.copy_bytes_max = 99;
        let dir = tempfile::tempdir().unwrap();
        let content: Vec<u8> = (0..=255).cycle().take(1_234).collect();
        let draft = storage.draft("tries/x", dir.path());
        std::fs::write(&draft, &content).unwrap();
        let (progress, cancel) = (Progress::new(), Cancel::new());
        storage.deliver("tries/x", &draft, &progress, &cancel).unwrap();
        assert_eq!(progress.snapshot().uploaded_bytes, 1_234);
        let moved = Move { from: "tries/x".to_owned(), to: "result".to_owned(), bytes: 1_234 };
        storage.place(&[moved]).unwrap();
        let mut found = Vec::new();
        let mut file = storage.open("result").unwrap().unwrap();
        file.read_to_end(&mut found).unwrap();
        assert_eq!(found, content);

        cancel.cancel();
        let stopped = storage.deliver("tries/y", &draft, &progress, &cancel);
        assert!(matches!(stopped, Err(StorageError::Cancelled)));
        assert!(storage.open("tries/y").unwrap().is_none(), "whole or not");
    }
}
