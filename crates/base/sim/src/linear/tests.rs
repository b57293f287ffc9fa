//! Tests with linearizable, non-linearizable and large histories.

use core::time::Duration;

use stdx::Prng;

use super::*;

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn at(time: u64) -> Instant {
    Instant::from_nanos(time * 1_000_000)
}

fn call(span: (u64, u64), operation: Operation, outcome: Outcome) -> Call {
    Call { client: span.0, operation, outcome, called: at(span.0), returned: at(span.1) }
}

fn put(span: (u64, u64), value: &str) -> Call {
    call(span, Operation::Put(bytes(value)), Outcome::Done)
}

fn get(span: (u64, u64), value: &str) -> Call {
    let found = (!value.is_empty()).then(|| bytes(value));
    call(span, Operation::Get, Outcome::Found(found))
}

fn append(span: (u64, u64), value: &str) -> Call {
    call(span, Operation::Append(bytes(value)), Outcome::Done)
}

fn delete(span: (u64, u64)) -> Call {
    call(span, Operation::Delete, Outcome::Done)
}

fn set_if(span: (u64, u64), expected: &str, value: &str, outcome: Outcome) -> Call {
    let expected = (!expected.is_empty()).then(|| bytes(expected));
    let value = bytes(value);
    call(span, Operation::CompareAndSet { expected, value }, outcome)
}

fn unknown(mut call: Call) -> Call {
    call.outcome = Outcome::Unknown;
    call
}

#[track_caller]
fn passes(calls: Vec<Call>) {
    let verdict = check(calls);
    assert_eq!(verdict, Verdict::Linearizable);
}

#[track_caller]
fn fails(calls: Vec<Call>) {
    let verdict = check(calls);
    assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict:?}");
}

fn check(calls: Vec<Call>) -> Verdict {
    let mut history = History::new();
    for call in calls {
        history.push(bytes("k"), call);
    }
    history.check(1_000_000)
}

#[test]
fn sequential_histories() {
    passes(vec![
        get((0, 1), ""),
        put((2, 3), "a"),
        get((4, 5), "a"),
        delete((6, 7)),
        get((8, 9), ""),
    ]);
    passes(vec![append((0, 1), "a"), append((2, 3), "b"), get((4, 5), "ab")]);
    fails(vec![put((0, 1), "a"), get((2, 3), "")]);
    fails(vec![put((0, 1), "a"), put((2, 3), "b"), get((4, 5), "a")]);
    fails(vec![append((0, 1), "a"), append((2, 3), "b"), get((4, 5), "ba")]);
    fails(vec![put((0, 1), "a"), delete((2, 3)), get((4, 5), "a")]);
}

#[test]
fn overlapping_calls_may_take_either_order_but_only_one() {
    passes(vec![put((0, 10), "a"), put((1, 9), "b"), get((11, 12), "a")]);
    passes(vec![put((0, 10), "a"), put((1, 9), "b"), get((11, 12), "b")]);
    passes(vec![put((0, 10), "a"), get((1, 2), ""), get((3, 4), "a")]);
    // Once the new value has been read, the old one is never read again.
    fails(vec![put((0, 10), "a"), get((1, 2), "a"), get((3, 4), "")]);
    fails(vec![put((0, 10), "a"), put((0, 10), "b"), get((11, 12), "a"), get((13, 14), "b")]);
    // Two concurrent appends: all readers must see the same order.
    passes(vec![append((0, 9), "a"), append((0, 9), "b"), get((10, 11), "ba")]);
    fails(vec![append((0, 9), "a"), append((0, 9), "b"), get((10, 11), "ba"), get((12, 13), "ab")]);
}

#[test]
fn a_call_that_returned_as_another_was_called_overlaps_it() {
    passes(vec![put((0, 5), "a"), get((5, 6), "")]);
}

