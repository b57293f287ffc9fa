//! A slot configuration and its transitions.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::shards::{Phase, Underway};
use kv_core::{SLOT_COUNT, SlotSet};
use stdx::{GroupId, NodeId};

use crate::balance::balanced;
use crate::error::ChangeError;
use crate::sizing::Sizing;

/// The group that keeps the configurations. It is on all nodes, has no slots, and no configuration names it.
pub const CONTROLLER: GroupId = GroupId::ZERO;

/// The group that a cluster begins with. Every node belongs to it, so it can't be taken away: it can only have no slots.
pub(crate) const HOME: GroupId = GroupId::new(1);

/// Groups in a configuration, whether they take part or have left.
pub(crate) const GROUPS_KNOWN_MAX: usize = 1_024;

/// One group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// The nodes that have its replicas, in ascending order. None: it has ended.
    pub nodes: Vec<NodeId>,
    /// Whether it is to have slots. One that left keeps none.
    pub takes_part: bool,
    /// The nodes that it began with; none once one of them has left the cluster.
    pub founders: Vec<NodeId>,
    /// While its nodes change, those that had its replicas before; else none.
    pub before: Vec<NodeId>,
}

impl Group {
    fn new(nodes: Vec<NodeId>) -> Self {
        Self {
            founders: nodes.clone(),
            nodes,
            takes_part: true,
            before: Vec::new(),
        }
    }

    /// The nodes that may have a replica.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> {
        let before = self.before.iter().filter(|it| !self.nodes.contains(it));
        self.nodes.iter().chain(before).copied()
    }

    /// Whom a node takes for the members when it has nothing of the group yet: those that it began with, if it is one
    /// of them. Others are told.
    #[must_use]
    pub fn first_members(&self, node: NodeId) -> &[NodeId] {
        match self.founders.contains(&node) {
            true => &self.founders,
            false => &[],
        }
    }
}

/// Slots on their way from one group to another.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Handover {
    /// Its number: a later one is greater.
    pub id: u64,
    /// Which slots.
    pub slots: SlotSet,
    /// Who has them.
    pub from: GroupId,
    /// Who gets them.
    pub to: GroupId,
    /// The other group is about to take them: only it can tell whether it has.
    pub passes: bool,
}

/// What a group does with slots whose hand-over is over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ending {
    /// They came, and are served.
    Take,
    /// They never left, and are served again.
    Thaw,
    /// They are another group's.
    Drop,
}

/// Who has which slots, and who should.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Configuration {
    /// Counts what administrators changed, from 1.
    pub number: u64,
    /// All groups that there were.
    pub groups: BTreeMap<GroupId, Group>,
    /// The hand-overs that are under way.
    pub handovers: Vec<Handover>,
    /// The number of the last hand-over that began.
    pub last_handover: u64,
    /// Whether slots are spread by their load, again and again, and not only by their number.
    pub by_load: bool,
    /// How the number of groups follows their load, if it does.
    pub sizing: Option<Sizing>,
    /// Members that came later, and have yet to get their part of the groups: see [`Self::fill`].
    pub newcomers: BTreeSet<NodeId>,
    /// Members that get no replica unless an administrator gives them one.
    pub drained: BTreeSet<NodeId>,
    /// The replica counts of groups that have fewer for lack of nodes.
    pub(crate) replica_targets: BTreeMap<GroupId, usize>,
    // Invariant of both: SLOT_COUNT groups that are in `groups`.
    pub(crate) wanted: Vec<GroupId>,
    pub(crate) held: Vec<GroupId>,
}

impl Configuration {
    /// What a cluster begins with: one group, which has everything.
    #[must_use]
    pub fn first(mut nodes: Vec<NodeId>) -> Self {
        nodes.sort_unstable();
        Self {
            number: 1,
            groups: BTreeMap::from([(HOME, Group::new(nodes))]),
            handovers: Vec::new(),
            last_handover: 0,
            by_load: false,
            sizing: None,
            newcomers: BTreeSet::new(),
            drained: BTreeSet::new(),
            replica_targets: BTreeMap::new(),
            wanted: vec![HOME; usize::from(SLOT_COUNT)],
            held: vec![HOME; usize::from(SLOT_COUNT)],
        }
    }

    /// The group that should have a slot.
    #[must_use]
    pub fn wanted(&self, slot: u16) -> GroupId {
        self.wanted[usize::from(slot)]
    }

    /// The group that has a slot.
    #[must_use]
    pub fn holder(&self, slot: u16) -> GroupId {
        self.held[usize::from(slot)]
    }

    /// The slots that a group should have.
    #[must_use]
    pub fn wanted_of(&self, group: GroupId) -> SlotSet {
        slots_of(&self.wanted, group)
    }

