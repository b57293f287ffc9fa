//! A service's state store: an embedded single-node database, or a cluster.
//!
//! ```text
//! Store::open(&"./pool-data".parse()?)                 a directory: nothing else is needed
//! Store::open(&"10.0.0.1:7379,10.0.0.2:7379".parse()?) a cluster: survives the loss of a machine
//! ```
//!
//! Both give the same guarantees: a write that [`Store::put`] acknowledged is durable, and every
//! read sees it. Concurrent writes share one fsync, so write concurrently for throughput.
//!
//! # When the outcome is unknown
//!
//! A broken connection or a leader change can leave a write's outcome unknown. Each write to a
//! cluster has an idempotency key, so the store retries it; the result is [`StoreError::Unknown`]
//! only if the call times out. The caller can then:
//!
//! * `put` and `delete`: retry. If the key has one writer, they are idempotent, except that the
//!   version counts both attempts.
//! * `put_if`: retry *with the same expectation*. At most one attempt takes effect, because the
//!   first to execute changes the version that both expect. `Ok` means that the value was written.
//!   A [`Conflict`] means that a value was written before this attempt, possibly by the earlier
//!   one: read the key and compare. The comparison is conclusive if the value identifies its writer
//!   (an attempt's number, a random token).
//! * [`Store::update`] does a read-modify-write, and retries after a concurrent write.
//! * `transact`: use [`Store::transact_once`] from the first attempt, with a unique idempotency
//!   key.
//! * Never take a read of the old value as proof that the write was not executed: it may still be
//!   in flight. Only a retry settles it.
//!
//! Versions count the writes of a key. The count continues when a key is deleted and recreated, so
//! no version repeats.

mod area;
mod backup;
mod embedded;
mod error;
mod location;
mod lock;
mod remote;
mod service;
mod txn;

use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use listen::Boxed;
use tokio::time::{Instant, sleep};

use crate::lock::{Lock, LockOptions};
pub use area::Names;
use area::Unmoved;
use embedded::Embedded;
pub use error::StoreError;
pub use location::{Location, LocationError};
use remote::Remote;
pub use service::Service;
pub use txn::{Answer, Done, Txn};

/// How long [`Store::transact_once`] retries after an unknown outcome, and the pause between
/// attempts.
const SETTLING_TIME: Duration = Duration::from_secs(10);
const SETTLING_PAUSE: Duration = Duration::from_millis(100);

/// The limit on entries that [`Store::list`] returns. Exceeding it is an error, so that a truncated
/// list is not mistaken for a complete one.
pub const LIST_ENTRIES_MAX: usize = 1 << 20;

/// Bytes of keys and values that [`Store::list`] returns at most.
pub const LIST_BYTES_MAX: usize = 1 << 30;

/// A service's persistent state: an embedded node or a remote cluster. Clones are cheap and share
/// the store.
///
/// Keys begin with the service's name: `miner/..`, `mr/..`. If all clones are dropped without
/// [`Self::close`], an embedded node stops as in a crash, which loses no acknowledged write.
#[derive(Clone, Debug)]
pub struct Store {
    backend: Backend,
    place: Place,
}

#[derive(Clone, Debug)]
enum Place {
    Fixed(Names),
    Unmoved(Arc<Unmoved>),
}

#[derive(Clone, Debug)]
enum Backend {
    Embedded(Embedded),
    Remote(Remote),
}

/// A key's value and version.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found {
    /// The bytes.
    pub value: Bytes,
    /// The key's version: at least 1, and higher after every write.
    pub version: u64,
}

/// The condition of a [`Store::put_if`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Expected {
    /// The key must not exist.
    Absent,
    /// The version that a read or a write returned.
    Version(u64),
}

/// A [`Store::put_if`] that changed nothing, because its condition failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Conflict {
    /// The key's version; `None` if it does not exist.
    pub current: Option<u64>,
}

