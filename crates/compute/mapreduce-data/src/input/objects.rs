//! Inputs in object stores: `s3://bucket/key`, `gs://bucket/key`, `az://container/key`.
//!
//! Objects are fetched in 8 MiB ranges, with one range of read-ahead. Parquet objects are read
//! through a cache of 64 windows of 1 MiB, so files with more columns than that fetch windows
//! repeatedly.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt as _};
use tokio::runtime::Runtime;
use tokio_stream::StreamExt as _;
#[cfg(feature = "parquet")]
use {crate::objects::fetch, bytes::Bytes};

use crate::error::InputError;
use crate::objects::{self, ObjectReader, Pending, Version};
use crate::storage::{StorageError, explain, explained};

/// After this time a client is replaced, so that a rewritten credentials file takes effect.
const CLIENT_KEPT: Duration = Duration::from_secs(60);

/// The objects that a URL names, with their lengths, in the order of their names: one object, all
/// under a prefix, or those that match a pattern.
pub(super) fn list(location: &str) -> Result<Vec<(String, u64)>, InputError> {
    let (base, key) = split_url(location)?;
    let store = connect(base)?;
    let found = match key.find(['*', '?', '[']) {
        Some(at) => {
            let prefix = &key[..key[..at].rfind('/').map_or(0, |slash| slash + 1)];
            matching(location, key, prefix, &under(&store, location, prefix)?)?
        }
        None => named(&store, location, key)?,
    };
    let folders: BTreeSet<&str> = found.iter().flat_map(|(name, _)| parents(name)).collect();
    let mut objects = Vec::new();
    for (name, size) in &found {
        // Consoles and Hadoop mark a folder with an empty object `name/`, which the library lists
        // as `name`.
        let is_marker = *size == 0
            && (folders.contains(name.as_str()) || head(&store, location, name)?.is_none());
        if !is_marker {
            objects.push((format!("{base}/{name}"), *size));
        }
    }
    objects.sort();
    Ok(objects)
}

/// The object with this key, or the objects in the folder.
fn named(
    store: &Arc<dyn ObjectStore>,
    location: &str,
    key: &str,
) -> Result<Vec<(String, u64)>, InputError> {
    let is_folder = key.is_empty() || key.ends_with('/');
    let own = if is_folder { None } else { head(store, location, key)? };
    let own = own.map(|own| (own.location.to_string(), own.size));
    // An empty object may stand for a folder, as in Azure's hierarchical namespace.
    if own.as_ref().is_some_and(|(_, size)| *size > 0) {
        return Ok(Vec::from_iter(own));
    }
    let is_refused =
        |error: &InputError| matches!(error.of_store(), Some(StorageError::Refused { .. }));
    let mut found = match under(store, location, key) {
        Err(error) if own.is_some() && is_refused(&error) => Vec::new(),
        listed => listed?,
    };
    found.retain(|(name, _)| is_in(name, key));
    found.extend(own);
    Ok(found)
}

/// The listed objects that a key with wildcards selects: those that match it, and those in a folder
/// that does. As with files, a key that exists is not a pattern.
fn matching(
    location: &str,
    key: &str,
    prefix: &str,
    listed: &[(String, u64)],
) -> Result<Vec<(String, u64)>, InputError> {
    let is_named = |(name, _): &&(String, u64)| name == key || is_in(name, key);
    let named: Vec<_> = listed.iter().filter(is_named).cloned().collect();
    if !named.is_empty() {
        return Ok(named);
    }
    let pattern = glob::Pattern::new(key.trim_end_matches('/'))
        .map_err(|error| unsupported(location, format!("invalid pattern: {error}")))?;
    let options =
        glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
    let is_selected = |(name, _): &&(String, u64)| {
        let mut paths = parents(name).chain([name.as_str()]);
        is_in(name, prefix) && paths.any(|path| pattern.matches_with(path, options))
    };
    Ok(listed.iter().filter(is_selected).cloned().collect())
}

/// Whether an object is data in a folder. As in directories, hidden names are a job's metadata.
fn is_in(name: &str, folder: &str) -> bool {
    let rest = match folder.trim_end_matches('/') {
        "" => Some(name),
        folder => name.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')),
    };
    rest.is_some_and(|rest| !rest.split('/').any(|part| part.starts_with(['.', '_'])))
}

/// The folders that contain an object.
fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(at, _)| &name[..at])
}

/// The keys and sizes of all objects in a folder, at any depth.
fn under(
    store: &Arc<dyn ObjectStore>,
    location: &str,
    folder: &str,
) -> Result<Vec<(String, u64)>, InputError> {
    let mut objects = store.list(Some(&parse(location, folder.trim_end_matches('/'))?));
    let listed = Pending::start(runtime(location)?, async move {
        let mut found = Vec::new();
        while let Some(object) = objects.next().await {
            let object = object?;
            found.push((object.location.to_string(), object.size));
        }
        Ok(found)
    });
    listed.wait().map_err(|error| of_store(location, &error))
}

/// An object's size; `None` if no object has exactly this name.
pub(super) fn len(location: &str) -> Result<Option<u64>, InputError> {
    let (base, key) = split_url(location)?;
    let found = head(&connect(base)?, location, key)?;
    Ok(found.map(|found| found.size))
}

