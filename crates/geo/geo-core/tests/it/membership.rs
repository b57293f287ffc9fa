//! Regions that lose their data, join the wrong store, share a name, or are forgotten.

use core::time::Duration;

use geo_core::{Access, AccountError, GAP, Removal, Session, Warning};

use crate::regions::World;

const SECOND: Duration = Duration::from_secs(1);

fn store(names: &[&str]) -> World {
    let mut world = World::new(names);
    world.run(3 * SECOND);
    world
}

fn deposit(world: &mut World, region: &str, coins: u64) {
    world.act(region, |replica, now| replica.earn(now, b"ann", coins).unwrap());
}

fn spend(world: &mut World, region: &str, coins: u64) -> Result<(), AccountError> {
    let now = world.moment().wall_ms;
    let pair = world.pairs.get_mut(region).unwrap();
    let change = pair.replica.spend(now, b"ann", coins)?;
    pair.submit(change);
    Ok(())
}

fn total(world: &World, region: &str) -> u64 {
    world.pairs[region].replica.balance(b"ann").total
}

/// The sum of the escrow shares of all running regions.
fn spendable(world: &World) -> u64 {
    let pairs = world.pairs.values();
    pairs.map(|pair| pair.replica.balance(b"ann").here).sum()
}

fn has(world: &World, region: &str, key: &str) -> bool {
    let entry = world.pairs[region].replica.get(key.as_bytes());
    entry.is_some_and(|entry| entry.value.is_some())
}

fn warnings(world: &World, region: &str) -> Vec<Warning> {
    world.pairs[region].region.warnings(world.moment())
}

fn try_forget(world: &mut World, at: &str, region: &str) -> Removal {
    let moment = world.moment();
    world.pairs.get_mut(at).unwrap().region.forget(moment, region)
}

/// Forgets a region once it has been silent for a while.
fn forget(world: &mut World, at: &str, region: &str) {
    world.run(5 * SECOND);
    assert_eq!(try_forget(world, at, region), Removal::Done);
}

#[test]
fn a_region_that_any_other_hears_is_not_forgotten() {
    let mut world = store(&["a", "b", "c"]);
    for partitioned in [None, Some(["a", "c"])] {
        world.partitioned = partitioned;
        for _ in 0..2 {
            world.run(10 * SECOND);
            assert_eq!(try_forget(&mut world, "a", "c"), Removal::Running);
            world.restart("a");
            assert_eq!(try_forget(&mut world, "a", "c"), Removal::Running);
        }
    }
    world.pairs.remove("c");
    forget(&mut world, "a", "c");
}

#[test]
fn the_first_region_catches_up_after_losing_its_data() {
    for alone in [GAP, 20 * SECOND] {
        let mut world = store(&["eu", "us"]);
        world.put("us", "kept", Some("v"));
        world.put("us", "deleted", Some("v"));
        deposit(&mut world, "eu", 1_000);
        world.run(SECOND);
        world.is_cut = true;
        world.add_at("eu", "eu", &[]);
        world.run(GAP);
        deposit(&mut world, "eu", 5);
        world.put("eu", "deleted", None);
        world.run(alone);
        world.is_cut = false;
        world.run(8 * SECOND);
        for region in ["eu", "us"] {
            assert!(has(&world, region, "kept") && !has(&world, region, "deleted"));
            assert_eq!((total(&world, region), warnings(&world, region)), (1_005, vec![]));
        }
        assert_eq!(spend(&mut world, "eu", 1_005), Ok(()));
    }
}

#[test]
fn a_first_region_that_lost_its_data_returns_with_a_region_that_joined_it_since() {
    let mut world = store(&["eu", "us"]);
    world.put("us", "k", Some("v"));
    world.run(SECOND);
    world.deaf = Some("us");
    world.partitioned = Some(["eu", "us"]);
    world.add_at("eu", "eu", &[]);
    world.add_at("asia", "asia", &["eu"]);
    world.run(5 * SECOND);
    (world.deaf, world.partitioned) = (None, None);
    world.run(15 * SECOND);
    for region in ["eu", "us", "asia"] {
        assert!(has(&world, region, "k"), "{region}");
        assert_eq!(warnings(&world, region), [], "{region}");
    }
}

#[test]
fn a_copy_from_before_the_second_region_joined_does_not_spend_twice() {
    let mut world = store(&["eu"]);
    deposit(&mut world, "eu", 100);
    let copy = world.pairs["eu"].log.clone();
    world.add("us", &["eu"]);
    world.run(3 * SECOND);
    spend(&mut world, "eu", 100).unwrap();
    world.run(SECOND);
    world.restore("eu", copy);
    for _ in 0..100 {
        world.run(GAP);
        spend(&mut world, "eu", 100).unwrap_err();
    }
    assert_eq!(spend(&mut world, "eu", 100), Err(AccountError::TooLittle(0)));
}

