//! Scripts and blocking pops on collections of every type, under all faults.

use shard_sim::{QueueBug, run_queues};

/// Seeds in which a planted bug must be found. The rarest shows in about one of eight.
const SEEDS: u64 = 120;

#[test]
fn no_job_is_lost_or_delivered_twice_and_replicas_agree() {
    let run = |seed| run_queues(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let runs: Vec<_> = (0..4).map(run).collect();
    let sum = |count: fn(&shard_sim::QueueSummary) -> u64| runs.iter().map(count).sum::<u64>();
    let reached = [
        sum(|it| it.woken),
        sum(|it| it.deaths),
        sum(|it| it.commits),
        sum(|it| it.conflicts),
        sum(|it| it.shared_commits),
        sum(|it| it.batches),
        sum(|it| it.inexact_deltas),
        sum(|it| it.reserving_rounds),
        sum(|it| it.moves_across),
        sum(|it| it.comparisons),
        sum(|it| it.pages_max as u64),
        sum(|it| it.cluster.across),
        sum(|it| it.cluster.handovers),
    ];
    assert!(reached.iter().all(|count| *count >= 5), "{runs:?}");
}

#[test]
fn each_planted_bug_is_found_by_its_check() {
    for (bug, expected) in [
        (QueueBug::PopRepeated, "but moved"),
        (QueueBug::ReplyDropped, "is lost"),
        (QueueBug::SuccessorSleeps, "was not woken"),
        (QueueBug::CommitUnchecked, "twice"),
        (QueueBug::ClockOmitted, "of leases has become"),
        (QueueBug::FollowerReseeds, "replicas of"),
        (QueueBug::UnknownRetried, "twice"),
        (QueueBug::SharerAcknowledged, "is gone before"),
        (QueueBug::DeltaUnchecked, "collection is corrupt"),
    ] {
        let mut violations = (0..SEEDS).filter_map(|seed| run_queues(seed, Some(bug)).err());
        assert!(violations.any(|it| it.contains(expected)), "{bug:?}");
    }
}