#[test]
fn an_unknown_write_may_happen_now_later_or_never() {
    passes(vec![unknown(put((0, 0), "a")), get((5, 6), "")]);
    passes(vec![unknown(put((0, 0), "a")), get((5, 6), "a")]);
    passes(vec![unknown(put((0, 0), "a")), get((5, 6), ""), get((7, 8), "a")]);
    fails(vec![unknown(put((0, 0), "a")), get((5, 6), "a"), get((7, 8), "")]);
    // A write cannot take effect before its call, or twice.
    fails(vec![get((0, 1), "a"), unknown(put((2, 2), "a"))]);
    fails(vec![unknown(append((0, 0), "a")), get((5, 6), "aa")]);
    passes(vec![unknown(get((0, 0), "")), put((1, 2), "a")]);
}

#[test]
fn compare_and_set_tells_what_it_saw() {
    passes(vec![
        set_if((0, 1), "", "a", Outcome::Done),
        set_if((2, 3), "x", "b", Outcome::Refused),
        set_if((4, 5), "a", "b", Outcome::Done),
        get((6, 7), "b"),
    ]);
    // Two clients acquire the same lock.
    fails(vec![set_if((0, 9), "", "a", Outcome::Done), set_if((0, 9), "", "b", Outcome::Done)]);
    fails(vec![put((0, 1), "a"), set_if((2, 3), "a", "b", Outcome::Refused)]);
    passes(vec![
        put((0, 1), "a"),
        unknown(set_if((2, 2), "a", "b", Outcome::Done)),
        get((4, 5), "b"),
    ]);
    passes(vec![
        put((0, 1), "a"),
        unknown(set_if((2, 2), "x", "b", Outcome::Done)),
        get((4, 5), "a"),
    ]);
}

#[test]
fn many_unanswered_compare_and_sets_are_decided() {
    for (read, is_linearizable) in [("1", true), ("2", false), ("4", false)] {
        let mut calls = vec![put((0, 1), "1"), get((100, 101), read)];
        calls.extend((2..50).map(|at| set_if((at, at), "3", "4", Outcome::Unknown)));
        if is_linearizable {
            passes(calls);
        } else {
            fails(calls);
        }
    }
    let chain = |at, old, new| set_if((at, at), old, new, Outcome::Unknown);
    let first = unknown(put((0, 0), "1"));
    passes(vec![chain(1, "2", "3"), chain(2, "1", "2"), first, get((9, 10), "3")]);
}

#[test]
fn keys_are_independent_and_the_broken_one_is_named() {
    let mut history = History::new();
    history.push(bytes("good"), put((0, 1), "a"));
    history.push(bytes("good"), get((2, 3), "a"));
    history.push(bytes("bad"), put((0, 1), "a"));
    history.push(bytes("bad"), get((2, 3), "z"));
    let Verdict::Violated { key, story } = history.check(1_000) else {
        panic!("it must fail");
    };
    assert_eq!(key, bytes("bad"));
    assert!(story.contains("Found(Some(b\"z\"))"), "{story}");
}

/// Generates a history from a real register. Each call takes effect at one instant within its
/// interval, and every tenth outcome is lost.
fn generate(seed: u64, count: u64, keys: u64, clients: u64) -> History {
    let mut prng = Prng::from_seed(seed);
    let mut history = History::new();
    let mut registers: BTreeMap<u64, Bytes> = BTreeMap::new();
    // Calls in the order in which they take effect.
    for number in 0..count {
        let effect = at(number * 10 + 1_000);
        let width = 10_000_000 * clients / 2;
        let called = Instant::from_nanos(effect.as_nanos() - prng.below(width));
        let returned = effect.after(Duration::from_nanos(prng.below(width)));
        let key = prng.below(keys);
        let value = bytes(&format!("{number}."));
        let lost = prng.chance(1, 10);
        let (operation, outcome) = match prng.below(10) {
            0..5 => {
                let found = registers.get(&key).cloned();
                (Operation::Get, Outcome::Found(found))
            }
            5..8 => {
                registers.insert(key, value.clone());
                (Operation::Put(value), Outcome::Done)
            }
            8 => {
                let old = registers.get(&key).cloned().unwrap_or_default();
                let new: Vec<u8> = old.iter().chain(&value).copied().collect();
                registers.insert(key, new.into());
                (Operation::Append(value), Outcome::Done)
            }
            _ => {
                registers.remove(&key);
                (Operation::Delete, Outcome::Done)
            }
        };
        let outcome = if lost { Outcome::Unknown } else { outcome };
        let call = Call { client: number % clients, operation, outcome, called, returned };
        history.push(bytes(&key.to_string()), call);
    }
    history
}

