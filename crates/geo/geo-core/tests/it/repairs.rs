//! Anti-entropy finds the keys that a region lacks although its version vector covers them.

use core::time::Duration;

use bytes::Bytes;
use geo_core::{Change, Entry, Incarnation, Key, Origin, Record, Space, Stamp, Time};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

/// The writes of a long-gone writer on one region's disk: names, times and values.
struct Disk(Vec<(String, u64, Option<Bytes>)>);

impl Disk {
    fn record(self) -> Record {
        let origin = Origin::new(Incarnation::new(500), 1);
        let change = |(name, time, value): (String, u64, Option<Bytes>)| {
            let time = Time::of_millis(time);
            let entry = Entry { stamp: Stamp { time, origin }, seen: Time::ZERO, value };
            let (space, name) = (Space::Value, name.into());
            Change::new(Key { space, name }, entry)
        };
        let mut changes: Vec<Change> = self.0.into_iter().map(change).collect();
        // A member that never answers, so that no tombstone is collected.
        let away = Entry { value: Some("nowhere".into()), ..changes[0].entry.clone() };
        let (space, name) = (Space::Region, "z".into());
        changes.push(Change::new(Key { space, name }, away));
        Record {
            changes,
            known: [(origin, Time::of_millis(1_000_000))].into_iter().collect(),
            ..Record::default()
        }
    }
}

/// Two regions that know each other, with these extra writes on their disks.
fn world(bytes: usize, disks: [Disk; 2]) -> World {
    let mut world = World::with_packets_of(bytes, &["a", "b"]);
    world.run(3 * SECOND);
    for (name, disk) in ["a", "b"].into_iter().zip(disks) {
        world.pairs.get_mut(name).unwrap().log.push(disk.record());
        world.restart(name);
    }
    world
}

#[test]
fn regions_send_each_other_what_they_lack_and_hardly_more() {
    let large = Bytes::from(vec![b'v'; 10_000]);
    let common = (0..1_000).map(|at| (format!("common{at}"), 1 + at, Some(large.clone())));
    let mut disks = [common.clone().collect(), common.collect()].map(Disk);
    for at in 0..40 {
        let missing = (format!("missing{at}"), 2_000 + at, Some(vec![b'v'; 5_000].into()));
        disks[usize::from(at % 2 == 0)].0.push(missing);
    }
    let [a, b] = &mut disks;
    a.0.push(("changed".to_owned(), 3_000, Some("old".into())));
    b.0.push(("changed".to_owned(), 3_001, Some("new".into())));
    a.0.push(("deleted".to_owned(), 3_002, Some("v".into())));
    b.0.push(("deleted".to_owned(), 3_003, None));
    b.0.push(("never seen".to_owned(), 3_004, None));
    let mut world = world(1_000, disks);
    world.run(90 * SECOND);
    let contents = world.pairs["a"].contents();
    assert_eq!(contents.len(), 1_041);
    assert_eq!(contents, world.pairs["b"].contents());
    assert_eq!(contents[0].1.value.as_deref(), Some(&b"new"[..]));
    let moment = world.moment();
    let status = |region: &str| world.pairs[region].region.status(moment);
    assert_eq!((status("a").deleted, status("b").deleted), (1, 2));
    let before = ["a", "b"].map(|region| status(region).told_bytes.1);
    assert!(before.iter().all(|bytes| *bytes < 250_000), "{before:?}");
    assert!(world.largest_packet < 16_000, "{}", world.largest_packet);
    // Nothing is left to compare.
    world.run(60 * SECOND);
    for (region, before) in ["a", "b"].into_iter().zip(before) {
        let status = world.pairs[region].region.status(world.moment());
        assert!(status.told_bytes.1 - before < 62 * 300);
    }
    // The repair is durable.
    world.restart("a");
    world.run(SECOND);
    assert_eq!(world.pairs["a"].contents(), contents);
}

#[test]
fn trees_are_compared_at_rest_and_seldom_while_much_changes() {
    for (is_busy, seconds) in [(false, 3..8), (true, 60..66)] {
        let key = |name: &str| (name.to_owned(), 1, Some("v".into()));
        let disks = [vec![key("x")], vec![key("x"), key("missing")]];
        let mut world = world(4 << 20, disks.map(Disk));
        let start = world.now;
        let found = (0..100).any(|step| {
            if is_busy {
                world.put("b", "busy", Some(&step.to_string()));
            }
            world.run(SECOND);
            let contents = world.pairs["a"].contents();
            contents.iter().any(|(name, _)| name == "missing")
        });
        let after = world.now.since(start).as_secs();
        assert!(found && seconds.contains(&after), "{after} s, {is_busy}");
    }
}
