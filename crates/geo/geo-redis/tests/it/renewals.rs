//! While a region runs an earlier release, a write to an expired key renews it, and overrides no
//! concurrent write.

use crate::region::{Region, heal};

#[test]
fn renewing_an_expired_key_loses_no_concurrent_write() {
    // Each case: a key that expires at 5 ms; writes in `eu` at 10 ms, and at 16 ms; a write in `us`
    // at 20 ms; a query and its reply.
    for case in [
        "SET k old PX 5 | SET k new | PING | INCR k | GET k | new",
        "SET k old PX 5 | SET k new | PING | SADD k a | GET k; DBSIZE | new; 1",
        "SET k 7 PX 5 | SET k 10 | PING | INCR k | GET k | 11",
        "SET k 7 PX 5 | SET k 10 EX 9 | PING | INCR k | GET k; TTL k | 11; 9",
        "SET k 7 PX 5 | SET k 10 | PING | INCR k; EXPIRE k 9 | GET k; TTL k | 11; 9",
        "SET k 7 PX 5 | INCR k | PING | INCR k | GET k; DBSIZE; KEYS * | 2; 1; [k]",
        "SET k 7 PX 5 | SET k 10 PX 1 | INCR k | INCR k | GET k; TTL k | 2; -1",
        "SET k 7 PX 5 | PING | PING | SADD k a; SREM k a | EXISTS k; DBSIZE | 0; 0",
        "INCR k; PEXPIRE k 5 | SET k v EX 9 | PING | INCR k | GET k; TTL k | v; 9",
        "SADD k a b; PEXPIRE k 5 | SADD k a | PING | SADD k c | SMEMBERS k | [a c]",
        "SADD k a b; PEXPIRE k 5 | SADD k a | PING | SREM k c | SMISMEMBER k a b | [1 0]",
    ] {
        let words: Vec<_> = case.split(" | ").collect();
        let [before, first, second, at_us, query, expected] = words[..] else {
            panic!("{case}");
        };
        let (mut eu, mut us) = (Region::without_generations(0), Region::without_generations(1));
        eu.run(0, before);
        heal(&mut [&mut eu, &mut us]);
        eu.run(10, first);
        eu.run(16, second);
        us.run(20, at_us);
        for horizon_ms in [0, 12, 25] {
            eu.reclaim(30, horizon_ms);
            heal(&mut [&mut eu, &mut us]);
            let replies = [eu.run(30, query), us.run(30, query)];
            assert_eq!(replies, [expected; 2], "{case}");
        }
    }
}

#[test]
fn a_set_that_is_renewed_all_the_time_is_reclaimed_meanwhile() {
    let mut eu = Region::without_generations(0);
    eu.run(0, "SET k old PX 5");
    for ms in (10..1_000).step_by(10) {
        let replies = eu.run(ms, &format!("SADD k {ms}; PEXPIRE k 5; SMEMBERS k"));
        assert_eq!(replies, format!("1; 1; [{ms}]"));
        eu.reclaim(ms, ms - 9);
        assert!(eu.live_registers() <= 5, "at {ms}");
    }
    eu.reclaim(2_000, 1_500);
    assert_eq!(eu.live_registers(), 0);
}

#[test]
fn removing_from_an_expired_key_keeps_what_another_region_has_extended() {
    for (create, query, expected) in [
        ("SADD k a b", "SMEMBERS k", "[b]"),
        ("SET k v", "GET k", "v"),
        ("INCRBY k 7", "GET k", "7"),
    ] {
        let (mut eu, mut us) = (Region::without_generations(0), Region::without_generations(1));
        eu.run(0, &format!("{create}; PEXPIRE k 5"));
        heal(&mut [&mut eu, &mut us]);
        us.run(3, "EXPIRE k 900");
        assert_eq!(eu.run(10, "SREM k a; EXISTS k"), "0; 0");
        heal(&mut [&mut eu, &mut us]);
        assert_eq!([eu.run(20, query), us.run(20, query)], [expected; 2]);
    }
}

#[test]
fn a_region_that_catches_up_replaces_no_expired_key() {
    let (mut eu, mut us) = (Region::without_generations(0), Region::without_generations(1));
    eu.run(0, "SADD s a; INCRBY n 100; PEXPIRE s 5; PEXPIRE n 5");
    heal(&mut [&mut eu, &mut us]);
    eu.run(3, "EXPIRE s 900; EXPIRE n 900");
    us.is_catching_up = true;
    for command in ["SADD s b", "INCR n"] {
        let reply = us.run(10, command);
        assert!(reply.starts_with("LOADING"), "{reply}");
    }
    assert_eq!(us.run(10, "SADD new a; INCR newer"), "1; 1");
    heal(&mut [&mut eu, &mut us]);
    assert_eq!(us.run(20, "SADD s b; SMEMBERS s; INCR n"), "1; [a b]; 101");
}

#[test]
fn a_set_of_several_steps_is_reclaimed_whole_also_if_it_was_renewed() {
    let members: Vec<String> = (0..10_000).map(|it| it.to_string()).collect();
    for (then, left) in [("PING", 0), ("SADD k new", 1)] {
        let mut eu = Region::without_generations(0);
        eu.run(0, &format!("SADD k {}; PEXPIRE k 5", members.join(" ")));
        eu.run(10, then);
        eu.reclaim(2_000, 1_500);
        assert_eq!(eu.live_registers(), left, "{then}");
        assert_eq!(eu.run(2_000, "SCARD k"), left.to_string());
    }
}
