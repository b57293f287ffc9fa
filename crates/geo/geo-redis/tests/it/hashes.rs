//! Hashes: the last writer wins for each field, and increments add up.

use crate::region::{Region, heal};

#[test]
fn concurrent_writes_to_a_hash_converge_as_documented() {
    // Common history; then in a partition first `eu`, later `us`; a query; its reply.
    for [before, at_eu, at_us, query, expected] in [
        ["PING", "HSET k a 1 b 1", "HSET k b 2 c 2", "HGETALL k", "[a 1 b 2 c 2]"],
        ["HSET k a 1", "HSET k a 2", "HDEL k a", "EXISTS k", "0"],
        ["PING", "HINCRBY k n 5", "HINCRBY k n -1", "HGET k n; TYPE k", "4; hash"],
        ["HSET k n 10", "HINCRBY k n 1", "HINCRBY k n 1", "HGET k n", "12"],
        ["HINCRBY k n 10", "HINCRBY k n 1", "HDEL k n", "HGET k n", "1"],
        ["HINCRBY k n 10", "HINCRBY k n 1", "HSET k n 100", "HGET k n", "101"],
        ["PING", "HSET k n text", "HINCRBY k n 1", "HGET k n", "text"],
        ["HSET k a 1; EXPIRE k 60", "HSET k b 2", "DEL k", "HGETALL k; TTL k", "[b 2]; 60"],
        ["PING", "SET k v", "HSET k a 1", "TYPE k; DBSIZE", "string; 1"],
        ["PING", "HSET k a 1", "SADD k a", "TYPE k; KEYS *; DEL k; TYPE k", "hash; [k]; 1; none"],
        [
            "HSET k a 1 n 5; PEXPIRE k 5",
            "HSET k b 1",
            "HINCRBY k n 1",
            "HGETALL k; TTL k",
            "[b 1 n 1]; -1",
        ],
    ] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.run(0, before);
        heal(&mut [&mut eu, &mut us]);
        eu.run(10, at_eu);
        us.run(20, at_us);
        heal(&mut [&mut eu, &mut us]);
        let replies = [eu.run(30, query), us.run(30, query)];
        assert_eq!(replies, [expected; 2], "{before} / {at_eu} / {at_us}");
    }
}

#[test]
fn a_large_hash_is_scanned_deleted_and_reclaimed_whole() {
    let pairs: Vec<_> = (0..5_000).map(|it| format!("{it:01000} v")).collect();
    let fill = format!("HSET k {}; HINCRBY k n 1", pairs.join(" "));
    for (then, left) in [("DEL k", 0), ("PEXPIRE k 1", 0), ("SET k v", 1)] {
        let mut eu = Region::new(0);
        assert_eq!(eu.run(0, &fill), "5000; 1");
        let (mut cursor, mut words) = ("0".to_owned(), 0);
        while words == 0 || cursor != "0" {
            let reply = eu.run(0, &format!("HSCAN k {cursor} COUNT 999"));
            words += reply.split(' ').count() - 1;
            cursor = reply[1..].split(' ').next().unwrap().to_owned();
        }
        assert_eq!(words, 2 * 5_001);
        eu.run(0, then);
        (1..12).for_each(|it| eu.reclaim(it * 1_000 + 1_000, it * 1_000));
        assert_eq!(eu.live_registers(), left, "{then}");
    }
}

/// In quadratic time, this exceeds the runner's limit.
#[test]
fn a_hash_of_pending_jobs_does_not_slow_down_with_its_removed_fields() {
    let mut eu = Region::new(0);
    eu.run(0, "HSET k 0 v");
    for (old, new) in (0..15_000).zip(1..) {
        let commands = format!("HSET k {new} v; HGET k {old}; HDEL k {old}");
        assert_eq!(eu.run(0, &commands), "1; v; 1");
    }
    assert_eq!(eu.run(0, "HKEYS k"), "[15000]");
}

/// In quadratic time, this exceeds the runner's limit.
#[test]
fn a_hash_with_an_expiry_does_not_slow_down_with_its_removed_fields() {
    let mut eu = Region::new(0);
    eu.run(0, "HSET k 0 v");
    for (old, new) in (0..8_000).zip(1..) {
        assert_eq!(eu.run(0, &format!("HSET k {new} v; HDEL k {old}; EXPIRE k 9")), "1; 1; 1");
    }
    assert_eq!(eu.run(0, "TTL k; HDEL k 8000; HSET k 1 v; TTL k"), "9; 1; 1; -1");
}

/// In a time that grows with the large collection, this exceeds the runner's limit.
#[test]
fn sizes_and_intersections_do_not_read_a_large_collection() {
    let mut eu = Region::new(0);
    let names: Vec<_> = (0..50_000).map(|it| it.to_string()).collect();
    eu.run(0, &format!("SADD s {}; HSET h {} v; SADD few 7 x", names.join(" "), names.join(" v ")));
    for count in 50_001..60_000 {
        let commands =
            format!("SADD s {count}; HINCRBY h {count} 1; SCARD s; HLEN h; SINTER s few");
        assert_eq!(eu.run(0, &commands), format!("1; 1; {count}; {count}; [7]"));
    }
}
