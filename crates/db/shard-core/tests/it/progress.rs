//! Migration progress: bytes copied and left, and the estimated time.

use core::time::Duration;

use bytes::BytesMut;
use shard_core::{Configuration, MigrationCounters, Progress};
use stdx::{Instant, NodeId};

use super::controller::group;

const DATA_BYTES: u64 = 16_384_000;

fn at(ms: u64) -> Instant {
    Instant::EPOCH.after(Duration::from_millis(ms))
}

/// Half of all slots leave the first group.
fn two() -> Configuration {
    let first = Configuration::first(vec![NodeId::new(1)]);
    first.join(group(2), vec![NodeId::new(1)]).unwrap()
}

#[test]
fn counters_report_what_has_moved_what_is_left_and_the_rate() {
    let configuration = two();
    let number = configuration.number;
    let (begun, handover) = configuration.begin_handover(group(1), 4_096).unwrap();
    let mut counters = MigrationCounters::default();
    let before = Progress::new(number, 500);
    counters.begin(at(0), before, &begun, &handover, DATA_BYTES);
    let first = counters.progress(at(0), number, 600);
    assert_eq!((first.copied, first.left), (0, DATA_BYTES / 2));
    assert_eq!(first.time_left(), None, "nothing was copied yet");
    for second in 1..=2 {
        counters.copied(at(second * 1_000), 1_024_000);
    }
    let halfway = counters.progress(at(2_000), number, 2_600);
    assert_eq!((halfway.slots, halfway.copied), (0, 2_048_000));
    assert_eq!((halfway.left, halfway.rate), (6_144_000, 1_024_000));
    assert_eq!(halfway.time_left(), Some(Duration::from_secs(6)));
    counters.copied(at(3_000), 2_048_000);
    counters.waited(Duration::from_millis(7));
    let arrived = counters.arrived(at(3_000), number, 3_600);
    assert_eq!((arrived.began_ms, arrived.told_ms), (500, 3_600));
    assert_eq!((arrived.slots, arrived.bytes), (4_096, 4_096_000));
    assert_eq!((arrived.copied, arrived.left), (0, 4_096_000));
    assert_eq!(arrived.waited_us, 7_000);
    let mut bytes = BytesMut::new();
    arrived.encode(&mut bytes);
    assert_eq!(Progress::decode(&bytes), Ok(arrived));
    assert!(Progress::decode(&bytes[1..]).is_err());
    // The remaining slots, with less data than estimated, and a shorter pause.
    let left = begun.end_handover(handover.id).unwrap();
    let (begun, handover) = left.begin_handover(group(1), 16_384).unwrap();
    counters.begin(at(3_100), arrived, &begun, &handover, DATA_BYTES);
    let left = counters.progress(at(3_100), number, 3_700).left;
    assert_eq!(left, arrived.left, "records that await deletion don't count");
    counters.copied(at(3_200), 1_000_000);
    counters.waited(Duration::from_millis(2));
    let all = counters.arrived(at(3_200), number, 3_800);
    assert_eq!((all.slots, all.bytes, all.left), (8_192, 5_096_000, 0));
    assert_eq!((all.waited_us, all.began_ms), (7_000, 500));
    assert_eq!(all.time_left(), Some(Duration::ZERO));
}

#[test]
fn the_rate_is_that_of_the_last_seconds() {
    let (begun, handover) = two().begin_handover(group(1), 16_384).unwrap();
    let mut counters = MigrationCounters::default();
    let before = Progress::new(begun.number, 0);
    counters.begin(at(0), before, &begun, &handover, DATA_BYTES);
    let rate = |counters: &MigrationCounters, ms| counters.progress(at(ms), begun.number, 0).rate;
    // A batch every ten milliseconds.
    for nth in 1..=3_000 {
        counters.copied(at(nth * 10), 1_000);
    }
    assert!((99_000..=101_000).contains(&rate(&counters, 30_000)));
    // Then the target group stops responding.
    assert!((49_000..=51_000).contains(&rate(&counters, 35_000)));
    let (again, next) = begun.begin_handover(group(1), 10).unwrap();
    let mut restarted = counters.clone();
    restarted.begin(at(35_000), before, &again, &next, DATA_BYTES);
    assert_eq!(rate(&restarted, 36_000), 0, "nothing went for it yet");
    let stalled = counters.progress(at(90_000), begun.number, 0);
    assert!(stalled.rate < 1_000, "{stalled:?}");
}

#[test]
fn a_new_leader_continues_the_progress_and_another_change_resets_it() {
    let (begun, handover) = two().begin_handover(group(1), 4_096).unwrap();
    let passing = begun.pass_handover(handover.id).unwrap();
    let handover = passing.passing(group(1)).unwrap().clone();
    let before = Progress { slots: 10, bytes: 1_000, ..Progress::new(begun.number, 5) };
    let mut counters = MigrationCounters::default();
    counters.begin(at(0), before, &passing, &handover, DATA_BYTES);
    let ended = counters.arrived(at(0), begun.number, 9);
    assert_eq!((ended.slots, ended.bytes), (4_106, 4_097_000));
    // The configuration changed meanwhile: the new one counts only the last batch.
    let ended = counters.arrived(at(0), begun.number + 1, 9);
    assert_eq!((ended.slots, ended.bytes), (4_096, 4_096_000));
    assert_eq!((ended.number, ended.began_ms), (begun.number + 1, 9));
}

#[test]
fn nearly_empty_slots_are_estimated_by_their_number() {
    let mut progress =
        Progress { told_ms: 11_000, bytes: 450, left: 20, rate: 12, ..Progress::new(1, 1_000) };
    assert_eq!(progress.time_left_for(9_000), None, "no slot has moved");
    progress.slots = 1_000;
    assert_eq!(progress.time_left_for(9_000), Some(Duration::from_secs(90)));
    (progress.left, progress.rate) = (8 << 20, 2 << 20);
    assert_eq!(progress.time_left_for(9_000), Some(Duration::from_secs(4)));
}
