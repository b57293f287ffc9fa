//! Replica placement: a group's replicas in distinct zones, equal counts per node, and few moves.

use std::collections::{BTreeMap, BTreeSet};

use stdx::{GroupId, NodeId};

use crate::configuration::{Configuration, HOME};
use crate::error::ChangeError;
use crate::flow::{Cost, Flow, RANKS};

/// Replicas of a group for which nobody said how many there are to be.
const REPLICAS: usize = 3;

/// The zones of nodes. Who isn't here shares its zone with nobody.
pub type Homes = BTreeMap<NodeId, String>;

/// What matters more.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Aim<'a> {
    /// That zones and nodes are used evenly.
    Even,
    /// The same, but replicas go to none but these nodes.
    Fill(&'a BTreeSet<NodeId>),
    /// That replicas stay where they are.
    Still,
}

impl Aim<'_> {
    /// The cost of two replicas in one zone, of two on one node, and of one that moves.
    fn costs(self) -> [Cost; 3] {
        let [most, less, least] = RANKS;
        match self {
            Self::Even | Self::Fill(_) => [most, less, least],
            Self::Still => [less, least, most],
        }
    }
}

/// What a group has, and how many it is to have.
struct Wish {
    nodes: Vec<NodeId>,
    replicas: usize,
}

/// Chooses among `nodes`, of which there are as many as any group wants.
fn choose(
    wishes: &BTreeMap<GroupId, Wish>,
    nodes: &[NodeId],
    homes: &Homes,
    aim: Aim<'_>,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let [in_zone, on_node, moves] = aim.costs();
    let free = Cost::default();
    let many = i64::try_from(wishes.len()).unwrap_or(i64::MAX);
    let mut flow = Flow::default();
    let (source, sink) = (flow.vertex(), flow.vertex());
    let places: Vec<usize> = nodes.iter().map(|_| flow.vertex()).collect();
    for place in &places {
        flow.edge([*place, sink], many, free, on_node);
    }
    let mut choices = Vec::new();
    for (id, wish) in wishes {
        let group = flow.vertex();
        let replicas = i64::try_from(wish.replicas).unwrap_or(i64::MAX);
        flow.edge([source, group], replicas, free, free);
        let mut zones = BTreeMap::new();
        for (node, place) in nodes.iter().zip(&places) {
            let is_new = !wish.nodes.contains(node);
            if is_new && matches!(aim, Aim::Fill(empty) if !empty.contains(node)) {
                continue;
            }
            let home = homes.get(node);
            let alone = home.is_none().then_some(node);
            let zone = *zones.entry((home, alone)).or_insert_with(|| {
                let zone = flow.vertex();
                flow.edge([group, zone], replicas, free, in_zone);
                zone
            });
            let cost = if is_new { moves } else { free };
            choices.push((*id, *node, flow.edge([zone, *place], 1, cost, free)));
        }
    }
    flow.fill(source, sink);
    let mut chosen: BTreeMap<_, Vec<_>> = wishes.keys().map(|id| (*id, Vec::new())).collect();
    for (id, node, edge) in choices {
        if flow.carries(edge) {
            chosen.entry(id).or_default().push(node);
        }
    }
    chosen
}

impl Configuration {
    /// The members of the cluster: the first group is on all of them.
    #[must_use]
    pub fn members(&self) -> &[NodeId] {
        self.groups.get(&HOME).map_or(&[], |home| &home.nodes)
    }

    /// The members that may get replicas without being named.
    fn candidates(&self) -> Vec<NodeId> {
        let members = self.members().iter().copied();
        members.filter(|it| !self.drained.contains(it)).collect()
    }

    fn few_nodes(&self, group: GroupId, replicas: usize, nodes: usize) -> ChangeError {
        ChangeError::FewNodes {
            group,
            replicas,
            nodes,
            drained: self.drained.iter().copied().collect(),
        }
    }

    /// The groups that need their nodes, but for the first, with as many replicas as they have.
    fn wishes(&self) -> BTreeMap<GroupId, Wish> {
        let groups = self.groups.iter();
        let needed = groups.filter(|(id, _)| **id != HOME && self.needs_nodes(**id));
        let wishes = needed.map(|(id, group)| {
            let (nodes, replicas) = (group.nodes.clone(), group.nodes.len());
            (*id, Wish { nodes, replicas })
        });
        wishes.collect()
    }

    fn place_all(
        &self,
        wishes: &BTreeMap<GroupId, Wish>,
        nodes: &[NodeId],
        homes: &Homes,
        aim: Aim<'_>,
    ) -> Result<Self, ChangeError> {
        if let Some((group, wish)) = wishes.iter().find(|(_, it)| it.replicas > nodes.len()) {
            return Err(self.few_nodes(*group, wish.replicas, nodes.len()));
        }
        let mut next = self.clone();
        for (group, nodes) in choose(wishes, nodes, homes, aim) {
            if next.groups[&group].nodes != nodes {
                next = next.place(group, nodes)?;
                // One change, however many groups move.
                next.number = self.number + 1;
            }
        }
        Ok(next)
    }

