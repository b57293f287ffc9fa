//! Autoscaling of the number of groups.
//!
//! A group is *full* at a given request rate, at a given data size, or at half of both. A group is
//! added when all are full, and removed when the others would be less than half full without it.
//! The load must double or halve between the two thresholds, so a steady load never causes
//! flapping.

use std::collections::BTreeSet;

use stdx::{GroupId, NodeId};

use crate::configuration::{Configuration, HOME};
use crate::error::ChangeError;
use crate::load::{Loads, WHOLE};
use crate::places::Homes;

/// Looks that must agree before another group takes part.
const LOOKS_MORE: u32 = 3;

/// Looks that must agree before one leaves. That can wait longer: nobody suffers meanwhile.
const LOOKS_FEWER: u32 = 10;

/// Within which bounds the number of groups follows the load, and what makes a group full.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Sizing {
    // Invariant: 1 <= least <= most <= GROUPS_MAX, requests >= REQUESTS_MIN, bytes >= BYTES_MIN.
    least: u32,
    most: u32,
    requests: u64,
    bytes: u64,
}

impl Sizing {
    /// More than that are a slip of the pen rather than a wish: each costs memory on its nodes.
    pub const GROUPS_MAX: u32 = 100;

    /// A group is full at so many requests a second if nothing else is said. One took three times as many on two cores.
    pub const REQUESTS: u64 = 100_000;

    /// A group is full at so many bytes if nothing else is said: a new replica has them within minutes.
    pub const BYTES: u64 = 16 << 30;

    /// Fewer requests a second are no work for a group.
    pub const REQUESTS_MIN: u64 = 100;

    /// Less data than that is no burden to anybody.
    pub const BYTES_MIN: u64 = 16 << 20;

    /// From `least` to `most` groups, each of which is full at so many requests a second or so many bytes.
    ///
    /// # Errors
    ///
    /// When a number is out of bounds.
    pub fn new(
        least: u32,
        most: u32,
        requests: Option<u64>,
        bytes: Option<u64>,
    ) -> Result<Self, ChangeError> {
        if least == 0 || least > most || most > Self::GROUPS_MAX {
            return Err(ChangeError::Range { least, most });
        }
        let (requests, bytes) = (
            requests.unwrap_or(Self::REQUESTS),
            bytes.unwrap_or(Self::BYTES),
        );
        if requests < Self::REQUESTS_MIN || bytes < Self::BYTES_MIN {
            return Err(ChangeError::Full { requests, bytes });
        }
        Ok(Self {
            least,
            most,
            requests,
            bytes,
        })
    }

    /// The fewest groups.
    #[must_use]
    pub const fn least(&self) -> u32 {
        self.least
    }

    /// The most groups.
    #[must_use]
    pub const fn most(&self) -> u32 {
        self.most
    }

    /// Requests a second that make a group full.
    #[must_use]
    pub const fn requests(&self) -> u64 {
        self.requests
    }

    /// Bytes that make a group full.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// What the last looks at the loads had in common: groups come and go only for what lasts.
#[derive(Clone, Debug, Default)]
pub struct Trend {
    /// Whether there should be more groups, and how many looks in a row said so.
    wish: Option<(bool, u32)>,
}

impl Trend {
    /// Looks once more. Returns the next configuration if it is time for it, and begins anew.
    pub fn look(
        &mut self,
        present: &Configuration,
        loads: &Loads,
        homes: &Homes,
        ready: &BTreeSet<NodeId>,
    ) -> Option<Configuration> {
        // While something moves, loads say little.
        if !present.is_at_rest() {
            return None;
        }
        let before = self.wish.take();
        let sizing = present.sizing?;
        let next = present.resize(loads, homes, ready)?;
        let count = present.count();
        let is_more = next.count() > count;
        let looks = before.filter(|(more, _)| *more == is_more);
        let looks = looks.map_or(0, |(_, looks)| looks) + 1;
        let enough = if is_more { LOOKS_MORE } else { LOOKS_FEWER };
        // What the administrator wants needs no patience.
        if looks < enough && (sizing.least..=sizing.most).contains(&count) {
            self.wish = Some((is_more, looks));
            return None;
        }
        Some(next)
    }
}

impl Configuration {
    /// Spreads slots by load from now on, as [`Self::balance_by_load`] does, and has the number of groups follow it, too.
    #[must_use]
    pub fn size_by_load(&self, sizing: Sizing) -> Self {
        Self {
            sizing: Some(sizing),
            ..self.balance_by_load()
        }
    }

