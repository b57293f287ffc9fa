//! Collection commands where the oldest supported Redis is no reference: newer commands, time,
//! randomness and limits.

use std::collections::{BTreeMap, BTreeSet};

use kv_core::collections::Op;
use kv_core::opcode::Effect;

use crate::server::Server;

fn events(server: &Server) -> Vec<&str> {
    let events = server.storage.events.iter();
    events.map(|(name, _)| name.as_str()).collect()
}

#[test]
fn fields_expire_and_take_the_key_with_them() {
    let mut server = Server::default();
    server.expect(
        "HSET h a 1 b 2 c 3 => :3
         HEXPIRE h 10 FIELDS 2 a absent => *2 :1 :-2
         HPEXPIREAT h 1700000020500 FIELDS 2 b c => *2 :1 :1
         HTTL h FIELDS 3 a b absent => *3 :10 :21 :-2
         HPEXPIRETIME h FIELDS 1 a => *1 :1700000010000
         HEXPIRETIME h FIELDS 1 b => *1 :1700000021
         HINCRBY h a 1 => :2
         HINCRBYFLOAT h a 0.5 => 2.5",
    );
    server.idle_ms = 3_000;
    server.expect("HTTL h FIELDS 2 a absent => *2 :7 :-2");
    server.idle_ms = 0;
    server.now_ms += 9_999;
    server.expect("HPTTL h FIELDS 1 a => *1 :1");
    server.now_ms += 1;
    server.expect("HGETALL h => *4 b 2 c 3");
    assert_eq!(events(&server), ["hexpired"]);
    server.now_ms += 10_500;
    server.expect("HLEN h => :0");
    assert_eq!(events(&server), ["hexpired", "del"]);
    assert_eq!(server.storage.records.0.len(), 0);
}

#[test]
fn deadlines_of_fields_follow_their_conditions() {
    Server::default().expect(
        "HEXPIRE h 10 FIELDS 1 a => *1 :-2
         HSET h a 1 b 2 => :2
         HEXPIRE h 10 XX FIELDS 1 a => *1 :0
         HEXPIRE h 10 GT FIELDS 1 a => *1 :0
         HEXPIRE h 10 LT FIELDS 1 a => *1 :1
         HEXPIRE h 20 NX FIELDS 2 a b => *2 :0 :1
         HEXPIRE h 15 FIELDS 2 a b GT => *2 :1 :0
         HPERSIST h FIELDS 3 b b c => *3 :1 :-1 :-2
         HSET h a 3 => :0
         HTTL h FIELDS 1 a => *1 :-1
         HSETEX h FNX EX 5 FIELDS 2 a 4 c 4 => :0
         HSETEX h FXX PX 5000 FIELDS 1 a 4 => :1
         HSETEX h KEEPTTL FIELDS 2 a 5 c 5 => :1
         HTTL h FIELDS 2 a c => *2 :5 :-1
         HGETEX h PERSIST FIELDS 2 a x => *2 5 $-1
         HGETEX h EX 7 FIELDS 1 c => *1 5
         HTTL h FIELDS 2 a c => *2 :-1 :7
         HSCAN h 0 NOVALUES => *2 0 *3 a b c
         HGETDEL h FIELDS 2 c c => *2 5 $-1
         HEXPIREAT h 1 FIELDS 2 a b => *2 :2 :2
         EXISTS h => :0
         HSETEX h FXX FIELDS 1 a 1 => :0
         HSETEX h EX 0 FIELDS 1 a 1 => :1
         EXISTS h => :0",
    );
}

#[test]
fn invalid_deadlines_of_fields_change_nothing() {
    Server::default().expect(
        "HSET h a 1 => :1
         HEXPIRE h -1 FIELDS 1 a => -ERR invalid expire time, must be >= 0
         HPEXPIREAT h 70368744177664 FIELDS 1 a => -ERR invalid expire time in 'hpexpireat' command
         HEXPIRE h 9223372036854775807 FIELDS 1 a => -ERR invalid expire time in 'hexpire' command
         HEXPIRE h 1 FIELDS 9223372036854775807 a => -ERR wrong number of arguments
         HEXPIRE h 1 FIELDS 1 a b => -ERR unknown argument: b
         HEXPIRE h 1 NX XX FIELDS 1 a => -ERR Multiple condition flags specified
         HGETEX h FIELDS 0 a => -ERR invalid number of fields
         HSETEX h FIELDS 1 a 2 EX => -ERR missing expire time
         HTTL h FIELDS 2 a => -ERR The `numfields` parameter must match the number of arguments
         HTTL h FIELDS 1 a => *1 :-1
         HGET h a => 1",
    );
}

#[test]
fn fields_that_are_due_are_hidden_before_they_are_removed() {
    const DUE: usize = 2_000;
    let mut server = Server::default();
    let pairs: Vec<_> = (0..DUE).map(|n| format!("due{n} x")).collect();
    server.expect(&format!("HSETEX h PX 5 FIELDS {DUE} {} => :1", pairs.join(" ")));
    server.expect("HSET h a 1 b 1 c 1 => :3");
    server.now_ms += 5;
    let names = |reply: String| -> BTreeSet<String> {
        let names = reply.split(' ').filter(|it| it.starts_with(char::is_alphabetic));
        names.map(str::to_owned).collect()
    };
    for request in
        ["HKEYS h", "HRANDFIELD h -60", "HRANDFIELD h 5", "HSCAN h 0 COUNT 9999 NOVALUES"]
    {
        assert_eq!(names(server.text(request)), names("a b c".into()), "{request}");
    }
    server.expect(
        "HLEN h => :3
         HMGET h due998 a => *2 $-1 1
         HEXISTS h due998 => :0
         HDEL h due998 => :0
         HTTL h FIELDS 1 due998 => *1 :-2
         HINCRBY h due999 1 => :1
         HTTL h FIELDS 1 due999 => *1 :-1",
    );
    assert!(server.storage.records.0.len() > 20, "the fields are still stored");
    server.expect(
        "COPY h copy => :1
         HDEL copy a b c due999 => :4
         EXISTS copy => :0",
    );
    for _ in 0..20 {
        server.now_ms += 1;
        server.expect("HLEN h => :4");
    }
    assert!(server.storage.records.0.len() < 6, "the fields are freed");
}

