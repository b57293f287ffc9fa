//! Reads in a sharded cluster that are answered from this node's replicas first, and confirmed
//! afterwards, with one read barrier for each group.
//!
//! A replica has only committed values. One that is unchanged after a barrier was still current
//! when that barrier began. All barriers begin after the last read, so all values were current at
//! one instant: the reads are atomic, and therefore in order. This is the double collect of
//! [`kv_core::view`], whose first round needs no barrier.

use core::ops::Range;
use core::time::Duration;
use std::sync::Arc;

use engine::{EngineError, KeyHash, ReadView};
use group_core::{Freshness, ReadSet};
use kv_core::collections::alarm_date_ms;
use kv_core::view::key_stamp;
use kv_core::{View, hash_slot};
use shard_core::{Known, join_all};
use smallvec::SmallVec;
use stdx::GroupId;
use tokio::time::timeout;

use crate::api::Database;
use crate::replica::cold::is_cold;
use crate::replica::handle::ReplicaHandle;

/// After this wait for its barriers a series is routed, which fails only the reads of a failed group.
const BARRIER_WAIT_MAX: Duration = Duration::from_millis(400);

/// A series of reads. Reply only if [`Self::confirm`] says so.
#[derive(Debug)]
pub struct UnconfirmedReads<'a> {
    database: &'a Database,
    known: Arc<Known>,
    groups: Vec<GroupReads>,
    /// The keys that were read, one after the other.
    keys: Vec<u8>,
    /// The series is confined to one group, which has passed a barrier already.
    is_confirmed: bool,
}

#[derive(Debug)]
struct GroupReads {
    handle: ReplicaHandle,
    /// The applied index at the first read.
    applied: Option<u64>,
    stamps: Vec<(Range<usize>, [u64; 2])>,
}

/// The outcome of [`UnconfirmedReads::confirm`].
#[derive(Debug)]
pub enum Confirmation<'a> {
    /// The replies are linearizable.
    Current,
    /// A key has changed, but all are in one group. This series answers them again, and needs no
    /// further barrier.
    Repeat(UnconfirmedReads<'a>),
    /// The reads must be routed.
    Route,
}

/// The views that have the keys of one read.
#[derive(Debug)]
pub struct KeyViews<'v> {
    known: &'v Known,
    /// Never empty.
    views: SmallVec<[(GroupId, ReadView<'v>); 3]>,
}

impl<'v> KeyViews<'v> {
    /// The view of a key of the read, or of one of its pages.
    #[inline]
    #[must_use]
    pub fn of(&self, key: &[u8]) -> &ReadView<'v> {
        let group = (self.views.len() > 1).then(|| self.known.configuration.holder(hash_slot(key)));
        &self.views.iter().find(|it| Some(it.0) == group).unwrap_or(&self.views[0]).1
    }

    /// The time of one of the groups. No read of several keys depends on it.
    #[must_use]
    pub fn time(&self) -> kv_core::ClusterTime {
        self.views[0].1.time()
    }
}

impl Database {
    /// Starts a series of reads that have all arrived. `None` unless reads are routed by slot.
    #[must_use]
    pub fn unconfirmed_reads(&self) -> Option<UnconfirmedReads<'_>> {
        let (known, (groups, keys)) = (self.node.shards.routing()?, Default::default());
        Some(UnconfirmedReads { database: self, known, groups, keys, is_confirmed: false })
    }
}

impl<'a> UnconfirmedReads<'a> {
    /// Prefetches the keys of the reads that follow: see [`ReadView::prefetch`].
    pub fn prefetch(&mut self, keys: &[KeyHash]) {
        let groups: Vec<_> = keys.iter().map(|key| self.position_of(key.slot())).collect();
        for (at, group) in self.groups.iter().enumerate() {
            let own = keys.iter().zip(&groups).filter(|it| *it.1 == Some(at));
            if let Some(view) = group.handle.replica.data.try_view() {
                view.prefetch(own.map(|(key, _)| *key));
            }
        }
    }