    /// Whether no slots and no replicas are on their way.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        let mut groups = self.groups.values();
        self.is_settled() && self.handovers.is_empty() && groups.all(|it| it.before.is_empty())
    }

    /// How many groups take part.
    fn count(&self) -> u32 {
        u32::try_from(self.taking_part().count()).unwrap_or(u32::MAX)
    }

    /// Has a group take part if all are full, or one leave if the others have room for what it carries. `None` if it is well
    /// as it is, something is still on its way, or nobody knows how much a group has.
    ///
    /// A new group goes to nodes that are `ready`, those that have least, in different zones if that is possible.
    #[must_use]
    pub fn resize(&self, loads: &Loads, homes: &Homes, ready: &BTreeSet<NodeId>) -> Option<Self> {
        let sizing = self.sizing?;
        let mut groups = self.taking_part();
        if !self.is_at_rest() || !groups.all(|id| loads.bytes.contains_key(&id)) {
            return None;
        }
        let weights = loads.parts_of_full(self, &sizing);
        let carried = self.carried(&weights)?;
        let (count, total) = (self.count(), carried.values().sum::<u64>());
        let without_one = total / u64::from(count.saturating_sub(1).max(1));
        if count < sizing.least {
            self.grow(weights, homes, ready)
        } else if count < sizing.most && carried.values().all(|it| *it >= WHOLE) {
            let next = self.grow(weights.clone(), homes, ready)?;
            // Where a slot or two are most of the load, another group would take it from one that has nothing left then.
            let carried = next.carried(&weights)?;
            (*carried.values().min()? >= WHOLE / 4).then_some(next)
        } else if count > sizing.most || (count > sizing.least && without_one < WHOLE / 2) {
            self.shrink(&weights, loads)
        } else {
            None
        }
    }

    /// Takes a group in that gets its part of the load.
    fn grow(&self, mut weights: Vec<u64>, homes: &Homes, ready: &BTreeSet<NodeId>) -> Option<Self> {
        let (group, nodes) = self.next_group(homes, ready)?;
        let mut next = self.join(group, nodes).ok()?;
        next.wanted.clone_from(&self.wanted);
        let fair = weights.iter().sum::<u64>() / u64::from(next.count());
        self.even_out(&mut weights, fair);
        let mut carried = next.carried(&weights)?;
        next.level(&weights, &mut carried, fair);
        Some(next)
    }

    /// The group that takes part next: one that left, if all of its nodes are there, else a new one.
    fn next_group(
        &self,
        homes: &Homes,
        ready: &BTreeSet<NodeId>,
    ) -> Option<(GroupId, Vec<NodeId>)> {
        let ready = ready - &self.drained;
        let is_ready = |nodes: &[NodeId]| nodes.iter().all(|node| ready.contains(node));
        let mut left = self.groups.iter().filter(|(id, group)| {
            **id != HOME && !group.takes_part && !group.nodes.is_empty() && is_ready(&group.nodes)
        });
        if let Some((id, group)) = left.next() {
            return Some((*id, group.nodes.clone()));
        }
        let mut free = (HOME.get() + 1..).map(GroupId::new);
        let group = free.find(|id| !self.groups.contains_key(id))?;
        let nodes = self.nodes_for(group, homes, None, |node| ready.contains(&node));
        Some((group, nodes.ok()?))
    }

    /// Has the group with the least data leave. Its slots go to the others, and no other slot moves.
    fn shrink(&self, weights: &[u64], loads: &Loads) -> Option<Self> {
        // The first one stays on all nodes, with slots or without.
        let others = self.taking_part().filter(|id| *id != HOME);
        let leaves = others.min_by_key(|id| (loads.bytes.get(id), core::cmp::Reverse(*id)))?;
        let mut next = self.next();
        next.groups.get_mut(&leaves)?.takes_part = false;
        let mut carried = self.carried(weights)?;
        carried.remove(&leaves)?;
        let fair = weights.iter().sum::<u64>() / carried.len() as u64;
        // One after the other is filled up, so that neighbours stay together.
        for slot in self.wanted_of(leaves).iter() {
            let has_room = carried.iter().find(|(_, has)| **has < fair);
            let least = || carried.iter().min_by_key(|(_, has)| **has);
            let to = *has_room.or_else(least)?.0;
            *carried.get_mut(&to)? += weights[usize::from(slot)];
            next.wanted[usize::from(slot)] = to;
        }
        Some(next)
    }
}
