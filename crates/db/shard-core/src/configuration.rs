//! A slot configuration and its transitions.

use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::shards::{Phase, Underway};
use kv_core::{SLOT_COUNT, SlotSet};
use stdx::{GroupId, NodeId};

use crate::balance::balanced;
use crate::error::ChangeError;
use crate::owners::Owners;
use crate::recovery::Recovery;
use crate::sizing::Sizing;

/// The group that stores the configurations. It has a replica on every node, owns no slots, and
/// appears in no configuration.
pub const CONTROLLER: GroupId = GroupId::ZERO;

/// The cluster's first group. Every node is a member, so it cannot be removed; it can only lose its
/// slots.
pub(crate) const HOME: GroupId = GroupId::new(1);

/// Beyond this many nodes, the first group gives up its slots, since every node has a replica of it.
const HOME_NODES_MAX: usize = 16;

/// The most groups in a configuration, including those that have left.
pub(crate) const GROUPS_KNOWN_MAX: usize = 1_024;

/// The placement and status of one group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Group {
    /// The nodes with a replica, in ascending order. Empty once the group has ended.
    pub nodes: Vec<NodeId>,
    /// Whether the group is active, that is, may be assigned slots. False after it has left.
    pub takes_part: bool,
    /// The group's initial members. Empty once one of them has left the cluster.
    pub founders: Vec<NodeId>,
    /// The previous placement while replicas are being moved; otherwise empty.
    pub before: Vec<NodeId>,
}

impl Group {
    fn new(nodes: Vec<NodeId>) -> Self {
        Self { founders: nodes.clone(), nodes, takes_part: true, before: Vec::new() }
    }

    /// A group without replicas, which keeps its number from being used.
    pub(crate) const fn ended() -> Self {
        Self { nodes: Vec::new(), takes_part: false, founders: Vec::new(), before: Vec::new() }
    }

    /// The nodes of the current and the previous placement.
    pub fn hosts(&self) -> impl Iterator<Item = NodeId> {
        let before = self.before.iter().filter(|it| !self.nodes.contains(it));
        self.nodes.iter().chain(before).copied()
    }

    /// The membership with which a node bootstraps an empty replica: the initial members, if it is
    /// one of them. Other nodes learn the membership from the leader.
    #[must_use]
    pub fn first_members(&self, node: NodeId) -> &[NodeId] {
        match self.founders.contains(&node) {
            true => &self.founders,
            false => &[],
        }
    }
}

/// A slot migration from one group to another.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct SlotMigration {
    /// The migration's id. Later migrations have greater ones.
    pub id: u64,
    /// The migrating slots.
    pub slots: SlotSet,
    /// The source group.
    pub from: GroupId,
    /// The target group.
    pub to: GroupId,
    /// The migration is *passing*: the target is about to take the slots, and only its log shows
    /// whether it has.
    pub passes: bool,
}

/// The final step of a group in a migration that is over.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Ending {
    /// The target serves the slots.
    Take,
    /// The source unfreezes the slots and serves them again.
    Thaw,
    /// The group deletes its copy, because another group owns the slots.
    Drop,
}

/// The current and the assigned owner of every slot, and the placement of every group.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Configuration {
    /// Counts administrative changes, from 1.
    pub number: u64,
    /// Every group that has ever joined.
    pub groups: BTreeMap<GroupId, Group>,
    /// The migrations in progress.
    pub handovers: Vec<SlotMigration>,
    /// The id of the latest migration.
    pub last_handover: u64,
    /// Whether slots are continuously rebalanced by load, rather than by count.
    pub by_load: bool,
    /// The autoscaling policy, if the number of groups follows the load.
    pub sizing: Option<Sizing>,
    /// New members that have not received their share of replicas yet: see [`Self::fill`].
    pub newcomers: BTreeSet<NodeId>,
    /// Members that get a replica only if an administrator places one there.
    pub drained: BTreeSet<NodeId>,
    /// The groups that were abandoned because they had lost their majority.
    pub recoveries: BTreeMap<GroupId, Recovery>,
    /// The data directories that were declared lost, each with its node. No node talks to them.
    pub banned: BTreeSet<(NodeId, u64)>,
    /// The replica counts of groups that have fewer for lack of nodes.
    pub(crate) replica_targets: BTreeMap<GroupId, usize>,
    /// Empty, except during [`Self::avoiding`].
    pub(crate) unfit: BTreeSet<NodeId>,
    // Invariant of both: all their groups are in `groups`.
    pub(crate) wanted: Owners,
    pub(crate) held: Owners,
}