#[test]
fn ranks_and_scores_have_the_forms_of_redis_7_2() {
    Server::default().expect(
        "ZADD z 0.1 a 5e18 b -0 c 1e-7 d => :4
         ZRANGE z 0 -1 WITHSCORES => *8 c 0 d 1e-7 a 0.1 b 5e+18
         ZSCAN z 0 MATCH b => *2 0 *2 b 5e+18
         ZRANK z a WITHSCORE => *2 :2 0.1
         ZREVRANK z a WITHSCORE => *2 :1 0.1
         ZRANK z x WITHSCORE => *-1
         ZRANK z a x => -ERR syntax error
         ZADD ascending 1 a 2 b 3 c 4 d => :4
         ZRANGE ascending (b [c BYLEX => *1 c",
    );
}

#[test]
fn random_elements_are_uniform_and_distinct() {
    let mut server = Server::default();
    let members: Vec<_> = (0..200).map(|n| format!("m{n}")).collect();
    server.expect(&format!("SADD s {} => :200", members.join(" ")));
    for (request, repeats) in [("SRANDMEMBER s -40000", 1), ("SRANDMEMBER s 100", 400)] {
        let mut counts = BTreeMap::new();
        for _ in 0..repeats {
            let reply = server.text(request);
            let chosen: Vec<_> = reply.split(' ').skip(1).map(str::to_owned).collect();
            assert!(repeats == 1 || BTreeSet::from_iter(&chosen).len() == 100);
            chosen.into_iter().for_each(|it| *counts.entry(it).or_insert(0) += 1);
        }
        // The mean is 200, and these bounds are over eight standard deviations from it.
        assert_eq!(counts.len(), 200);
        assert!(counts.values().all(|it| (80..340).contains(it)), "{counts:?}");
    }
    let mut popped = BTreeSet::new();
    for request in ["SPOP s", "SPOP s 120", "SPOP s 1", "SPOP s 77", "SPOP s"] {
        let reply = server.text(request);
        for member in reply.split(' ').filter(|it| it.starts_with('m')) {
            assert!(popped.insert(member.to_owned()), "{member} was popped twice");
        }
    }
    assert_eq!(popped, BTreeSet::from_iter(members));
    server.expect("EXISTS s => :0");
}

#[test]
fn huge_counts_are_refused_and_change_nothing() {
    let mut server = Server::default();
    let members: Vec<_> = (0..3_000).map(|n| n.to_string()).collect();
    server.expect(&format!("SADD s {} => :3000", members.join(" ")));
    server.expect("HSET h a 1 => :1\nZADD z 1 a => :1\nSET target x => +OK");
    let large = "x".repeat(12 << 20);
    for length in 1..=3 {
        server.expect(&format!("RPUSH l {large} => :{length}"));
    }
    let long = "a".repeat(1 << 20);
    server.expect(&format!("SADD long {long} => :1"));
    let scan = format!("SSCAN long 0 MATCH *{}b", &long[1 << 19..]);
    let before = server.storage.records.clone();
    let union = format!("SUNIONSTORE target{}", " s".repeat(2_000));
    let sort = format!("SORT l ALPHA STORE target{}", " GET #".repeat(10));
    for (request, refusal) in [
        ("SRANDMEMBER s -9223372036854775807", "at most 1,048,576"),
        ("HRANDFIELD h -1048577 WITHVALUES", "at most 1,048,576"),
        ("ZRANDMEMBER z -9223372036854775808", "out of range"),
        ("LMPOP 9223372036854775807 l LEFT", "syntax error"),
        ("ZUNIONSTORE target 9223372036854775807 z", "syntax error"),
        (&union, "4,194,304 elements"),
        (&sort, "256 MiB"),
        (&scan, "shorter pattern"),
    ] {
        let reply = server.text(request);
        assert!(reply.starts_with("-ERR") && reply.contains(refusal), "{reply:.200}");
    }
    assert!(server.storage.records == before);
}

#[test]
fn whatever_drains_a_collection_is_admitted_on_a_full_disk() {
    let names = "lpop rpop lmpop lmove rpoplpush lrem ltrim spop srem smove zpopmin zpopmax zmpop \
        zrem zremrangebyrank zremrangebyscore zremrangebylex hdel hgetdel";
    for name in names.split(' ') {
        assert_eq!(Op::named(name).effect, Effect::Frees, "{name}");
    }
}

#[test]
fn keys_are_found_whatever_the_case_of_the_command() {
    for (request, keys) in [
        ("SORT a LIMIT 0 1 GET store STORE b ALPHA", "a b"),
        ("sort a store b store c", "a c"),
        ("SORT_RO a STORE b", "a"),
        ("ZUNIONSTORE a 2 b c WEIGHTS 1 2", "a b c"),
        ("LMPOP 2 a b LEFT", "a b"),
    ] {
        let words: Vec<_> = request.split(' ').map(str::as_bytes).collect();
        let found = crate::with_request(&words, |spec, request| {
            spec.keys_of(request).collect::<Vec<_>>().join(&b' ')
        });
        assert_eq!(found, keys.as_bytes(), "{request}");
    }
}
