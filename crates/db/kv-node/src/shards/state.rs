//! This node's view of the shard configuration.

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock, OnceLock};

use engine::ReadView;
use kv_core::SystemRecords;
use kv_core::staging::StagingLimits;
use kv_core::system::SHARDS;
use parking_lot::{Mutex, RwLock};
use shard_core::{Configuration, Known, MigrationCounters};
use stdx::GroupId;
use tokio::sync::watch;

use crate::ids::HOME_GROUP;
use crate::shards::metadata_copy::MetadataCopy;
use crate::shards::queues::Queues;
use crate::shards::requests;

/// The migration counters of each group that this node leads.
pub(super) type CountersByGroup = Mutex<BTreeMap<GroupId, MigrationCounters>>;

/// The record with the latest configuration. Earlier ones have their number appended: `shards/7`.
pub(super) const RECORD: &[u8] = SHARDS;

/// What requests are routed by in a cluster that was never sharded.
static ONE_GROUP: LazyLock<Arc<Known>> =
    LazyLock::new(|| Arc::new(Known::new(0, Configuration::first(Vec::new()))));

/// A node's sharding state.
#[derive(Debug)]
pub(crate) struct Shards {
    known: RwLock<Option<Arc<Known>>>,
    /// Group 0's copy of the users and the code.
    pub(crate) metadata: MetadataCopy,
    /// Keys may be in more than one group.
    is_sharded: AtomicBool,
    /// The cluster has a group 0, or is about to.
    was_sharded: AtomicBool,
    /// The only group has prepared parts, and only routed requests wait for their locks.
    has_locks: AtomicBool,
    /// Replaces the default in tests.
    pub(crate) staging_limits: OnceLock<StagingLimits>,
    /// In tests, the size from which replies are streamed.
    pub(crate) reply_bytes_max: OnceLock<usize>,
    /// The last seen revision of the home group's records.
    seen: AtomicU64,
    /// Notified when any of this changes, or when group 0 starts on this node.
    pub(super) news: watch::Sender<()>,
    pub(crate) requests: requests::Requests,
    pub(super) queues: Queues,
    pub(super) migration_counters: CountersByGroup,
    /// Whether there was client load during the last migration.
    pub(super) had_clients: AtomicBool,
    /// Serializes configuration changes by this node's leaders: of concurrent ones only one would
    /// succeed.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Held while the members of group 0 change: see `sync_controller`.
    pub(super) members: tokio::sync::Mutex<()>,
}

impl Default for Shards {
    fn default() -> Self {
        Self {
            known: RwLock::default(),
            metadata: MetadataCopy::default(),
            is_sharded: AtomicBool::new(false),
            was_sharded: AtomicBool::new(false),
            has_locks: AtomicBool::new(false),
            staging_limits: OnceLock::new(),
            reply_bytes_max: OnceLock::new(),
            seen: AtomicU64::new(0),
            news: watch::Sender::new(()),
            requests: requests::Requests::default(),
            queues: Queues::default(),
            migration_counters: CountersByGroup::default(),
            had_clients: AtomicBool::new(true),
            turn: tokio::sync::Mutex::default(),
            members: tokio::sync::Mutex::default(),
        }
    }
}

/// The configuration in group 0's records, if any.
pub(super) fn read(system: &SystemRecords) -> Option<Known> {
    let record = system.get(RECORD)?;
    match Configuration::decode(&record.value) {
        Ok(configuration) => Some(Known::new(record.version, configuration)),
        Err(error) => {
            tracing::error!("cannot decode the shard configuration ({error}): use a newer release");
            None
        }
    }
}

impl Shards {
    /// Updates the flags after the home group has applied entries.
    ///
    /// It may have given up slots before this node's group 0 learns of that. So a reader that has
    /// caught up with the home group also sees that the cluster is sharded.
    #[inline]
    pub(crate) fn home_applied(&self, view: &ReadView<'_>) {
        let system = view.system();
        if self.seen.load(Ordering::Relaxed) != system.revision() {
            self.seen.store(system.revision(), Ordering::Relaxed);
            if system.list(RECORD).next().is_some() {
                self.raise(&self.was_sharded);
            }
        }
        if self.is_sharded() {
            return;
        }
        if !has_all_slots(view) {
            self.raise(&self.is_sharded);
        }
        // The view excludes apply, so concurrent callers store the same.
        let has_locks = has_parts(view);
        if self.has_locks.load(Ordering::Acquire) != has_locks {
            self.has_locks.store(has_locks, Ordering::Release);
        }
    }

    #[cold]
    fn raise(&self, flag: &AtomicBool) {
        if !flag.swap(true, Ordering::AcqRel) {
            self.news.send_replace(());
        }
    }

    /// Updates the configuration after group 0 has applied entries, and returns it if it is new.
    pub(crate) fn controller_applied(&self, system: &SystemRecords) -> Option<Arc<Known>> {
        let known = self.known.read().as_ref().map(|known| known.version);
        if system.get(RECORD).map(|record| record.version) == known {
            return None;
        }
        let next = Arc::new(read(system)?);
        // With automatic sizing, even a single group's commands go through the router, which counts
        // them.
        let is_sharded = next.configuration.groups.len() > 1 || next.configuration.sizing.is_some();
        let mut known = self.known.write();
        *known = Some(Arc::clone(&next));
        self.is_sharded.fetch_or(is_sharded, Ordering::AcqRel);
        self.was_sharded.store(true, Ordering::Release);
        drop(known);
        self.news.send_replace(());
        Some(next)
    }

    #[inline]
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Acquire)
    }

    /// Whether requests must go through the router.
    #[inline]
    pub(crate) fn is_routed(&self) -> bool {
        self.is_sharded() || self.has_locks.load(Ordering::Acquire)
    }

    /// The configuration to route by.
    pub(crate) fn routing(&self) -> Option<Arc<Known>> {
        self.known().or_else(|| (!self.is_sharded()).then(|| Arc::clone(&ONE_GROUP)))
    }

    pub(super) fn was_sharded(&self) -> bool {
        self.was_sharded.load(Ordering::Acquire)
    }

    /// Records that the home group owns all slots again, if it does at this node.
    pub(crate) fn note_unsharded(&self, view: &ReadView<'_>) {
        // Neither the configuration nor `is_sharded` changes while this lock is held.
        let known = self.known.read();
        let stays = |it: &Configuration| it.is_spread() || it.sizing.is_some();
        let stays = known.as_ref().is_none_or(|it| stays(&it.configuration));
        if !stays && has_all_slots(view) && !has_parts(view) {
            self.has_locks.store(false, Ordering::Release);
            self.is_sharded.store(false, Ordering::Release);
        }
    }

    pub(super) fn has_configuration(&self) -> bool {
        self.known.read().is_some()
    }

    pub(crate) fn known(&self) -> Option<Arc<Known>> {
        self.known.read().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }
}

/// Whether a group serves all slots, and none is migrating.
#[inline]
fn has_all_slots(view: &ReadView<'_>) -> bool {
    view.slots().is_none() || view.has_all_slots() && view.shifts().is_empty()
}

#[inline]
fn has_parts(view: &ReadView<'_>) -> bool {
    view.slots().is_some() && !view.parts_older_than(0).is_empty()
}

/// The groups that have slots or are about to get some, and the home group, which is the first.
pub(crate) fn with_data(configuration: &Configuration) -> Vec<GroupId> {
    let mut groups: BTreeSet<_> = configuration.held_ranges().into_keys().collect();
    groups.extend(configuration.handovers.iter().map(|it| it.to));
    groups.insert(HOME_GROUP);
    groups.into_iter().collect()
}
