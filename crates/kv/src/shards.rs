//! A cluster whose slots are spread over several groups.
//!
//! Which group has which slots is in a record of the system, which every node has (see `shard_core`). As long as there
//! is one group, nothing here runs. Otherwise
//!
//! * [`router`] runs the commands of any client wherever their keys are;
//! * [`parts`] runs commands whose keys are in several groups, all of it or nothing;
//! * [`tend`] has the leaders of groups hand over slots ([`giver`], [`hand`]), and end what others left half done;
//! * [`progress`] tells how far that is, and [`pace`] how fast it may be;
//! * [`members`] has them change the nodes of their groups, and [`rules`] take over the cluster's lease policy and zones;
//! * [`leaders`] spreads them over the nodes, and tells all nodes where they are;
//! * [`requests`] counts what is asked of slots, and [`load`] has slots and groups follow it;
//! * [`halt`] has all groups stand still for a moment, and [`supply`] gets their snapshots of it: a backup;
//! * [`restore`] fills all groups from one;
//! * [`follow`] tells the changes of all groups;
//! * [`change`] is what administrators may do.
//!
//! `docs/sharding.md` has the protocol.

mod change;
pub(crate) mod follow;
mod giver;
mod halt;
mod hand;
mod leaders;
mod load;
mod members;
mod pace;
mod parts;
mod progress;
mod requests;
mod restore;
mod router;
mod rules;
pub(crate) mod supply;
pub(crate) mod tend;
pub(crate) mod topology;

use core::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::collections::BTreeSet;
use std::sync::Arc;

use engine::ReadView;
use kv_core::system::SHARDS;
use kv_core::{SlotSet, SystemRecords};
use parking_lot::RwLock;
use stdx::GroupId;
use tokio::sync::watch;

pub use change::ShardError;
pub use progress::Departure;
pub use shard_core::{ChangeError, Configuration, Group, Handover, Progress, Sizing};
pub(crate) use shard_core::{Known, is_moving};

use crate::node::{HOME_GROUP, Handle};

/// The record that has the latest configuration. Earlier ones are behind it: `shards/7`.
const RECORD: &[u8] = SHARDS;

/// What a node knows of the groups.
#[derive(Debug)]
pub(crate) struct Shards {
    known: RwLock<Option<Arc<Known>>>,
    /// Keys may be in more than one group.
    is_sharded: AtomicBool,
    /// The revision of the system's records that was looked at.
    seen: AtomicU64,
    /// The version of what is known.
    news: watch::Sender<u64>,
    requests: requests::Requests,
    journeys: progress::Journeys,
    /// Whether clients were there when slots last moved.
    had_company: AtomicBool,
    /// Held by the leader of a group here while it changes the configuration: of many at once only one would succeed.
    turn: tokio::sync::Mutex<()>,
}

impl Default for Shards {
    fn default() -> Self {
        Self {
            known: RwLock::default(),
            is_sharded: AtomicBool::new(false),
            seen: AtomicU64::new(0),
            news: watch::Sender::new(0),
            requests: requests::Requests::default(),
            journeys: progress::Journeys::default(),
            had_company: AtomicBool::new(true),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

/// What the records say; `None` if there was only ever one group.
fn read(system: &SystemRecords) -> Option<Known> {
    let record = system.get(RECORD)?;
    match Configuration::decode(&record.value) {
        Ok(configuration) => Some(Known::new(record.version, configuration)),
        Err(error) => {
            tracing::error!("who has which slots is not understood ({error}): use a newer release");
            None
        }
    }
}

impl Shards {
    /// Looks at the system's records, which may have changed.
    #[inline]
    pub(crate) fn applied(&self, system: &SystemRecords) {
        if self.seen.load(Ordering::Relaxed) != system.revision() {
            self.look(system);
        }
    }

    #[cold]
    fn look(&self, system: &SystemRecords) {
        self.seen.store(system.revision(), Ordering::Relaxed);
        let known = self.known.read().as_ref().map(|known| known.version);
        if system.get(RECORD).map(|record| record.version) == known {
            return;
        }
        let Some(next) = read(system) else { return };
        let version = next.version;
        // Where there may be more groups soon, commands go their way already: there they are counted.
        if next.configuration.groups.len() > 1 || next.configuration.sizing.is_some() {
            self.is_sharded.store(true, Ordering::Release);
        }
        *self.known.write() = Some(Arc::new(next));
        self.news.send_replace(version);
    }

    #[inline]
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Acquire)
    }

    /// Notes that the home group has everything again, if it does at this node.
    pub(crate) fn come_together(&self, view: &ReadView<'_>) {
        let known = self.known();
        let stays = |it: &Configuration| it.is_spread() || it.sizing.is_some();
        let stays = known.is_some_and(|known| stays(&known.configuration));
        if !stays && view.has_all_slots() && view.shifts().is_empty() {
            self.is_sharded.store(false, Ordering::Release);
        }
    }

    pub(crate) fn known(&self) -> Option<Arc<Known>> {
        self.known.read().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<u64> {
        self.news.subscribe()
    }
}

/// The groups that have slots or are about to get some, and the home group, which is the first.
fn with_data(configuration: &Configuration) -> Vec<GroupId> {
    let mut groups: BTreeSet<_> = configuration.held_by_each().into_keys().collect();
    groups.extend(configuration.handovers.iter().map(|it| it.to));
    groups.insert(HOME_GROUP);
    groups.into_iter().collect()
}

impl Handle {
    /// The groups that this node leads.
    pub(crate) fn led_groups(&self) -> Vec<GroupId> {
        let replicas = self.shared.replicas.all();
        let led = replicas.iter().filter(|it| it.published.is_leading());
        led.map(|it| it.group).collect()
    }

    /// Their slots, as far as this node knows.
    pub(crate) fn led_slots(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        if let Some(known) = self.shared.shards.known() {
            for group in self.led_groups() {
                slots.add(&known.configuration.held_by(group));
            }
        }
        slots
    }

    /// Whether there were ever several groups. Then what the home group knows isn't all about its data.
    pub(crate) fn was_sharded(&self) -> bool {
        self.shared.shards.known().is_some()
    }

    /// Whether keys are in several groups. Then [`Self::view`] has only some of them.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.shared.shards.is_sharded()
    }
}