    /// Runs one read. `None` if that needs another node or a slow disk, or if a key is locked or
    /// migrating.
    pub fn read<T>(
        &mut self,
        reads: &ReadSet<'_>,
        read: impl FnOnce(&KeyViews<'_>) -> T,
    ) -> Option<T> {
        let keys = match reads {
            ReadSet::Key(key) => core::slice::from_ref(key),
            ReadSet::Keys(keys) if !keys.is_empty() => keys,
            _ => return None,
        };
        let mut places = SmallVec::<[_; 4]>::new();
        for key in keys {
            let slot = hash_slot(key);
            let at = self.position_of(slot)?;
            places.push((self.groups[at].handle.replica.group, at, slot, *key));
        }
        // Views are taken in the order of their groups, so that two reads cannot deadlock.
        places.sort_unstable_by_key(|it| it.0);
        let (mut views, mut stamps) = (SmallVec::new(), SmallVec::<[_; 4]>::new());
        for places in places.chunk_by(|a, b| a.0 == b.0) {
            let replica = &self.groups[places[0].1].handle.replica;
            let view = replica.data.try_view()?;
            for &(_, at, slot, key) in places {
                if is_cold(replica) && !view.is_in_memory(key) || !view.machine().serves(slot, key)
                {
                    return None;
                }
                // The routed read reports a storage error.
                stamps.push((at, View::applied(&view), key, key_stamp(&view, key).ok()?));
                self.database.node.shards.requests.seen_in(slot);
            }
            views.push((replica.group, view));
        }
        let found = read(&KeyViews { known: &self.known, views });
        for (at, applied, key, stamp) in stamps {
            let (group, start) = (&mut self.groups[at], self.keys.len());
            self.keys.extend_from_slice(key);
            group.applied = if group.stamps.is_empty() { applied } else { group.applied };
            group.stamps.push((start..self.keys.len(), stamp));
        }
        Some(found)
    }

    /// Checks that everything that was read is still current.
    pub async fn confirm(mut self) -> Confirmation<'a> {
        if self.is_confirmed {
            return Confirmation::Current;
        }
        self.groups.retain(|it| !it.stamps.is_empty());
        let checks = self.groups.iter().map(|it| it.is_current(&self.keys));
        let checks = timeout(BARRIER_WAIT_MAX, join_all(checks.collect())).await;
        match checks.as_deref() {
            Ok(all) if all.iter().all(|it| *it == Some(true)) => Confirmation::Current,
            Ok([Some(false)]) => Confirmation::Repeat(Self { is_confirmed: true, ..self }),
            _ => Confirmation::Route,
        }
    }

    /// The position in `groups` of a slot's replica, if this node has one.
    #[inline]
    fn position_of(&mut self, slot: u16) -> Option<usize> {
        let group = self.known.configuration.holder(slot);
        if let Some(at) = self.groups.iter().position(|it| it.handle.replica.group == group) {
            return Some(at);
        }
        let handle = self.database.node.near(group).filter(|_| !self.is_confirmed)?;
        self.groups.push(GroupReads { handle, applied: None, stamps: Vec::new() });
        Some(self.groups.len() - 1)
    }
}

impl GroupReads {
    /// `None` if the barrier or the storage has failed.
    async fn is_current(&self, keys: &[u8]) -> Option<bool> {
        let (replica, keys) =
            (&self.handle.replica, self.stamps.iter().map(|it| &keys[it.0.clone()]));
        let is_unchanged = |view: ReadView<'_>| {
            if self.applied.is_some() && self.applied == View::applied(&view) {
                return Some(true);
            }
            let mut stamps = keys.clone().zip(&self.stamps);
            let all =
                stamps.try_fold(true, |all, (key, it)| Ok(all && has_stamp(&view, key, it.1)?));
            all.map_err(|error: EngineError| tracing::error!("could not read: {error}")).ok()
        };
        if let Some(view) =
            replica.fresh_view_now(Freshness::Linearizable, || keys.clone().collect())
        {
            return is_unchanged(view);
        }
        self.handle.read_barrier().await.ok()?;
        is_unchanged(replica.data.try_view()?)
    }
}

/// Whether a key is still served, and reads as it did.
fn has_stamp(view: &ReadView<'_>, key: &[u8], stamp: [u64; 2]) -> Result<bool, EngineError> {
    // A field of a hash is hidden from its deadline on, which may be before it is removed.
    let now_ms = view.time().date_of(view.now_ms());
    let alarm_ms = view.get(key)?.and_then(|it| alarm_date_ms(it.meta.kind, &it.value));
    Ok(view.machine().serves(hash_slot(key), key)
        && alarm_ms.is_none_or(|it| it > now_ms)
        && key_stamp(view, key)? == stamp)
}
