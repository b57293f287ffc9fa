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

mod backup;
mod embedded;
mod error;
mod location;
mod lock;
mod remote;
mod txn;

use core::time::Duration;

use bytes::Bytes;
use listen::Boxed;
use tokio::time::{Instant, sleep};

use crate::lock::{Lock, LockOptions};
use embedded::Embedded;
pub use error::StoreError;
pub use location::{Location, LocationError};
use remote::Remote;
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
pub struct Store(Backend);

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
            Ok(Self(match location {
                Location::Directory(dir) => Backend::Embedded(Embedded::open(dir).await?),
                Location::Cluster(addresses) => Backend::Remote(Remote::open(addresses).await?),
            }))
        })
    }

    /// Reads a key, linearizably.
    ///
    /// # Errors
    ///
    /// When it can't be read now; see [`StoreError`].
    pub fn get<'a>(&'a self, key: &'a [u8]) -> Boxed<'a, Result<Option<Found>, StoreError>> {
        Box::pin(async move {
            match &self.0 {
                Backend::Embedded(store) => store.get(key).await,
                Backend::Remote(store) => store.get(key).await,
            }
        })
    }

    /// Writes a key unconditionally and durably; returns its new version.
    ///
    /// # Errors
    ///
    /// See [`StoreError`] for which errors leave the outcome unknown.
    pub fn put<'a>(&'a self, key: &'a [u8], value: &'a [u8]) -> Boxed<'a, Result<u64, StoreError>> {
        Box::pin(async move {
            match &self.0 {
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
        Box::pin(async move {
            match &self.0 {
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
        Box::pin(async move {
            match &self.0 {
                Backend::Embedded(store) => store.transact(txn).await,
                Backend::Remote(store) => store.transact(txn).await,
            }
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
            match &self.0 {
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
        Self(match &self.0 {
            Backend::Embedded(store) => Backend::Embedded(store.fenced(lock, token)),
            Backend::Remote(store) => Backend::Remote(store.fenced(lock, token)),
        })
    }

    /// Removes a key; returns whether it existed.
    ///
    /// # Errors
    ///
    /// As [`Self::put`].
    pub fn delete<'a>(&'a self, key: &'a [u8]) -> Boxed<'a, Result<bool, StoreError>> {
        Box::pin(async move {
            match &self.0 {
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
            let mut list = List::default();
            match &self.0 {
                Backend::Embedded(store) => store.list(prefix, &mut list).await?,
                Backend::Remote(store) => store.list(prefix, &mut list).await?,
            }
            Ok(list.entries)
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
        Box::pin(async move {
            match &self.0 {
                Backend::Embedded(store) => store.page(prefix, after).await,
                Backend::Remote(store) => store.page(prefix, after).await,
            }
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
            match self.0 {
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

/// A list being collected, within its limits.
#[derive(Debug, Default)]
struct List {
    entries: Vec<(Bytes, Found)>,
    bytes: usize,
}

impl List {
    fn push(&mut self, key: Bytes, found: Found) -> Result<(), StoreError> {
        self.bytes += key.len() + found.value.len();
        if self.entries.len() == LIST_ENTRIES_MAX || self.bytes > LIST_BYTES_MAX {
            let what = format!(
                "the list exceeds the limit of {LIST_ENTRIES_MAX} entries or {LIST_BYTES_MAX} bytes: \
                 choose a longer prefix"
            );
            return Err(StoreError::Invalid { what: what.into() });
        }
        self.entries.push((key, found));
        Ok(())
    }

    /// The last key collected, after which the next page begins.
    fn last(&self) -> Option<Bytes> {
        self.entries.last().map(|(key, _)| key.clone())
    }
}
