//! The links of a node, and its view of the nodes that it has no link to.

use std::collections::BTreeSet;

use group_core::neighbours::{Liveness, Neighbours};
use raft::Membership;
use stdx::{Instant, NodeId};

fn ids(numbers: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId::new).collect()
}

const fn second(number: u64) -> Instant {
    Instant::from_nanos(number * 1_000_000_000)
}

#[test]
fn only_a_standby_of_a_large_cluster_lacks_links() {
    let data = Membership::of_voters(ids([1, 9, 10]));
    let of = |own, nodes| {
        let cluster = Membership { learners: ids(6..=nodes), ..Membership::of_voters(ids(1..=5)) };
        Neighbours::of(NodeId::new(own), [(&cluster, false), (&data, true)])
    };
    assert_eq!(of(9, 16).all.len(), 15);
    assert_eq!(of(1, 17).all.len(), 16);
    assert_eq!(of(9, 17), Neighbours { all: ids([1, 2, 3, 4, 5, 10]), of_quiescing: ids([1, 10]) });
}

#[test]
fn a_node_trusts_its_own_links_and_the_voters_for_the_rest() {
    let (mut liveness, members) = (Liveness::default(), ids(1..=6));
    liveness.set_neighbours(ids([1, 2, 3]));
    for (voter, silent) in [(1, [4, 5]), (2, [5, 6])] {
        liveness.heard(second(1), NodeId::new(voter));
        liveness.reported(second(1), NodeId::new(voter), ids(silent));
    }
    // The link to node 3 is still being dialled.
    assert_eq!(liveness.live(second(2), &members), ids([1, 2, 3, 4, 6]));
    liveness.lost(NodeId::new(3));
    assert_eq!(liveness.live(second(2), &members), ids([1, 2, 4, 6]));
    assert_eq!(liveness.silent(second(2)), ids([3]));
    // A partitioned node hears no voter, and so counts no node as live.
    assert_eq!(liveness.live(second(6), &members), ids([]));
}
