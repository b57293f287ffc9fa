//! Reading the market's records from the database.

use std::collections::VecDeque;

use bytes::Bytes;
use kv::client::{Client, Options};
use kv::store::{Found, Location, Store, StoreError};
use market_core::journal::{self, HOURS};
use market_core::notice::{Inbox, Notice};
use market_core::{Entity, Key, Loaded, Party, Refusal, decode};
use tokio::task::JoinSet;

/// The limit on one caller's reads in flight.
const READS: usize = 32;

/// Records per batched read from a cluster.
const TOGETHER: usize = 128;

/// Uncached read access to the market's records.
#[derive(Clone, Debug)]
pub(crate) struct Records {
    pub(crate) store: Store,
    /// The cluster that has the store, for watches and backups.
    pub(crate) cluster: Option<Client>,
}

/// Bundles of notices that are read individually; for more, a prefix listing is faster.
const BUNDLES_MAX: usize = 4;

/// Converts a store error into the refusal of a read-only request.
pub(crate) fn unreadable(error: &StoreError) -> Refusal {
    Refusal::Unavailable(error.to_string().into())
}

impl Records {
    /// Creates a reader for an open store at `location`.
    pub(crate) fn new(store: Store, location: &Location) -> Result<Self, StoreError> {
        let cluster = match location {
            Location::Cluster(addresses) => {
                Some(Client::new(&Options::from_environment(addresses)?)?)
            }
            Location::Directory(_) => None,
        };
        Ok(Self { store, cluster })
    }

    /// Reads one record.
    pub(crate) async fn get<E: Entity>(&self, id: &E::Id) -> Result<Option<E>, Refusal> {
        let key = E::key(id);
        let found = self.store.get(key.as_str().as_bytes()).await;
        let found = found.map_err(|error| unreadable(&error))?;
        let record = found.map(|found| decode(key.as_str(), &found.value));
        record.transpose()
    }

    /// Reads several records, omitting missing ones.
    pub(crate) async fn many<E: Entity>(&self, keys: Vec<Key>) -> Result<Vec<(Key, E)>, Refusal> {
        let loaded = self.load(keys).await.map_err(|error| unreadable(&error))?;
        let found = loaded.into_iter().filter_map(|it| Some((it.key, it.found?.0)));
        let decoded = found.map(|(key, bytes)| {
            let record = decode(key.as_str(), &bytes)?;
            Ok((key, record))
        });
        decoded.collect()
    }

    /// Reads records with their versions, for the rules, in the order of the keys.
    pub(crate) async fn load(&self, mut keys: Vec<Key>) -> Result<Vec<Loaded>, StoreError> {
        let part = match self.cluster {
            Some(_) => TOGETHER,
            None => keys.len().div_ceil(READS).max(1),
        };
        if keys.len() <= part {
            return self.load_part(keys).await;
        }
        let mut parts = Vec::new();
        while !keys.is_empty() {
            let rest = keys.split_off(part.min(keys.len()));
            parts.push(core::mem::replace(&mut keys, rest));
        }
        let mut loaded: Vec<Vec<Loaded>> = vec![Vec::new(); parts.len()];
        let mut parts = parts.into_iter().enumerate();
        let mut reads = JoinSet::new();
        loop {
            while reads.len() < READS
                && let Some((at, keys)) = parts.next()
            {
                let records = self.clone();
                reads.spawn(async move { (at, records.load_part(keys).await) });
            }
            let Some(read) = reads.join_next().await else {
                break;
            };
            let (at, part) = read.map_err(|_| StoreError::Closed)?;
            loaded[at] = part?;
        }
        Ok(loaded.into_iter().flatten().collect())
    }

    async fn load_part(&self, keys: Vec<Key>) -> Result<Vec<Loaded>, StoreError> {
        let names: Vec<_> = keys.iter().map(|key| key.as_str().as_bytes()).collect();
        let found = self.store.get_all(&names).await?;
        Ok(keys.into_iter().zip(found).map(|(key, found)| as_loaded(key, found)).collect())
    }

    /// Lists all records under these key prefixes.
    pub(crate) fn under(&self, prefixes: impl IntoIterator<Item = String>) -> Pages {
        Pages { store: self.store.clone(), prefixes: prefixes.into_iter().collect(), after: None }
    }

