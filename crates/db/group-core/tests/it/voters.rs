//! The choice of a large cluster's voters.

use core::time::Duration;
use std::collections::BTreeSet;

use group_core::voters::{Candidates, crowded_zone, has_enough_voters, towards};
use raft::{Membership, MembershipChange, PeerProgress, ProgressState, Session};
use stdx::{Instant, LogIndex, NodeId, Prng};

const NOW: Instant = Instant::from_nanos(100_000_000_000);
const LEADER: NodeId = NodeId::new(1);

fn ids(numbers: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId::new).collect()
}

/// The first nodes vote, and a node's zone is its id modulo `zones`.
fn cluster(voters: u64, nodes: u64, zones: u64) -> Membership {
    let mut members =
        Membership { learners: ids(voters + 1..=nodes), ..Membership::of_voters(ids(1..=voters)) };
    let zone = |id: NodeId| (id, (id.get() % zones).to_string().parse().expect("a name"));
    members.zones.homes = members.members().into_iter().map(zone).collect();
    members
}

/// Makes the leader's changes until there is none. The `silent` nodes have not answered for so long.
fn settle(
    mut members: Membership,
    never_voting: &BTreeSet<NodeId>,
    (silent, seconds): (&BTreeSet<NodeId>, u64),
) -> Membership {
    let (config, standbys) = (raft::Config::default(), &members.members() - never_voting);
    let followers = members.members().into_iter().skip(1).map(|id| PeerProgress {
        id,
        voter: false,
        session: Session::default(),
        matched: LogIndex::ZERO,
        next: LogIndex::ZERO,
        state: ProgressState::Replicate,
        lag: 0,
        last_heard: match silent.contains(&id) {
            true => Instant::EPOCH.after(NOW.since(Instant::EPOCH) - Duration::from_secs(seconds)),
            false => NOW,
        },
        unfit: false,
    });
    let followers = &Vec::from_iter(followers);
    for _ in 0..100 {
        let candidates =
            Candidates { now: NOW, own: LEADER, members: &members, followers, config: &config };
        let Some(change) = candidates.next_change(&standbys) else { return members };
        members = members.apply(&change).expect("the change is valid").leave_joint();
        assert!((&members.voters - silent).len() > members.voters.len() / 2, "{change:?}");
    }
    panic!("the voters keep changing");
}

fn settle_healthy(members: Membership) -> Membership {
    settle(members, &BTreeSet::new(), (&BTreeSet::new(), 0))
}

#[test]
fn the_seventeenth_node_leaves_five_voters_and_its_removal_restores_all() {
    let small = cluster(16, 16, 3);
    assert!(!has_enough_voters(&cluster(15, 16, 3)));
    assert_eq!(settle_healthy(small.clone()), small);
    let large = settle_healthy(cluster(16, 17, 3));
    assert!(has_enough_voters(&large));
    assert_eq!((large.voters.len(), large.zones.span(large.voters.iter().copied())), (5, 3));
    let shrunk = large.apply(&MembershipChange::Remove(NodeId::new(17))).unwrap().leave_joint();
    assert_eq!(settle_healthy(shrunk), small);
}

#[test]
fn a_voter_is_replaced_after_ten_seconds_but_not_by_a_learner_that_is_never_to_vote() {
    let (members, silent) = (cluster(5, 20, 3), ids([2, 3]));
    assert_eq!(settle(members.clone(), &BTreeSet::new(), (&silent, 9)), members);
    let replaced = settle(members.clone(), &ids(6..=18), (&silent, 10));
    assert_eq!(replaced.voters, ids([1, 4, 5, 19, 20]));
    assert_eq!(settle(members.clone(), &ids(6..=20), (&silent, 10)), members);
}

#[test]
fn the_voters_end_up_live_and_in_as_many_zones_as_possible() {
    let mut prng = Prng::from_seed(1);
    for _ in 0..500 {
        let (voters, nodes, zones) = (prng.range(3..17), prng.range(17..60), prng.range(1..8));
        let silent = ids((0..(voters - 1) / 2).map(|_| prng.range(2..nodes + 1)));
        let settled = settle(cluster(voters, nodes, zones), &BTreeSet::new(), (&silent, 10));
        assert!(settled.voters.len() == 5 && settled.voters.is_disjoint(&silent), "{settled:?}");
        let live_zones = settled.zones.span(&settled.members() - &silent);
        assert_eq!(settled.zones.span(settled.voters.iter().copied()), live_zones.min(5));
    }
}

#[test]
fn commits_span_their_zones_without_any_two_voters() {
    for (commit, zones) in [(2, 2), (2, 3), (3, 3), (3, 5), (5, 5)] {
        let mut members = cluster(5, 40, zones);
        members.zones.commit = commit;
        let Membership { voters, zones, .. } = settle_healthy(members);
        for failed in voters.iter().flat_map(|one| voters.iter().map(|it| [*one, *it].into())) {
            assert!(zones.span(&voters - &failed) >= commit.into(), "{voters:?} {failed:?}");
        }
    }
}

#[test]
fn a_zone_is_crowded_only_until_the_voters_have_settled() {
    let mut prng = Prng::from_seed(2);
    for _ in 0..300 {
        let (zones, mut members) = (prng.range(1..6), cluster(prng.range(3..10), 20, 1));
        for zone in members.zones.homes.values_mut() {
            *zone = prng.below(zones).min(prng.below(zones)).to_string().parse().unwrap();
        }
        let settled = settle_healthy(members);
        assert_eq!(crowded_zone(&settled, &settled.learners), None, "{settled:?}");
    }
    let voters = ids([1, 2, 3, 4, 5, 7]);
    let members = Membership { learners: &ids(1..=20) - &voters, voters, ..cluster(5, 20, 3) };
    assert_eq!(crowded_zone(&members, &members.learners), members.zones.home(LEADER));
    assert_eq!(crowded_zone(&members, &ids([8, 10])), None);
}

#[test]
fn the_preferred_zone_gets_a_voter_among_many_zones() {
    let mut members = cluster(5, 20, 10);
    members.zones.preferred = vec!["9".parse().unwrap()];
    assert!(settle_healthy(members).voters.contains(&NodeId::new(9)));
}

#[test]
fn group_0_keeps_a_live_majority_however_far_it_lags() {
    let (mut group, dead) = (cluster(5, 20, 3), ids([4, 5]));
    let wanted = Membership {
        voters: ids([1, 6, 7, 8, 9]),
        learners: &ids(2..=20) - &ids(6..=9),
        ..group.clone()
    };
    while let Some(change) = towards(&wanted, &group, |node| !dead.contains(&node)) {
        group = group.apply(&change).unwrap().leave_joint();
        assert!((&group.voters - &dead).len() > group.voters.len() / 2, "{change:?}");
    }
    assert_eq!(group, wanted);
}
