//! Runs of writes to one collection, against the same commands applied one by one.

use core::ops::Range;

use bytes::{Bytes, BytesMut};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::Op;
use kv_core::opcode::Effect;
use kv_core::shards::{Shift, ShiftStep};
use kv_core::{
    Change, Command, EventFilter, Recorded, Recording, Reply, ReplyError, Stamp, hash_slot,
};
use stdx::Prng;

use crate::calls::{Replica, call, filled, random_line};

/// Applies an entry. Returns its replies and changes, and the most commands in one run.
fn apply(replica: &mut Replica, lines: &[String], uses_runs: bool) -> ((Vec<Reply>, Bytes), usize) {
    let (machine, mut changes) = (&mut replica.0, Recording::default());
    changes.select_events(EventFilter::parse(b"KEAn").unwrap());
    let mut table = Recorded { table: &mut replica.1, changes: &mut changes };
    let mut entry = BytesMut::new();
    let stamp = Stamp { now_ms: machine.now_ms() + 1, calendar_ahead_ms: None };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
    machine.apply_entry(&mut table, &entry, None).unwrap();
    let commands: Vec<_> = lines.iter().map(|line| call(line)).collect();
    let (mut replies, mut longest) = (Vec::new(), 0);
    while let rest @ [first, ..] = &commands[replies.len()..] {
        let (before, run) = (replies.len(), if uses_runs { rest } else { &[] });
        let Ok(count) = machine.execute_run(&mut table, run, Some(&mut replies));
        assert_eq!(replies.len(), before + count);
        if count == 0 {
            replies.extend(machine.execute(&mut table, first, true));
        }
        longest = longest.max(count);
    }
    ((replies, changes.take()), longest)
}

fn assert_same(replicas: &mut [Replica; 2], lines: &[String]) -> usize {
    let (expected, _) = apply(&mut replicas[0], lines, false);
    let (found, longest) = apply(&mut replicas[1], lines, true);
    assert_eq!(found, expected, "{lines:?}");
    assert!(replicas[0] == replicas[1], "{lines:?}");
    longest
}

/// Commands that mostly succeed, by key. The first adds and the second removes; `#` is a number.
const COMMON: [(&str, &str); 6] = [
    ("h", "hset h m# #|hdel h m# m# m#|hincrby h m# 1|hpexpire h 3 FIELDS 1 m#"),
    ("l", "lpush l #|rpop l 2|rpush l #|lset l 1 #|ltrim l 1 -2"),
    ("s", "sadd s m#|spop s 2|srem s m#"),
    ("z", "zadd z # m#|zpopmin z 2|zincrby z 1 m#|zremrangebyrank z 3 5"),
    ("x", "xadd x * f #|xtrim x MAXLEN #|xadd x MAXLEN ~ # * f #"),
    ("b", "setbit b # 1|setbit b # 0|bitfield b INCRBY u5 # 3"),
];

#[test]
fn runs_give_the_records_replies_and_effects_of_single_commands() {
    let mut prng = Prng::from_seed(29);
    let writes: Vec<_> = Op::all().filter(|op| op.effect != Effect::Reads).collect();
    for (key, common) in COMMON {
        let (mut replicas, mut longest) = ([filled(1), filled(1)], 0);
        let common: Vec<_> = common.split('|').collect();
        for round in 0..120 {
            // Collections grow past their first split, and shrink to nothing.
            let usual = common[round / 30 % 2];
            let mut lines = Vec::new();
            for _ in 0..=prng.below(40) {
                let op = *prng.choose(&writes).unwrap();
                let pattern = match prng.below(10) {
                    0 => random_line(&mut prng, op).replacen(" absent", &format!(" {key}"), 1),
                    1 | 2 => (*prng.choose(&common).unwrap()).to_owned(),
                    _ => usual.to_owned(),
                };
                let parts = pattern.split_inclusive('#');
                let parts = parts.map(|part| part.replace('#', &prng.below(400).to_string()));
                lines.push(parts.collect());
            }
            longest = longest.max(assert_same(&mut replicas, &lines));
        }
        assert!(key == "b" || longest > 10, "{key}");
    }
}

/// Only trees of three levels or more get a lookahead. Long names make them with few elements.
#[test]
fn runs_on_deep_trees_give_the_records_of_single_commands() {
    let types = [
        "hset k @ #|hdel k @ @ @ @|hincrby k @ 1|hsetnx k @ #|hmset k @ # @ #|hset k @|hdel k @",
        "sadd k @|srem k @ @ @ @|sadd k @ @ @|spop k|srem k @|zpopmin k",
        "zadd k # @|zpopmin k|zadd k GT # @ # @|zincrby k # @|zrem k @ @|zpopmax k 3|zpopmin k x",
    ];
    for (seed, common) in (0..).zip(types.into_iter().cycle().take(6)) {
        let (mut prng, mut replicas) = (Prng::from_seed(seed), <[Replica; 2]>::default());
        let (common, width) =
            (common.split('|').collect::<Vec<_>>(), [40, 120][usize::from(seed > 2)]);
        for round in 0..30 {
            let mut line = || {
                let pattern = match prng.below(10) {
                    0 => *prng.choose(&common).unwrap(),
                    _ => common[usize::from(round >= 15)],
                };
                let words = pattern.split(' ').map(|word| match word {
                    "@" => format!("{:0width$}", prng.below(2_000)),
                    "#" => prng.below(400).to_string(),
                    _ => word.to_owned(),
                });
                words.collect::<Vec<_>>().join(" ")
            };
            assert_same(&mut replicas, &(0..100).map(|_| line()).collect::<Vec<_>>());
        }
    }
}

