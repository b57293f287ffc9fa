//! The stated outcomes of concurrent writes, expiry, reclamation and changes of users.

use accounts::rules::User;
use geo_redis::{Login, Proof, UserError, Users, catalogue};

use crate::region::{Region, heal};

#[test]
fn concurrent_writes_converge_as_documented() {
    // Common history; then in a partition first `eu`, later `us`; a query; its reply.
    for [before, at_eu, at_us, query, expected] in [
        ["PING", "SET k a", "SET k b", "GET k", "b"],
        ["PING", "SET k a", "DEL k", "GET k", "nil"],
        ["PING", "SET k a EX 9", "DEL k; INCR k", "TTL k", "-1"],
        ["PING", "INCRBY k 5", "DECR k", "GET k", "4"],
        ["SET k 10", "INCR k", "INCR k", "GET k", "12"],
        ["INCRBY k 10", "INCR k", "DEL k", "GET k", "1"],
        ["INCRBY k 10", "DEL k", "INCR k", "GET k", "1"],
        ["INCRBY k 10", "SET k 100", "INCR k", "GET k", "101"],
        ["INCRBY k 10", "INCR k; DEL k", "DEL k", "EXISTS k", "0"],
        ["PING", "SET k text", "INCR k", "GET k", "text"],
        ["SADD k a", "SADD k b", "SREM k a", "SMEMBERS k", "[b]"],
        ["SADD k a", "SADD k b", "DEL k", "SMEMBERS k", "[b]"],
        ["SADD k a", "SREM k a", "SADD k a", "SMEMBERS k", "[a]"],
        ["PING", "SET k v", "SADD k a", "TYPE k; DBSIZE", "string; 1"],
        ["PING", "INCR k", "SADD k a", "GET k; KEYS *", "1; [k]"],
        ["PING", "SET k v", "SADD k a", "DEL k; TYPE k", "1; none"],
        ["SET k a", "EXPIRE k 100", "SET k b", "TTL k", "-1"],
        ["SET k a", "SET k b", "EXPIRE k 100", "TTL k; GET k", "-1; b"],
        ["SET k a EX 50", "PERSIST k", "EXPIRE k 100", "TTL k", "-1"],
        ["SET k a EX 50", "SET k b", "EXPIRE k 3", "TTL k", "-1"],
        ["SET k a", "EXPIRE k 100", "EXPIRE k 3; EXPIRE k 4", "TTL k", "100"],
        ["SET k a", "EXPIRE k 100", "EXPIRE k 3", "EXPIRE k 7; TTL k", "1; 7"],
        ["SET k a", "SET k b EX 100", "EXPIRE k 3", "TTL k", "100"],
        ["SET k a EX 50", "PERSIST k", "SET k b EX 3", "TTL k", "3"],
        ["INCR k; EXPIRE k 60", "INCR k", "DEL k", "GET k; TTL k", "1; 60"],
        ["INCR k; EXPIRE k 60", "DEL k", "INCR k", "GET k; TTL k", "1; 60"],
        ["PING", "INCR k; EXPIRE k 60", "DEL k", "GET k; TTL k", "1; 60"],
        ["SADD k a; EXPIRE k 60", "SADD k b", "DEL k", "SMEMBERS k; TTL k", "[b]; 60"],
        ["INCR k; EXPIRE k 60", "DEL k", "PING", "INCR k; TTL k", "1; -1"],
        ["INCR k", "EXPIRE k 100", "INCR k", "TTL k; GET k", "100; 2"],
        ["INCR k; PEXPIRE k 5", "INCR k", "INCR k", "GET k; TTL k", "2; -1"],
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

/// Runs the rows of the manual's tables whose first heading is "Both have", at the stated seconds.
#[test]
fn the_examples_of_the_manual_have_their_results() {
    let manual = include_str!("../../../../../docs/geo/geo-redis.md");
    let tables = manual.split("\n\n").filter(|it| it.starts_with("| Both have |"));
    let rows: Vec<_> = tables.flat_map(|table| table.lines().skip(2)).collect();
    assert!(rows.len() > 25);
    for row in rows {
        let cells = row.split('|').skip(1).take(5).map(|cell| {
            let quoted: Vec<_> = cell.split('`').skip(1).step_by(2).collect();
            if quoted.is_empty() { "PING".to_owned() } else { quoted.join("; ") }
        });
        let [before, at_eu, at_us, query, expected] = &cells.collect::<Vec<_>>()[..] else {
            panic!("{row}");
        };
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.run(0, before);
        heal(&mut [&mut eu, &mut us]);
        eu.run(10_000, at_eu);
        us.run(20_000, at_us);
        heal(&mut [&mut eu, &mut us]);
        assert_eq!([&eu.run(30_000, query), &us.run(30_000, query)], [expected; 2], "{row}");
    }
}

#[test]
fn popping_empties_a_set_of_any_size_and_leaves_a_concurrent_member() {
    for size in [1, 100, 1_000] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        let mut members: Vec<_> = (0..size).map(|it| it.to_string()).collect();
        eu.run(0, &format!("SADD tag {}", members.join(" ")));
        heal(&mut [&mut eu, &mut us]);
        eu.run(5, "SADD tag late");
        let mut popped = vec![us.run(10, "SPOP tag")];
        for _ in 0..size / 30 + 1 {
            let reply = us.run(10, "SPOP tag 30").replace(['[', ']'], "");
            popped.extend(reply.split_whitespace().map(str::to_owned));
        }
        popped.sort_unstable();
        members.sort_unstable();
        assert_eq!(popped, members);
        heal(&mut [&mut eu, &mut us]);
        assert_eq!(eu.run(20, "SPOP tag 0; SPOP tag 5; SPOP tag"), "[]; [late]; nil");
    }
}

#[test]
fn a_stored_union_replaces_its_target_which_may_be_a_source() {
    let mut eu = Region::new(0);
    eu.run(0, "SADD a 1 2; SADD b 2 3; EXPIRE a 60; SET text v");
    assert_eq!(eu.run(0, "SUNIONSTORE a a b; SMEMBERS a; TTL a"), "3; [1 2 3]; -1");
    assert!(eu.run(0, "SUNIONSTORE a text").starts_with("WRONGTYPE"));
    assert_eq!(eu.run(0, "SUNIONSTORE text b; TYPE text"), "2; set");
    assert_eq!(eu.run(0, "SUNIONSTORE a missing; EXISTS a"), "0; 0");
}

#[test]
fn keys_of_every_type_expire_and_are_reclaimed_entirely() {
    let mut eu = Region::new(0);
    eu.run(0, "SET v 1 PX 100; INCR c; PEXPIRE c 100; SADD s a b; PEXPIRE s 100");
    eu.run(0, "INCR d; DEL d; SET kept 1 EX 100");
    assert_eq!(eu.run(100, "DBSIZE; PTTL s"), "4; 0");
    let gone = eu.run(101, "DBSIZE; KEYS *; GET v; GET c; SCARD s; TTL s; PERSIST v");
    assert_eq!(gone, "1; [kept]; nil; nil; 0; -2; 0");
    eu.reclaim(1_000, 500);
    eu.reclaim(2_000, 1_500);
    assert_eq!(eu.live_registers(), 1, "the value of `kept`");
    assert_eq!(eu.run(2_000, "INCR c; SADD s a; TTL c"), "1; 1; -1");
}

#[test]
fn reclaiming_loses_no_concurrent_write() {
    let (mut eu, mut us) = (Region::new(0), Region::new(1));
    us.run(0, "SET v old PX 100; SADD s a b; PEXPIRE s 100; INCRBY c 7; DEL c");
    heal(&mut [&mut eu, &mut us]);
    us.run(900, "SET v new; SADD s a; INCR c");
    eu.reclaim(1_000, 500);
    heal(&mut [&mut eu, &mut us]);
    for region in [&mut eu, &mut us] {
        assert_eq!(region.run(2_000, "GET v; SMEMBERS s; GET c"), "new; [a]; 1");
    }
}

#[test]
fn the_longest_time_to_live_outlasts_the_reclaimer_and_leaves_no_record() {
    for (longest, ttl) in [("PERSIST k", "-1"), ("EXPIRE k 100", "90")] {
        let (mut eu, mut us) = (Region::new(0), Region::new(1));
        eu.run(0, "SET k v EX 50");
        heal(&mut [&mut eu, &mut us]);
        eu.run(10, longest);
        us.run(20, "EXPIRE k 3");
        heal(&mut [&mut eu, &mut us]);
        us.reclaim(10_000, 9_000);
        heal(&mut [&mut eu, &mut us]);
        assert_eq!(eu.run(10_000, "GET k; TTL k"), format!("v; {ttl}"));
        assert_eq!(eu.live_registers(), 3, "the value, and the claims of both regions");
        eu.run(10_000, "DEL k");
        eu.reclaim(12_000, 11_000);
        assert_eq!(eu.live_registers(), 0);
    }
}

#[test]
fn a_late_reset_of_a_reclaimed_counter_does_not_touch_its_successor() {
    let (mut eu, mut restored) = (Region::new(0), Region::new(1));
    eu.run(0, "INCRBY c 100; PEXPIRE c 100");
    heal(&mut [&mut eu, &mut restored]);
    eu.reclaim(1_000, 500);
    eu.reclaim(2_000, 1_500);
    assert_eq!(eu.live_registers(), 0);
    eu.run(3_000, "INCR c");
    restored.run(4_000, "INCR c");
    heal(&mut [&mut eu, &mut restored]);
    assert_eq!([eu.run(5_000, "GET c"), restored.run(5_000, "GET c")], ["2"; 2]);
}

#[test]
fn large_deletions_span_batches_and_reply_once() {
    let mut eu = Region::new(0);
    let members: Vec<String> = (0..200).map(|it| format!("{it:060000}")).collect();
    let fill = format!("SADD s {}", members.join(" "));
    for (command, reply) in [("DEL a s b", "3"), ("MSET a 1 s 2", "OK"), ("FLUSHALL", "OK")] {
        eu.run(0, &format!("DEL s; MSET a 1 b 2; {fill}"));
        assert_eq!(eu.run(0, command), reply);
        assert_eq!(eu.replica.table().live(geo_core::Space::Member), 0);
    }
    let pairs: Vec<String> = (0..25_000).map(|it| format!("k{it} v")).collect();
    let replies = eu.run(0, &format!("MSET {}; DBSIZE; FLUSHDB; DBSIZE", pairs.join(" ")));
    assert_eq!(replies, "OK; 25000; OK; 0");
}

#[test]
fn a_scan_finds_every_key_once_even_if_it_changes_its_type() {
    let mut eu = Region::new(0);
    eu.run(0, "SADD a 1 2; SADD b 1; INCR c; INCR d; SET e 1; INCR e; SET f v; SET x v; DEL x");
    let (mut cursor, mut found) = ("0".to_owned(), Vec::new());
    loop {
        let reply = eu.run(0, &format!("SCAN {cursor} COUNT 1")).replace(['[', ']'], "");
        let mut words = reply.split_whitespace().map(str::to_owned);
        cursor = words.next().unwrap();
        found.extend(words);
        if found == ["a"] {
            eu.run(0, "SET b v; SET d v");
        }
        if cursor == "0" {
            break;
        }
    }
    found.sort_unstable();
    assert_eq!(found, ["a", "b", "c", "d", "e", "f"]);
    assert!(eu.run(0, "SCAN 17").starts_with("ERR invalid cursor"));
}

fn put(region: &mut Region, ms: u64, name: &str, rules: &str) -> Result<(), UserError> {
    let user = User::parse(catalogue(), rules.as_bytes());
    let random = (ms + 1).to_le_bytes();
    region.batch(ms, |keys| Users::read(keys.view()).put(keys, name.as_bytes(), &user, random))
}

fn admitted(region: &mut Region, name: &str) -> Option<String> {
    let login = Login { name: name.as_bytes().into(), proof: Proof::TrustedCertificate };
    let account = region.batch(0, |keys| Users::read(keys.view()).admit(&login));
    account.map(|it| String::from_utf8_lossy(&it.name).into_owned())
}

#[test]
fn a_certificate_whose_name_is_no_user_admits_no_remote_client() {
    let mut eu = Region::new(0);
    let is_admitted = |region: &mut Region, name: &str| {
        let login = Login { name: name.as_bytes().into(), proof: Proof::Certificate };
        region.batch(0, |keys| Users::read(keys.view()).admit(&login)).is_some()
    };
    assert!(!is_admitted(&mut eu, "bob"));
    put(&mut eu, 0, "bob", "on +get").unwrap();
    assert!(is_admitted(&mut eu, "bob") && !is_admitted(&mut eu, "eve"));
}

#[test]
fn a_removed_user_stays_removed_until_it_is_created_again() {
    let (mut eu, mut us) = (Region::new(0), Region::new(1));
    assert_eq!(admitted(&mut eu, "bob").as_deref(), Some("default"));
    put(&mut eu, 0, "bob", "on +get").unwrap();
    heal(&mut [&mut eu, &mut us]);
    let removed = eu.batch(10, |keys| Users::read(keys.view()).remove(keys, &[b"bob", b"x"]));
    assert_eq!(removed, Ok(1));
    put(&mut us, 20, "bob", "on +@all").unwrap();
    assert_eq!(admitted(&mut us, "bob").as_deref(), Some("bob"));
    heal(&mut [&mut eu, &mut us]);
    assert_eq!([admitted(&mut eu, "bob"), admitted(&mut us, "bob")], [None, None]);
    put(&mut us, 30, "bob", "on +get").unwrap();
    heal(&mut [&mut eu, &mut us]);
    assert_eq!(admitted(&mut eu, "bob").as_deref(), Some("bob"));

    assert_eq!(put(&mut eu, 40, "default", "off"), Err(UserError::NoAdministrator));
    put(&mut eu, 50, "ann", "on nopass +@all").unwrap();
    put(&mut eu, 60, "default", "off").unwrap();
    assert_eq!(admitted(&mut eu, "unknown"), None);
}

#[test]
fn a_deletion_that_fills_a_batch_before_it_reaches_a_set_ends() {
    let mut eu = Region::new(0);
    let keys: Vec<_> = (0..2_200).map(|key| format!("{key:01000}")).collect();
    let commands = format!("SADD tags a; DEL {} tags; EXISTS tags", keys.join(" "));
    assert_eq!(eu.run(0, &commands), "1; 1; 0");
}
