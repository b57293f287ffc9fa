//! Which faults end which waits, and when.

use core::time::Duration;

use kv_core::{Change, Effect, Effects, EventFilter, MapTable, Recorded, Recording, Table as _};
use push_core::{Awaited, Fault, Outage, OutageDetector, Resets};
use stdx::{GroupId, Instant, LogIndex};

const GRACE: Duration = Duration::from_secs(3);
const GROUP: GroupId = GroupId::new(2);

struct Node(OutageDetector, Instant);

impl Node {
    const fn new() -> Self {
        Self(OutageDetector::new(GRACE), Instant::EPOCH)
    }

    fn suffer(&mut self, faults: &[Fault], duration: Duration) -> Outage {
        let (end, mut outage) = (self.1.after(duration), Outage::default());
        while self.1 < end {
            self.1 = self.1.after(OutageDetector::PERIOD);
            outage = self.0.observe(self.1, faults.iter().copied());
        }
        outage
    }
}

#[test]
fn elections_and_pauses_end_no_wait() {
    let mut node = Node::new();
    for fault in [Fault::Isolated, Fault::Leaderless(GROUP)].repeat(3) {
        assert_eq!(node.suffer(&[fault], GRACE), Outage::default());
    }
    node.suffer(&[Fault::Isolated], GRACE / 2);
    node.1 = node.1.after(100 * GRACE);
    assert_eq!(node.suffer(&[Fault::Isolated], GRACE / 4), Outage::default());
}

#[test]
fn a_lasting_fault_ends_the_waits_that_it_affects_until_it_is_over() {
    let waits = [
        Awaited::Cluster,
        Awaited::Group(GROUP),
        Awaited::Group(GroupId::new(3)),
        Awaited::Changes,
    ];
    for (fault, expected) in [
        (Fault::Isolated, [true, false, false, true]),
        (Fault::Leaderless(GROUP), [false, true, false, true]),
        (Fault::Behind, [false, false, false, true]),
    ] {
        let mut node = Node::new();
        let outage = node.suffer(&[fault], GRACE + OutageDetector::PERIOD);
        assert_eq!(waits.map(|it| outage.ends(it)), expected, "{fault:?}");
        assert_eq!(node.suffer(&[], OutageDetector::PERIOD), Outage::default());
    }
}

#[test]
fn a_reset_is_harmless_only_to_a_reader_that_had_every_change() {
    let (at, mut resets, mut recording) = (LogIndex::new, Resets::default(), Recording::default());
    recording.push(Change::Deleted { key: b"key", version: 1 });
    for index in [1, 2] {
        resets.record(&recording.finish(at(index), (false, false)));
    }
    assert_eq!(resets.is_only_reset(at(2), at(4)), None);
    assert_eq!(resets.is_only_reset(at(2), at(3)), Some(false), "compaction");
    resets.record(&Effects::reset(at(3)));
    assert_eq!(resets.is_only_reset(at(1), at(4)), Some(false));
    assert_eq!(resets.is_only_reset(at(2), at(4)), Some(true));
    resets.record(&Effects::reset(at(9)));
    assert_eq!(resets.is_only_reset(at(4), at(10)), Some(false), "a snapshot");
}

/// As from a script that sets a key and deletes it again.
#[test]
fn a_reset_is_not_harmless_if_it_hides_an_event_without_a_change() {
    let (at, mut resets, mut recording) = (LogIndex::new, Resets::default(), Recording::default());
    recording.select_events(EventFilter::parse(b"E$").unwrap());
    let event = Effect::Keyspace { class: b'$', name: "set", key: b"key" };
    Recorded { table: &mut MapTable::default(), changes: &mut recording }.emit(event);
    resets.record(&recording.finish(at(1), (false, false)));
    resets.record(&Effects::reset(at(2)));
    assert_eq!(resets.is_only_reset(at(1), at(3)), Some(false));
    assert_eq!(resets.is_only_reset(at(2), at(3)), Some(true));
}
