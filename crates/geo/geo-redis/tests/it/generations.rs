//! Every write belongs to a generation of its key, which has its own deadline.

use crate::region::{Region, heal};

/// Runs each case: common writes at 0 ms; in a partition, writes in `eu` and `us`, each after its
/// time; and after healing a query at its time, with the reply. Reclaiming must not change that.
fn check(cases: &[&str]) {
    for case in cases {
        let words: Vec<_> = case.split(" | ").collect();
        let [before, writes @ .., query, expected] = &words[..] else {
            panic!("{case}");
        };
        let timed = |text: &'_ str| {
            let (ms, commands) = text.split_once(' ').unwrap();
            (ms.parse::<u64>().unwrap(), commands.to_owned())
        };
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.run(0, before);
        heal(&mut [&mut eu, &mut us]);
        for write in writes {
            let (name, write) = write.split_once(' ').unwrap();
            let ((ms, commands), region) =
                (timed(write), if name == "eu" { &mut eu } else { &mut us });
            assert!(!region.run(ms, &commands).contains("ERR"), "{case}");
        }
        let (ms, query) = timed(query);
        for _ in 0..3 {
            heal(&mut [&mut eu, &mut us]);
            assert_eq!([eu.run(ms, &query), us.run(ms, &query)], [*expected; 2], "{case}");
            us.reclaim(ms, ms - 1);
        }
    }
}

#[test]
fn a_missed_extension_erases_nothing() {
    check(&[
        "HSET k a 1; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 HSET k b 2; EXPIRE k 60 | 30 HGETALL k | [a 1 b 2]",
        "HINCRBY k n 5; PEXPIRE k 10 | eu 5 PERSIST k | us 20 HINCRBY k n 1 | 30 HGET k n | 6",
        "SADD k a; PEXPIRE k 10 | eu 5 PERSIST k | us 20 SADD k b; PEXPIRE k 5 | 30 SMEMBERS k; TTL k | [a]; -1",
        "INCRBY k 7; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 INCR k | 30 GET k; TTL k | 8; -1",
        "SET k 7 PX 10; INCR k | eu 5 EXPIRE k 60 | us 20 INCR k; EXPIRE k 9 | 30 GET k; TTL k | 9; 60",
        "SET k v PX 10 | eu 5 EXPIRE k 60 | us 20 SET k 0 EX 9 NX | 30 GET k; DBSIZE | v; 1",
    ]);
}

#[test]
fn an_expiry_leaves_a_part_that_its_region_has_not_seen_whole() {
    check(&[
        "HINCRBY k n 1; DEL k | eu 1 HSET k name a | us 2 HSET k x b; PEXPIRE k 4 | eu 3 HSET k town c | 30 HKEYS k | [name town]",
        "PING | eu 1 HSET k name a | us 2 HSET k x b; PEXPIRE k 4 | eu 3 HSET k town c | 30 HKEYS k; HLEN k | [name town]; 2",
        "PING | eu 1 SADD k a | us 2 SADD k x; PEXPIRE k 4 | eu 3 SADD k b | 30 SMEMBERS k; SCARD k | [a b]; 2",
        "PING | eu 1 HINCRBY k n 1 | us 2 HSET k x b; PEXPIRE k 4 | 30 HGETALL k; TTL k | [n 1]; -1",
    ]);
}

#[test]
fn an_element_that_is_written_again_stays_in_a_key_that_another_region_has_extended() {
    check(&[
        "SADD k a b; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 SADD k a; PEXPIRE k 4 | 30 SMEMBERS k | [a b]",
        "SADD k a; PEXPIRE k 10 | eu 5 PERSIST k | us 20 SADD k a; PEXPIRE k 4 | us 26 SADD k a; PEXPIRE k 1 | 30 SCARD k; TTL k | 1; -1",
        "HSET k a 1 b 1; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 HSET k a 2; PEXPIRE k 4 | 30 HGETALL k | [a 2 b 1]",
        "SADD k a b; PEXPIRE k 10 | us 20 SADD k a; PEXPIRE k 4 | 30 EXISTS k | 0",
        "SADD k a b; PEXPIRE k 10 | us 20 SADD k a | 30 SMEMBERS k; TTL k | [a]; -1",
    ]);
}

