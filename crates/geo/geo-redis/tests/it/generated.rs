//! Seeded histories: convergence, harmless reclamation, and arbitrary requests.

use geo_core::{Absence, Horizon, Overwritten, Vector};
use geo_redis::catalogue;
use stdx::Prng;

use crate::region::{Region, START_MS, heal};

const STATE: &str = "KEYS *; DBSIZE; GET a; SMEMBERS a; HGETALL a; PTTL a; GET b; SMEMBERS b; \
                     HGETALL b; PTTL b";

const WRITES: [&str; 19] = [
    "SET _ 3 KEEPTTL",
    "GETEX _ PX 70",
    "SET _ 0 PX 50 NX",
    "SET _ 1 PX 60",
    "HSET _ f 1 g text",
    "HINCRBY _ f 2",
    "HINCRBY _ h 1",
    "HDEL _ f",
    "PEXPIRE _ 200",
    "SET _ 5",
    "SET _ text PX 40",
    "INCR _",
    "INCRBY _ 10",
    "SADD _ x",
    "SADD _ y",
    "SREM _ x",
    "DEL _",
    "PEXPIRE _ 30",
    "PERSIST _",
];

fn write(random: &mut Prng) -> String {
    WRITES[random.index(WRITES.len())].replace('_', ["a", "b"][random.index(2)])
}

#[test]
fn regions_converge_and_reclaim_everything_that_was_deleted() {
    for seed in 0..200 {
        let mut random = Prng::from_seed(seed);
        let mut regions = [0, 1, 2].map(Region::new);
        // Half of the stores begin with old data.
        for key in ["a", "b"].into_iter().filter(|_| seed % 2 == 1) {
            let create = ["SET _ 7", "INCRBY _ 7", "SADD _ x z", "HSET _ f 1"][random.index(4)];
            let then = ["", "; PEXPIRE _ 90", "; PEXPIRE _ 600"][random.index(3)];
            regions[0].write_old(0, &format!("{create}{then}").replace('_', key));
        }
        let mut horizon_ms = 0;
        for ms in (10..1_000).step_by(10) {
            let at = random.index(3);
            match random.below(8) {
                0 => {
                    heal(&mut regions.each_mut());
                    horizon_ms = ms;
                    let states = regions.each_mut().map(|it| it.run(ms, STATE));
                    assert!(states.iter().all(|it| *it == states[0]), "seed {seed}");
                }
                1 => {
                    let before = regions[at].run(ms, STATE);
                    regions[at].reclaim(ms, horizon_ms);
                    assert_eq!(regions[at].run(ms, STATE), before, "seed {seed} at {ms}");
                }
                _ => drop(regions[at].run(ms, &write(&mut random))),
            }
        }
        heal(&mut regions.each_mut());
        regions[0].run(2_000, "DEL a b");
        regions[0].reclaim(4_000, 3_000);
        assert_eq!(regions[0].live_registers(), 0, "seed {seed}");
    }
}

#[test]
fn a_pipeline_has_the_replies_of_its_commands_run_one_by_one() {
    for seed in 0..100 {
        let mut random = Prng::from_seed(seed);
        let (mut batched, mut single) = (Region::new(0), Region::new(0));
        for ms in (0..200).step_by(20) {
            let commands = format!("{}; {}; {STATE}", write(&mut random), write(&mut random));
            let replies: Vec<_> = commands.split(';').map(|it| single.run(ms, it)).collect();
            assert_eq!(batched.run(ms, &commands), replies.join("; "), "seed {seed}");
        }
    }
}

#[test]
fn every_request_gets_exactly_one_reply() {
    let words = "a b 0 1 -1 3 9223372036854775807 -9223372036854775808 EX PXAT KEEPTTL PERSIST NX \
                 GT MATCH COUNT TYPE * AUTH SETNAME default get acl lib-name @all \u{e9}";
    let words: Vec<&str> = words.split(' ').collect();
    let (mut random, mut region) = (Prng::from_seed(1), Region::new(0));
    for ms in 0..30_000 {
        let name = catalogue().name(random.index(catalogue().len()));
        let mut command = name.replace('|', " ");
        for _ in 0..random.below(6) {
            command = format!("{command} {}", words[random.index(words.len())]);
        }
        // `run` asserts the number of replies.
        region.run(ms, &command);
    }
}