impl Store {
    /// Opens a directory as a database in this process, or connects to a cluster and waits until
    /// it serves.
    ///
    /// Needs a tokio runtime with I/O and time, which must outlive the store.
    ///
    /// # Errors
    ///
    /// When the directory can't be used (another process has it, it belongs to a cluster, it is
    /// damaged), or no node of the cluster answers. The message says what to do.
    #[must_use]
    pub fn open(location: &Location) -> Boxed<'_, Result<Self, StoreError>> {
        Box::pin(async move {
            let backend = match location {
                Location::Directory(dir) => Backend::Embedded(Embedded::open(dir).await?),
                Location::Cluster(addresses) => Backend::Remote(Remote::open(addresses).await?),
            };
            Ok(Self { backend, place: Place::Fixed(Names::Plain) })
        })
    }

    /// Opens the store of one of Kontiki's own services.
    ///
    /// # Errors
    ///
    /// As [`Self::open`] and [`Self::of_service`].
    pub async fn open_for(
        service: &'static Service,
        location: &Location,
    ) -> Result<Self, StoreError> {
        Self::open(location).await?.of_service(service).await
    }

    /// The state of one of Kontiki's own services in this store. A cluster keeps it where its other
    /// clients cannot read, flush or evict it, and it moves there once the cluster has enabled
    /// feature level 13. In a directory it is there only after a restore of a cluster's backup.
    ///
    /// # Errors
    ///
    /// As [`Self::put`], or if the user lacks the permission `kontiki.services`.
    pub fn of_service(&self, service: &'static Service) -> Boxed<'_, Result<Self, StoreError>> {
        Box::pin(async move {
            let place = match &self.backend {
                Backend::Embedded(store) => {
                    let marker = Names::Services.stored(service.marker.as_bytes());
                    let has_moved = store.get(&marker).await?.is_some();
                    Place::Fixed(if has_moved { Names::Services } else { Names::Plain })
                }
                Backend::Remote(store) if area::is_due(service, store).await? => {
                    area::move_state(service, store).await?;
                    Place::Fixed(Names::Services)
                }
                Backend::Remote(store) => Place::Unmoved(Unmoved::watch(service, store.clone())),
            };
            Ok(Self { backend: self.backend.clone(), place })
        })
    }

    /// Where the keys are now.
    #[must_use]
    pub fn names(&self) -> Names {
        match &self.place {
            Place::Fixed(names) => *names,
            Place::Unmoved(unmoved) => unmoved.names(),
        }
    }

    /// Returns when the keys are no longer under these names, which may be never.
    pub async fn until_moved_from(&self, names: Names) {
        match (&self.place, names) {
            (Place::Unmoved(unmoved), Names::Plain) => unmoved.until_moved().await,
            _ => core::future::pending().await,
        }
    }

    /// Makes a request, and repeats it if the keys had to move first.
    fn run<'a, T: Send, F>(
        &'a self,
        request: impl Fn(Backend, Names) -> F + Send + Sync + 'a,
    ) -> Boxed<'a, Result<T, StoreError>>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        Box::pin(async move {
            if let (Place::Unmoved(unmoved), Backend::Remote(remote)) = (&self.place, &self.backend)
                && let (Names::Plain, entered) = unmoved.enter().await
            {
                let marked = Backend::Remote(Remote { client: remote.client.with_old_names() });
                let result = request(marked, Names::Plain).await;
                drop(entered);
                let is_refused = matches!(result, Err(StoreError::Failed { .. }));
                if !is_refused || !unmoved.catch_up().await.map_err(StoreError::before_write)? {
                    return result;
                }
            }
            request(self.backend.clone(), self.names()).await
        })
    }

    /// Reads a key, linearizably.
    ///
    /// # Errors
    ///
    /// When it can't be read now; see [`StoreError`].
    pub fn get<'a>(&'a self, key: &'a [u8]) -> Boxed<'a, Result<Option<Found>, StoreError>> {
        self.run(move |backend, names| async move {
            let key = &names.stored(key);
            match backend {
                Backend::Embedded(store) => store.get(key).await,
                Backend::Remote(store) => store.get(key).await,
            }
        })
    }

    /// Reads several keys, each linearizably. A cluster answers them in one call.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub async fn get_all(&self, keys: &[&[u8]]) -> Result<Vec<Option<Found>>, StoreError> {
        if matches!(self.backend, Backend::Remote(_)) && keys.len() > 1 {
            let together = self.run(move |backend, names| async move {
                let keys: Vec<_> = keys.iter().map(|key| names.stored(key)).collect();
                Ok(match backend {
                    Backend::Embedded(_) => None,
                    Backend::Remote(store) => store.get_all(&keys).await,
                })
            });
            if let Some(found) = together.await? {
                return Ok(found);
            }
        }
        let mut found = Vec::with_capacity(keys.len());
        for key in keys {
            found.push(self.get(key).await?);
        }
        Ok(found)
    }

    /// Writes a key unconditionally and durably; returns its new version.
    ///
    /// # Errors
    ///
    /// See [`StoreError`] for which errors leave the outcome unknown.
    pub fn put<'a>(&'a self, key: &'a [u8], value: &'a [u8]) -> Boxed<'a, Result<u64, StoreError>> {
        self.run(move |backend, names| async move {
            let key = &names.stored(key);
            match backend {
                Backend::Embedded(store) => store.put(key, value).await,
                Backend::Remote(store) => store.put(key, value).await,
            }
        })
    }

    /// Writes a key if it is in the expected state; returns its new version, or the conflict. It is
    /// durable when this returns.
    ///
    /// # Errors
    ///
    /// As [`Self::put`]. After [`StoreError::Unknown`] see the module's documentation.
    pub fn put_if<'a>(
        &'a self,
        key: &'a [u8],
        value: &'a [u8],
        expected: Expected,
    ) -> Boxed<'a, Result<Result<u64, Conflict>, StoreError>> {
        self.run(move |backend, names| async move {
            let key = &names.stored(key);
            match backend {
                Backend::Embedded(store) => store.put_if(key, value, expected).await,
                Backend::Remote(store) => store.put_if(key, value, expected).await,
            }
        })
    }

    /// Runs a transaction atomically, in one commit.
    ///
    /// # Errors
    ///
    /// As [`Self::put`]. On a cluster it is retried with an idempotency key while its outcome is
    /// unknown, so [`StoreError::Unknown`] means that the retries timed out.
    pub fn transact<'a>(&'a self, txn: &'a Txn) -> Boxed<'a, Result<Done, StoreError>> {
        self.run(move |backend, names| async move {
            let txn = &txn.stored(names);
            let mut done = match backend {
                Backend::Embedded(store) => store.transact(txn).await?,
                Backend::Remote(store) => store.transact(txn).await?,
            };
            for answer in &mut done.answers {
                if let Answer::Listed(entries, _) = answer {
                    entries.iter_mut().for_each(|(key, _)| names.strip(key));
                }
            }
            Ok(done)
        })
    }

    /// Runs a transaction with an idempotency key. If any client repeats the key within 10 minutes,
    /// also after restarts, the transaction takes effect once and returns its first result. This
    /// resolves a [`StoreError::Unknown`]; the call itself retries until it times out.
    ///
    /// # Errors
    ///
    /// As [`Self::put`].
    pub async fn transact_once(&self, name: &[u8], txn: &Txn) -> Result<Done, StoreError> {
        let txn = txn.clone().named(name);
        let until = Instant::now() + SETTLING_TIME;
        let mut unknown = None;
        loop {
            match self.transact(&txn).await {
                Err(error @ StoreError::Unknown { .. }) if Instant::now() < until => {
                    unknown = Some(error);
                    sleep(SETTLING_PAUSE).await;
                }
                // A saved result precedes the fence, so the earlier attempt had no effect.
                done @ (Ok(_) | Err(StoreError::Fenced { .. })) => return done,
                // A refused retry does not settle the earlier attempt.
                Err(error) => return Err(unknown.unwrap_or(error)),
            }
        }
    }

    /// Updates a value by compare-and-set: reads the key, calls `change`, and retries after a
    /// concurrent write. Returns the resulting value; `change` returns `None` to leave it as it is.
    ///
    /// `change` may be called several times; only its last result takes effect, and only once.
    ///
    /// # Errors
    ///
    /// As [`Self::put`]. After [`StoreError::Unknown`] that result may have been written.
    pub async fn update(
        &self,
        key: &[u8],
        mut change: impl FnMut(Option<&Found>) -> Option<Bytes>,
    ) -> Result<Option<Found>, StoreError> {
        loop {
            let found = self.get(key).await?;
            let Some(value) = change(found.as_ref()) else {
                return Ok(found);
            };
            let version = found.map_or(0, |found| found.version);
            let put = Txn::new().if_version(key, version).put(key, &value);
            let done = self.transact(&put).await?;
            match done.answers[..] {
                [Answer::Put(version)] => return Ok(Some(Found { value, version })),
                // A concurrent write won, so the system has made progress.
                [] => {}
                _ => {
                    let reason = format!("unexpected reply: {done:?}").into();
                    return Err(StoreError::Failed { reason });
                }
            }
        }
    }

    /// Acquires a lock and holds it until it is released or dropped; `None` if it wasn't free in
    /// time.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub fn lock<'a>(
        &'a self,
        name: &'a [u8],
        options: &'a LockOptions,
    ) -> Boxed<'a, Result<Option<Lock>, StoreError>> {
        Box::pin(async move {
            let name = Bytes::copy_from_slice(name);
            match &self.backend {
                Backend::Embedded(store) => store.lock(name, options).await,
                Backend::Remote(store) => store.lock(name, options).await,
            }
        })
    }

    /// A clone whose writes carry this fencing token. They fail with [`StoreError::Fenced`] unless
    /// the lock is still held with it.
    #[must_use]
    pub fn fenced(&self, lock: &[u8], token: u64) -> Self {
        let lock = Bytes::copy_from_slice(lock);
        let backend = match &self.backend {
            Backend::Embedded(store) => Backend::Embedded(store.fenced(lock, token)),
            Backend::Remote(store) => Backend::Remote(store.fenced(lock, token)),
        };
        Self { backend, place: self.place.clone() }
    }

    /// Removes a key; returns whether it existed.
    ///
    /// # Errors
    ///
    /// As [`Self::put`].
    pub fn delete<'a>(&'a self, key: &'a [u8]) -> Boxed<'a, Result<bool, StoreError>> {
        self.run(move |backend, names| async move {
            let key = &names.stored(key);
            match backend {
                Backend::Embedded(store) => store.delete(key).await,
                Backend::Remote(store) => store.delete(key).await,
            }
        })
    }

    /// All keys that begin with a prefix, in byte order. They are read page by page, so concurrent
    /// writes may or may not be included.
    ///
    /// # Errors
    ///
    /// As [`Self::get`], and [`StoreError::Invalid`] when there are more than [`LIST_ENTRIES_MAX`]
    /// entries or [`LIST_BYTES_MAX`] bytes.
    pub fn list<'a>(
        &'a self,
        prefix: &'a [u8],
    ) -> Boxed<'a, Result<Vec<(Bytes, Found)>, StoreError>> {
        Box::pin(async move {
            let (mut list, mut bytes) = (Vec::<(Bytes, Found)>::new(), 0);
            loop {
                let (page, has_more) = self.page(prefix, list.last().map(|it| &*it.0)).await?;
                bytes += page.iter().map(|(key, it)| key.len() + it.value.len()).sum::<usize>();
                list.extend(page);
                if list.len() > LIST_ENTRIES_MAX || bytes > LIST_BYTES_MAX {
                    let what = format!(
                        "the list exceeds the limit of {LIST_ENTRIES_MAX} entries or \
                         {LIST_BYTES_MAX} bytes: choose a longer prefix"
                    );
                    return Err(StoreError::Invalid { what: what.into() });
                }
                if !has_more {
                    return Ok(list);
                }
            }
        })
    }

    /// The next page of keys with a prefix after `after`, in byte order: up to 1,000 records or
    /// about 1 MiB. Also returns whether there are more.
    ///
    /// # Errors
    ///
    /// As [`Self::get`].
    pub fn page<'a>(
        &'a self,
        prefix: &'a [u8],
        after: Option<&'a [u8]>,
    ) -> Boxed<'a, Result<Page, StoreError>> {
        self.run(move |backend, names| async move {
            let (prefix, after) = (&names.stored(prefix), after.map(|it| names.stored(it)));
            let mut page = match backend {
                Backend::Embedded(store) => store.page(prefix, after.as_deref()).await?,
                Backend::Remote(store) => store.page(prefix, after.as_deref()).await?,
            };
            page.0.iter_mut().for_each(|(key, _)| names.strip(key));
            Ok(page)
        })
    }

    /// Closes the store for all clones. An embedded node writes a checkpoint, so that the next
    /// start is fast, and unlocks its directory before this returns.
    ///
    /// # Errors
    ///
    /// If an embedded node had already failed; acknowledged writes are still safe.
    pub fn close(self) -> Boxed<'static, Result<(), StoreError>> {
        Box::pin(async move {
            match self.backend {
                Backend::Embedded(store) => store.close().await,
                Backend::Remote(_) => Ok(()),
            }
        })
    }
}

impl Conflict {
    const fn new(version: u64) -> Self {
        let current = if version == 0 { None } else { Some(version) };
        Self { current }
    }
}

/// A page of records, and whether there are more.
pub type Page = (Vec<(Bytes, Found)>, bool);