#[test]
fn an_element_that_is_written_again_in_an_outage_is_kept_for_the_absent_region() {
    let (mut eu, mut us) = (Region::new(0), Region::new(1));
    eu.run(0, "SADD k a; PEXPIRE k 10");
    heal(&mut [&mut eu, &mut us]);
    let absent = us.known();
    eu.run(5, "PERSIST k");
    for window in 1..20 {
        us.run(window * 100, &format!("SADD k a {window}; PEXPIRE k 4"));
        us.reclaim_without(window * 100 + 50, window * 100 + 40, Some(absent.clone()));
        assert!(us.live_registers() <= 4, "window {window}");
    }
    heal(&mut [&mut eu, &mut us]);
    assert_eq!([eu.run(9_000, "SMEMBERS k"), us.run(9_000, "SMEMBERS k")], ["[a]"; 2]);
}

#[test]
fn keepttl_keeps_a_concurrent_change_of_the_expiry() {
    check(&[
        "SET k a | eu 1 EXPIRE k 60 | us 5 SET k b KEEPTTL | 30 GET k; TTL k | b; 60",
        "SET k a | us 1 SET k b KEEPTTL; SET k c KEEPTTL | eu 5 PEXPIRE k 10 | 30 EXISTS k | 0",
        "SET k a; EXPIRE k 90 | eu 1 EXPIRE k 9 | us 5 SET k b KEEPTTL | 30 GET k; TTL k | b; 9",
        "SET k a PX 20 | eu 1 PERSIST k | us 5 SET k b KEEPTTL | 30 GET k; TTL k | b; -1",
        "SET k a | eu 1 EXPIRE k 60; SET k b KEEPTTL | us 5 SET k c KEEPTTL | 30 GET k; TTL k | c; 60",
        "SET k a | eu 1 EXPIRE k 9 | us 5 SET k b KEEPTTL; EXPIRE k 60 | 30 TTL k | 60",
        "SET k a | eu 1 EXPIRE k 9 | us 5 SET k b; SET k c KEEPTTL | 30 TTL k | -1",
    ]);
}

#[test]
fn an_expiry_covers_more_generations_than_it_names() {
    let mut regions: Vec<_> = (0..20).map(Region::new).collect();
    for (region, ms) in regions.iter_mut().zip(0..) {
        region.run(ms, &format!("SADD k {ms}"));
    }
    heal(&mut Vec::from_iter(&mut regions));
    assert_eq!(regions[0].run(30, "PEXPIRE k 10; SCARD k; PEXPIRE k 20"), "1; 20; 1");
    assert_eq!([regions[0].run(50, "SCARD k"), regions[0].run(51, "SCARD k")], ["20", "0"]);
}

#[test]
fn a_native_write_to_an_expired_key_erases_nothing() {
    check(&[
        "INCRBY k 7; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 geo incr k 1 | 30 GET k | 8",
        "SET k 7 PX 10 | eu 5 EXPIRE k 60 | us 20 geo incr k 1 | 30 GET k | 8",
        "SET k 7; PEXPIRE k 10 | eu 5 PERSIST k | us 20 geo incr k 1 | 30 GET k | 8",
        "INCRBY k 7; PEXPIRE k 10 | eu 5 EXPIRE k 60 | us 20 geo put k 10 | 30 GET k | 10",
        "geo incr k 7 | eu 1 PEXPIRE k 10 | us 5 geo incr k 1 | 30 DBSIZE | 0",
        "INCRBY k 7; PEXPIRE k 10 | eu 5 geo incr k 1 | us 20 geo incr k 1 | 30 GET k; TTL k | 1; -1",
        "INCRBY k 7; PEXPIRE k 10 | us 20 geo put k 10 | 30 GET k; TTL k | 10; -1",
    ]);
}

#[test]
fn a_native_write_to_an_expired_key_of_generation_zero_erases_and_revives_nothing() {
    for (write, alone, merged) in [("geo incr k 1", "1", "8"), ("geo put k 10", "10", "10")] {
        for is_extended in [false, true] {
            let (mut eu, mut us) = (Region::new(0), Region::new(1));
            eu.write_old(0, "INCRBY k 7; PEXPIRE k 10");
            heal(&mut [&mut eu, &mut us]);
            eu.run(5, if is_extended { "EXPIRE k 60" } else { "PING" });
            us.run(20, write);
            assert_eq!(us.run(20, "GET k"), alone);
            for ms in [30, 2_000, 4_000] {
                heal(&mut [&mut eu, &mut us]);
                let expected = if is_extended { merged } else { alone };
                assert_eq!([eu.run(ms, "GET k"), us.run(ms, "GET k")], [expected; 2], "{write}");
                us.reclaim(ms, ms - 1);
            }
        }
    }
}