impl Configuration {
    /// The initial configuration: one group that owns all slots.
    #[must_use]
    pub fn first(mut nodes: Vec<NodeId>) -> Self {
        nodes.sort_unstable();
        let owners = Owners::new(&vec![HOME; usize::from(SLOT_COUNT)]);
        Self {
            number: 1,
            groups: BTreeMap::from([(HOME, Group::new(nodes))]),
            handovers: Vec::new(),
            last_handover: 0,
            by_load: false,
            sizing: None,
            newcomers: BTreeSet::new(),
            drained: BTreeSet::new(),
            recoveries: BTreeMap::new(),
            banned: BTreeSet::new(),
            replica_targets: BTreeMap::new(),
            unfit: BTreeSet::new(),
            wanted: owners.clone(),
            held: owners,
        }
    }

    /// The group to which a slot is assigned.
    #[must_use]
    pub fn wanted(&self, slot: u16) -> GroupId {
        self.wanted.of(slot)
    }

    /// The group that currently owns a slot.
    #[inline]
    #[must_use]
    pub fn holder(&self, slot: u16) -> GroupId {
        self.held.of(slot)
    }

    /// The adjacent slots that have the same owner as this one.
    #[must_use]
    pub fn held_with(&self, slot: u16) -> RangeInclusive<u16> {
        self.held.around(slot)
    }

    /// The slots that are assigned to a group.
    #[must_use]
    pub fn wanted_of(&self, group: GroupId) -> SlotSet {
        self.wanted.slots_of(group)
    }

    /// The slots that a group currently owns.
    #[must_use]
    pub fn held_by(&self, group: GroupId) -> SlotSet {
        self.held.slots_of(group)
    }

    /// The current slots of every group that owns any.
    #[must_use]
    pub fn held_by_each(&self) -> BTreeMap<GroupId, SlotSet> {
        self.held.slots_of_each()
    }

    /// The assigned slots of every group that is assigned any.
    #[must_use]
    pub fn wanted_of_each(&self) -> BTreeMap<GroupId, SlotSet> {
        self.wanted.slots_of_each()
    }

    /// The [`SlotSet::ranges`] of [`Self::held_by_each`], whose sets take 2 KiB per group.
    #[must_use]
    pub fn held_ranges(&self) -> BTreeMap<GroupId, Vec<(u16, u16)>> {
        self.held.ranges_of_each()
    }

    /// The same for [`Self::wanted_of_each`].
    #[must_use]
    pub fn wanted_ranges(&self) -> BTreeMap<GroupId, Vec<(u16, u16)>> {
        self.wanted.ranges_of_each()
    }

    /// Whether both result from the same administrative change, however far it has been carried out.
    #[must_use]
    pub fn is_same_change(&self, other: &Self) -> bool {
        let chosen = |it: &Self| -> Vec<_> {
            // The nodes of the home group follow the membership.
            let nodes = |id, group: &Group| (id != HOME).then(|| group.nodes.clone());
            let groups = it.groups.iter();
            (groups.map(|(id, group)| (*id, group.takes_part, nodes(*id, group)))).collect()
        };
        (self.number, self.by_load) == (other.number, other.by_load)
            && (&self.wanted, &self.sizing) == (&other.wanted, &other.sizing)
            && (&self.drained, &self.banned) == (&other.drained, &other.banned)
            && chosen(self) == chosen(other)
    }

    /// Whether a group is known, and has no replicas.
    #[must_use]
    pub fn has_ended(&self, group: GroupId) -> bool {
        group != HOME && self.groups.get(&group).is_some_and(|it| it.nodes.is_empty())
    }