    /// Who should lead each group that takes part: of its nodes the one that leads fewest so far. The first group is counted for
    /// the first node, though any may lead it.
    #[must_use]
    pub fn leaders(&self) -> BTreeMap<GroupId, NodeId> {
        let mut counts = BTreeMap::<NodeId, usize>::new();
        let groups = self.groups.iter();
        let busy = groups.filter(|(id, group)| **id == HOME || group.takes_part);
        busy.filter_map(|(id, group)| {
            let nodes = group.nodes.iter().copied();
            let leader = nodes.min_by_key(|it| counts.get(it).copied().unwrap_or(0))?;
            *counts.entry(leader).or_default() += 1;
            Some((*id, leader))
        })
        .collect()
    }

    /// The same in a cluster that has these members now, in ascending order. Who wasn't one before is a newcomer.
    #[must_use]
    pub fn with_members(mut self, members: &[NodeId]) -> Self {
        if let Some(home) = self.groups.get_mut(&HOME) {
            let new = members.iter().filter(|it| !home.nodes.contains(it));
            self.newcomers.extend(new);
            members.clone_into(&mut home.nodes);
            members.clone_into(&mut home.founders);
        }
        for nodes in [&mut self.newcomers, &mut self.drained] {
            nodes.retain(|it| members.contains(it));
        }
        self
    }

    /// Gives the newcomers among the `ready` nodes their part, as [`Self::spread_nodes`] would; no other node gets anything.
    ///
    /// `None` if there is none, or not yet: while something is on its way, or a node that has replicas isn't ready. A group would be
    /// weaker if it gave up a node that is up, and kept one that is down.
    #[must_use]
    pub fn fill(&self, homes: &Homes, ready: &BTreeSet<NodeId>) -> Option<Self> {
        let (wishes, empty) = (self.wishes(), &self.newcomers & ready);
        let mut hosts = wishes.values().flat_map(|it| &it.nodes);
        if empty.is_empty() || !self.is_at_rest() || !hosts.all(|it| ready.contains(it)) {
            return None;
        }
        let next = self.place_all(&wishes, self.members(), homes, Aim::Fill(&empty));
        Some(Self {
            newcomers: &self.newcomers - &empty,
            ..next.ok()?
        })
    }

    /// Gives every node its part of the groups, also those that were drained: no two replicas of a group are in one zone if that
    /// is possible, then no node has more than another if that is, and then the fewest move. With `replicas` each group gets so
    /// many. The number stays if none moves.
    ///
    /// # Errors
    ///
    /// When a group is to have more replicas than there are nodes.
    pub fn spread_nodes(
        &self,
        homes: &Homes,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        let mut wishes = self.wishes();
        for wish in wishes.values_mut() {
            wish.replicas = replicas.unwrap_or(wish.replicas);
        }
        let next = Self {
            newcomers: BTreeSet::new(),
            drained: BTreeSet::new(),
            ..self.place_all(&wishes, self.members(), homes, Aim::Even)?
        };
        Ok(match replicas {
            Some(_) => next.without_replica_targets(),
            None => next,
        })
    }

    /// Has other nodes take over all groups that a node has, but for the first. All other replicas stay. With `replicas` those
    /// groups get so many. The node stays empty afterwards. The number stays if it has none.
    ///
    /// A group that shrinks because too few nodes are left grows again later: see
    /// [`Self::restore_replicas`].
    ///
    /// # Errors
    ///
    /// When it is no member, or too few others are.
    pub fn drain(
        &self,
        node: NodeId,
        homes: &Homes,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        self.drain_with(node, homes, |present, _| replicas.unwrap_or(present))
    }

    /// Like [`Self::drain`], but groups make do with the nodes that are left.
    ///
    /// # Errors
    ///
    /// When the node is no member, or the only one.
    pub fn evacuate(&self, node: NodeId, homes: &Homes) -> Result<Self, ChangeError> {
        self.drain_with(node, homes, |present, nodes| present.min(nodes).max(1))
    }

    /// Treats a member as a newcomer, also if it was drained.
    ///
    /// # Errors
    ///
    /// When the node is no member.
    pub fn refill(&self, node: NodeId) -> Result<Self, ChangeError> {
        self.check_member(node)?;
        let mut next = self.clone();
        next.drained.remove(&node);
        next.newcomers.insert(node);
        Ok(next)
    }

    /// The number of replicas that a group should have. It has fewer while nodes are lacking.
    #[must_use]
    pub fn replicas_wanted(&self, group: GroupId) -> usize {
        let present = self.groups.get(&group).map_or(0, |it| it.nodes.len());
        let target = self.replica_targets.get(&group);
        let target = target.filter(|_| self.needs_nodes(group));
        target.copied().unwrap_or(present)
    }