#[test]
fn a_string_with_an_expiry_is_one_register() {
    let mut eu = Region::new(0);
    eu.run(0, "SET k old EX 9; SETEX k 60 new");
    assert_eq!((eu.log.len(), eu.live_registers()), (2, 1));
    assert_eq!(eu.run(0, "GET k; STRLEN k; TTL k"), "new; 3; 60");
}

#[test]
fn a_new_window_has_no_writes_of_an_expired_one() {
    check(&[
        "PING | eu 1 INCRBY k 5; PEXPIRE k 10 | us 20 INCR k; EXPIRE k 60 | 30 GET k; TTL k | 1; 60",
        "INCR k; PEXPIRE k 10 | eu 5 INCRBY k 5 | us 20 INCR k; EXPIRE k 60 | 30 GET k | 1",
        "SET k 1 PX 10 | eu 5 INCRBY k 5 | us 20 SET k 1 EX 60; INCR k | 30 GET k; TTL k | 2; 60",
        "SET k 0 PX 10 NX | eu 5 INCRBY k 5 | us 20 SET k 0 EX 60 NX; INCR k | 30 GET k | 1",
        "SADD k a; PEXPIRE k 10 | eu 5 SADD k b | us 20 SADD k c; EXPIRE k 60 | 30 SMEMBERS k | [c]",
        "HSET k a 1; PEXPIRE k 10 | eu 5 HINCRBY k n 5 | us 20 HINCRBY k n 1 | 30 HGETALL k | [n 1]",
    ]);
}

#[test]
fn many_unreclaimed_windows_of_one_key_stay_apart() {
    let mut eu = Region::new(0);
    for window in 0..100 {
        assert_eq!(eu.run(window * 10, "INCR k; PEXPIRE k 5; INCR k"), "1; 1; 2");
    }
    assert_eq!(eu.run(992, "DEL k; INCR k; PEXPIRE k 5; GET k"), "1; 1; 1; 1");
    (2..5).for_each(|it| eu.reclaim(it * 1_000 + 500, it * 1_000));
    assert_eq!(eu.live_registers(), 0);
}

#[test]
fn opening_a_window_neither_cancels_a_block_nor_doubles_a_value() {
    check(&[
        "PING | eu 1 SET k 100 EX 86400 | us 5 SET k 0 PX 10 NX; INCR k | 9 GET k; TTL k | 101; 86400",
        "PING | eu 1 SET k 100 EX 86400 | us 5 SET k 0 PX 10 NX; INCR k | 30 GET k; TTL k | 100; 86400",
        "PING | eu 1 SET k 0 EX 60 NX; INCR k | us 5 SET k 0 EX 60 NX; INCR k | 30 GET k; TTL k | 2; 60",
        "PING | eu 1 SETEX k 60 21 | us 5 SETEX k 60 21 | 30 GET k | 21",
    ]);
}

#[test]
fn a_key_stays_only_if_a_region_wrote_it_without_an_expiry() {
    check(&[
        "SET k 7 PX 5 | eu 10 SET k 10 EX 9 | us 20 INCR k | 30 GET k; TTL k | 11; -1",
        "SET k 7 PX 5 | eu 10 SET k 10 | us 20 INCR k; EXPIRE k 9 | 30 GET k; TTL k | 11; -1",
        "PING | eu 1 SADD k a; PEXPIRE k 20 | us 5 SADD k b | 30 SMEMBERS k; TTL k | [b]; -1",
        "PING | eu 1 SADD k a; PEXPIRE k 20 | us 5 SADD k b; PEXPIRE k 20 | 30 DBSIZE | 0",
        "PING | eu 1 SET k 1; INCR k; PEXPIRE k 20 | us 5 SET k 1 PX 20 | 30 DBSIZE | 0",
        "SADD k a | eu 1 PEXPIRE k 20 | us 5 SADD k b | 30 DBSIZE | 0",
        "HSET k a 1; PEXPIRE k 20 | eu 1 DEL k; HSET k b 1 | us 5 HSET k c 1 | 30 HKEYS k | [b]",
    ]);
}