    /// Whether every slot is owned by its assigned group.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.wanted == self.held
    }

    /// The slots that must still migrate.
    #[must_use]
    pub fn unsettled(&self) -> SlotSet {
        let moves = self.held.differences(&self.wanted);
        moves.flat_map(|(slots, ..)| slots).collect()
    }

    /// The number of slots that must still leave each group. Groups with none are omitted.
    #[must_use]
    pub fn leaving(&self) -> BTreeMap<GroupId, u64> {
        let mut leaving = BTreeMap::new();
        for (slots, from, _) in self.held.differences(&self.wanted) {
            *leaving.entry(from).or_default() += slots.len() as u64;
        }
        leaving
    }

    /// Whether any group but the first owns slots or takes part in a migration.
    #[must_use]
    pub fn is_spread(&self) -> bool {
        let is_home = |group| group == HOME;
        !(self.handovers.is_empty()
            && self.held.groups().all(is_home)
            && self.wanted.groups().all(is_home))
    }

    /// The configuration after a node is removed: groups with a replica on it end. `None` if
    /// nothing changes.
    ///
    /// # Errors
    ///
    /// When one of those groups is still needed.
    pub fn without(&self, node: NodeId) -> Result<Option<Self>, ChangeError> {
        let mut next = successor(self);
        // Otherwise it might get replicas just before its removal.
        let mut is_changed = next.newcomers.remove(&node) && next.drained.insert(node);
        let others = next.groups.iter_mut().filter(|(id, _)| **id != HOME);
        for (id, group) in others.filter(|(_, group)| group.hosts().any(|it| it == node)) {
            if needs_nodes(self, *id) {
                return Err(ChangeError::Needed { node, group: *id });
            }
            *group = Group::ended();
            is_changed = true;
        }
        // The node may return with an empty disk. Two such founders would elect each other and form
        // a second instance of the group.
        let others = next.groups.iter_mut().filter(|(id, _)| **id != HOME);
        for (_, group) in others.filter(|(_, group)| group.founders.contains(&node)) {
            group.founders.clear();
            is_changed = true;
        }
        Ok(is_changed.then_some(next))
    }

    /// Adds a group and assigns it its share. Moves the fewest slots that equalize all shares to
    /// within one. In a cluster of more than 16 nodes, the first group leaves at the same time.
    ///
    /// # Errors
    ///
    /// If the group is already active, or previously ran on other nodes.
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
            Some(_) if group == HOME && self.is_large() => return Err(ChangeError::Everywhere),
            Some(known) if known.nodes.is_empty() => return Err(ChangeError::Ended { group }),
            Some(known) if known.nodes != nodes => {
                let nodes = known.nodes.clone();
                return Err(ChangeError::OtherNodes { group, nodes });
            }
            None if self.groups.len() >= GROUPS_KNOWN_MAX => return Err(ChangeError::TooMany),
            _ => {}
        }
        let mut next = successor(self);
        next.drained.retain(|node| !nodes.contains(node));
        let known = next.groups.entry(group);
        known.or_insert_with(|| Group::new(nodes)).takes_part = true;
        if self.is_large() {
            next.groups.entry(HOME).and_modify(|it| it.takes_part = false);
        }
        spread(&mut next);
        Ok(next)
    }

    /// The configuration in which the first group of a cluster that has grown large has left. `None`
    /// if it has already, or is the only group.
    #[must_use]
    pub fn vacate_home(&self) -> Option<Self> {
        self.is_large().then(|| self.leave(HOME).ok())?
    }

    fn is_large(&self) -> bool {
        self.members().len() > HOME_NODES_MAX
    }

    /// Adds several groups in one configuration change, numbered from `first`, each with `join`.
    ///
    /// # Errors
    ///
    /// The first error of `join`.
    pub fn join_several(
        &self,
        first: GroupId,
        count: u32,
        join: impl Fn(&Self, GroupId) -> Result<Self, ChangeError>,
    ) -> Result<Self, ChangeError> {
        let mut groups = (0..count).map(|nth| GroupId::new(first.get().saturating_add(nth.into())));
        let joined = groups.try_fold(self.clone(), |it, group| join(&it, group))?;
        // Balance once, so that each new group gets contiguous slots.
        let mut next = Self { groups: joined.groups, drained: joined.drained, ..successor(self) };
        spread(&mut next);
        Ok(next)
    }

    /// Moves a group's replicas to these nodes. The group keeps serving meanwhile.
    ///
    /// # Errors
    ///
    /// When there is no such group, or the placement is empty or unchanged.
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
        let mut next = successor(self);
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

    /// Records that a group's replicas are on exactly these nodes. `None` if that is already
    /// recorded, or is not the chosen placement.
    #[must_use]
    pub fn placed(&self, group: GroupId, nodes: &[NodeId]) -> Option<Self> {
        let mut next = self.clone();
        let known = next.groups.get_mut(&group)?;
        if known.before.is_empty() || known.nodes != nodes || self.is_recovering(group) {
            return None;
        }
        known.before.clear();
        Some(next)
    }

    /// Deactivates a group and spreads its slots over the others.
    ///
    /// # Errors
    ///
    /// When the group is not active, or is the last active one.
    pub fn leave(&self, group: GroupId) -> Result<Self, ChangeError> {
        check_active(&self.groups, group)?;
        if active(&self.groups).count() == 1 {
            return Err(ChangeError::Last { group });
        }
        let mut next = successor(self);
        if let Some(left) = next.groups.get_mut(&group) {
            left.takes_part = false;
        }
        spread(&mut next);
        Ok(next)
    }

    /// Assigns slots to a group, until the next join, leave or rebalance.
    ///
    /// # Errors
    ///
    /// When the group is not active.
    pub fn assign(&self, slots: &SlotSet, group: GroupId) -> Result<Self, ChangeError> {
        check_active(&self.groups, group)?;
        let mut next = successor(self);
        next.wanted.set(slots.iter().map(|slot| (slot, group)));
        Ok(next)
    }

    /// Equalizes the groups' slot counts to within one.
    #[must_use]
    pub fn balance(&self) -> Self {
        let mut next = successor(self);
        (next.by_load, next.sizing) = (false, None);
        spread(&mut next);
        next
    }

    /// Enables rebalancing by load: see [`Self::relieve`].
    #[must_use]
    pub fn balance_by_load(&self) -> Self {
        let mut next = successor(self);
        (next.by_load, next.sizing) = (true, None);
        next
    }

    /// Starts migrating at most `count_max` slots of `from` to one of their assigned groups, and
    /// aborts any earlier migration from there. `None` if no slot can move, or a migration is
    /// passing.
    #[must_use]
    pub fn begin_handover(&self, from: GroupId, count_max: usize) -> Option<(Self, SlotMigration)> {
        if self.is_settled() || self.passing(from).is_some() || self.is_recovering(from) {
            return None;
        }
        let moves = || {
            let moves = self.held.differences(&self.wanted);
            moves.filter(|(_, source, target)| *source == from && !self.is_recovering(*target))
        };
        let others: BTreeSet<_> = moves().map(|(.., target)| target).collect();
        // Targets take turns, so that one that is down does not block the others.
        let turn = self.last_handover % (others.len() as u64).max(1);
        let to = others.into_iter().nth(usize::try_from(turn).ok()?)?;
        let handover = SlotMigration {
            id: self.last_handover + 1,
            slots: moves()
                .filter(|(.., target)| *target == to)
                .flat_map(|(slots, ..)| slots)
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

    /// The passing migration out of a group, if any.
    #[must_use]
    pub fn passing(&self, from: GroupId) -> Option<&SlotMigration> {
        let mut handovers = self.handovers.iter();
        handovers.find(|it| it.from == from && it.passes)
    }

    /// Marks a migration as passing. From now on it may be aborted only after the target has been
    /// prevented from taking the slots. `None` if it was aborted.
    #[must_use]
    pub fn pass_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let mut handovers = next.handovers.iter_mut();
        handovers.find(|it| it.id == id)?.passes = true;
        Some(next)
    }

    /// Records that the target owns the slots. `None` if the migration was aborted or has ended, or
    /// if the target is abandoned: its heir may lack the slots, so the source must keep them.
    #[must_use]
    pub fn end_handover(&self, id: u64) -> Option<Self> {
        let migration = self.handovers.iter().find(|it| it.id == id)?;
        (!self.is_recovering(migration.to)).then(|| self.transfer_slots(id))?
    }

    /// The same, whatever the target.
    pub(crate) fn transfer_slots(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let ended = take_migration(&mut next.handovers, id)?;
        next.held.set(ended.slots.iter().map(|slot| (slot, ended.to)));
        Some(next)
    }

    /// Aborts a migration. `None` if it is already aborted, has ended, or is passing.
    #[must_use]
    pub fn give_up_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        let given_up = take_migration(&mut next.handovers, id)?;
        (!given_up.passes).then_some(next)
    }

    /// Aborts a passing migration whose target can no longer take the slots. `None` if it is
    /// already aborted or has ended.
    #[must_use]
    pub fn undo_handover(&self, id: u64) -> Option<Self> {
        let mut next = self.clone();
        take_migration(&mut next.handovers, id)?;
        Some(next)
    }

    /// The configuration once all passing migrations have completed; `None` if there are none. A
    /// router looks here for a slot that its recorded owner refuses.
    #[must_use]
    pub fn expected(&self) -> Option<Self> {
        let passing = self.handovers.iter().filter(|it| it.passes);
        passing.fold(None, |expected, it| {
            let before = expected.as_ref().unwrap_or(self);
            before.transfer_slots(it.id)
        })
    }

    /// The step that ends a group's part in an orphaned migration. `None` if the migration is still
    /// in progress, or is newer than this configuration.
    #[must_use]
    pub fn ending(&self, group: GroupId, migration: &Underway) -> Option<Ending> {
        let is_known = migration.id <= self.last_handover;
        if !is_known || self.handovers.iter().any(|it| it.id == migration.id) {
            return None;
        }
        let slot = migration.slots.iter().next();
        let is_ours = slot.is_some_and(|slot| self.holder(slot) == group);
        Some(match migration.phase {
            Phase::Sealed if is_ours => Ending::Take,
            Phase::Frozen if is_ours => Ending::Thaw,
            _ => Ending::Drop,
        })
    }

    /// Assigns every slot to its current owner, and aborts all migrations that are not passing.
    /// A group that was leaving is active again if it keeps slots. `None` if no slot has to move.
    #[must_use]
    pub fn stay(&self) -> Option<Self> {
        if self.is_settled() {
            return None;
        }
        let mut next = successor(self);
        next.handovers.retain(|it| it.passes);
        next.wanted = next.expected().unwrap_or_else(|| next.clone()).held;
        for (id, group) in &mut next.groups {
            group.takes_part |= next.wanted.groups().any(|it| it == *id);
        }
        Some(next)
    }
}