/// Text that changes whenever an object is replaced; `None` if there is no such object.
pub(super) fn version(location: &str) -> Result<Option<String>, InputError> {
    let (base, key) = split_url(location)?;
    let found = head(&connect(base)?, location, key)?;
    Ok(found.map(|it| it.e_tag.unwrap_or_else(|| format!("{} {}", it.size, it.last_modified))))
}

fn head(
    store: &Arc<dyn ObjectStore>,
    location: &str,
    key: &str,
) -> Result<Option<ObjectMeta>, InputError> {
    let (store, path) = (Arc::clone(store), parse(location, key)?);
    match Pending::start(runtime(location)?, async move { store.head(&path).await }).wait() {
        Ok(found) => Ok(Some(found)),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(of_store(location, &error)),
    }
}

/// Converts a store's error to a one-line input error.
fn of_store(location: &str, error: &object_store::Error) -> InputError {
    InputError::io(location, io::Error::other(explain(location, error)))
}

/// Random access to an object through cached windows, for Parquet, whose columns are read
/// concurrently.
#[cfg(feature = "parquet")]
pub(super) struct Windows {
    location: String,
    store: Arc<dyn ObjectStore>,
    runtime: &'static Runtime,
    path: Path,
    len: u64,
    version: Version,
    /// An LRU cache of windows by number; the most recent is last.
    kept: Mutex<std::collections::VecDeque<(u64, Bytes)>>,
}

#[cfg(feature = "parquet")]
impl Windows {
    /// The size of a window, and of one request.
    const BYTES: u64 = 1 << 20;
    /// The cache's capacity. With more columns than this, it thrashes.
    const KEPT_MAX: usize = 64;

    pub(super) fn open(location: &str, len: u64) -> Result<Self, InputError> {
        let (base, key) = split_url(location)?;
        Ok(Self {
            location: location.to_owned(),
            store: connect(base)?,
            runtime: runtime(location)?,
            path: parse(location, key)?,
            len,
            version: Version::new(Some(len)),
            kept: Mutex::default(),
        })
    }

    pub(super) const fn len(&self) -> u64 {
        self.len
    }

    /// Returns bytes from `start` on: at least one, unless the object ends there.
    pub(super) fn at(&self, start: u64) -> io::Result<Bytes> {
        if start >= self.len {
            return Ok(Bytes::new());
        }
        let number = start / Self::BYTES;
        // No update can be left incomplete, so poisoning is harmless.
        let mut kept = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        let found = kept.iter().position(|(known, _)| *known == number);
        let window = match found.and_then(|at| kept.remove(at)) {
            Some((_, bytes)) => bytes,
            None => self.fetch(number)?,
        };
        kept.push_back((number, window.clone()));
        if kept.len() > Self::KEPT_MAX {
            kept.pop_front();
        }
        let skip = usize::try_from(start - number * Self::BYTES).map_err(io::Error::other)?;
        Ok(window.slice(skip..))
    }

    fn fetch(&self, number: u64) -> io::Result<Bytes> {
        let start = number * Self::BYTES;
        let range = start..self.len.min(start + Self::BYTES);
        fetch(self.runtime, &self.store, &self.path, &self.version, range)
            .wait()
            .map_err(|error| io::Error::other(explain(&self.location, &error)))
    }
}

/// The bytes of an object from `start` to `end`. Reading fails unless it has the length `planned`.
pub(super) fn open(
    location: &str,
    start: u64,
    end: u64,
    planned: Option<u64>,
) -> Result<Box<dyn Read>, InputError> {
    let (base, key) = split_url(location)?;
    let (store, path) = (connect(base)?, parse(location, key)?);
    let range = start..end.max(start);
    let reader = ObjectReader::new(runtime(location)?, store, path, Version::new(planned), range);
    Ok(explained(location, reader))
}

fn split_url(location: &str) -> Result<(&str, &str), InputError> {
    objects::split_url(location).map_err(|reason| unsupported(location, reason))
}

fn parse(location: &str, key: &str) -> Result<Path, InputError> {
    Path::parse(key).map_err(|error| InputError::io(location, io::Error::other(error)))
}

/// A client for a bucket. It is reused for a while, with its connections and temporary credentials.
fn connect(base: &str) -> Result<Arc<dyn ObjectStore>, InputError> {
    type Client = (Instant, Arc<dyn ObjectStore>);
    static CLIENTS: Mutex<BTreeMap<String, Client>> = Mutex::new(BTreeMap::new());
    let mut clients = CLIENTS.lock().unwrap_or_else(PoisonError::into_inner);
    clients.retain(|_, (since, _)| since.elapsed() < CLIENT_KEPT);
    if let Some((_, store)) = clients.get(base) {
        return Ok(Arc::clone(store));
    }
    let store = objects::connect(base, &[]).map_err(|reason| unsupported(base, reason))?;
    clients.insert(base.to_owned(), (Instant::now(), Arc::clone(&store)));
    Ok(store)
}

fn runtime(location: &str) -> Result<&'static Runtime, InputError> {
    objects::runtime().map_err(|error| InputError::io(location, error))
}

fn unsupported(location: &str, reason: String) -> InputError {
    InputError::Unsupported { location: location.to_owned(), reason }
}