#[test]
fn an_expiry_covers_every_generation_that_its_region_shows() {
    for write in ["SADD k _", "HSET k _ v", "HINCRBY k _ 1", "INCR k"] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.run(0, &write.replace('_', "a"));
        us.run(5, &write.replace('_', "b"));
        heal(&mut [&mut eu, &mut us]);
        assert_eq!(eu.run(10, "PEXPIRE k 10; PEXPIRE k 50; PTTL k"), "1; 1; 50");
        assert_eq!([eu.run(60, "EXISTS k"), eu.run(61, "EXISTS k")], ["1", "0"], "{write}");
        eu.reclaim(2_000, 1_000);
        assert_eq!(eu.live_registers(), 0, "{write}");
    }
}

#[test]
fn a_key_that_is_created_again_and_again_takes_no_more_registers() {
    for cycle in [
        "INCR k; EXPIRE k 60; DEL k",
        "SADD k a; EXPIRE k 60; SREM k a",
        "HINCRBY k n 1; EXPIRE k 60; HDEL k n",
        "SET k 1 EX 60; INCR k",
        "SET k v; EXPIRE k 60",
        "SET k v KEEPTTL; EXPIRE k 60; SET k w KEEPTTL",
    ] {
        let mut eu = Region::new(0);
        let rows = |ms| {
            eu.run(ms, cycle);
            eu.replica.table().len()
        };
        let rows: Vec<_> = (0..50).map(rows).collect();
        assert_eq!(rows[5], rows[49], "{cycle}");
    }
}

#[test]
fn keys_of_generation_zero_keep_their_meaning_and_lose_no_extension() {
    for (create, add, query, expected) in [
        ("SADD k a", "SADD k b", "SMEMBERS k", "[a b]"),
        ("HSET k a 1", "HSET k b 2", "HGETALL k", "[a 1 b 2]"),
        ("INCRBY k 7", "INCR k", "GET k", "8"),
        ("SET k 7", "INCR k", "GET k", "8"),
    ] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.write_old(0, &format!("{create}; PEXPIRE k 5"));
        eu.write_old(10, &format!("RENEW k; {create}; PEXPIRE k 10"));
        heal(&mut [&mut eu, &mut us]);
        eu.run(15, "PEXPIRE k 85");
        us.run(30, &format!("{add}; PEXPIRE k 70"));
        heal(&mut [&mut eu, &mut us]);
        assert_eq!([eu.run(100, query), us.run(100, query)], [expected; 2]);
        assert_eq!(eu.run(101, "DBSIZE"), "0");
        (1..4).for_each(|it| eu.reclaim(it * 1_000 + 500, it * 1_000));
        assert_eq!(eu.live_registers(), 0, "{create}");
    }
}

#[test]
fn an_outage_retains_only_the_keys_from_before_it() {
    let mut eu = Region::new(0);
    eu.run(0, "INCR old; PEXPIRE old 50");
    let (absent, before) = (eu.known(), eu.live_registers());
    for ms in 10..40 {
        let writes = "INCR c#; SADD s# a; HSET h# a 1; HINCRBY h# n 1; SET v# 1 PX 9; INCR v#";
        let expiries = "PEXPIRE c# 9; PEXPIRE s# 9; PEXPIRE h# 9; SET z# 0 PX 9 NX; INCR old";
        let others =
            "SET e# v; PEXPIRE e# 9; INCR d#; EXPIRE d# 60; DEL d#; HINCRBY g# n 1; DEL g#";
        for commands in [writes, "geo incr n# 1", expiries, "PEXPIRE n# 9", others] {
            eu.run(ms, &commands.replace('#', &ms.to_string()));
        }
    }
    eu.reclaim_without(2_000, 1_000, Some(absent));
    assert_eq!(eu.live_registers(), before);
}

#[test]
fn hashes_and_sets_are_renamed_with_their_expiry() {
    for is_old in [false, true] {
        let mut eu = Region::new(0);
        let commands = "HSET h a 1; HSET h n 2; PEXPIRE h 60000; SADD s x y; SET old v";
        match is_old {
            true => eu.write_old(0, commands),
            false => drop(eu.run(0, &commands.replace("HSET h n", "HINCRBY h n"))),
        }
        assert_eq!(
            eu.run(0, "RENAME h old; HGETALL old; TTL old; EXISTS h"),
            "OK; [a 1 n 2]; 60; 0"
        );
        assert_eq!(eu.run(0, "RENAMENX s old; RENAME s s; RENAMENX s h"), "0; OK; 1");
        assert_eq!(eu.run(0, "SMEMBERS h; TTL h; RENAME s t"), "[x y]; -1; ERR no such key");
        assert_eq!(eu.run(0, "RENAME h old; SMEMBERS old; TTL old; DBSIZE"), "OK; [x y]; -1; 1");
    }
}

