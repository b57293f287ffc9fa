//! The rules by which nodes agree on a feature level. No I/O: the caller stores each result.
//!
//! Nodes advertise their levels in every hello and once a second. A level is raised in two phases,
//! both started by the leader of the home group (group 1), whose membership is current:
//!
//! 1. Once every member *supports* the level, the leader *pledges* it, and so does each node that
//!    hears of a pledge. An older release cannot open the data directory of a pledged node.
//! 2. Once every member has pledged, the leader *enables* the level, and so does each node that
//!    hears of that. From then on nodes that support less are refused.
//!
//! So no member can be rolled back between reporting its support and receiving a new format.
//!
//! A new cluster must not wait for this, or for a member that has not started. Its first members
//! are *founding*: they presume the newest level, and enable it once a majority of them has met.
//! One that meets a member of an older cluster first takes that cluster's level instead.
//!
//! No node runs below [`Feature::LEVEL_MIN`]. One that opens an older directory raises it to that
//! level alone, before it contacts a peer: if it waited for all members, a dead one could never be
//! removed. So it refuses the peers that have not been upgraded yet.

use std::collections::{BTreeMap, BTreeSet};

use stdx::NodeId;

use crate::levels::{FULL_STOP, Feature};

/// The durable levels of a node. They never decrease, and `enabled <= pledged`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Levels {
    pub(crate) enabled: u32,
    pub(crate) pledged: u32,
    /// The node is a first member of a cluster that it has not met yet.
    pub(crate) is_founding: bool,
}

impl Levels {
    /// The lowest levels at which a node runs.
    pub(crate) const LOWEST: Self = Self::at(Feature::LEVEL_MIN);

    pub(crate) const fn at(level: u32) -> Self {
        Self { enabled: level, pledged: level, is_founding: false }
    }

    /// The initial levels of a first member.
    pub(crate) const fn founding(supported: u32) -> Self {
        Self { is_founding: supported > Feature::LEVEL_MIN, ..Self::LOWEST }
    }

    /// The levels at which a node runs whose directory has these.
    pub(crate) fn raised(self) -> Self {
        let raise = |level: u32| level.max(Feature::LEVEL_MIN);
        Self { enabled: raise(self.enabled), pledged: raise(self.pledged), ..self }
    }
}

/// The levels that a node reports to its peers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Advertisement {
    pub(crate) supported: u32,
    pub(crate) levels: Levels,
}

/// One node's view of the negotiation.
#[derive(Debug)]
pub(crate) struct Negotiation {
    node: NodeId,
    own: Advertisement,
    /// The first voters of the cluster.
    founders: BTreeSet<NodeId>,
    /// The latest advertisement of each connected peer.
    peers: BTreeMap<NodeId, Advertisement>,
    /// The peers whose latest advertisement was refused, each with the level that it supports.
    outdated: BTreeMap<NodeId, u32>,
}

impl Negotiation {
    pub(crate) const fn new(
        node: NodeId,
        supported: u32,
        levels: Levels,
        founders: BTreeSet<NodeId>,
    ) -> Self {
        let own = Advertisement { supported, levels };
        Self { node, own, founders, peers: BTreeMap::new(), outdated: BTreeMap::new() }
    }

    pub(crate) const fn advertisement(&self) -> Advertisement {
        self.own
    }

    /// The result of [`Self::on_advertisement`] or [`Self::advance`] is durable.
    pub(crate) const fn stored(&mut self, levels: Levels) {
        self.own.levels = levels;
    }

    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Why one of these members cannot work with this node, and what its operator must do.
    pub(crate) fn outdated_member(&self, members: &BTreeSet<NodeId>) -> Option<String> {
        let (node, level) = self.outdated.iter().find(|(node, _)| members.contains(node))?;
        self.admit(*node, *level).err()
    }

    /// Checks that a node which supports `level` may be a member.
    pub(crate) fn admit(&self, node: NodeId, level: u32) -> Result<(), String> {
        check(node, level, self.own.levels.enabled)
    }

    /// The levels to store after a peer's advertisement, or why the two nodes are incompatible.
    pub(crate) fn on_advertisement(
        &mut self,
        peer: NodeId,
        theirs: Advertisement,
    ) -> Result<Levels, String> {
        let Advertisement { supported, levels } = self.own;
        self.outdated.remove(&peer);
        self.admit(peer, theirs.supported).inspect_err(|_| {
            self.outdated.insert(peer, theirs.supported);
        })?;
        check(self.node, supported, theirs.levels.enabled)?;
        self.peers.insert(peer, theirs);
        let is_founding = |it: &Advertisement| it.levels.is_founding && it.supported == supported;
        if levels.is_founding && is_founding(&theirs) {
            let founders = self.founders.iter().filter_map(|node| self.of(*node));
            let has_majority = founders.filter(is_founding).count() > self.founders.len() / 2;
            return Ok(match has_majority {
                true => Levels::at(supported),
                false => levels,
            });
        }
        Ok(Levels {
            enabled: levels.enabled.max(theirs.levels.enabled),
            pledged: levels.pledged.max(theirs.levels.pledged.min(supported)),
            is_founding: false,
        })
    }

    /// The levels to store at a node that knows the current members.
    pub(crate) fn advance(&self, members: &BTreeSet<NodeId>) -> Levels {
        let levels = self.own.levels;
        let others = members.iter().filter(|node| **node != self.node);
        let Some(others) = others.map(|it| self.of(*it)).collect::<Option<Vec<_>>>() else {
            return levels;
        };
        let supported = others.iter().map(|it| it.supported);
        let pledged = levels.pledged.max(supported.fold(self.own.supported, u32::min));
        let pledges = others.iter().map(|it| it.levels.pledged);
        Levels {
            enabled: levels.enabled.max(pledges.fold(pledged, u32::min)),
            pledged,
            is_founding: false,
        }
    }

