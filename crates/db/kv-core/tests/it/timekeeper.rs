//! A node's estimate of cluster time from its peers' clock reports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv_core::{ClockReport, ClusterTime, Timekeeper};
use stdx::{Instant, NodeId};

const NOW: Instant = Instant::from_nanos(5_000_000_000);

fn later(span_ms: u64) -> Instant {
    NOW.after(Duration::from_millis(span_ms))
}

/// Node 1, which has applied entries up to this cluster time.
fn started(count_ms: u64) -> Timekeeper {
    Timekeeper::new(NodeId::new(1), NOW, ClusterTime::new(count_ms, 0))
}

/// Delivers another node's report of its cluster time after `span_ms`.
fn hear(timekeeper: &mut Timekeeper, span_ms: u64, from: u64, count_ms: u64, leads: bool) -> u64 {
    let report = ClockReport { date_ms: 0, count_ms: Some(count_ms), leads };
    timekeeper.heard(later(span_ms), NodeId::new(from), report);
    timekeeper.now_ms(later(span_ms))
}

#[test]
fn the_count_goes_on_by_itself_and_never_falls_behind_what_was_applied() {
    let mut timekeeper = started(10_000);
    assert_eq!(timekeeper.now_ms(later(250)), 10_250);
    timekeeper.applied(later(1_000), ClusterTime::new(12_000, 0));
    assert_eq!(timekeeper.now_ms(later(1_000)), 12_000);
    timekeeper.applied(later(2_000), ClusterTime::new(11_000, 0));
    assert_eq!(timekeeper.now_ms(later(2_000)), 13_000);
    assert_eq!(timekeeper.when(later(2_000), 13_400), later(2_400));
    assert_eq!(timekeeper.when(later(2_000), 12_000), later(2_000), "it is over");
}

#[test]
fn a_follower_counts_as_its_leader_does() {
    let mut timekeeper = started(1_000);
    assert_eq!(hear(&mut timekeeper, 0, 2, 10_000, true), 10_000);
    // Of the last four reports, the least delayed one is the most accurate.
    for (second, late_ms) in [(1, 0), (2, 0), (3, 0), (4, 100)] {
        let right_ms = 10_000 + second * 1_000;
        let now_ms = hear(&mut timekeeper, second * 1_000, 2, right_ms - 100, true);
        assert_eq!(now_ms, right_ms - late_ms, "after {second} s");
    }
    assert_eq!(hear(&mut timekeeper, 5_000, 3, 14_000, true), 14_000, "a new one");
    assert_eq!(hear(&mut timekeeper, 5_000, 2, 99_000, false), 14_000);
}

#[test]
fn a_node_that_has_just_started_goes_by_any_that_knows_the_count() {
    let mut timekeeper = started(1_000);
    assert!(!timekeeper.is_in_step());
    assert_eq!(timekeeper.report(NOW, 7).count_ms, None);
    assert_eq!(hear(&mut timekeeper, 0, 2, 8_000, false), 8_000);
    assert!(timekeeper.is_in_step());
    assert_eq!(timekeeper.report(NOW, 7).count_ms, Some(8_000));
    assert_eq!(hear(&mut timekeeper, 0, 3, 9_000, false), 8_000);
    // The node itself may be ahead of its peers.
    assert_eq!(hear(&mut started(10_000), 0, 2, 8_000, false), 10_000);
}

#[test]
fn a_leader_counts_by_itself_until_it_follows() {
    let mut timekeeper = started(10_000);
    let voters = BTreeSet::from([NodeId::new(1)]);
    timekeeper.lead(NOW, 20_000, &voters, ClusterTime::new(10_000, 0));
    assert_eq!(timekeeper.now_ms(NOW), 20_000);
    assert!(timekeeper.report(NOW, 7).leads);
    assert_eq!(hear(&mut timekeeper, 0, 2, 50_000, true), 20_000);
    timekeeper.follow();
    assert!(!timekeeper.report(NOW, 7).leads);
    assert_eq!(hear(&mut timekeeper, 0, 2, 50_000, true), 50_000);
}

#[test]
fn the_calendar_is_corrected_once_a_majority_is_half_a_second_off() {
    const HOUR_MS: i64 = 3_600_000;
    let applied = ClusterTime::new(10_000, 1_000_000);
    let date = |error_ms| 1_010_000_u64.saturating_add_signed(error_ms);
    let voters: BTreeSet<_> = (1..=3).map(NodeId::new).collect();
    for (error_ms, correction) in
        [(0, None), (500, None), (501, Some(1_000_501)), (-500, None), (-501, Some(999_499))]
    {
        let mut timekeeper = Timekeeper::new(NodeId::new(1), NOW, applied);
        for (id, error_ms) in [(2, error_ms), (3, HOUR_MS)] {
            let report = ClockReport { date_ms: date(error_ms), count_ms: None, leads: false };
            timekeeper.heard(NOW, NodeId::new(id), report);
        }
        let date_ms = date(error_ms);
        let found = timekeeper.correction(NOW, date_ms, &voters, applied);
        assert_eq!(found, correction, "{error_ms} ms");
        // The error is attributed to the third node.
        let errors = [(1, 0), (2, 0), (3, HOUR_MS - error_ms)];
        let errors: BTreeMap<_, _> = errors.map(|(id, ms)| (NodeId::new(id), ms)).into();
        assert_eq!(timekeeper.errors(NOW, date_ms, &voters, applied), errors);
    }
}
