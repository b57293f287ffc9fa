//! Regions that start with an old copy of their data.

use core::time::Duration;

use bytes::Bytes;
use geo_core::AccountError;

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

fn names(world: &World, region: &str) -> Vec<Bytes> {
    let contents = world.pairs[region].contents();
    contents.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn an_old_copy_loses_what_was_deleted_since_and_nothing_else() {
    // In a single packet, and in many.
    for bytes in [4 << 20, 100] {
        let mut world = World::with_packets_of(bytes, &["a", "b"]);
        world.run(3 * SECOND);
        for number in 10..30 {
            world.put("a", &format!("k{number}"), Some("v"));
        }
        world.run(5 * SECOND);
        let copy = world.pairs["b"].log.clone();
        for number in 10..20 {
            world.put("a", &format!("k{number}"), None);
        }
        world.run(10 * SECOND);
        let status = world.pairs["a"].region.status(world.moment());
        assert_eq!(status.deleted, 0, "the tombstone was collected");

        world.is_cut = true;
        world.restore("b", copy);
        world.run(SECOND);
        assert_eq!(names(&world, "b").len(), 20);
        world.put("b", "k10", Some("again"));
        world.put("b", "new", Some("v"));
        world.is_cut = false;
        world.run(10 * SECOND);
        let mut expected = vec!["k10".to_owned()];
        expected.extend((20..30).map(|number| format!("k{number}")));
        expected.push("new".to_owned());
        for region in ["a", "b"] {
            assert_eq!(names(&world, region), expected, "{region}, {bytes}");
        }
    }
}

#[test]
fn an_old_copy_spends_only_after_it_has_synchronized() {
    let mut world = World::new(&["a", "b"]);
    world.run(3 * SECOND);
    let wall_ms = world.moment().wall_ms;
    let b = world.pairs.get_mut("b").unwrap();
    let earned = b.replica.earn(wall_ms, b"ann", 10).unwrap();
    b.submit(earned);
    world.run(SECOND);
    let copy = world.pairs["b"].log.clone();
    let b = world.pairs.get_mut("b").unwrap();
    let spent = b.replica.spend(wall_ms, b"ann", 7).unwrap();
    b.submit(spent);
    world.run(SECOND);

    world.is_cut = true;
    world.restore("b", copy);
    for (is_cut, expected) in
        [(true, AccountError::Unconfirmed), (false, AccountError::TooLittle(3))]
    {
        world.is_cut = is_cut;
        world.run(5 * SECOND);
        let moment = world.moment();
        let b = world.pairs.get_mut("b").unwrap();
        assert_eq!(b.region.status(moment).is_confirmed, !is_cut);
        let spent = b.replica.spend(moment.wall_ms, b"ann", 10);
        assert_eq!(spent, Err(expected));
    }
}

#[test]
fn anti_entropy_during_a_long_resync_does_not_bring_deleted_keys_back() {
    let mut world = World::with_packets_of(100, &["a", "b"]);
    world.run(3 * SECOND);
    for number in 0..1_000 {
        world.put("a", &format!("k{number}"), Some("v"));
    }
    world.run(40 * SECOND);
    let copy = world.pairs["b"].log.clone();
    world.put("a", "k0", None);
    world.run(10 * SECOND);
    world.restore("b", copy);
    world.run(60 * SECOND);
    for region in ["a", "b"] {
        assert_eq!(names(&world, region).len(), 999, "{region}");
    }
}

#[test]
fn the_deletions_of_a_resync_are_logged_in_records_of_a_bounded_size() {
    let mut world = World::with_packets_of(100, &["a", "b"]);
    world.run(3 * SECOND);
    let put_all = |world: &mut World, value| {
        (0..200).for_each(|number| world.put("a", &format!("k{number}"), value));
        world.run(30 * SECOND);
    };
    put_all(&mut world, Some("v"));
    let copy = world.pairs["b"].log.clone();
    put_all(&mut world, None);
    world.restore("b", copy.clone());
    world.run(30 * SECOND);
    assert!(names(&world, "b").is_empty());
    let records = &world.pairs["b"].log[copy.len()..];
    let longest = records.iter().map(|record| record.changes.len()).max();
    assert!(longest < Some(20), "{longest:?}");
}
