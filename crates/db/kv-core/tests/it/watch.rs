//! `WATCH` of a missing key, and the saved replies of the same rules.

use std::collections::BTreeSet;

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::limits::{CLEARED_RECORDS_NOTED_MAX, REMOVALS_KEPT_MIN, REMOVALS_KEPT_MS};
use kv_core::machine::Sweep;
use kv_core::overlay::Overlay;
use kv_core::shards::{Decision, PartStep, ShiftStep};
use kv_core::{
    Command, Compare, Deadline, Expiry, Once, Operand, Part, Put, Reply, ReplyError, RequestName,
    Shift, SlotSet, Stamp, StateMachine, Table as _, Transaction, hash_slot, view,
};
use stdx::Prng;

use crate::calls::{Applied, Replica, call};
use crate::cleanup::words;
use crate::table::full_of_answers;

const KEY: &[u8] = b"{tag}watched";
const NEIGHBOUR: &[u8] = b"{tag}neighbour";

fn run(replica: &mut Replica, command: &Command<'_>) -> Reply {
    replica.apply(command, true).unwrap()
}

fn watch(replica: &Replica, key: &[u8]) -> Operand<'static> {
    let Ok(reply) = view::answer(replica, &Compare::watch(key));
    Operand::watched(&reply.unwrap()).unwrap()
}

/// Whether a transaction would run. A view and the log must agree.
#[track_caller]
fn holds(replica: &mut Replica, key: &[u8], state: Operand<'_>) -> bool {
    let compares = vec![Compare::unchanged(key, state)];
    let command = Command::Transaction(Box::new(Transaction { compares, ..Default::default() }));
    let reply = replica.apply_by(Rules::NEWEST, 0, &command, true);
    assert_eq!(view::answer(replica, &command), Ok(reply.clone()));
    matches!(reply, Some(Reply::Transaction(done)) if done.succeeded)
}

fn come_and_go(replica: &mut Replica, key: &[u8]) {
    run(replica, &Command::Put(Put::new(key, b"v")));
    run(replica, &Command::Delete { keys: vec![key] });
}

/// Writes and deletes this many keys in the slot of [`KEY`].
fn churn(replica: &mut Replica, count: usize, deletes: bool) {
    let keys: Vec<_> = (0..count).map(|nth| format!("{{tag}}{nth}")).collect();
    let keys = keys.iter().map(String::as_bytes);
    let pairs = keys.clone().map(|key| (key, &b"v"[..])).collect();
    run(replica, &Command::MultiPut { pairs, only_if_none_exists: false });
    if deletes {
        run(replica, &Command::Delete { keys: keys.collect() });
    }
}

/// Passes the state through a checkpoint, and returns its size.
fn restart(replica: &mut Replica) -> usize {
    let mut state = BytesMut::new();
    replica.0.encode(&mut state);
    let decoded = StateMachine::decode(&state).unwrap();
    assert!(decoded == replica.0);
    replica.0 = decoded;
    state.len()
}

fn shift(replica: &mut Replica, id: u64, step: ShiftStep<'_>) {
    assert_eq!(run(replica, &Command::Shift(Box::new(Shift { id, step }))), Reply::Ok);
}

fn migrate(source: &mut Replica, target: &mut Replica, id: u64) {
    let slots = SlotSet::from_iter([hash_slot(KEY)]);
    shift(target, id, ShiftStep::Open { slots: slots.clone() });
    shift(source, id, ShiftStep::Freeze { slots: slots.clone() });
    let records = source.1.0.iter();
    let records = records.flat_map(|(key, (meta, value))| crate::table::record(key, *meta, value));
    let (records, now_ms) = (&records.collect::<Vec<_>>(), source.0.now_ms());
    shift(target, id, ShiftStep::Records { round: 1, now_ms, records, gone: Vec::new() });
    shift(target, id, source.0.sealing(&slots));
    shift(target, id, ShiftStep::Take);
    shift(source, id, ShiftStep::Drop { count_max: u64::MAX });
}