    /// Lists up to `most` records under `prefix`, starting after the key that ends in `after`.
    pub(crate) async fn page<E: Entity>(
        &self,
        prefix: &str,
        after: &str,
        most: usize,
    ) -> Result<Listing<E>, Refusal> {
        let from = format!("{prefix}{after}");
        let from = (!after.is_empty()).then_some(from.as_bytes());
        let page = self.store.page(prefix.as_bytes(), from).await;
        let (page, has_more) = page.map_err(|error| unreadable(&error))?;
        let has_more = has_more || page.len() > most;
        let mut records = Vec::new();
        for (key, found) in page.into_iter().take(most) {
            let key = String::from_utf8_lossy(&key);
            let end = key.strip_prefix(prefix).unwrap_or_default().to_owned();
            records.push((end, decode(&key, &found.value)?));
        }
        let next = records.last().filter(|_| has_more);
        let next = next.map(|(end, _)| end.clone());
        Ok(Listing { records, next })
    }

    /// Lists the ledger's records for a date or a date prefix; all if it is empty.
    pub(crate) async fn ledger(&self, date: &str) -> Result<Pages, Refusal> {
        let mut hours = self.under([HOURS.to_owned()]);
        let mut prefixes = Vec::new();
        while let Some(page) = hours.next().await? {
            let names = page.iter().map(|(key, _)| String::from_utf8_lossy(key));
            prefixes.extend(names.filter_map(|hour| journal::prefix(&hour, date)));
        }
        Ok(self.under(prefixes))
    }

    /// A party's next notices after a sequence number.
    ///
    /// There are usually few, so they are read by key: a bundle's first number gives the key of the
    /// previous bundle.
    pub(crate) async fn notices(&self, party: &Party, after: u64) -> Result<Vec<Notice>, Refusal> {
        let mut last = self.get::<Inbox>(party).await?.unwrap_or_default().last;
        let mut bundles = Vec::new();
        while last > after {
            if bundles.len() == BUNDLES_MAX {
                return self.all_notices(party, after).await;
            }
            let key = Notice::key(party, last);
            let found = self.store.get(key.as_str().as_bytes()).await;
            let found = found.map_err(|error| unreadable(&error))?;
            let damaged = || Refusal::Damaged(key.as_str().into());
            let notices = Notice::read(key.as_str(), &found.ok_or_else(damaged)?.value)?;
            let first = notices.first().ok_or_else(damaged)?.number;
            last = first.checked_sub(1).filter(|before| *before < last).ok_or_else(damaged)?;
            bundles.push(notices);
        }
        let notices = bundles.into_iter().rev().flatten();
        Ok(notices.filter(|notice| notice.number > after).collect())
    }

    async fn all_notices(&self, party: &Party, after: u64) -> Result<Vec<Notice>, Refusal> {
        let (prefix, behind) = (Notice::prefix(party), Notice::key(party, after));
        let behind = behind.as_str().as_bytes();
        let page = self.store.page(prefix.as_bytes(), Some(behind)).await;
        let (page, _) = page.map_err(|error| unreadable(&error))?;
        let mut notices = Vec::new();
        for (key, found) in page {
            let key = String::from_utf8_lossy(&key);
            notices.extend(Notice::read(&key, &found.value)?);
        }
        notices.retain(|notice| notice.number > after);
        Ok(notices)
    }
}

/// One page of records, each with the end of its key.
#[derive(Debug)]
pub(crate) struct Listing<E> {
    pub(crate) records: Vec<(String, E)>,
    /// The `after` of the next page, if there is one.
    pub(crate) next: Option<String>,
}

/// Records that are read page by page.
#[derive(Debug)]
pub(crate) struct Pages {
    store: Store,
    prefixes: VecDeque<String>,
    after: Option<Bytes>,
}

impl Pages {
    /// The next page, ordered by prefix and then by key; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<(Bytes, Found)>>, Refusal> {
        while let Some(prefix) = self.prefixes.front() {
            let page = self.store.page(prefix.as_bytes(), self.after.as_deref());
            let (page, more) = page.await.map_err(|error| unreadable(&error))?;
            self.after = page.last().map(|(key, _)| key.clone()).filter(|_| more);
            if !more {
                self.prefixes.pop_front();
            }
            if !page.is_empty() {
                return Ok(Some(page));
            }
        }
        Ok(None)
    }
}

pub(crate) fn as_loaded(key: Key, found: Option<Found>) -> Loaded {
    let found = found.map(|found| (found.value.to_vec(), found.version));
    Loaded { key, found }
}
