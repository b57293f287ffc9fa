//! Replica placement: a group's replicas in distinct zones, equal counts per node, and few moves.

use std::collections::{BTreeMap, BTreeSet};

use stdx::{GroupId, NodeId};

use crate::configuration::{Configuration, HOME, needs_nodes};
use crate::error::ChangeError;
use crate::flow::{Cost, Flow, RANKS};

/// The default replica count of a group.
const REPLICAS: usize = 3;

/// The zone of each node. A node without an entry counts as a zone of its own.
pub type NodeZones = BTreeMap<NodeId, String>;

/// The objective of a placement.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Objective<'a> {
    /// Use zones and nodes evenly.
    Even,
    /// The same, but only these nodes may get new replicas.
    Fill(&'a BTreeSet<NodeId>),
    /// Move as few replicas as possible.
    Still,
}

impl Objective<'_> {
    /// The costs of two replicas in one zone, of two on one node, and of moving one.
    fn costs(self) -> [Cost; 3] {
        let [most, less, least] = RANKS;
        match self {
            Self::Even | Self::Fill(_) => [most, less, least],
            Self::Still => [less, least, most],
        }
    }
}

/// A group's current nodes and its target replica count.
struct Demand {
    nodes: Vec<NodeId>,
    replicas: usize,
}