    /// The slots that a group has.
    #[must_use]
    pub fn held_by(&self, group: GroupId) -> SlotSet {
        slots_of(&self.held, group)
    }

    /// The slots of all groups that have any.
    #[must_use]
    pub fn held_by_each(&self) -> BTreeMap<GroupId, SlotSet> {
        slots_of_each(&self.held)
    }

    /// The slots of all groups that should have any.
    #[must_use]
    pub fn wanted_of_each(&self) -> BTreeMap<GroupId, SlotSet> {
        slots_of_each(&self.wanted)
    }

    /// Whether every slot is where it should be.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.wanted == self.held
    }

    /// The slots that are to leave their group.
    #[must_use]
    pub fn unsettled(&self) -> SlotSet {
        (0..SLOT_COUNT)
            .filter(|&slot| self.wanted(slot) != self.holder(slot))
            .collect()
    }

    /// How many slots each group has yet to give away; who has none isn't there.
    #[must_use]
    pub fn leaving(&self) -> BTreeMap<GroupId, u64> {
        let mut leaving = BTreeMap::new();
        for slot in self.unsettled().iter() {
            *leaving.entry(self.holder(slot)).or_default() += 1;
        }
        leaving
    }

    /// Whether anybody but the first group has slots, gives or gets some.
    #[must_use]
    pub fn is_spread(&self) -> bool {
        let is_home = |group: &GroupId| *group == HOME;
        !(self.handovers.is_empty()
            && self.held.iter().all(is_home)
            && self.wanted.iter().all(is_home))
    }

    /// Whether a group has slots, is to have some, or gives or gets some.
    pub(crate) fn needs_nodes(&self, id: GroupId) -> bool {
        let takes_part = self.groups.get(&id).is_some_and(|it| it.takes_part);
        let mut handovers = self.handovers.iter();
        takes_part || handovers.any(|it| it.from == id || it.to == id) || self.held.contains(&id)
    }

    /// What remains when a node goes: groups that it belonged to have ended. `None` if that changes nothing.
    ///
    /// # Errors
    ///
    /// When one of them is still needed.
    pub fn without(&self, node: NodeId) -> Result<Option<Self>, ChangeError> {
        let mut next = self.next();
        // Else it might be filled just before it goes.
        let mut is_changed = next.newcomers.remove(&node) && next.drained.insert(node);
        let others = next.groups.iter_mut().filter(|(id, _)| **id != HOME);
        for (id, group) in others.filter(|(_, group)| group.hosts().any(|it| it == node)) {
            if self.needs_nodes(*id) {
                return Err(ChangeError::Needed { node, group: *id });
            }
            for nodes in [&mut group.nodes, &mut group.founders, &mut group.before] {
                nodes.clear();
            }
            is_changed = true;
        }
        // It may come back with an empty disk. Two such founders would elect each other, beside the group as it is by now.
        let others = next.groups.iter_mut().filter(|(id, _)| **id != HOME);
        for (_, group) in others.filter(|(_, group)| group.founders.contains(&node)) {
            group.founders.clear();
            is_changed = true;
        }
        Ok(is_changed.then_some(next))
    }

    /// Takes a group in, and gives it its share. The fewest slots move that make all shares equal, give or take one.
    ///
    /// # Errors
    ///
    /// When the group takes part already, or did with other nodes.
    pub fn join(&self, group: GroupId, mut nodes: Vec<NodeId>) -> Result<Self, ChangeError> {
        nodes.sort_unstable();
        nodes.dedup();
        if !(1..=u32::MAX.into()).contains(&group.get()) {
            return Err(ChangeError::NoNumber);
        }
        if nodes.is_empty() {
            return Err(ChangeError::NoNodes);
        }
        match self.groups.get(&group) {
            Some(known) if known.takes_part => return Err(ChangeError::Joined { group }),
            Some(known) if known.nodes.is_empty() => return Err(ChangeError::Ended { group }),
            Some(known) if known.nodes != nodes => {
                let nodes = known.nodes.clone();
                return Err(ChangeError::OtherNodes { group, nodes });
            }
            None if self.groups.len() >= GROUPS_KNOWN_MAX => return Err(ChangeError::TooMany),
            _ => {}
        }
        let mut next = self.next();
        next.drained.retain(|node| !nodes.contains(node));
        let known = next.groups.entry(group);
        known.or_insert_with(|| Group::new(nodes)).takes_part = true;
        next.spread();
        Ok(next)
    }

    /// Takes in so many groups in one configuration, from `first` on, each by `join`.
    ///
    /// # Errors
    ///
    /// What `join` returns.
    pub fn join_several(
        &self,
        first: GroupId,
        count: u32,
        join: impl Fn(&Self, GroupId) -> Result<Self, ChangeError>,
    ) -> Result<Self, ChangeError> {
        let mut groups = (0..count).map(|nth| GroupId::new(first.get().saturating_add(nth.into())));
        let joined = groups.try_fold(self.clone(), |it, group| join(&it, group))?;
        // Spread once: then each new group gets slots that are neighbours.
        let mut next = Self {
            groups: joined.groups,
            drained: joined.drained,
            ..self.next()
        };
        next.spread();
        Ok(next)
    }

    /// Chooses the nodes that have a group's replicas. It serves meanwhile.
    ///
    /// # Errors
    ///
    /// When there is no such group, or nothing to choose.
    pub fn place(&self, group: GroupId, mut nodes: Vec<NodeId>) -> Result<Self, ChangeError> {
        nodes.sort_unstable();
        nodes.dedup();
        if nodes.is_empty() {
            return Err(ChangeError::NoNodes);
        }
        match group {
            CONTROLLER => return Err(ChangeError::Controller),
            HOME => return Err(ChangeError::Everywhere),
            _ => {}
        }
        let mut next = self.next();
        let known = next.groups.get_mut(&group);
        let known = known.ok_or(ChangeError::Unknown { group })?;
        if known.nodes.is_empty() {
            return Err(ChangeError::Ended { group });
        }
        if known.nodes == nodes {
            return Err(ChangeError::SameNodes { group, nodes });
        }
        let mut before: Vec<_> = known.hosts().collect();
        before.sort_unstable();
        known.before = before;
        if known.nodes.len() != nodes.len() {
            next.replica_targets.remove(&group);
        }
        next.drained.retain(|node| !nodes.contains(node));
        known.nodes = nodes;
        Ok(next)
    }

    /// Says that a group's replicas are on these nodes and on no others. `None` if that is known, or not what was chosen.
    #[must_use]
    pub fn placed(&self, group: GroupId, nodes: &[NodeId]) -> Option<Self> {
        let mut next = self.clone();
        let known = next.groups.get_mut(&group)?;
        if known.before.is_empty() || known.nodes != nodes {
            return None;
        }
        known.before.clear();
        Some(next)
    }

    /// Takes a group's slots away and spreads them over the others.
    ///
    /// # Errors
    ///
    /// When it takes no part, or is the last one.
    pub fn leave(&self, group: GroupId) -> Result<Self, ChangeError> {
        self.check(group)?;
        if self.taking_part().count() == 1 {
            return Err(ChangeError::Last { group });
        }
        let mut next = self.next();
        if let Some(left) = next.groups.get_mut(&group) {
            left.takes_part = false;
        }
        next.spread();
        Ok(next)
    }

    /// Gives slots to a group, until groups come or go, or shares are made equal again.
    ///
    /// # Errors
    ///
    /// When the group takes no part.
    pub fn assign(&self, slots: &SlotSet, group: GroupId) -> Result<Self, ChangeError> {
        self.check(group)?;
        let mut next = self.next();
        for slot in slots.iter() {
            next.wanted[usize::from(slot)] = group;
        }
        Ok(next)
    }

    /// Makes all shares equal, give or take one.
    #[must_use]
    pub fn balance(&self) -> Self {
        let mut next = self.next();
        (next.by_load, next.sizing) = (false, None);
        next.spread();
        next
    }

    /// From now on slots go where less is asked: see [`Self::relieve`].
    #[must_use]
    pub fn balance_by_load(&self) -> Self {
        let mut next = self.next();
        (next.by_load, next.sizing) = (true, None);
        next
    }

    fn check(&self, group: GroupId) -> Result<(), ChangeError> {
        if group == CONTROLLER {
            return Err(ChangeError::Controller);
        }
        let takes_part = self.groups.get(&group).is_some_and(|it| it.takes_part);
        takes_part
            .then_some(())
            .ok_or(ChangeError::Unknown { group })
    }

    pub(crate) fn taking_part(&self) -> impl Iterator<Item = GroupId> {
        let groups = self.groups.iter();
        groups
            .filter(|(_, group)| group.takes_part)
            .map(|(id, _)| *id)
    }

    pub(crate) fn next(&self) -> Self {
        Self {
            number: self.number + 1,
            ..self.clone()
        }
    }

    fn spread(&mut self) {
        let groups: Vec<_> = self.taking_part().collect();
        self.wanted = balanced(&self.wanted, &groups);
    }

    /// Begins to hand over slots that `from` has and another group should have: at most `count_max`, all to the
    /// same one. What was under way from there is given up. `None` if there is nothing to do, or slots are passing.
    #[must_use]
    pub fn begin_handover(&self, from: GroupId, count_max: usize) -> Option<(Self, Handover)> {
        if self.is_settled() || self.passing(from).is_some() {
            return None;
        }
        let leaves = |slot: &u16| self.holder(*slot) == from && self.wanted(*slot) != from;
        let slots = || (0..SLOT_COUNT).filter(leaves);
        let others: BTreeSet<_> = slots().map(|slot| self.wanted(slot)).collect();
        // One after the other has its turn: if one of them is down, the others needn't wait for it.
        let turn = self.last_handover % (others.len() as u64).max(1);
        let to = others.into_iter().nth(usize::try_from(turn).ok()?)?;
        let handover = Handover {
            id: self.last_handover + 1,
            slots: slots()
                .filter(|&slot| self.wanted(slot) == to)
                .take(count_max)
                .collect(),
            from,
            to,
            passes: false,
        };
        let mut next = self.clone();
        next.last_handover = handover.id;
        next.handovers.retain(|other| other.from != from);
        next.handovers.push(handover.clone());
        Some((next, handover))
    }

    /// The slots of a group that are about to be taken by another one.
    #[must_use]
    pub fn passing(&self, from: GroupId) -> Option<&Handover> {
        let mut handovers = self.handovers.iter();
        handovers.find(|it| it.from == from && it.passes)
    }

    /// Says that the other group is about to take the slots. From now on nobody gives the hand-over up who hasn't made
    /// sure that it never will. `None` if it was given up.
    #[must_use]
    pub fn pass_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let mut handovers = next.handovers.iter_mut();
        handovers.find(|it| it.id == id)?.passes = true;
        Some(next)
    }

    /// Says that slots belong to whom they were handed over. `None` if this hand-over was given up, or has ended.
    #[must_use]
    pub fn end_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let ended = next.take_handover(id)?;
        for slot in ended.slots.iter() {
            next.held[usize::from(slot)] = ended.to;
        }
        Some(next)
    }

    /// Gives up a hand-over. `None` if that is done, or it has ended, or the slots are passing.
    #[must_use]
    pub fn give_up_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let given_up = next.take_handover(id)?;
        (!given_up.passes).then_some(next)
    }

    /// Gives up a hand-over of slots that were passing, which the other group will certainly never take. `None` if that
    /// is done, or it has ended.
    #[must_use]
    pub fn undo_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        next.take_handover(id)?;
        Some(next)
    }

    fn take_handover(&mut self, id: u64) -> Option<Handover> {
        let at = self.handovers.iter().position(|it| it.id == id)?;
        Some(self.handovers.remove(at))
    }

    /// What it becomes when the slots that are passing have been taken; `None` if none are. Whoever doesn't find a slot where it
    /// was finds it there.
    #[must_use]
    pub fn expected(&self) -> Option<Self> {
        let passing = self.handovers.iter().filter(|it| it.passes);
        passing.fold(None, |expected, it| {
            let before = expected.as_ref().unwrap_or(self);
            before.end_handover(it.id)
        })
    }

    /// How a group ends its part in a hand-over that nobody drives any more. `None` if it isn't over, or begun later than this
    /// configuration.
    #[must_use]
    pub fn ending(&self, group: GroupId, shift: &Underway) -> Option<Ending> {
        let is_known = shift.id <= self.last_handover;
        if !is_known || self.handovers.iter().any(|it| it.id == shift.id) {
            return None;
        }
        let slot = shift.slots.iter().next();
        let is_ours = slot.is_some_and(|slot| self.holder(slot) == group);
        Some(match shift.phase {
            Phase::Sealed if is_ours => Ending::Take,
            Phase::Frozen if is_ours => Ending::Thaw,
            _ => Ending::Drop,
        })
    }

    /// Leaves all slots where they are; what is under way is given up, unless it is passing. `None` if nothing moves.
    #[must_use]
    pub fn stay(&self) -> Option<Self> {
        if self.is_settled() {
            return None;
        }
        let mut next = self.next();
        next.handovers.retain(|it| it.passes);
        next.wanted = next.expected().unwrap_or_else(|| next.clone()).held;
        Some(next)
    }
}

/// The slots of each owner, all with one look.
pub(crate) fn slots_of_each(owners: &[GroupId]) -> BTreeMap<GroupId, SlotSet> {
    let mut sets: BTreeMap<GroupId, SlotSet> = BTreeMap::new();
    let mut slots = 0..SLOT_COUNT;
    for run in owners.chunk_by(|one, next| one == next) {
        let set = sets.entry(run[0]).or_default();
        slots
            .by_ref()
            .take(run.len())
            .for_each(|slot| set.insert(slot));
    }
    sets
}

fn slots_of(owners: &[GroupId], group: GroupId) -> SlotSet {
    (0..SLOT_COUNT)
        .filter(|&slot| owners[usize::from(slot)] == group)
        .collect()
}