#[test]
fn the_size_of_a_large_collection_is_the_number_of_its_elements() {
    let sets = ["SADD k _", "SADD k _ x", "SREM k _"];
    let hashes = ["HSET k _ 1", "HINCRBY k _ 1", "HDEL k _"];
    for seed in 0..20 {
        let mut random = Prng::from_seed(seed);
        let (writes, query) =
            if seed % 2 == 0 { (sets, "SCARD k; SMEMBERS k") } else { (hashes, "HLEN k; HKEYS k") };
        let mut regions = [0, 1].map(Region::new);
        for ms in (10..2_000).step_by(10) {
            let mut commands: Vec<_> = (0..random.below(12))
                .map(|_| writes[random.index(3)].replace('_', &random.below(80).to_string()))
                .collect();
            match random.below(30) {
                0..=2 => {
                    heal(&mut regions.each_mut());
                    regions[0].reclaim(ms, ms - 1);
                }
                3..=5 => commands.push(format!("PEXPIRE k {}", random.range(1..400))),
                6 => commands.push("DEL k".to_owned()),
                _ => {}
            }
            commands.push(query.to_owned());
            let replies = regions[random.index(2)].run(ms, &commands.join(";"));
            let (rest, listed) = replies.rsplit_once("; [").unwrap();
            let size = listed.trim_end_matches(']').split_whitespace().count();
            assert_eq!(rest.rsplit(' ').next(), Some(&*size.to_string()), "seed {seed} at {ms}");
        }
    }
}

/// The replies of two regions, of which `eu` has the other's writes at once, and its own arrive late.
/// It reclaims with the horizon that `scope` makes of the other's version vector.
fn replies_with_a_lag(seed: u64, scope: fn(Vector) -> Option<Horizon>) -> Vec<String> {
    let mut random = Prng::from_seed(seed);
    let ([mut eu, mut us], mut replies) = ([0, 1].map(Region::new), Vec::new());
    for ms in (10..1_000).step_by(10) {
        // Deleting an expired element beats a concurrent write of the same name, unless it has been
        // reclaimed, by whichever horizon. So each write adds other names.
        let (kind, command) = (random.below(12), write(&mut random));
        let command = match command.split(' ').collect::<Vec<_>>()[..] {
            ["HSET", key, ..] => format!("HSET {key} f{ms} 1"),
            ["SADD", key, ..] => format!("SADD {key} m{ms}"),
            _ => command,
        };
        match (kind, command) {
            (0, _) => {
                heal(&mut [&mut eu, &mut us]);
                replies.push(format!("{ms} healed: {}", us.run(ms, STATE)));
            }
            (1..=3, _) => {
                if let Some(horizon) = scope(us.known()) {
                    eu.reclaim_within(ms, ms - 1, horizon);
                }
            }
            (4..=7, command) => {
                replies.push(format!("{ms} eu {command}: {}", eu.run(ms, &command)));
            }
            (_, command) => {
                let before = us.log.len();
                replies.push(format!("{ms} us {command}: {}", us.run(ms, &command)));
                us.log[before..].iter().for_each(|it| eu.replica.commit_blind(it.clone()));
            }
        }
    }
    replies
}

#[test]
fn reclaiming_only_what_a_lagging_region_has_changes_no_reply() {
    let mut is_scope_needed = false;
    for seed in 0..300 {
        let kept = replies_with_a_lag(seed, |_| None);
        let covered = |known| Some(Horizon { everywhere: Some(known), ..Horizon::default() });
        for (at, reply) in replies_with_a_lag(seed, covered).iter().enumerate() {
            assert_eq!(
                *reply,
                kept[at],
                "seed {seed}, after {:?}",
                &kept[at.saturating_sub(25)..at]
            );
        }
        is_scope_needed =
            is_scope_needed || replies_with_a_lag(seed, |_| Some(Horizon::default())) != kept;
    }
    assert!(is_scope_needed);
}

