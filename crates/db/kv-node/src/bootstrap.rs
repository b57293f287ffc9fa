//! The rules by which a node finds its cluster. No I/O: `node/enrol.rs` asks the peers and acts.
//!
//! An empty data directory does not say whether the cluster is new. So a node that is listed in
//! `peers` takes no Raft message until it has asked its peers for their [`Standing`], and
//! [`decide`] has ruled.

pub(crate) mod cluster_id;

use std::collections::{BTreeMap, BTreeSet};

use stdx::NodeId;

/// A peer's answer to a node's question about its cluster.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Standing {
    /// No node of this id and cluster name answers at its address.
    Silent,
    /// Its log is empty.
    Empty { store: u64 },
    /// It has data.
    Data(Holder),
}

/// The answer of a peer that has data.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Holder {
    /// Its cluster's unique id, if that has one.
    pub(crate) id: Option<u64>,
    pub(crate) asker: Admission,
    /// Its term, if it leads.
    pub(crate) led_term: Option<u64>,
}

/// What the asker is to a peer's cluster.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Admission {
    Member,
    /// A member that the peer has met with another data directory.
    LostData,
    /// Not a member yet: the peer was made by `kontiki recover`, and takes its peers back.
    Invited,
    NotMember,
}

/// What a node with an empty log does.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Decision {
    /// Take part in the first election of a new cluster with this id.
    Found { id: u64 },
    /// Catch up with a cluster that counts this node as a member.
    Follow { id: Option<u64> },
    /// Ask this peer to add the node to its cluster.
    Join { peer: NodeId },
    /// Stay out: this founder may have data.
    Wait { peer: NodeId },
    /// Stay out: this peer has data, and does not admit the node.
    Refuse { peer: NodeId, admission: Admission },
}

/// What a node knows of itself and its peers.
#[derive(Clone, Debug, Eq, Hash, PartialEq)]
pub(crate) struct Knowledge {
    own: NodeId,
    store: u64,
    /// The nodes in `peers`, including this one.
    founders: BTreeSet<NodeId>,
    /// The latest answer of each peer that was asked.
    answers: BTreeMap<NodeId, Standing>,
}

impl Knowledge {
    pub(crate) const fn new(own: NodeId, store: u64, founders: BTreeSet<NodeId>) -> Self {
        Self { own, store, founders, answers: BTreeMap::new() }
    }

    /// A founder that has data keeps it while it is silent. Other nodes are not waited for: once
    /// they are emptied, they cannot start before the cluster exists.
    pub(crate) fn record(&mut self, peer: NodeId, standing: Standing) {
        let had_data = matches!(self.answers.get(&peer), Some(Standing::Data(_)));
        if standing != Standing::Silent || !had_data || !self.founders.contains(&peer) {
            self.answers.insert(peer, standing);
        }
    }

    fn holder(&self, asker: Admission) -> Option<(NodeId, Holder)> {
        self.answers.iter().find_map(|(peer, standing)| match standing {
            Standing::Data(holder) if holder.asker == asker => Some((*peer, *holder)),
            _ => None,
        })
    }
}

/// Rules on a node with an empty log. `is_overdue`: the bootstrap timeout has passed, so a majority
/// of the founders may go ahead without the silent ones.
pub(crate) fn decide(known: &Knowledge, is_overdue: bool) -> Decision {
    // An invitation comes first: a node of the lost cluster may still be running.
    if let Some((peer, _)) = known.holder(Admission::Invited) {
        return Decision::Join { peer };
    }
    if let Some((_, Holder { id, .. })) = known.holder(Admission::Member) {
        return Decision::Follow { id };
    }
    for admission in [Admission::LostData, Admission::NotMember] {
        if let Some((peer, _)) = known.holder(admission) {
            return Decision::Refuse { peer, admission };
        }
    }
    let (mut stores, mut silent) = (Vec::new(), None);
    for &peer in &known.founders {
        match known.answers.get(&peer) {
            _ if peer == known.own => stores.push(known.store),
            Some(Standing::Empty { store }) => stores.push(*store),
            Some(_) => silent = silent.or(Some(peer)),
            None => return Decision::Wait { peer },
        }
    }
    match silent {
        Some(peer) if !is_overdue || stores.len() <= known.founders.len() / 2 => {
            Decision::Wait { peer }
        }
        // Every founder picks the same random number.
        _ => Decision::Found { id: stores.first().copied().unwrap_or(known.store) },
    }
}

impl Holder {
    /// Whether this peer has data that predates the cluster `id`, which was founded in its absence.
    pub(crate) fn predates(self, id: Option<u64>) -> bool {
        let is_other = id.is_some() && self.id != id;
        is_other && matches!(self.asker, Admission::Invited | Admission::LostData)
    }

    /// Whether this peer shows that the asker, of cluster `id` and in `term`, was removed. Only a
    /// current leader's membership is certain.
    pub(crate) fn has_removed(self, id: Option<u64>, term: u64) -> bool {
        let is_current = self.led_term.is_some_and(|led| led >= term);
        is_current && self.id == id && self.asker == Admission::NotMember
    }
}

#[cfg(test)]
mod tests;
