//! Autoscaling of the number of groups.
//!
//! A group is *full* at a given request rate, at a given data size, or at half of both. A group is
//! added when all are full, and removed when the others would be less than half full without it.
//! The load must double or halve between the two thresholds, so a steady load never causes
//! flapping.

use std::collections::BTreeSet;

use stdx::{GroupId, NodeId};

use crate::configuration::{Configuration, HOME, active, successor};
use crate::error::ChangeError;
use crate::load::{Loads, WHOLE, even_out, group_loads, level};
use crate::places::{NodeZones, Placer};

/// Consecutive observations that must agree before a group is added.
const OBSERVATIONS_TO_GROW: u32 = 3;

/// The same before a group is removed, which is less urgent.
const OBSERVATIONS_TO_SHRINK: u32 = 10;

/// An autoscaling policy: the range of the number of groups, and the load at which one is full.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sizing {
    // Invariant: 1 <= least <= most <= GROUPS_MAX, requests >= REQUESTS_MIN, bytes >= BYTES_MIN.
    least: u32,
    most: u32,
    requests: u64,
    bytes: u64,
}

impl Sizing {
    /// The upper bound of the range. Every group costs memory on its nodes.
    pub const GROUPS_MAX: u32 = 100;

    /// The default request rate of a full group, per second. One group sustained three times this
    /// on two cores.
    pub const REQUESTS: u64 = 100_000;

    /// The default size of a full group. A new replica receives this much within minutes.
    pub const BYTES: u64 = 16 << 30;

    /// The lowest allowed request threshold, per second.
    pub const REQUESTS_MIN: u64 = 100;

    /// The lowest allowed size threshold.
    pub(crate) const BYTES_MIN: u64 = 16 << 20;

    /// A policy for `least` to `most` groups, each full at `requests` per second or at `bytes`.
    ///
    /// # Errors
    ///
    /// When a number is out of range.
    pub fn new(
        least: u32,
        most: u32,
        requests: Option<u64>,
        bytes: Option<u64>,
    ) -> Result<Self, ChangeError> {
        if least == 0 || least > most || most > Self::GROUPS_MAX {
            return Err(ChangeError::Range { least, most });
        }
        let (requests, bytes) = (requests.unwrap_or(Self::REQUESTS), bytes.unwrap_or(Self::BYTES));
        if requests < Self::REQUESTS_MIN || bytes < Self::BYTES_MIN {
            return Err(ChangeError::Full { requests, bytes });
        }
        Ok(Self { least, most, requests, bytes })
    }

    /// The minimum number of groups.
    #[must_use]
    pub const fn least(&self) -> u32 {
        self.least
    }

    /// The maximum number of groups.
    #[must_use]
    pub const fn most(&self) -> u32 {
        self.most
    }

    /// The request rate of a full group, per second.
    #[must_use]
    pub const fn requests(&self) -> u64 {
        self.requests
    }

    /// The size of a full group.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Hysteresis for autoscaling: groups are added or removed only for a sustained load.
#[derive(Clone, Debug, Default)]
pub struct Autoscaler {
    /// Whether more groups are needed, and how many consecutive observations said so.
    wish: Option<(bool, u32)>,
}

impl Autoscaler {
    /// Records an observation. If a change is due, returns the next configuration and resets the
    /// count.
    pub fn look(
        &mut self,
        present: &Configuration,
        loads: &Loads,
        node_zones: &NodeZones,
        ready: &BTreeSet<NodeId>,
    ) -> Option<Configuration> {
        // Loads are unreliable during a migration.
        if !present.is_at_rest() {
            return None;
        }
        let before = self.wish.take();
        let sizing = present.sizing?;
        let next = present.resize(loads, node_zones, ready)?;
        let count = active_count(present);
        let is_more = active_count(&next) > count;
        let looks = before.filter(|(more, _)| *more == is_more);
        let looks = looks.map_or(0, |(_, looks)| looks) + 1;
        let enough = if is_more { OBSERVATIONS_TO_GROW } else { OBSERVATIONS_TO_SHRINK };
        // A count outside the configured range is corrected at once.
        if looks < enough && (sizing.least..=sizing.most).contains(&count) {
            self.wish = Some((is_more, looks));
            return None;
        }
        Some(next)
    }
}

impl Configuration {
    /// Enables rebalancing by load, as [`Self::balance_by_load`] does, and autoscaling.
    #[must_use]
    pub fn size_by_load(&self, sizing: Sizing) -> Self {
        Self { sizing: Some(sizing), ..self.balance_by_load() }
    }

    /// Whether no slot and no replica is moving.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let mut groups = self.groups.values();
        self.is_settled() && self.handovers.is_empty() && groups.all(|it| it.before.is_empty())
    }