#[test]
fn ten_thousand_calls_are_checked_quickly() {
    for (seed, keys) in [(1, 1), (2, 10), (3, 100)] {
        let history = generate(seed, 10_000, keys, 8);
        assert_eq!(history.len(), 10_000);
        assert_eq!(history.check(2_000_000), Verdict::Linearizable);
    }
}

#[test]
fn one_stale_read_among_thousands_is_found() {
    for seed in 0..5 {
        let mut history = generate(seed, 2_000, 5, 6);
        // A read at the very end that sees a value which was overwritten long before.
        let stale = get((1_000_000, 1_000_001), "17.");
        history.push(bytes("3"), stale);
        assert!(matches!(history.check(2_000_000), Verdict::Violated { .. }));
    }
}

#[test]
fn reads_of_the_same_value_need_no_trying() {
    let mut history = History::new();
    history.push(bytes("k"), put((0, 1), "a"));
    for client in 0..50 {
        history.push(bytes("k"), get((2 + client, 100), "a"));
    }
    history.push(bytes("k"), get((200, 201), "impossible"));
    let verdict = history.check(1_000);
    assert!(matches!(verdict, Verdict::Violated { .. }), "{verdict:?}");
}

#[test]
fn it_gives_up_when_told_to() {
    let calls = (0..30).map(|n| append((0, 100), &format!("{n}")));
    let mut calls: Vec<Call> = calls.collect();
    calls.push(get((200, 201), "impossible"));
    assert!(matches!(check(calls), Verdict::Undecided { states, .. } if states > 1_000_000));
}

fn with_witness(calls: &[Call], applied: impl IntoIterator<Item = u64>) -> History {
    let mut history = History::new();
    for (id, call) in (0..).zip(calls) {
        history.push_with_id(bytes("k"), call.clone(), id);
    }
    for id in applied {
        history.note_applied(id);
    }
    history
}

#[test]
fn a_witness_decides_what_the_search_cannot() {
    // All writes but one were lost. The refused call may have seen any of them.
    let lost = (0..30).map(|n| unknown(put((n, 0), &format!("{n}."))));
    let mut calls: Vec<Call> = lost.collect();
    calls.extend([
        put((100, 101), "a"),
        set_if((102, 103), "b", "c", Outcome::Refused),
        get((104, 105), "0."),
    ]);
    let verdict = with_witness(&calls, []).check(1_000);
    assert!(matches!(verdict, Verdict::Undecided { .. }), "{verdict:?}");
    let verdict = with_witness(&calls, [30, 31, 0]).check(0);
    assert_eq!(verdict, Verdict::Linearizable);
}

#[test]
fn no_witness_changes_a_verdict() {
    let mut passed = 0;
    for seed in 0..2_000 {
        let mut prng = Prng::from_seed(seed);
        let draw = |_| {
            let called = prng.below(10);
            let span = (called, called + prng.below(4));
            let [value, other] = [0; 2].map(|_| ["a", "b", ""][prng.index(3)]);
            let call = match prng.below(6) {
                0 => put(span, value),
                1 => append(span, value),
                2 => delete(span),
                3 => set_if(span, other, value, Outcome::Done),
                4 => set_if(span, other, value, Outcome::Refused),
                _ => get(span, value),
            };
            if prng.chance(1, 4) { unknown(call) } else { call }
        };
        let calls: Vec<Call> = (0..5).map(draw).collect();
        let verdict = with_witness(&calls, (0..12).map(|_| prng.below(6))).check(1_000);
        passed += u32::from(verdict == Verdict::Linearizable);
        assert_eq!(verdict, check(calls), "seed {seed}");
    }
    assert!((200..1_800).contains(&passed), "{passed}");
}
