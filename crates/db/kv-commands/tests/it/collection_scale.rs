//! Large collections: the records that a command touches, and scans under concurrent writes.

use std::collections::BTreeSet;

use stdx::Prng;

use crate::server::Server;

const LARGE: u64 = 100_000;

/// A linear cost would be thousands of records. A change of score makes five passes over two trees.
const TOUCHED_MAX: usize = 40;

/// Adds the elements `m0`, `m1` and so on. `#` in `element` stands for the number.
fn filled(command: &str, element: &str, count: u64) -> Server {
    let mut server = Server::default();
    for start in (0..count).step_by(10_000) {
        let numbers = start..count.min(start + 10_000);
        let words: Vec<_> = numbers.map(|n| element.replace('#', &n.to_string())).collect();
        let reply = server.text(&format!("{command} k {}", words.join(" ")));
        assert!(reply.starts_with(':'), "{reply}");
    }
    server
}

fn assert_logarithmic(server: &mut Server, requests: &str) {
    assert!(server.storage.records.0.len() > 10 * TOUCHED_MAX);
    for request in requests.split('|') {
        let reply = server.text(request);
        assert!(!reply.starts_with('-') && reply != ":0" && reply != "$-1", "{request}: {reply}");
        let touched = server.storage.touched;
        assert!(touched <= TOUCHED_MAX, "{request} touched {touched} records");
    }
}

#[test]
fn one_element_of_a_large_list_costs_a_logarithm() {
    assert_logarithmic(
        &mut filled("RPUSH", "m#", LARGE),
        "LPUSH k x|RPUSH k x|LPOP k|RPOP k|LINDEX k 54321|LSET k 54321 x|LRANGE k 54321 54330\
        |LMOVE k k LEFT RIGHT|LMPOP 1 k RIGHT|LTRIM k 1 -2|LLEN k|LREM k 1 m9|LPOS k m10\
        |LINSERT k AFTER m10 x|SORT k BY nosort LIMIT 54321 2",
    );
}

#[test]
fn one_field_of_a_large_hash_costs_a_logarithm() {
    assert_logarithmic(
        &mut filled("HSET", "m# #", LARGE),
        "HSET k x 1|HGET k m54321|HINCRBY k m777 1|HEXISTS k m5|HDEL k m5|HLEN k|HRANDFIELD k\
        |HEXPIRE k 10 FIELDS 1 m6|HTTL k FIELDS 1 m6|HSCAN k 2000000000",
    );
}

#[test]
fn one_member_of_a_large_set_costs_a_logarithm() {
    assert_logarithmic(
        &mut filled("SADD", "m#", LARGE),
        "SADD k x|SISMEMBER k m54321|SREM k m5|SRANDMEMBER k|SMOVE k small m6|SADD small m7\
        |SINTERCARD 2 k small|SDIFF small k|SPOP k|SCARD k|SSCAN k 2000000000",
    );
}

#[test]
fn one_member_of_a_large_sorted_set_costs_a_logarithm() {
    assert_logarithmic(
        &mut filled("ZADD", "# m#", LARGE),
        "ZADD k 500.5 x|ZINCRBY k 50000 m7|ZSCORE k m54321|ZRANK k m54321|ZREM k m5|ZPOPMIN k\
        |ZPOPMAX k|ZCOUNT k 10 90000|ZRANGE k 54321 54330|ZRANGEBYSCORE k 0 inf LIMIT 54321 2\
        |ZREMRANGEBYRANK k 54321 54321|ZRANDMEMBER k|ZSCAN k 2000000000",
    );
}

#[test]
fn a_large_range_leaves_a_sorted_set_at_once_and_its_index_gradually() {
    let mut server = filled("ZADD", "# m#", 20_000);
    server.expect("ZREMRANGEBYSCORE k 10 (19990 => :19980");
    assert!(server.storage.touched < 19_980 / 10, "{}", server.storage.touched);
    server.expect(
        "ZSCORE k m500 => $-1
         ZRANK k m19990 => :10
         ZREM k m501 => :0
         ZADD k XX 1 m502 => :0
         ZADD k 503 m503 -1 m19000 => :2",
    );
    for _ in 0..100 {
        let page = server.text("ZSCAN k 0 COUNT 99999 MATCH m50*");
        assert_eq!(page, "*2 0 *2 m503 503");
        server.expect("ZMSCORE k m19000 m19001 => *2 -1 $-1\nZCARD k => :22");
        server.now_ms += 1;
    }
    assert!(server.storage.records.0.len() < 30, "{}", server.storage.records.0.len());
}

#[test]
fn a_capped_sorted_set_costs_the_same_after_many_removals() {
    let mut server = filled("ZADD", "# m#", 1_000);
    let records = server.storage.records.0.len();
    for n in 1_000..10_000 {
        server.expect(&format!("ZADD k {n} m{n} => :1\nZREMRANGEBYRANK k 0 -1001 => :1"));
        assert!(server.storage.touched <= TOUCHED_MAX);
    }
    assert!(server.storage.records.0.len() <= 2 * records);
}

#[test]
fn a_scan_returns_every_lasting_element_once_while_others_come_and_go() {
    let mut prng = Prng::from_seed(29);
    for (add, element, remove, scan) in [
        ("HSET", "m# 1", "HDEL", "HSCAN"),
        ("SADD", "m#", "SREM", "SSCAN"),
        ("ZADD", "# m#", "ZREM", "ZSCAN"),
    ] {
        let (mut server, mut cursor, mut seen) = (filled(add, element, 2_000), 0_u64, Vec::new());
        for step in 0.. {
            let reply = server.text(&format!("{scan} k {cursor} COUNT 7"));
            seen.extend(
                reply.split(' ').filter_map(|it| it.strip_prefix('m')?.parse::<u64>().ok()),
            );
            cursor = reply.split(' ').nth(1).unwrap().parse().unwrap();
            if cursor == 0 {
                assert!(step > 100);
                break;
            }
            // Even-numbered elements are never removed, though their scores and values change.
            for _ in 0..5 {
                let written = element.replace("m#", &format!("m{}", prng.below(4_000)));
                server.text(&format!("{add} k {}", written.replace('#', &step.to_string())));
                server.text(&format!("{remove} k m{}", 2 * prng.below(2_000) + 1));
            }
        }
        seen.retain(|n| n % 2 == 0 && *n < 2_000);
        assert_eq!((seen.len(), BTreeSet::from_iter(&seen).len()), (1_000, 1_000), "{scan}");
        server.expect(&format!("{scan} k 18446744073709551615 => *2 0 *0"));
    }
}