/// Places all groups on `nodes`, which must be enough for the largest replica count.
fn choose(
    demands: &BTreeMap<GroupId, Demand>,
    (nodes, unfit): (&[NodeId], &BTreeSet<NodeId>),
    node_zones: &NodeZones,
    objective: Objective<'_>,
) -> BTreeMap<GroupId, Vec<NodeId>> {
    let [in_zone, on_node, moves] = objective.costs();
    let free = Cost::default();
    let many = i64::try_from(demands.len()).unwrap_or(i64::MAX);
    let mut flow = Flow::default();
    let (source, sink) = (flow.vertex(), flow.vertex());
    let places: Vec<usize> = nodes.iter().map(|_| flow.vertex()).collect();
    for place in &places {
        flow.edge([*place, sink], many, free, on_node);
    }
    let mut choices = Vec::new();
    for (id, demand) in demands {
        let group = flow.vertex();
        let replicas = i64::try_from(demand.replicas).unwrap_or(i64::MAX);
        flow.edge([source, group], replicas, free, free);
        // As many unfit nodes are left out as the group can do without.
        let is_unfit = |node: &&NodeId| unfit.contains(node) && !demand.nodes.contains(node);
        let spare = nodes.len().saturating_sub(demand.replicas);
        let avoided: Vec<_> = nodes.iter().filter(is_unfit).take(spare).collect();
        let mut zones = BTreeMap::new();
        for (node, place) in nodes.iter().zip(&places) {
            let is_new = !demand.nodes.contains(node);
            if is_new && matches!(objective, Objective::Fill(empty) if !empty.contains(node))
                || avoided.contains(&node)
            {
                continue;
            }
            let home = node_zones.get(node);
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
    let mut chosen: BTreeMap<_, Vec<_>> = demands.keys().map(|id| (*id, Vec::new())).collect();
    for (id, node, edge) in choices {
        if flow.carries(edge) {
            chosen.entry(id).or_default().push(node);
        }
    }
    chosen
}

impl Configuration {
    /// The members of the cluster, which are the nodes of the first group.
    #[must_use]
    pub fn members(&self) -> &[NodeId] {
        self.groups.get(&HOME).map_or(&[], |home| &home.nodes)
    }

    /// The preferred leader of each active group. No node leads two groups more than another node
    /// of one of its groups. The first group counts for the first node, although any node may lead it.
    #[must_use]
    pub fn leaders(&self) -> BTreeMap<GroupId, NodeId> {
        let (mut leaders, mut counts) = (self.greedy_leaders(), BTreeMap::<NodeId, usize>::new());
        leaders.values().for_each(|node| *counts.entry(*node).or_default() += 1);
        let mut has_changed = true;
        while core::mem::take(&mut has_changed) {
            for (id, leader) in leaders.iter_mut().filter(|(id, _)| **id != HOME) {
                let count = |node: &NodeId| counts.get(node).copied().unwrap_or(0);
                let least = self.groups[id].nodes.iter().copied().min_by_key(count);
                if let Some(least) = least.filter(|it| count(it) + 1 < count(leader)) {
                    counts.entry(*leader).and_modify(|it| *it -= 1);
                    *counts.entry(least).or_default() += 1;
                    (*leader, has_changed) = (least, true);
                }
            }
        }
        leaders
    }

    /// A first choice of leaders: each group's node with the fewest leaderships so far.
    fn greedy_leaders(&self) -> BTreeMap<GroupId, NodeId> {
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

    /// Updates the cluster's members, given in ascending order. New ones become newcomers.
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

    /// Gives the newcomers among the `ready` nodes their share of replicas, as
    /// [`Self::spread_nodes`] would. No other node gains a replica.
    ///
    /// `None` if there is no newcomer, while slots or replicas are moving, or while a node with
    /// replicas is not ready: a group must not give up a live node and keep a dead one.
    #[must_use]
    pub fn fill(&self, node_zones: &NodeZones, ready: &BTreeSet<NodeId>) -> Option<Self> {
        let (demands, empty) = (Placer(self).demands(), &self.newcomers & ready);
        let mut hosts = demands.values().flat_map(|it| &it.nodes);
        if empty.is_empty() || !self.is_at_rest() || !hosts.all(|it| ready.contains(it)) {
            return None;
        }
        let next =
            Placer(self).place_all(&demands, self.members(), node_zones, Objective::Fill(&empty));
        Some(Self { newcomers: &self.newcomers - &empty, ..next.ok()? })
    }

    /// Rebalances replicas over all nodes, including drained ones. In order of priority: distinct
    /// zones within a group, equal counts per node, the fewest moves. `replicas` sets every group's
    /// replica count. The configuration number is unchanged if nothing moves.
    ///
    /// # Errors
    ///
    /// When a group needs more replicas than there are nodes.
    pub fn spread_nodes(
        &self,
        node_zones: &NodeZones,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        let mut demands = Placer(self).demands();
        for demand in demands.values_mut() {
            demand.replicas = replicas.unwrap_or(demand.replicas);
        }
        let next = Self {
            // These get their share once they are ready.
            newcomers: &self.newcomers & &self.unfit,
            drained: BTreeSet::new(),
            ..Placer(self).place_all(&demands, self.members(), node_zones, Objective::Even)?
        };
        Ok(match replicas {
            Some(_) => next.without_replica_targets(),
            None => next,
        })
    }

    /// Moves all replicas off a node, except that of the first group; other replicas stay.
    /// `replicas` sets the replica count of the affected groups. The node stays empty afterwards.
    /// The configuration number is unchanged if it had no replica.
    ///
    /// A group that shrinks because too few nodes are left grows again later: see
    /// [`Self::restore_replicas`].
    ///
    /// # Errors
    ///
    /// When the node is not a member, or too few other nodes are.
    pub fn drain(
        &self,
        node: NodeId,
        node_zones: &NodeZones,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        Placer(self).drain_with(node, node_zones, |present, _| replicas.unwrap_or(present))
    }

    /// Like [`Self::drain`], but groups shrink to the nodes that are left.
    ///
    /// # Errors
    ///
    /// When the node is not a member, or is the only one.
    pub fn evacuate(&self, node: NodeId, node_zones: &NodeZones) -> Result<Self, ChangeError> {
        Placer(self).drain_with(node, node_zones, |present, nodes| present.min(nodes).max(1))
    }

    /// Makes a change in which the `unfit` nodes get a new replica only if its group would have too
    /// few otherwise.
    ///
    /// # Errors
    ///
    /// That of `change`.
    pub fn avoiding(
        &self,
        unfit: &BTreeSet<NodeId>,
        change: impl Fn(&Self) -> Result<Self, ChangeError>,
    ) -> Result<Self, ChangeError> {
        let mut next = change(&Self { unfit: unfit.clone(), ..self.clone() })?;
        next.unfit.clear();
        Ok(next)
    }

    /// Takes a group's replica off a node that has lost its data. The group keeps its target
    /// replica count: see [`Self::restore_replicas`].
    ///
    /// # Errors
    ///
    /// As [`Self::place`].
    pub fn withdraw(&self, group: GroupId, node: NodeId) -> Result<Self, ChangeError> {
        let known = self.groups.get(&group);
        let mut nodes = known.ok_or(ChangeError::Unknown { group })?.nodes.clone();
        nodes.retain(|it| *it != node);
        let mut next = self.place(group, nodes)?;
        next.replica_targets.insert(group, self.replicas_wanted(group));
        Ok(next)
    }

    /// Treats a member as a newcomer, even if it was drained.
    ///
    /// # Errors
    ///
    /// When the node is not a member.
    pub fn refill(&self, node: NodeId) -> Result<Self, ChangeError> {
        Placer(self).check_member(node)?;
        let mut next = self.clone();
        next.drained.remove(&node);
        next.newcomers.insert(node);
        Ok(next)
    }

    /// A group's target replica count. It has fewer replicas while nodes are lacking.
    #[must_use]
    pub fn replicas_wanted(&self, group: GroupId) -> usize {
        let present = self.groups.get(&group).map_or(0, |it| it.nodes.len());
        let target = self.replica_targets.get(&group);
        let target = target.filter(|_| needs_nodes(self, group));
        target.copied().unwrap_or(present)
    }

    /// Sets every group's target replica count to its current one.
    #[must_use]
    pub fn without_replica_targets(mut self) -> Self {
        self.replica_targets.clear();
        self
    }

    /// Whether any group is below its target replica count.
    #[must_use]
    pub fn lacks_replicas(&self) -> bool {
        self.replica_targets.keys().any(|id| needs_nodes(self, *id))
    }

    /// Adds replicas on `ready` nodes to the groups that lack some. `None` if none can be added.
    #[must_use]
    pub fn restore_replicas(
        &self,
        node_zones: &NodeZones,
        ready: &BTreeSet<NodeId>,
    ) -> Option<Self> {
        let mut next = self.clone();
        let targets = self.replica_targets.iter();
        for (&id, &target) in targets.filter(|(id, _)| needs_nodes(self, **id)) {
            let group = self.groups.get(&id)?;
            let mut spare = Placer(self).candidates();
            spare.retain(|node| ready.contains(node) && group.hosts().all(|it| it != *node));
            let nodes = Placer(&next).add_nodes(group.nodes.clone(), spare, target, node_zones);
            let count = nodes.len();
            if count == group.nodes.len() {
                continue;
            }
            next = next.place(id, nodes).ok()?;
            next.number = self.number + 1;
            next.replica_targets.extend((count < target).then_some((id, target)));
        }
        (next.number != self.number).then_some(next)
    }

    /// Like [`Self::join`], on the least loaded nodes, in distinct zones if possible. A returning
    /// group gets its former nodes.
    ///
    /// # Errors
    ///
    /// When the group is already active, or there are fewer nodes than replicas.
    pub fn join_anywhere(
        &self,
        group: GroupId,
        node_zones: &NodeZones,
        replicas: Option<usize>,
    ) -> Result<Self, ChangeError> {
        match self.groups.get(&group) {
            Some(known) if known.nodes.is_empty() => return Err(ChangeError::Ended { group }),
            Some(known) => return self.join(group, known.nodes.clone()),
            None => {}
        }
        let nodes = Placer(self).nodes_for(group, node_zones, replicas, |_| true)?;
        self.join(group, nodes)
    }
}

/// Chooses the nodes of replicas, starting from a configuration.
pub(crate) struct Placer<'a>(pub(crate) &'a Configuration);

impl Placer<'_> {
    /// The members that may get replicas automatically.
    fn candidates(&self) -> Vec<NodeId> {
        let members = self.0.members().iter().copied();
        members.filter(|it| !self.0.drained.contains(it)).collect()
    }

    fn few_nodes(&self, group: GroupId, replicas: usize, nodes: usize) -> ChangeError {
        ChangeError::FewNodes {
            group,
            replicas,
            nodes,
            drained: self.0.drained.iter().copied().collect(),
        }
    }

    /// The groups that need replicas, except the first, with their current replica counts.
    fn demands(&self) -> BTreeMap<GroupId, Demand> {
        let groups = self.0.groups.iter();
        let needed = groups.filter(|(id, _)| **id != HOME && needs_nodes(self.0, **id));
        let demands = needed.map(|(id, group)| {
            let (nodes, replicas) = (group.nodes.clone(), group.nodes.len());
            (*id, Demand { nodes, replicas })
        });
        demands.collect()
    }

    fn place_all(
        &self,
        demands: &BTreeMap<GroupId, Demand>,
        nodes: &[NodeId],
        node_zones: &NodeZones,
        objective: Objective<'_>,
    ) -> Result<Configuration, ChangeError> {
        if let Some((group, demand)) = demands.iter().find(|(_, it)| it.replicas > nodes.len()) {
            return Err(self.few_nodes(*group, demand.replicas, nodes.len()));
        }
        let mut next = self.0.clone();
        for (group, nodes) in choose(demands, (nodes, &self.0.unfit), node_zones, objective) {
            if next.groups[&group].nodes != nodes {
                next = next.place(group, nodes)?;
                // One change, however many groups move.
                next.number = self.0.number + 1;
            }
        }
        Ok(next)
    }

    fn check_member(&self, node: NodeId) -> Result<(), ChangeError> {
        let is_member = self.0.members().contains(&node);
        is_member.then_some(()).ok_or(ChangeError::NoMember { node })
    }

    /// `replicas` maps a group's replica count and the number of nodes left to its new count.
    fn drain_with(
        &self,
        node: NodeId,
        node_zones: &NodeZones,
        replicas: impl Fn(usize, usize) -> usize,
    ) -> Result<Configuration, ChangeError> {
        self.check_member(node)?;
        let mut others = self.candidates();
        others.retain(|it| *it != node);
        let mut demands = self.demands();
        for demand in demands.values_mut().filter(|it| it.nodes.contains(&node)) {
            demand.replicas = replicas(demand.replicas, others.len());
        }
        let mut next = self.place_all(&demands, &others, node_zones, Objective::Still)?;
        let targets = demands.keys().map(|id| (*id, self.0.replicas_wanted(*id)));
        next.replica_targets.extend(targets.filter(|(_, target)| *target > others.len()));
        next.newcomers.remove(&node);
        next.drained.insert(node);
        Ok(next)
    }

    /// The nodes of a new group: the least loaded candidates, in distinct zones if possible.
    pub(crate) fn nodes_for(
        &self,
        group: GroupId,
        node_zones: &NodeZones,
        replicas: Option<usize>,
        may_have: impl Fn(NodeId) -> bool,
    ) -> Result<Vec<NodeId>, ChangeError> {
        let mut members = self.candidates();
        let replicas = replicas.unwrap_or_else(|| members.len().clamp(1, REPLICAS));
        members.retain(|node| may_have(*node));
        if replicas > members.len() {
            return Err(self.few_nodes(group, replicas, members.len()));
        }
        Ok(self.add_nodes(Vec::new(), members, replicas, node_zones))
    }

    /// Adds the best of the `spare` nodes to the `chosen` ones, up to `replicas` in all.
    fn add_nodes(
        &self,
        mut chosen: Vec<NodeId>,
        spare: Vec<NodeId>,
        replicas: usize,
        node_zones: &NodeZones,
    ) -> Vec<NodeId> {
        // No other replica moves, so the greedy choice is optimal.
        let mut loads = BTreeMap::<NodeId, usize>::new();
        for node in self.demands().into_values().flat_map(|it| it.nodes) {
            *loads.entry(node).or_default() += 1;
        }
        let load = |node| loads.get(&node).copied().unwrap_or(0);
        let mut left: Vec<_> = spare.into_iter().map(|it| (load(it), it)).collect();
        while chosen.len() < replicas && !left.is_empty() {
            let neighbours = |node: &NodeId| {
                let zones = chosen.iter().filter_map(|it| node_zones.get(it));
                zones.filter(|zone| Some(*zone) == node_zones.get(node)).count()
            };
            let is_unfit = |node: &NodeId| self.0.unfit.contains(node);
            let key =
                |&(load, node): &(usize, NodeId)| (is_unfit(&node), neighbours(&node), load, node);
            let best = (0..left.len()).min_by_key(|at| key(&left[*at])).unwrap_or(0);
            chosen.push(left.swap_remove(best).1);
        }
        chosen.sort_unstable();
        chosen
    }
}
