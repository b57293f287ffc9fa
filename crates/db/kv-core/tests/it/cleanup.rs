//! [`Rules::BoundedCleanup`], and the earlier rules, which old log entries still follow.

use std::collections::BTreeSet;

use kv_core::batch::Rules;
use kv_core::collections::{Call, Op, Token, is_reserved, tokens};
use kv_core::machine::SWEEP_RECORDS_MIN;
use kv_core::shards::{Decision, PartStep};
use kv_core::{
    Command, Compare, Deadline, Expiry, Part, Put, Reply, SlotSet, Transaction, hash_slot,
};

use crate::calls::{Replica, call};

const BOTH: [Rules; 2] = [Rules::BoundedGrowth, Rules::BoundedCleanup];

/// Applies a command without advancing the time.
fn run(replica: &mut Replica, rules: Rules, line: &str) -> Reply {
    replica.apply_by(rules, 0, &call(line), true).unwrap()
}

fn tick(replica: &mut Replica, rules: Rules, after_ms: u64) {
    replica.apply_by(rules, after_ms, &Command::Tick, false);
}

pub(crate) fn words(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

fn pages(replica: &Replica) -> usize {
    replica.1.0.keys().filter(|key| is_reserved(key)).count()
}

pub(crate) fn bytes(replica: &Replica) -> usize {
    replica.1.0.values().map(|(_, value)| value.len()).sum()
}

pub(crate) fn bulks(reply: &Reply) -> Vec<Vec<u8>> {
    let Reply::Output(output) = reply else {
        return Vec::new();
    };
    let bulk = |token| match token {
        Token::Bulk(bytes) => Some(<[u8]>::to_vec(bytes)),
        _ => None,
    };
    tokens(output).filter_map(bulk).collect()
}

#[test]
fn a_restore_that_has_expired_leaves_the_next_collection_intact() {
    let survives = BOTH.map(|rules| {
        let mut replica = Replica::default();
        tick(&mut replica, rules, 1_000);
        let items = words(10_000, |nth| nth.to_string());
        run(&mut replica, rules, &format!("rpush source {items}"));
        let payload = &bulks(&run(&mut replica, rules, "dump source"))[0];
        let args = [&b"k"[..], b"1", payload, b"ABSTTL"];
        let restore = Command::Call(Call::new(Op::named("restore"), args, 0));
        replica.apply_by(rules, 0, &restore, false);
        let item = "x".repeat(2_000);
        run(&mut replica, rules, &format!("rpush k {item}"));
        (0..5).for_each(|_| tick(&mut replica, rules, 10));
        bulks(&run(&mut replica, rules, "lrange k 0 -1")) == [item.into_bytes()]
    });
    assert_eq!(survives, [false, true]);
}

#[test]
fn a_key_does_not_expire_between_prepare_and_commit() {
    let run = |rules, slots| {
        let (mut replica, key) = (Replica::default(), &b"stock"[..]);
        let mut apply = |after_ms, it| replica.apply_by(rules, after_ms, &it, true).unwrap();
        let part = |step| Command::Part(Box::new(Part { id: b"t", step }));
        let expiry = Expiry::Set(Deadline::After(10));
        apply(1, Command::Put(Put { expiry, ..Put::new(key, b"5") }));
        let transaction = Transaction {
            compares: vec![Compare::version(key, 1)],
            then: vec![Command::Increment { key, by: -1 }],
            ..Transaction::default()
        };
        let (decider, slot, keep_ms) = (0, hash_slot(key), 1);
        let hold = PartStep::Prepare { decider, slots, request: b"", part: transaction.into() };
        assert_eq!(apply(1, part(hold)), Reply::Integer(1));
        apply(500, Command::Tick);
        let decision = Decision::Then;
        let Reply::Transaction(done) =
            apply(500, part(PartStep::Finish { slot, decision, keep_ms }))
        else {
            panic!("it was prepared");
        };
        apply(100, Command::Tick);
        (done.replies[0].clone(), replica.1.0.contains_key(key))
    };
    let values = BOTH.map(|rules| run(rules, SlotSet::default()));
    assert_eq!(values[1], run(Rules::BoundedCleanup, SlotSet::all()));
    assert_eq!(values, [(Reply::Integer(-1), true), (Reply::Integer(4), false)]);
}

#[test]
fn an_entry_frees_a_bounded_number_of_pages() {
    let most = BOTH.map(|rules| {
        let (mut replica, mut most) = (Replica::default(), 0);
        let push = format!("rpush k {}", words(100, |nth| format!("{nth:1100}").replace(' ', "x")));
        (0..100).for_each(|_| drop(run(&mut replica, rules, &push)));
        let keys = vec![&b"k"[..]];
        replica.apply_by(rules, 0, &Command::Delete { keys }, false);
        for _ in 0..10 {
            let before = pages(&replica);
            tick(&mut replica, rules, 1_000);
            most = most.max(before - pages(&replica));
        }
        assert_eq!(pages(&replica), 0);
        most
    });
    let bound = SWEEP_RECORDS_MIN + 65;
    assert!(most[0] > bound && most[1] <= bound, "{most:?}");
}

#[test]
fn freeing_keeps_up_with_copying() {
    let (rules, mut replica) = (Rules::BoundedCleanup, Replica::default());
    let push = format!("rpush k {}", words(100, |_| "x".repeat(600)));
    (0..50).for_each(|_| drop(run(&mut replica, rules, &push)));
    let once = pages(&replica);
    for _ in 0..12 {
        replica.apply_by(rules, 100, &call("copy k other REPLACE"), false);
        assert!(pages(&replica) <= 5 * once);
    }
}

#[test]
fn an_entry_expires_a_bounded_number_of_fields() {
    let entries = BOTH.map(|rules| {
        let mut replica = Replica::default();
        let pairs = words(257, |nth| format!("f{nth} v"));
        let fields = words(256, |nth| format!("f{nth}"));
        for key in 0..40 {
            run(&mut replica, rules, &format!("hset {key} {pairs}"));
            run(&mut replica, rules, &format!("hpexpire {key} 5 FIELDS 256 {fields}"));
        }
        let mut entries = 0;
        while replica.1.0.values().any(|(meta, _)| meta.expires_ms != 0) {
            tick(&mut replica, rules, 10);
            entries += 1;
        }
        entries
    });
    assert_eq!(entries, [1, 3]);
}

#[test]
fn the_backlog_of_a_busy_sorted_set_stays_bounded() {
    let growth = BOTH.map(|rules| {
        let (mut replica, mut sizes) = (Replica::default(), Vec::new());
        run(&mut replica, rules, "zadd q inf last");
        for round in 0..12 {
            let members = words(300, |nth| format!("{nth} {round}:{nth:0500}"));
            run(&mut replica, rules, &format!("zadd q {members}"));
            run(&mut replica, rules, "zremrangebyrank q 0 299");
            tick(&mut replica, rules, 1);
            sizes.push(bytes(&replica));
        }
        assert_eq!(bulks(&run(&mut replica, rules, "zrange q 0 -1")), [b"last"]);
        sizes[11] / sizes[1]
    });
    assert!(growth[0] >= 4 && growth[1] <= 1, "{growth:?}");
}

#[test]
fn ascending_members_before_a_large_one_share_pages() {
    let counts = BOTH.map(|rules| {
        let mut replica = Replica::default();
        run(&mut replica, rules, &format!("zadd q inf {}", "x".repeat(2_000)));
        for nth in 0..1_000 {
            run(&mut replica, rules, &format!("zadd q {nth} m{nth}"));
        }
        assert_eq!(bulks(&run(&mut replica, rules, "zrange q 999 999")), [b"m999"]);
        pages(&replica)
    });
    assert!(counts[0] > 1_000 && counts[1] < 100, "{counts:?}");
}

#[test]
fn a_difference_with_many_small_inputs_is_computed() {
    let (rules, mut replica) = (Rules::BoundedCleanup, Replica::default());
    let members = words(5_000, |nth| format!("m{nth}"));
    run(&mut replica, rules, &format!("sadd all {members}"));
    let half = words(2_000, |nth| format!("m{}", nth + 3_000));
    run(&mut replica, rules, &format!("sadd half {half}"));
    // The other inputs do not exist.
    for nth in 0..20 {
        run(&mut replica, rules, &format!("sadd s{nth} m{nth} other"));
    }
    let line = format!("sdiff all {} half", words(2_000, |nth| format!("s{nth}")));
    let found = BTreeSet::from_iter(bulks(&run(&mut replica, rules, &line)));
    let expected = (20..3_000).map(|nth| format!("m{nth}").into_bytes());
    assert!(found == expected.collect());
    let refusal = run(&mut replica, Rules::BoundedGrowth, &line);
    assert!(format!("{refusal:?}").contains("split it"));
}
