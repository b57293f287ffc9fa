//! A cluster whose slots are spread over several groups.
//!
//! Which group has which slots is in a record of group 0, which every node has (see `shard_core`). As long as there
//! is one group, nothing here runs. Otherwise
//!
//! * [`controller`] has group 0 begin, and [`escort`] keeps it on the nodes of the cluster;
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
//! * [`health`] reports under-replicated and unavailable groups;
//! * [`change`] is what administrators may do.
//!
//! `docs/sharding.md` has the protocol.

mod change;
mod controller;
mod escort;
pub(crate) mod follow;
mod giver;
mod halt;
mod hand;
mod health;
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
use stdx::{GroupId, NodeId};
use tokio::sync::watch;

pub use change::ShardError;
pub use health::{DegradedGroup, Health};
pub use progress::Departure;
pub use shard_core::{
    CONTROLLER, ChangeError, Configuration, Group, Handover, Order, Progress, Sizing,
};
pub(crate) use shard_core::{Known, is_moving};

use crate::node::{HOME_GROUP, Handle, ReadError};

/// The record that has the latest configuration. Earlier ones are behind it: `shards/7`.
const RECORD: &[u8] = SHARDS;

/// What a node knows of the groups.
#[derive(Debug)]
pub(crate) struct Shards {
    known: RwLock<Option<Arc<Known>>>,
    /// Keys may be in more than one group.
    is_sharded: AtomicBool,
    /// The cluster has a group 0, or is about to.
    was_sharded: AtomicBool,
    /// The revision of the home group's records that was looked at.
    seen: AtomicU64,
    /// Rings when any of this changes, or group 0 begins here.
    news: watch::Sender<()>,
    requests: requests::Requests,
    journeys: progress::Journeys,
    /// Whether clients were there when slots last moved.
    had_company: AtomicBool,
    /// Held by the leader of a group here while it changes the configuration: of many at once only one would succeed.
    turn: tokio::sync::Mutex<()>,
    /// Held while the members of group 0 change: see [`escort`].
    members: tokio::sync::Mutex<()>,
}

impl Default for Shards {
    fn default() -> Self {
        Self {
            known: RwLock::default(),
            is_sharded: AtomicBool::new(false),
            was_sharded: AtomicBool::new(false),
            seen: AtomicU64::new(0),
            news: watch::Sender::new(()),
            requests: requests::Requests::default(),
            journeys: progress::Journeys::default(),
            had_company: AtomicBool::new(true),
            turn: tokio::sync::Mutex::default(),
            members: tokio::sync::Mutex::default(),
        }
    }
}

/// What the records of group 0 say, if anything.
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
    /// The home group has applied something.
    ///
    /// It may have given slots away before this node's group 0 has heard of it. So who has caught up with the home group knows
    /// that it isn't all there is.
    #[inline]
    pub(crate) fn home_applied(&self, view: &ReadView<'_>) {
        let system = view.system();
        if self.seen.load(Ordering::Relaxed) != system.revision() {
            self.seen.store(system.revision(), Ordering::Relaxed);
            if system.list(RECORD).next().is_some() {
                self.raise(&self.was_sharded);
            }
        }
        if !self.is_sharded() && !has_everything(view) {
            self.raise(&self.is_sharded);
        }
    }

    #[cold]
    fn raise(&self, flag: &AtomicBool) {
        if !flag.swap(true, Ordering::AcqRel) {
            self.news.send_replace(());
        }
    }

    /// Group 0 has applied something.
    pub(crate) fn controller_applied(&self, system: &SystemRecords) {
        let known = self.known.read().as_ref().map(|known| known.version);
        if system.get(RECORD).map(|record| record.version) == known {
            return;
        }
        let Some(next) = read(system) else { return };
        // Where there may be more groups soon, commands go their way already: there they are counted.
        let is_sharded = next.configuration.groups.len() > 1 || next.configuration.sizing.is_some();
        let mut known = self.known.write();
        *known = Some(Arc::new(next));
        self.is_sharded.fetch_or(is_sharded, Ordering::AcqRel);
        self.was_sharded.store(true, Ordering::Release);
        drop(known);
        self.news.send_replace(());
    }

    #[inline]
    pub(crate) fn is_sharded(&self) -> bool {
        self.is_sharded.load(Ordering::Acquire)
    }

    /// Notes that the home group has everything again, if it does at this node.
    pub(crate) fn come_together(&self, view: &ReadView<'_>) {
        // Neither changes while it is held.
        let known = self.known.read();
        let stays = |it: &Configuration| it.is_spread() || it.sizing.is_some();
        let stays = known.as_ref().is_none_or(|it| stays(&it.configuration));
        if !stays && has_everything(view) {
            self.is_sharded.store(false, Ordering::Release);
        }
    }

    fn has_configuration(&self) -> bool {
        self.known.read().is_some()
    }

    pub(crate) fn known(&self) -> Option<Arc<Known>> {
        self.known.read().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }
}

/// Whether a group serves all slots, and none come or go.
#[inline]
fn has_everything(view: &ReadView<'_>) -> bool {
    view.slots().is_none() || view.has_all_slots() && view.shifts().is_empty()
}

/// The groups that have slots or are about to get some, and the home group, which is the first.
fn with_data(configuration: &Configuration) -> Vec<GroupId> {
    let mut groups: BTreeSet<_> = configuration.held_by_each().into_keys().collect();
    groups.extend(configuration.handovers.iter().map(|it| it.to));
    groups.insert(HOME_GROUP);
    groups.into_iter().collect()
}

impl Handle {
    /// This node's replica of the home group.
    fn home(&self) -> Result<Self, ReadError> {
        self.of_group(HOME_GROUP).ok_or(ReadError::ShuttingDown)
    }

    /// The members of the cluster, as far as this node knows.
    fn members(&self) -> Result<Vec<NodeId>, ReadError> {
        let members = self.home()?.shared.published.snapshot().membership;
        Ok(members.members().into_iter().collect())
    }

    /// The groups with data that this node leads.
    pub(crate) fn led_groups(&self) -> Vec<GroupId> {
        let replicas = self.shared.replicas.all();
        let led = replicas.iter().filter(|it| it.published.is_leading());
        let led = led.map(|it| it.group);
        led.filter(|group| *group != CONTROLLER).collect()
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

    /// The slots that a `SCAN` starting at this node covers when clients scan every node: those
    /// of the groups that it leads or that have no leader, including slots that are moving there.
    pub(crate) fn scanned_slots(&self) -> SlotSet {
        let Some(known) = self.shared.shards.known().filter(|_| self.is_sharded()) else {
            return SlotSet::all();
        };
        let (configuration, own) = (&known.configuration, self.shared.identity.node);
        let groups = configuration.groups.keys().copied();
        let groups = groups.filter(|it| self.leader_of(*it).is_none_or(|leader| leader == own));
        let groups: BTreeSet<_> = groups.collect();
        let is_covered = |slot: &u16| {
            groups.contains(&configuration.holder(*slot))
                || groups.contains(&configuration.wanted(*slot))
        };
        (0..kv_core::SLOT_COUNT).filter(is_covered).collect()
    }

    /// Whether there were ever several groups. Then what the home group knows isn't all about its data.
    pub(crate) fn was_sharded(&self) -> bool {
        self.shared.shards.was_sharded.load(Ordering::Acquire)
    }

    /// Whether keys are in several groups. Then [`Self::view`] has only some of them.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.shared.shards.is_sharded()
    }
}
