//! A client that watches every key from the first revision, across all faults.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv::client::change::Type;
use kv::client::{Change, Client, Listing, WatchResponse};
use tonic::Code;

use super::clients::{Load, UNWATCHED};
use crate::cluster::DEADLINE;

/// The state that a watcher has built from its events.
#[derive(Debug, Default)]
pub(crate) struct Watcher {
    /// All changes through this revision were delivered.
    revision: u64,
    /// The value and version of each existing key.
    records: BTreeMap<Bytes, (Bytes, u64)>,
    /// The last version of each deleted key.
    removed: BTreeMap<Bytes, u64>,
    /// The initial listing may or may not include changes through this revision.
    settled: u64,
    changes: u64,
    /// How often the history was gone, and the watch restarted.
    resyncs: u64,
}

impl Watcher {
    /// Watches until the load has ended and every change was delivered.
    pub(crate) async fn run(mut self, load: Arc<Load>, client: Client) -> Self {
        let mut watch = client.watch("", Some(1));
        loop {
            match watch.next().await {
                Ok(reply) => self.take(&reply),
                Err(failed) if failed.code == Code::OutOfRange => {
                    self.resync(&client).await;
                    watch = client.watch("", Some(self.revision + 1));
                }
                // No node replies. The watch resumes from its last position.
                Err(_) => {}
            }
            if load.is_over() && self.is_at_the_end(&client).await {
                return self;
            }
        }
    }

    /// The sharded variant of `run`. A listing has no per-group revisions, so after a gap a key is
    /// known only from its next change on.
    pub(crate) async fn run_on_groups(mut self, load: Arc<Load>, client: Client) -> Self {
        let (mut watch, mut over) = (client.watch("", Some(1)), None);
        loop {
            match watch.next().await {
                Ok(reply) => reply
                    .changes
                    .iter()
                    .filter(|it| is_watched(&it.key))
                    .for_each(|it| self.follow(it)),
                Err(failed) if failed.code == Code::OutOfRange => {
                    self.resyncs += 1;
                    self.records.clear();
                    self.removed.clear();
                    watch = client.watch("", None);
                }
                Err(_) => {}
            }
            if load.is_over() {
                let Some(key) = self.differs_from(&List::read(&client).await) else {
                    return self;
                };
                let since = *over.get_or_insert_with(Instant::now);
                assert!(since.elapsed() < DEADLINE, "{key:?} at the end");
            }
        }
    }

    fn follow(&mut self, change: &Change) {
        let key = &change.key;
        let is_known = self.records.contains_key(key) || self.removed.contains_key(key);
        if !is_known && self.resyncs > 0 && change.r#type() == Type::Delete {
            self.removed.insert(key.clone(), change.version);
        } else {
            self.apply(change);
        }
        self.changes += 1;
    }

    /// Finds a key on which the watcher and the store disagree.
    fn differs_from(&self, list: &List) -> Option<Bytes> {
        let listed = list.records.keys().filter(|_| self.resyncs == 0);
        let mut keys = self.records.keys().chain(self.removed.keys()).chain(listed);
        let differs = |key: &&Bytes| self.records.get(*key) != list.records.get(*key);
        keys.find(differs).cloned()
    }

    pub(crate) fn sentence(&self) -> String {
        let (changes, resyncs) = (self.changes, self.resyncs);
        format!("A watch reported {changes} changes, and restarted {resyncs} times.")
    }

    fn take(&mut self, reply: &WatchResponse) {
        for change in reply.changes.iter().filter(|it| is_watched(&it.key)) {
            assert!(
                change.revision > self.revision,
                "delivered again, or too late: {change:?} after revision {}",
                self.revision
            );
            if change.revision > self.settled {
                self.apply(change);
            } else {
                self.settle(change);
            }
            self.changes += 1;
        }
        assert!(reply.revision >= self.revision, "{reply:?}: backwards");
        self.revision = reply.revision;
    }

    fn apply(&mut self, change: &Change) {
        let known = self.records.remove(&change.key);
        let latest = known.as_ref().map(|(_, version)| *version);
        match change.r#type() {
            Type::Put => {
                match latest {
                    Some(version) => assert_eq!(change.version, version + 1, "a gap: {change:?}"),
                    None => assert!(
                        Some(&change.version) > self.removed.get(&change.key),
                        "a version comes again: {change:?}"
                    ),
                }
                let value = (change.value.clone(), change.version);
                self.records.insert(change.key.clone(), value);
            }
            Type::Delete => {
                assert_eq!(Some(change.version), latest, "of what wasn't there: {change:?}");
                self.removed.insert(change.key.clone(), change.version);
            }
            other => panic!("no client makes this change: {other:?}"),
        }
    }

    /// Applies a change that the listing may already include.
    fn settle(&mut self, change: &Change) {
        let latest = self.records.get(&change.key).map(|(_, version)| *version);
        if latest.is_some_and(|latest| latest > change.version) {
            return;
        }
        match change.r#type() {
            Type::Put => {
                let value = (change.value.clone(), change.version);
                self.records.insert(change.key.clone(), value);
            }
            _ => drop(self.records.remove(&change.key)),
        }
    }

    async fn resync(&mut self, client: &Client) {
        self.resyncs += 1;
        let list = List::read(client).await;
        (self.records, self.revision) = (list.records, list.first);
        self.settled = list.last;
        self.removed.clear();
    }

    /// Whether the watcher has caught up with the store.
    async fn is_at_the_end(&self, client: &Client) -> bool {
        let list = List::read(client).await;
        if list.last > self.revision {
            return false;
        }
        for (key, record) in &list.records {
            assert_eq!(self.records.get(key), Some(record), "{key:?} at the end");
        }
        assert_eq!(self.records.len(), list.records.len(), "some are there no more");
        true
    }
}

fn is_watched(key: &[u8]) -> bool {
    !key.starts_with(UNWATCHED.as_bytes())
}

/// A listing of all keys.
struct List {
    records: BTreeMap<Bytes, (Bytes, u64)>,
    /// The revisions of the first and the last page.
    first: u64,
    last: u64,
}

impl List {
    async fn read(client: &Client) -> Self {
        let mut records = BTreeMap::new();
        let mut first = None;
        let mut listing = Listing::default();
        loop {
            // No node replies. Each call already waits for the client's timeout.
            let Ok(page) = client.list(&listing).await else {
                continue;
            };
            let first = *first.get_or_insert(page.revision);
            for (key, value) in page.entries.into_iter().filter(|(key, _)| is_watched(key)) {
                let value = value.expect("values are asked for");
                records.insert(key, (value.value, value.version));
            }
            listing.after = page.next;
            if listing.after.is_none() {
                let last = page.revision;
                return Self { records, first, last };
            }
        }
    }
}