#[test]
fn such_a_copy_with_join_does_not_spend_however_long_it_is_partitioned() {
    let mut world = store(&["eu"]);
    deposit(&mut world, "eu", 100);
    let copy = world.pairs["eu"].log.clone();
    world.add("us", &["eu"]);
    world.run(3 * SECOND);
    spend(&mut world, "eu", 100).unwrap();
    world.run(SECOND);
    world.is_cut = true;
    world.restore_joining("eu", copy, &["us"]);
    world.run(600 * SECOND);
    assert_eq!(spend(&mut world, "eu", 100), Err(AccountError::Unconfirmed));
    world.is_cut = false;
    world.run(10 * SECOND);
    assert_eq!(spend(&mut world, "eu", 100), Err(AccountError::TooLittle(0)));
}

#[test]
fn a_copy_waits_for_a_join_address_whose_earlier_region_was_forgotten() {
    let mut world = store(&["eu", "us"]);
    world.pairs.remove("us");
    forget(&mut world, "eu", "us");
    deposit(&mut world, "eu", 100);
    world.run(20 * SECOND);
    let copy = world.pairs["eu"].log.clone();
    world.add_at("us", "west", &["eu"]);
    world.run(5 * SECOND);
    spend(&mut world, "eu", 100).unwrap();
    world.run(SECOND);
    world.is_cut = true;
    world.restore_joining("eu", copy, &["us"]);
    world.run(100 * SECOND);
    assert_eq!(spend(&mut world, "eu", 100), Err(AccountError::Unconfirmed));
    world.is_cut = false;
    world.run(10 * SECOND);
    let second = spend(&mut world, "eu", 100);
    assert_eq!(second, Err(AccountError::TooLittle(0)));
}

#[test]
fn a_copy_that_knows_no_other_region_spends_only_once_an_operator_confirms_that() {
    let mut world = store(&["eu"]);
    deposit(&mut world, "eu", 100);
    world.restore("eu", world.pairs["eu"].log.clone());
    world.run(600 * SECOND);
    assert_eq!(spend(&mut world, "eu", 100), Err(AccountError::Unconfirmed));
    assert_eq!(warnings(&world, "eu"), [Warning::LoneCopy]);
    assert!(world.pairs.get_mut("eu").unwrap().region.confirm_alone());
    world.run(SECOND);
    assert_eq!(spend(&mut world, "eu", 100), Ok(()));
}

#[test]
fn a_wrong_join_does_not_merge_two_stores() {
    let mut world = store(&["eu", "us"]);
    world.add_at("test", "test", &[]);
    world.run(SECOND);
    world.put("eu", "real", Some("v"));
    world.put("test", "fake", Some("v"));
    world.rejoin("test", &["eu"]);
    world.run(10 * SECOND);
    assert!(!has(&world, "eu", "fake") && !has(&world, "test", "real"));
    assert_eq!(warnings(&world, "test"), [Warning::OtherStore("eu".into())]);
    assert_eq!(warnings(&world, "eu"), [Warning::OtherStore("test".into())]);

    // Nor does a new region that is given addresses of both.
    world.add_at("new", "new", &["us", "test"]);
    world.run(10 * SECOND);
    assert_ne!(has(&world, "new", "real"), has(&world, "new", "fake"));
    assert!(!has(&world, "us", "fake") && !has(&world, "test", "real"));
}

#[test]
fn a_region_without_data_may_join_at_a_later_start() {
    let mut world = store(&["eu"]);
    world.put("eu", "k", Some("v"));
    world.add_at("us", "us", &[]);
    world.run(SECOND);
    world.rejoin("us", &["eu"]);
    world.run(3 * SECOND);
    assert!(has(&world, "us", "k"));
}

#[test]
fn a_second_region_with_a_name_in_use_is_rejected_and_never_spends() {
    for joins in ["eu", "us"] {
        let mut world = store(&["eu", "us"]);
        deposit(&mut world, "eu", 100);
        world.run(SECOND);
        world.add_at("twin", "eu", &[joins]);
        for _ in 0..200 {
            world.run(GAP);
            assert_eq!(spend(&mut world, "twin", 100), Err(AccountError::Unconfirmed));
        }
        assert_eq!(world.pairs["twin"].region.access(), Access::NameTaken);
        assert_eq!(spend(&mut world, "eu", 60), Ok(()));
        world.run(SECOND);
        assert_eq!(total(&world, "us"), 40);
        if joins == "us" {
            // Once the first is gone, the second is its replacement.
            world.pairs.remove("eu");
            world.run(15 * SECOND);
            assert_eq!(spend(&mut world, "twin", 41), Err(AccountError::TooLittle(40)));
            assert_eq!(spend(&mut world, "twin", 40), Ok(()));
        }
    }
}