/// As [`replies_with_a_lag`], where `eu` takes `us` for absent since they last synchronized. Also
/// returns the number of `us`'s registers that `eu` has evicted.
fn replies_in_an_absence(seed: u64, reclaims: bool) -> (Vec<String>, usize) {
    let mut random = Prng::from_seed(seed);
    let ([mut eu, mut us], mut replies) = ([0, 1].map(Region::new), Vec::new());
    let (mut shared, mut overwritten, mut evicted) = (Vector::default(), Overwritten::default(), 0);
    for ms in (10..2_000).step_by(10) {
        // Deleting or rewriting an expired register has other effects than writing a reclaimed one.
        let command = match random.below(8) {
            0 => format!("SADD _ m{ms}"),
            1 => format!("SADD _ m{ms}; PEXPIRE _ 25"),
            2 => format!("SREM _ m{}", ms - 10),
            3 => format!("SADD _ m{}; PEXPIRE _ 15", ms - 10),
            4 => "PERSIST _".to_owned(),
            5 => "PEXPIRE _ 200".to_owned(),
            _ => "PEXPIRE _ 35".to_owned(),
        };
        let command = command.replace('_', ["a", "b"][random.index(2)]);
        let before = eu.replica.table().clone();
        match random.below(40) {
            0 => {
                heal(&mut [&mut eu, &mut us]);
                (shared, overwritten) = (eu.known(), Overwritten::default());
                replies.push(format!("{ms} healed: {}", us.run(ms, STATE)));
            }
            1..=12 if reclaims => {
                let absence = Absence {
                    shared: shared.clone(),
                    present: vec![eu.replica.origin().life()],
                    overwritten: vec![overwritten.clone()],
                    delivered: Some((START_MS + ms - 1, us.known())),
                };
                let count = eu.log.len();
                eu.reclaim_within(
                    ms,
                    ms - 1,
                    Horizon { absent: Some(absence), ..Horizon::default() },
                );
                let stamps = eu.log[count..].iter().map(|it| it.entry.stamp);
                evicted += stamps.filter(|it| it.origin == us.replica.origin()).count();
            }
            1..=12 => {}
            13..=26 => replies.push(format!("{ms} eu {command}: {}", eu.run(ms, &command))),
            _ => {
                let count = us.log.len();
                replies.push(format!("{ms} us {command}: {}", us.run(ms, &command)));
                us.log[count..].iter().for_each(|it| eu.replica.commit_blind(it.clone()));
            }
        }
        for row in before.all().filter(|it| it.stamp.origin == us.replica.origin()) {
            if eu.replica.table().row(row.space, row.name).is_some_and(|it| it.stamp != row.stamp) {
                overwritten.note(&row);
            }
        }
    }
    (replies, evicted)
}

#[test]
fn evicting_what_an_absent_region_has_written_and_let_expire_changes_no_reply() {
    let mut evicted = 0;
    for seed in 0..300 {
        let [(kept, _), (replies, count)] = [false, true].map(|it| replies_in_an_absence(seed, it));
        for (at, reply) in replies.iter().enumerate() {
            let earlier = &kept[at.saturating_sub(25)..at];
            assert_eq!(*reply, kept[at], "seed {seed}, after {earlier:#?}");
        }
        evicted += count;
    }
    assert!(evicted > 1_000, "{evicted}");
}

#[test]
fn the_number_of_keys_is_that_of_the_listed_ones() {
    let many = Vec::from_iter((0..140).map(|it| it.to_string())).join(" ");
    for seed in 0..100 {
        let (mut random, mut regions) = (Prng::from_seed(seed), [0, 1].map(Region::new));
        for key in ["a", "b"].into_iter().filter(|_| seed % 2 == 1) {
            let create = ["SET _ 7", "INCRBY _ 7", "SADD _ x z", "HSET _ f 1"][random.index(4)];
            regions[0].write_old(0, &format!("{create}; PEXPIRE _ 90").replace('_', key));
        }
        for ms in (10..1_000).step_by(10) {
            let commands = match random.below(40) {
                0..=5 => {
                    heal(&mut regions.each_mut());
                    regions[0].reclaim(ms, ms - 1);
                    "PING".to_owned()
                }
                6 => format!("SADD a {many}; PEXPIRE a 50"),
                7 => format!("HSET b {many}; PEXPIRE b 50"),
                _ => write(&mut random),
            };
            let replies = regions[random.index(2)].run(ms, &format!("{commands}; DBSIZE; KEYS *"));
            let (rest, listed) = replies.rsplit_once("; [").unwrap();
            let size = listed.trim_end_matches(']').split_whitespace().count();
            assert_eq!(rest.rsplit(' ').next(), Some(&*size.to_string()), "seed {seed} at {ms}");
        }
    }
}
