//! Tells the nodes of the cluster that was asked for from those of other clusters.

use std::collections::{BTreeMap, BTreeSet};

use kv::client::{Failed, StatusResponse};
use tonic::Code;

/// The answer from each address.
pub(super) type ByAddress = BTreeMap<String, StatusResponse>;

/// The answer that stands for the cluster: of the nodes with data, the one whose members cover most
/// of the `named` addresses, and then the one with the most nodes on its side.
pub(super) fn reference<'a>(
    answers: &'a ByAddress,
    named: &BTreeSet<String>,
) -> Option<&'a StatusResponse> {
    answers.values().max_by_key(|status| {
        let covered = status.members.iter().filter(|it| named.contains(&it.address)).count();
        let allies = answers.values().filter(|it| is_same_cluster(status, it)).count();
        (status.last_index > 0, covered, allies, status.committed)
    })
}

/// A cluster's id changes once, when it is upgraded, and its nodes learn that a moment apart.
pub(super) fn is_same_cluster(one: &StatusResponse, other: &StatusResponse) -> bool {
    let has_same_leader = !one.leader_address.is_empty()
        && (one.leader, &one.leader_address, one.term)
            == (other.leader, &other.leader_address, other.term);
    one.cluster_id == other.cluster_id || has_same_leader
}

/// Whether an answer is shown as a node of the cluster. An empty node has no cluster yet: it is
/// shown if the cluster knows that it has lost its data, or if it says why it stays out.
pub(super) fn belongs(status: &StatusResponse, reference: &StatusResponse) -> bool {
    let mut lost = reference.members.iter().filter(|it| it.lost_data);
    let is_explained = !status.trouble.is_empty() || lost.any(|it| it.node_id == status.node_id);
    is_same_cluster(status, reference) || status.last_index == 0 && is_explained
}

/// Why the member at this node's address counts as unreachable.
pub(super) fn failure(status: &StatusResponse) -> Failed {
    let (node, cluster) = (status.node_id, &status.cluster_id);
    let who = match status.last_index {
        0 => format!("an empty node {node}, which has not joined this cluster,"),
        _ => format!("node {node} of another cluster, {cluster},"),
    };
    let message = format!("{who} answers at its address").into();
    Failed { code: Code::FailedPrecondition, message, reason: "".into() }
}