#[test]
fn a_new_region_loads_from_one_member_and_takes_deposits_while_another_is_away() {
    let mut world = store(&["eu", "us"]);
    world.put("eu", "k", Some("v"));
    world.pairs.remove("us");
    world.is_cut = true;
    world.add_at("asia", "asia", &["eu"]);
    world.run(SECOND);
    world.rejoin("asia", &["eu"]);
    world.run(10 * SECOND);
    assert_eq!(world.pairs["asia"].region.access(), Access::Loading);
    world.is_cut = false;
    world.run(3 * SECOND);
    assert_eq!(world.pairs["asia"].region.access(), Access::Full);
    assert!(has(&world, "asia", "k"));
    deposit(&mut world, "asia", 5);
    world.run(SECOND);
    assert_eq!(total(&world, "eu"), 5);
}

#[test]
fn the_coins_of_a_forgotten_region_pass_to_exactly_one_heir() {
    let mut world = store(&["a", "b", "c"]);
    deposit(&mut world, "c", 100);
    world.run(SECOND);
    world.partitioned = Some(["a", "c"]);
    spend(&mut world, "c", 30).unwrap();
    world.run(SECOND);
    world.pairs.remove("c");
    world.is_cut = true;
    forget(&mut world, "a", "c");
    forget(&mut world, "b", "c");
    world.run(10 * SECOND);
    assert_eq!(spendable(&world), 0, "neither knows what the other does");
    world.is_cut = false;
    world.run(10 * SECOND);
    assert_eq!(spendable(&world), 70);

    // A restart does not repeat it, and a new region of that name starts with nothing.
    world.partitioned = None;
    world.restart("a");
    world.restart("b");
    world.add_at("c", "c", &["a"]);
    world.run(10 * SECOND);
    assert_eq!(spendable(&world), 70);
    assert_eq!(spend(&mut world, "c", 1), Err(AccountError::Elsewhere(0)));
}

#[test]
fn a_forgotten_region_that_returns_gives_up_its_coins() {
    let mut world = store(&["a", "b"]);
    deposit(&mut world, "b", 100);
    world.run(SECOND);
    world.is_cut = true;
    forget(&mut world, "a", "b");
    world.run(10 * SECOND);
    world.is_cut = false;
    world.run(10 * SECOND);
    assert_eq!(spend(&mut world, "b", 1), Err(AccountError::Elsewhere(0)));
    assert_eq!(spend(&mut world, "a", 100), Ok(()));
    assert_eq!(warnings(&world, "a"), []);
}

#[test]
fn a_session_stops_waiting_for_a_write_only_once_it_is_lost() {
    let mut world = store(&["a", "b", "c"]);
    world.is_cut = true;
    world.put("c", "k", Some("v"));
    let stamp = world.pairs["c"].replica.get(b"k").unwrap().stamp;
    let seen = [(stamp.origin, stamp.time)].into_iter().collect();
    let session = Session { seen };
    world.pairs.remove("c");
    world.is_cut = false;
    let is_served = |world: &mut World| {
        for _ in 0..10 {
            let pair = world.pairs.get_mut("a").unwrap();
            if let Some(lost) = pair.region.on_missing(&session.seen) {
                pair.replica.write_off(&lost);
            }
            world.run(SECOND);
        }
        world.pairs["a"].replica.covers(&session)
    };
    assert!(!is_served(&mut world), "the region may return");
    forget(&mut world, "b", "c");
    assert!(is_served(&mut world));
}

#[test]
fn a_restarted_region_catches_up_with_its_peers_or_stops_waiting_for_them() {
    let mut world = store(&["eu", "us"]);
    let access = |world: &World| world.pairs["us"].region.access();
    for (is_healed, seconds) in [(true, 2), (false, 6)] {
        world.is_cut = true;
        let key = seconds.to_string();
        world.put("eu", &key, Some("v"));
        world.rejoin("us", &["eu"]);
        world.run(SECOND);
        assert_eq!(access(&world), Access::CatchingUp);
        world.is_cut = !is_healed;
        world.run(seconds * SECOND);
        assert_eq!(access(&world), Access::Full);
        assert_eq!(has(&world, "us", &key), is_healed);
    }
}

#[test]
fn meeting_one_peer_does_not_end_the_wait_for_another() {
    let mut world = store(&["eu", "us", "asia"]);
    world.pairs.remove("eu");
    world.restart("us");
    world.run(3 * SECOND);
    assert_eq!(world.pairs["us"].region.access(), Access::CatchingUp);
    world.run(3 * SECOND);
    assert_eq!(world.pairs["us"].region.access(), Access::Full);
}