#[test]
fn renaming_a_large_set_gives_no_expiry_to_a_member_that_has_none() {
    let members: Vec<_> = (0..200).map(|it| format!("m{it}")).collect();
    let (mut eu, mut us) = (Region::new(0), Region::new(1));
    eu.run(0, &format!("SADD k {}; EXPIRE k 60", members.join(" ")));
    us.run(5, "SADD k z");
    heal(&mut [&mut eu, &mut us]);
    assert_eq!(eu.run(10, "RENAME k renamed; SCARD renamed"), "OK; 201");
    assert_eq!(eu.run(70_000, "SISMEMBER renamed z"), "1");
}

/// The reply of `DBSIZE`, and the number of batches that it took.
fn size(region: &mut Region, ms: u64) -> (usize, usize) {
    let batches = region.batches;
    (region.run(ms, "DBSIZE").parse().unwrap(), region.batches - batches)
}

fn expiring_strings(count: usize) -> String {
    Vec::from_iter((0..count).map(|it| format!("SET k{it} v EX 60"))).join(";")
}

#[test]
fn no_count_of_the_keys_scans_them() {
    let mut eu = Region::new(0);
    eu.run(0, &format!("SET a 1; INCR b; EXPIRE b 9; {}", expiring_strings(3_000)));
    assert_eq!(size(&mut eu, 0), (3_002, 1));
    eu.run(0, "DEL k0; SADD s m; PERSIST k1; HSET h f v");
    let sizes = [0, 10_000, 61_000, 10_000].map(|ms| size(&mut eu, ms));
    assert_eq!(sizes, [(3_003, 1), (3_002, 1), (4, 1), (3_002, 1)]);
    eu.run(10_000, &expiring_strings(17_000));
    let members = Vec::from_iter((0..500).map(|it| it.to_string())).join(" ");
    eu.run(10_000, &format!("SADD large {members}; EXPIRE large 5"));
    assert_eq!([10_000, 16_000].map(|ms| size(&mut eu, ms)), [(17_004, 1), (17_003, 1)]);
    assert_eq!(eu.replica.census().unwrap().unknown().count(), 0);
    eu.run(16_000, "FLUSHALL");
    eu.reclaim(99_000, 98_000);
    assert_eq!(eu.run(99_000, "MSET a 1 b 2; DBSIZE"), "OK; 2");
    assert_eq!([eu.run(99_000, "INCR c; DBSIZE"), eu.run(99_000, "DBSIZE")], ["1; 3", "3"]);
}

#[test]
#[expect(clippy::redundant_closure_for_method_calls, reason = "a path would fix the lifetime")]
fn a_replica_without_a_census_counts_in_steps_while_writes_go_on() {
    let mut eu = Region::new(0);
    eu.run(0, &format!("SET a 1; INCR b; EXPIRE b 9; {}", expiring_strings(3_000)));
    eu.replica = eu.replica.fork();
    assert!(eu.batch(0, |keys| keys.recent_key_counts()).0 <= 1_024);
    eu.run(0, "DEL k0 k999; PERSIST k998; SADD s m");
    assert_eq!([0; 2].map(|ms| eu.batch(ms, |keys| keys.continue_count())), [true, false]);
    assert_eq!(eu.batch(0, |keys| keys.recent_key_counts()), (3_001, 2_998));
    assert_eq!(size(&mut eu, 61_000), (3, 1));
    eu.replica = eu.replica.fork();
    assert_eq!([size(&mut eu, 0), size(&mut eu, 0)], [(3_001, 3), (3_001, 1)]);
}

#[test]
fn a_string_that_inherited_a_passed_deadline_stays_expired_when_its_key_is_created_again() {
    let (mut eu, mut us) = (Region::new(0), Region::new(1));
    us.run(0, "SET k a");
    heal(&mut [&mut eu, &mut us]);
    eu.run(1, "PEXPIRE k 10");
    us.run(5, "SET k b KEEPTTL");
    heal(&mut [&mut eu, &mut us]);
    assert_eq!(us.run(30, "EXISTS k; SADD k x; TYPE k; SMEMBERS k"), "0; 1; set; [x]");
}