/// Fills in a pattern: `@` is a name of one of some widths, `#` a number, `+` the number of the
/// line, `%` a short value, and `!` a value that is often long in the early lines.
fn expand(prng: &mut Prng, pattern: &str, widths: &Range<usize>, nth: usize) -> String {
    let words = pattern.split(' ').map(|word| match word {
        "@" => {
            let name = prng.index(100_000);
            format!("{name:0width$}", width = widths.start + name % widths.len())
        }
        "#" => prng.below(100_000).to_string(),
        "+" => nth.to_string(),
        "!" if prng.chance(1, 3) && nth < 4_000 => "v".repeat(prng.index(1_100)),
        "%" | "!" => "v".repeat(prng.index(50)),
        _ => word.to_owned(),
    });
    words.collect::<Vec<_>>().join(" ")
}

/// The trees grow to three or four levels. The first pattern is the usual one.
#[test]
fn direct_insertions_give_the_records_of_single_commands() {
    // This hash has three levels while it is still compact.
    let compact = format!("hset k @ {}", "v".repeat(62));
    let cases = [
        ("sadd k @|spop k 9|sadd k @ @|hset k @ 1", 1..9, 9_000),
        ("sadd k @|sadd k|srem k @", 50..125, 7_000),
        ("sadd k @|spop k", 40..41, 30_000),
        ("hset k @ %|hset k @|hset k f 1|hpexpire k 2 FIELDS 1 f", 40..70, 9_000),
        ("hset k @ !", 20..50, 9_000),
        (&compact, 61..62, 200),
        ("zadd k # @|zpopmin k 5|zpopmax k|zadd k NX @|zadd k -0 @", 45..62, 7_000),
        ("zadd k + @|zpopmin k|zadd k # @", 50..51, 7_000),
        ("zadd k 1 @|zadd k inf @", 50..58, 5_000),
        ("zadd k # @|zremrangebyrank k 100 1500", 50..51, 3_000),
    ];
    for (seed, (patterns, widths, count)) in (0..).zip(cases) {
        let (mut prng, mut replicas) = (Prng::from_seed(seed), <[Replica; 2]>::default());
        let (patterns, mut done) = (patterns.split('|').collect::<Vec<_>>(), 0);
        while done < count {
            let mut lines = Vec::new();
            for nth in done..=done + prng.index(300.min(1 + done / 30)) {
                let is_usual = nth < 2_000 || prng.chance(99, 100);
                let pattern = patterns[if is_usual { 0 } else { prng.index(patterns.len()) }];
                lines.push(expand(&mut prng, pattern, &widths, nth));
                if prng.chance(1, 300) {
                    lines.extend(lines.last().cloned());
                }
            }
            assert_same(&mut replicas, &lines);
            done += lines.len();
        }
    }
}

#[test]
fn any_write_may_join_or_end_a_run() {
    let (mut prng, start) = (Prng::from_seed(30), filled(140));
    for op in Op::all().filter(|op| op.effect != Effect::Reads) {
        let mut replicas = [0, 1].map(|_| Replica(start.0.clone(), start.1.clone()));
        for _ in 0..40 {
            let line = random_line(&mut prng, op);
            let key = line.split(' ').nth(1 + op.name.matches('|').count());
            let common = COMMON.iter().find(|(it, _)| Some(*it) == key);
            let add = common.and_then(|(_, lines)| lines.split('|').next());
            let add = add.map_or_else(|| line.clone(), |it| it.replace('#', "1"));
            assert_same(&mut replicas, &[add.clone(), line.clone(), line, add]);
        }
    }
}

#[test]
fn a_run_is_refused_while_its_slot_is_frozen() {
    let mut replica = filled(3);
    let slots = [hash_slot(b"l")].into_iter().collect();
    let step = ShiftStep::Freeze { slots };
    replica.apply(&Command::Shift(Box::new(Shift { id: 1, step })), true);
    let ((replies, changes), _) = apply(&mut replica, &vec!["lpush l a".to_owned(); 3], true);
    assert_eq!(replies, vec![Reply::Error(ReplyError::Elsewhere); 3]);
    assert!(changes.is_empty());
}

#[test]
fn a_watch_gets_the_whole_value_of_a_patched_bitmap() {
    let lines = ["setbit b 0 1", "setbit b 32767 1", "setbit b 32768 1"].map(str::to_owned);
    let mut replica = Replica::default();
    let ((_, changes), _) = apply(&mut replica, &lines, true);
    let seen = Change::all(&changes).map(|change| match change {
        Change::Put { value, version, .. } => (version, value.len()),
        other => panic!("{other:?}"),
    });
    assert_eq!(seen.collect::<Vec<_>>(), [(1, 1), (2, 4_096), (3, 4_097)]);
    assert_eq!(replica.apply(&call("bitcount b"), true), Some(Reply::Integer(3)));
}