    /// Adds a group if all are full, or removes one if the others have room for its load. `None` if
    /// no change is needed, something is still moving, or a group's size is unknown.
    ///
    /// A new group goes to the least loaded `ready` nodes, in distinct zones if possible.
    #[must_use]
    pub fn resize(
        &self,
        loads: &Loads,
        node_zones: &NodeZones,
        ready: &BTreeSet<NodeId>,
    ) -> Option<Self> {
        let sizing = self.sizing?;
        let mut groups = active(&self.groups);
        if !self.is_at_rest() || !groups.all(|id| loads.bytes.contains_key(&id)) {
            return None;
        }
        let weights = loads.parts_of_full(self, &sizing);
        let carried = group_loads(self, &weights)?;
        let (count, total) = (active_count(self), carried.values().sum::<u64>());
        let without_one = total / u64::from(count.saturating_sub(1).max(1));
        if count < sizing.least {
            grow(self, weights, node_zones, ready)
        } else if count < sizing.most && carried.values().all(|it| *it >= WHOLE) {
            let next = grow(self, weights.clone(), node_zones, ready)?;
            // If a slot or two carry most of the load, a new group would only leave their old one
            // idle.
            let carried = group_loads(&next, &weights)?;
            (*carried.values().min()? >= WHOLE / 4).then_some(next)
        } else if count > sizing.most || (count > sizing.least && without_one < WHOLE / 2) {
            shrink(self, &weights, loads)
        } else {
            None
        }
    }
}

/// The number of active groups.
fn active_count(present: &Configuration) -> u32 {
    u32::try_from(active(&present.groups).count()).unwrap_or(u32::MAX)
}

/// Adds a group and assigns it its share of the load.
fn grow(
    present: &Configuration,
    mut weights: Vec<u64>,
    node_zones: &NodeZones,
    ready: &BTreeSet<NodeId>,
) -> Option<Configuration> {
    let (group, nodes) = next_group(present, node_zones, ready)?;
    let mut next = present.join(group, nodes).ok()?;
    if active_count(&next) <= active_count(present) {
        // In a large cluster, the new group has taken the place of the first one.
        return Some(next);
    }
    next.wanted.clone_from(&present.wanted);
    let fair = weights.iter().sum::<u64>() / u64::from(active_count(&next));
    even_out(&present.wanted, &mut weights, fair);
    let mut carried = group_loads(&next, &weights)?;
    level(&mut next, &weights, &mut carried, fair);
    Some(next)
}

/// The next group to add: a former one whose nodes are all available, or else a new one.
fn next_group(
    present: &Configuration,
    node_zones: &NodeZones,
    ready: &BTreeSet<NodeId>,
) -> Option<(GroupId, Vec<NodeId>)> {
    let ready = ready - &present.drained;
    let is_ready = |nodes: &[NodeId]| nodes.iter().all(|node| ready.contains(node));
    let mut left = present.groups.iter().filter(|(id, group)| {
        **id != HOME && !group.takes_part && !group.nodes.is_empty() && is_ready(&group.nodes)
    });
    if let Some((id, group)) = left.next() {
        return Some((*id, group.nodes.clone()));
    }
    let mut free = (HOME.get() + 1..).map(GroupId::new);
    let group = free.find(|id| !present.groups.contains_key(id))?;
    let nodes = Placer(present).nodes_for(group, node_zones, None, |node| ready.contains(&node));
    Some((group, nodes.ok()?))
}

/// Removes the group with the least data. Only its slots move.
fn shrink(present: &Configuration, weights: &[u64], loads: &Loads) -> Option<Configuration> {
    // The first group stays on all nodes, with or without slots.
    let others = active(&present.groups).filter(|id| *id != HOME);
    let leaves = others.min_by_key(|id| (loads.bytes.get(id), core::cmp::Reverse(*id)))?;
    let mut next = successor(present);
    next.groups.get_mut(&leaves)?.takes_part = false;
    let mut carried = group_loads(present, weights)?;
    carried.remove(&leaves)?;
    let fair = weights.iter().sum::<u64>() / carried.len() as u64;
    let mut moves = Vec::new();
    // Fill one group after the other, to keep slots contiguous.
    for slot in present.wanted_of(leaves).iter() {
        let has_room = carried.iter().find(|(_, has)| **has < fair);
        let least = || carried.iter().min_by_key(|(_, has)| **has);
        let to = *has_room.or_else(least)?.0;
        *carried.get_mut(&to)? += weights[usize::from(slot)];
        moves.push((slot, to));
    }
    next.wanted.set(moves);
    Some(next)
}