#[test]
fn a_watch_ends_exactly_when_its_key_is_written() {
    const KEYS: [&str; 4] = ["{tag}a", "{tag}b", "{tag}c", "{tag}d"];
    let mut aborted = [0, 0];
    for seed in 0..40 {
        let prng = &mut Prng::from_seed(seed);
        let (mut here, mut there) = (Replica::default(), Replica::default());
        shift(&mut there, 0, ShiftStep::Found);
        // The key, its state, and whether it has existed since.
        let mut watches: Vec<(&[u8], Operand<'_>, bool)> = Vec::new();
        for step in 1..150 {
            let [name, other] = [(); 2].map(|()| *prng.choose(&KEYS).unwrap());
            let key = name.as_bytes();
            let expiry = Expiry::Set(Deadline::After(2));
            let lines = [format!("rpush {name} x"), format!("lpop {name}")];
            let command = match prng.below(16) {
                0 => Command::Put(Put::new(key, b"v")),
                1 => Command::Put(Put { expiry, ..Put::new(key, b"v") }),
                2 => call(&lines[0]),
                3 | 4 => call(&lines[1]),
                5 => {
                    Command::Rename { source: key, target: other.as_bytes(), only_if_absent: false }
                }
                6 => Command::Clear,
                7 => {
                    migrate(&mut here, &mut there, step);
                    core::mem::swap(&mut here, &mut there);
                    Command::Tick
                }
                _ => Command::Delete { keys: vec![key] },
            };
            run(&mut here, &command);
            restart(&mut here);
            for (key, state, has_existed) in &mut watches {
                *has_existed |= here.1.0.contains_key(*key);
                assert_eq!(holds(&mut here, key, *state), !*has_existed, "seed {seed}, {step}");
                aborted[usize::from(*has_existed)] += 1;
            }
            if let state @ Operand::Missing(_) = watch(&here, key) {
                watches.insert(0, (key, state, false));
                watches.truncate(20);
            }
        }
    }
    assert!(aborted.iter().all(|it| *it > 10_000), "{aborted:?}");
}

#[test]
fn a_forgotten_removal_aborts_every_older_watch_of_its_slot_and_takes_no_space() {
    let mut replica = Replica::default();
    run(&mut replica, &Command::Tick);
    let [touched, untouched, far] = [KEY, NEIGHBOUR, b"far"].map(|key| watch(&replica, key));
    come_and_go(&mut replica, KEY);
    churn(&mut replica, REMOVALS_KEPT_MIN, true);
    replica.apply_by(Rules::NEWEST, REMOVALS_KEPT_MS - 10, &Command::Tick, false);
    assert!(holds(&mut replica, NEIGHBOUR, untouched) && !holds(&mut replica, KEY, touched));
    for _ in 0..4 {
        churn(&mut replica, REMOVALS_KEPT_MIN, true);
        assert!(restart(&mut replica) < 16 * REMOVALS_KEPT_MIN);
    }
    assert!(!holds(&mut replica, NEIGHBOUR, untouched) && !holds(&mut replica, KEY, touched));
    let later = watch(&replica, KEY);
    for _ in 0..3 {
        replica.apply_by(Rules::NEWEST, REMOVALS_KEPT_MS, &Command::Tick, false);
    }
    assert!(restart(&mut replica) < 100);
    come_and_go(&mut replica, NEIGHBOUR);
    assert!(holds(&mut replica, KEY, later) && holds(&mut replica, b"far", far));
}

#[test]
fn a_slot_that_moves_back_and_forth_takes_no_more_space() {
    let (mut here, mut there) = (Replica::default(), Replica::default());
    shift(&mut there, 0, ShiftStep::Found);
    churn(&mut here, 100, true);
    let sizes = [1, 3, 5].map(|id| {
        migrate(&mut here, &mut there, id);
        migrate(&mut there, &mut here, id + 1);
        restart(&mut here)
    });
    assert_eq!(sizes, [sizes[0]; 3]);
}

#[test]
fn a_clear_of_many_keys_aborts_earlier_watches_only() {
    let mut replica = Replica::default();
    let earlier = watch(&replica, b"{tag}7");
    churn(&mut replica, CLEARED_RECORDS_NOTED_MAX + 1, false);
    run(&mut replica, &Command::Clear);
    let later = watch(&replica, b"{tag}7");
    come_and_go(&mut replica, NEIGHBOUR);
    assert!(!holds(&mut replica, b"{tag}7", earlier) && holds(&mut replica, b"{tag}7", later));
}

#[test]
fn removals_under_older_rules_are_not_missed() {
    let mut replica = Replica::default();
    let state = watch(&replica, KEY);
    for command in [Command::Put(Put::new(KEY, b"v")), Command::Delete { keys: vec![KEY] }] {
        replica.apply_by(Rules::LazyIndex, 1, &command, false);
    }
    let mut older = BytesMut::new();
    replica.0.encode(&mut older);
    assert_eq!(older[0], 1, "earlier releases read the state");
    assert!(!holds(&mut replica, KEY, state));
    // A leader that has not learnt of the feature level yet.
    let state = watch(&replica, KEY);
    for command in [Command::Put(Put::new(KEY, b"v")), Command::Delete { keys: vec![KEY] }] {
        replica.apply_by(Rules::LazyIndex, 1, &command, false);
    }
    assert!(!holds(&mut replica, KEY, state));
}

#[test]
fn a_key_that_has_expired_but_is_still_stored_counts_as_removed() {
    let mut replica = Replica::default();
    let earlier = watch(&replica, KEY);
    let expiry = Expiry::Set(Deadline::After(5));
    run(&mut replica, &Command::Put(Put { expiry, ..Put::new(KEY, b"v") }));
    let (mut entry, stamp) = (BytesMut::new(), Stamp { now_ms: 100, calendar_ahead_ms: None });
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
    replica.0.apply_entry_with(&mut replica.1, &entry, Sweep::at_most(0), None).unwrap();
    assert!(replica.1.0.contains_key(KEY));
    let compare = Compare::unchanged(KEY, earlier);
    let Ok(reply) = view::answer(&replica, &compare.read());
    assert_eq!(compare.holds_for(&reply.unwrap()), Some(false));
    let later = watch(&replica, KEY);
    assert!(matches!(later, Operand::Missing(_)) && holds(&mut replica, KEY, later));
}

#[test]
fn a_script_ends_a_watch_and_its_commit_checks_one() {
    let mut replica = Replica::default();
    run(&mut replica, &Command::Tick);
    let state = watch(&replica, KEY);
    let commit = |replica: &Replica, watched: Option<Operand<'_>>, commands: &[Command<'_>]| {
        let source = &mut Applied(Replica(replica.0.clone(), replica.1.clone()));
        let mut overlay = Overlay::new(replica.0.now_ms(), 1);
        overlay.begin_unit();
        let runs = watched.is_none_or(|it| overlay.is_unchanged(source, KEY, it).unwrap());
        commands.iter().for_each(|it| drop(overlay.execute(source, it).unwrap()));
        runs.then(|| overlay.commits(&mut BTreeSet::new()).remove(0).batch)
    };
    let watching = commit(&replica, Some(state), &[Command::Put(Put::new(b"out", b"v"))]).unwrap();
    let brief = [Command::Put(Put::new(KEY, b"v")), Command::Delete { keys: vec![KEY] }];
    for (batch, succeeds) in [(commit(&replica, None, &brief).unwrap(), true), (watching, false)] {
        let reply = run(&mut replica, &batch.each().next().unwrap().0);
        assert!(matches!(reply, Reply::Transaction(done) if done.succeeded == succeeds));
    }
    assert!(commit(&replica, Some(state), &[]).is_none());
}