pub(crate) fn active(groups: &BTreeMap<GroupId, Group>) -> impl Iterator<Item = GroupId> {
    groups.iter().filter(|(_, group)| group.takes_part).map(|(id, _)| *id)
}

fn check_active(groups: &BTreeMap<GroupId, Group>, group: GroupId) -> Result<(), ChangeError> {
    if group == CONTROLLER {
        return Err(ChangeError::Controller);
    }
    let takes_part = groups.get(&group).is_some_and(|it| it.takes_part);
    takes_part.then_some(()).ok_or(ChangeError::Unknown { group })
}

/// Whether a group owns slots, is assigned some, or takes part in a migration or a recovery.
pub(crate) fn needs_nodes(present: &Configuration, id: GroupId) -> bool {
    let takes_part = present.groups.get(&id).is_some_and(|it| it.takes_part);
    let mut handovers = present.handovers.iter();
    takes_part
        || present.is_recovering(id)
        || handovers.any(|it| it.from == id || it.to == id)
        || present.held.groups().any(|it| it == id)
}

/// A copy with the next number, as the start of an administrative change.
pub(crate) fn successor(present: &Configuration) -> Configuration {
    Configuration { number: present.number + 1, ..present.clone() }
}

/// Assigns equal shares of the slots to the active groups.
fn spread(next: &mut Configuration) {
    let groups: Vec<_> = active(&next.groups).collect();
    let owners: Vec<_> = next.wanted.iter().collect();
    next.wanted = Owners::new(&balanced(&owners, &groups));
}

fn take_migration(migrations: &mut Vec<SlotMigration>, id: u64) -> Option<SlotMigration> {
    let at = migrations.iter().position(|it| it.id == id)?;
    Some(migrations.remove(at))
}