    /// The same, with every group content with the replicas that it has.
    #[must_use]
    pub fn without_replica_targets(mut self) -> Self {
        self.replica_targets.clear();
        self
    }

    /// Whether any group has fewer replicas than it should.
    #[must_use]
    pub fn lacks_replicas(&self) -> bool {
        self.replica_targets.keys().any(|id| self.needs_nodes(*id))
    }

    /// Adds replicas on `ready` nodes to the groups that lack some. `None` if none can be added.
    #[must_use]
    pub fn restore_replicas(&self, homes: &Homes, ready: &BTreeSet<NodeId>) -> Option<Self> {
        let mut next = self.clone();
        let targets = self.replica_targets.iter();
        for (&id, &target) in targets.filter(|(id, _)| self.needs_nodes(**id)) {
            let group = self.groups.get(&id)?;
            let mut spare = self.candidates();
            spare.retain(|node| ready.contains(node) && group.hosts().all(|it| it != *node));
            let nodes = next.add_nodes(group.nodes.clone(), spare, target, homes);
            let count = nodes.len();
            if count == group.nodes.len() {
                continue;
            }
            next = next.place(id, nodes).ok()?;
            next.number = self.number + 1;
            next.replica_targets
                .extend((count < target).then_some((id, target)));
        }
        (next.number != self.number).then_some(next)
    }

    fn check_member(&self, node: NodeId) -> Result<(), ChangeError> {
        let is_member = self.members().contains(&node);
        is_member
            .then_some(())
            .ok_or(ChangeError::NoMember { node })
    }

    /// `replicas` maps a group's replica count and the number of nodes left to its new count.
    fn drain_with(
        &self,
        node: NodeId,
        homes: &Homes,
        replicas: impl Fn(usize, usize) -> usize,
    ) -> Result<Self, ChangeError> {
        self.check_member(node)?;
        let mut others = self.candidates();
        others.retain(|it| *it != node);
        let mut wishes = self.wishes();
        for wish in wishes.values_mut().filter(|it| it.nodes.contains(&node)) {
            wish.replicas = replicas(wish.replicas, others.len());
        }
        let mut next = self.place_all(&wishes, &others, homes, Aim::Still)?;
        let targets = wishes.keys().map(|id| (*id, self.replicas_wanted(*id)));
        next.replica_targets
            .extend(targets.filter(|(_, target)| *target > others.len()));
        next.newcomers.remove(&node);
        next.drained.insert(node);
        Ok(next)
    }

    /// Takes a group in as [`Self::join`] does, on the nodes that have least, in different zones if that is possible. A group that
    /// was there before comes back to its nodes.
    ///
    /// # Errors
    ///
    /// When the group takes part already, or there are fewer nodes than replicas.
    pub fn join_anywhere(
        &self,
        group: GroupId,
        homes: &Homes,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        match self.groups.get(&group) {
            Some(known) if known.nodes.is_empty() => return Err(ChangeError::Ended { group }),
            Some(known) => return self.join(group, known.nodes.clone()),
            None => {}
        }
        let nodes = self.nodes_for(group, homes, replicas, |_| true)?;
        self.join(group, nodes)
    }

    /// The nodes that a new group gets: of the members that may have it those that have least, in different zones if that is
    /// possible.
    pub(crate) fn nodes_for(
        &self,
        group: GroupId,
        homes: &Homes,
        replicas: Option<usize>,
        may_have: impl Fn(NodeId) -> bool,
    ) -> Result<Vec<NodeId>, ChangeError> {
        let mut members = self.candidates();
        let replicas = replicas.unwrap_or_else(|| members.len().clamp(1, REPLICAS));
        members.retain(|node| may_have(*node));
        if replicas > members.len() {
            return Err(self.few_nodes(group, replicas, members.len()));
        }
        Ok(self.add_nodes(Vec::new(), members, replicas, homes))
    }

    /// Adds the best of the `spare` nodes to the `chosen` ones, up to `replicas` in all.
    fn add_nodes(
        &self,
        mut chosen: Vec<NodeId>,
        spare: Vec<NodeId>,
        replicas: usize,
        homes: &Homes,
    ) -> Vec<NodeId> {
        // All others stay where they are, so the best node each time makes the best choice.
        let wishes = self.wishes();
        let load = |node| {
            wishes
                .values()
                .filter(|it| it.nodes.contains(&node))
                .count()
        };
        let mut left: Vec<_> = spare.into_iter().map(|it| (load(it), it)).collect();
        while chosen.len() < replicas && !left.is_empty() {
            let neighbours = |node: &NodeId| {
                let zones = chosen.iter().filter_map(|it| homes.get(it));
                zones.filter(|zone| Some(*zone) == homes.get(node)).count()
            };
            left.sort_by_key(|(load, node)| (neighbours(node), *load, *node));
            chosen.push(left.remove(0).1);
        }
        chosen.sort_unstable();
        chosen
    }
}