#[test]
fn the_saved_replies_of_others_refuse_no_request() {
    let mut replica = Replica(StateMachine::default(), full_of_answers(10_000));
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 1_000 };
    let command = Command::Increment { key: b"n", by: 1 };
    let once = Command::Once(Box::new(Once { name, command }));
    let refused = Some(Reply::Error(ReplyError::TooManyAnswers));
    assert_eq!(replica.apply_by(Rules::LazyIndex, 1, &once, true), refused);
    for _ in 0..2 {
        assert_eq!(run(&mut replica, &once), Reply::Integer(1));
    }
}

#[test]
fn a_freed_reply_of_a_part_still_stops_late_duplicates() {
    let part = |step| Command::Part(Box::new(Part { id: b"id", step }));
    let then = vec![Command::Get { key: KEY }, Command::Increment { key: NEIGHBOUR, by: 1 }];
    let transaction = Box::new(Transaction { then, ..Transaction::default() });
    let (slot, hold) = (hash_slot(KEY), part(PartStep::Hold { decider: 0, part: transaction }));
    let finish = part(PartStep::Finish { slot, decision: Decision::Then, keep_ms: 1_000 });
    let free = part(PartStep::Finish { slot, decision: Decision::Forget, keep_ms: 0 });
    for (rules, is_freed) in [(Rules::LazyIndex, false), (Rules::NEWEST, true)] {
        let mut replica = Replica::default();
        let mut run = |command| replica.apply_by(rules, 1, command, true).unwrap();
        let put = Command::Put(Put::new(KEY, &[0; 10_000]));
        for command in [&put, &hold, &finish, &free] {
            run(command);
        }
        assert_eq!(run(&hold), Reply::Nil);
        run(&finish);
        assert_eq!(replica.1.0[NEIGHBOUR].1, b"1");
        assert_eq!(replica.1.answers().1 < 100, is_freed);
        replica.apply_by(rules, 1_000, &Command::Tick, false);
        assert_eq!(replica.1.answers().0, 0);
    }
}

#[test]
fn a_sorted_set_reports_its_cleanup_for_as_long_as_that_changes_its_version() {
    let (mut replica, mut steps) = (Replica::default(), 0);
    run(&mut replica, &call(&format!("zadd z {}", words(2_000, |nth| format!("{nth} m{nth}")))));
    run(&mut replica, &call("zremrangebyrank z 0 1500"));
    for _ in 0..50 {
        let Ok(reply) = view::answer(&replica, &Compare::watch(b"z"));
        let (is_busy, state) = (matches!(reply, Some(Reply::Seen(_))), watch(&replica, b"z"));
        run(&mut replica, &Command::Tick);
        assert_eq!(holds(&mut replica, b"z", state), !is_busy);
        steps += usize::from(is_busy);
    }
    assert!((1..40).contains(&steps), "{steps}");
}