    fn of(&self, node: NodeId) -> Option<Advertisement> {
        match node == self.node {
            true => Some(self.own),
            false => self.peers.get(&node).copied(),
        }
    }
}

fn check(node: NodeId, supported: u32, enabled: u32) -> Result<(), String> {
    if supported >= enabled {
        return Ok(());
    }
    if supported < Feature::LEVEL_MIN {
        return Err(format!(
            "{node} is too old to work with this release: it supports feature level {supported}, \
             and level {} is needed; {FULL_STOP}",
            Feature::LEVEL_MIN
        ));
    }
    Err(format!(
        "{node} is too old for this cluster: it supports feature level {supported}, and the \
         cluster has enabled level {enabled}; upgrade {node}"
    ))
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    const OLD: u32 = Feature::LEVEL_MIN;
    const NEW: u32 = OLD + 1;
    const OLD_PEER: Advertisement = Advertisement { supported: OLD, levels: Levels::LOWEST };

    fn members(count: u64) -> BTreeSet<NodeId> {
        (1..=count).map(NodeId::new).collect()
    }

    fn node(id: u64, count: u64, supported: u32, levels: Levels) -> Negotiation {
        Negotiation::new(NodeId::new(id), supported, levels, members(count))
    }

    fn receive(node: &mut Negotiation, peer: u64, theirs: Advertisement) -> Levels {
        let next = node.on_advertisement(NodeId::new(peer), theirs).unwrap();
        node.stored(next);
        next
    }

    #[test]
    fn a_majority_of_new_founders_enables_the_newest_level() {
        let mut first = node(1, 5, NEW, Levels::founding(NEW));
        let founder = first.advertisement();
        assert!(receive(&mut first, 2, founder).is_founding);
        assert!(receive(&mut first, 9, founder).is_founding, "not a founder");
        assert_eq!(receive(&mut first, 3, founder), Levels::at(NEW));
        let refusal = first.on_advertisement(NodeId::new(4), OLD_PEER);
        assert!(refusal.unwrap_err().starts_with("n4 is too old"));
    }

    #[test]
    fn a_founder_that_meets_an_older_node_first_waits_for_it() {
        let mut first = node(1, 3, NEW, Levels::founding(NEW));
        let founder = first.advertisement();
        assert_eq!(receive(&mut first, 2, OLD_PEER), Levels::LOWEST);
        assert_eq!(receive(&mut first, 3, founder), Levels::LOWEST);
        assert_eq!(first.advance(&members(3)), Levels::LOWEST);
    }

    #[test]
    fn a_member_below_the_lowest_level_is_reported_until_it_is_upgraded() {
        let mut first = node(1, 3, NEW, Levels::at(OLD - 2).raised());
        let older = Advertisement { supported: OLD - 1, levels: Levels::at(OLD - 2) };
        let refusal = first.on_advertisement(NodeId::new(2), older).unwrap_err();
        assert!(refusal.starts_with("n2 is too old") && refusal.ends_with(FULL_STOP), "{refusal}");
        first.forget(NodeId::new(2));
        assert_eq!(first.outdated_member(&members(3)), Some(refusal));
        assert_eq!(first.outdated_member(&members(1)), None, "it was removed");
        assert_eq!(receive(&mut first, 2, OLD_PEER), Levels::LOWEST);
        assert_eq!(first.outdated_member(&members(3)), None);
    }

    /// Nodes restart with any release that opens their directory, and advertisements arrive late.
    #[test]
    fn no_member_runs_a_release_older_than_an_enabled_level() {
        let mut upgraded = 0;
        for seed in 0..300 {
            let mut prng = Prng::from_seed(seed);
            let mut nodes: Vec<_> = (1..=3).map(|id| node(id, 3, OLD, Levels::LOWEST)).collect();
            let mut in_flight = Vec::new();
            for _ in 0..1_000 {
                let (id, at) = (prng.below(3) + 1, prng.index(3));
                let before = nodes[at].advertisement().levels;
                match prng.below(20) {
                    0 => {
                        let release = u32::try_from(prng.below(3)).unwrap() + OLD;
                        let release = release.max(before.pledged);
                        nodes[at] = node(nodes[at].node.get(), 3, release, before);
                    }
                    1..=4 => {
                        let next = nodes[at].advance(&members(3));
                        nodes[at].stored(next);
                    }
                    5..=12 => in_flight.push((nodes[at].node, nodes[at].advertisement(), id)),
                    _ if in_flight.is_empty() => {}
                    _ => {
                        let (from, theirs, to) = in_flight.swap_remove(prng.index(in_flight.len()));
                        let target = nodes.iter_mut().find(|it| it.node.get() == to).unwrap();
                        if let Ok(next) = target.on_advertisement(from, theirs) {
                            target.stored(next);
                        }
                    }
                }
                let all = || nodes.iter().map(Negotiation::advertisement);
                let enabled = all().map(|it| it.levels.enabled).max().unwrap();
                let is_safe = |it: Advertisement| {
                    enabled <= it.levels.pledged && it.levels.pledged <= it.supported
                };
                assert!(all().all(is_safe), "seed {seed}: {nodes:?}");
                assert!(nodes[at].advertisement().levels.enabled >= before.enabled);
            }
            upgraded += usize::from(nodes[0].advertisement().levels.enabled > OLD);
        }
        assert!(upgraded > 100, "only {upgraded} runs raised the level");
    }
}
