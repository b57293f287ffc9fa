//! More keys expire at once than an entry removes.

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::{Call, Op};
use kv_core::database::qualify;
use kv_core::eviction::ExpiryCursor;
use kv_core::machine::SWEEP_RECORDS_MIN;
use kv_core::shards::{Shift, ShiftStep};
use kv_core::{
    Batch, Command, DatabaseCommand, Deadline, Expiry, ListQuery, Once, Put, Reply, RequestName,
    Stamp, Transaction,
};
use stdx::{ByteSize, Prng, Term};

use crate::snapshots::bytes_of;
use crate::sweep::batch_of;
use crate::workload::temporary;

const KEYS: usize = 5 * SWEEP_RECORDS_MIN;
const DEADLINE_MS: u64 = 1_000;

pub(crate) fn apply(engine: &dyn Engine, now_ms: u64, batch: &Batch) -> Vec<Reply> {
    apply_under(Rules::BoundedExpiry, engine, now_ms, batch)
}

pub(crate) fn apply_under(
    rules: Rules,
    engine: &dyn Engine,
    now_ms: u64,
    batch: &Batch,
) -> Vec<Reply> {
    let stamp = Stamp { now_ms, calendar_ahead_ms: None };
    let (mut payload, mut replies) = (BytesMut::new(), Vec::new());
    PayloadHeader { rules, stamp }.encode(&mut payload);
    payload.extend_from_slice(batch.bytes());
    let index = engine.applied().next();
    (engine.apply(index, Term::new(1), &payload, Some(&mut replies))).unwrap();
    replies
}

fn key(number: usize) -> Vec<u8> {
    format!("{number:05}").into_bytes()
}

fn idempotent<'a>(token: &'a [u8], command: Command<'a>) -> Command<'a> {
    let name = RequestName { bytes: token, sequence: 0, previous: None, keep_ms: DEADLINE_MS };
    Command::Once(Box::new(Once { name, command }))
}

/// Writes `KEYS` keys, and a saved reply for every tenth, which all expire at the deadline.
fn expiring_keys() -> Batch {
    let mut batch = Batch::new();
    for number in 0..KEYS {
        let key = key(number);
        let put = Command::Put(Put {
            expiry: Expiry::Set(Deadline::After(DEADLINE_MS.cast_signed())),
            ..Put::new(&key, b"7")
        });
        match number % 10 {
            0 => batch.push(&idempotent(&key, put)),
            _ => batch.push(&put),
        }
    }
    batch
}

fn open(dir: &std::path::Path) -> FjallEngine {
    FjallEngine::open_lazily(dir, Options::default(), ByteSize::bytes(0)).unwrap()
}

#[test]
fn an_entry_removes_a_bounded_number_and_no_read_shows_the_rest() {
    let dir = temporary();
    let (real, model, mut batch) = (open(dir.path()), MemoryEngine::new(), expiring_keys());
    let mut lasting = Batch::new();
    lasting.put(b"lasting", b"");
    batch.append(&lasting);
    for engine in [&real as &dyn Engine, &model] {
        apply(engine, 0, &batch);
        apply(engine, DEADLINE_MS, &Batch::new());
        let (view, last) = (engine.view(), key(KEYS - 1));
        assert!(view.len() > (KEYS - SWEEP_RECORDS_MIN) as u64);
        assert!(!view.exists(&last).unwrap());
        let slot = kv_core::hash_slot(&last);
        assert_eq!(view.keys_in_slot(slot, 9).unwrap().len(), 0);
        assert_eq!(view.keys(1, &|_| true).unwrap(), ["lasting"]);
        assert_eq!(view.scan(0, 2 * KEYS, &|_| true).unwrap().keys, ["lasting"]);
        let page = view.list(&ListQuery::new(b"", None, 2)).unwrap();
        assert_eq!((page.items.len(), page.more), (1, false));
        assert!(engine.next_deadline().is_some_and(|it| it <= DEADLINE_MS));
    }
}

#[test]
fn an_entry_with_commands_leaves_most_of_the_backlog_to_ticks() {
    let (engine, mut write) = (MemoryEngine::new(), Batch::new());
    apply(&engine, 0, &expiring_keys());
    write.put(b"key", b"");
    for (rules, batch, least) in [
        (Rules::LazyIndex, &write, 2_048),
        (Rules::RecentRemovals, &write, 128),
        (Rules::RecentRemovals, &Batch::new(), 2_048),
    ] {
        let before = engine.stats().expiring_keys;
        apply_under(rules, &engine, DEADLINE_MS, batch);
        let removed = before - engine.stats().expiring_keys;
        assert!((least..least + 4).contains(&removed), "{rules:?}: {removed}");
    }
}

#[test]
fn replicas_remove_the_same_records_whatever_is_on_disk() {
    for seed in 0..6 {
        let (dir, mut prng) = (temporary(), Prng::from_seed(seed));
        let (mut real, model, mut batch) = (open(dir.path()), MemoryEngine::new(), expiring_keys());
        if seed % 2 == 0 {
            // A group with pages sweeps record by record.
            let members: Vec<_> = (0..200).map(key).collect();
            let arguments = [&b"set"[..]].into_iter().chain(members.iter().map(|it| &it[..]));
            batch.push(&Command::Call(Call::new(Op::named("sadd"), arguments, 0)));
        }
        assert_eq!(apply(&real, 0, &batch), apply(&model, 0, &batch));
        let mut entries = 0;
        while model.next_deadline() == Some(DEADLINE_MS) {
            if entries > 0 || seed >= 2 {
                real.checkpoint().unwrap();
            }
            if seed >= 4 {
                drop(real);
                real = open(dir.path());
            }
            let mut batch = Batch::new();
            for _ in 0..20 {
                let key = key(prng.index(KEYS / 10) * 10);
                batch.push(&idempotent(&key, Command::Increment { key: &key, by: 1 }));
            }
            let replies = apply(&real, DEADLINE_MS, &batch);
            assert_eq!(replies, apply(&model, DEADLINE_MS, &batch));
            assert_eq!(replies, vec![Reply::Integer(1); 20]);
            assert!(bytes_of(&real) == bytes_of(&model), "seed {seed}");
            entries += 1;
        }
        assert_eq!(entries, 6);
    }
}

#[test]
fn deadlines_count_against_the_budget_until_they_are_on_disk() {
    let (dir, budget) = (temporary(), ByteSize::kib(64));
    let dirty_bytes_max = ByteSize::mib(2);
    let options = Options { memory_bytes_max: budget, dirty_bytes_max, ..Options::default() };
    let (real, model) = (FjallEngine::open(dir.path(), options).unwrap(), MemoryEngine::new());
    let both = |now_ms: u64, batch: &Batch| {
        assert_eq!(apply(&real, now_ms, batch), apply(&model, now_ms, batch));
        assert_eq!(real.stats().expiring_keys, model.stats().expiring_keys);
    };
    both(0, &expiring_keys());
    assert!(real.stats().resident_bytes.min(real.stats().dirty_bytes) > 100 * KEYS as u64);
    real.checkpoint().unwrap();
    assert!(real.stats().resident_bytes <= budget.get());
    // The index is rebuilt in several batches.
    real.install(&mut model.snapshot().unwrap()).unwrap();
    assert!(real.stats().resident_bytes <= 2 * budget.get());
    (0..3).for_each(|_| both(DEADLINE_MS, &Batch::new()));
    // The index on disk is obsolete until the next checkpoint.
    let mut batch = Batch::new();
    batch.push(&Command::Clear);
    batch.append(&expiring_keys());
    both(DEADLINE_MS, &batch);
    (0..3).for_each(|_| both(2 * DEADLINE_MS, &Batch::new()));
    real.checkpoint().unwrap();
    assert!(bytes_of(&real) == bytes_of(&model));
    (0..3).for_each(|_| both(2 * DEADLINE_MS, &Batch::new()));
    assert_eq!(real.next_deadline(), None);
}

#[test]
fn a_flush_leaves_the_expired_keys_of_other_databases_to_later_entries() {
    for (rules, leaves_some) in [(Rules::LazyIndex, false), (Rules::RecentRemovals, true)] {
        let (dir, mut batch, mut flush) = (temporary(), expiring_keys(), Batch::new());
        let (real, other) = (open(dir.path()), qualify(1, b"key"));
        batch.put(&other, b"");
        apply_under(rules, &real, 0, &batch);
        flush.push(&Command::Database(DatabaseCommand::Flush(1)));
        assert_eq!(apply_under(rules, &real, DEADLINE_MS, &flush), [Reply::Ok]);
        assert!(!real.view().exists(&other).unwrap());
        assert_eq!(real.stats().keys > KEYS as u64 / 2, leaves_some, "{rules:?}");
    }
}

#[test]
fn no_command_frees_the_whole_backlog_and_none_sees_it() {
    let call = |line: &'static str| {
        let mut words = line.split(' ');
        let op = Op::named(words.next().unwrap());
        Command::Call(Call::new(op, words.map(str::as_bytes), 0))
    };
    let dir = temporary();
    for engine in [&open(dir.path()) as &dyn Engine, &MemoryEngine::new()] {
        let mut batch = expiring_keys();
        batch.push(&call("rpush list 09999"));
        apply_under(Rules::NEWEST, engine, 0, &batch);
        let run = |command| {
            apply_under(Rules::NEWEST, engine, DEADLINE_MS, &batch_of(&[command])).remove(0)
        };
        for listing in
            [Command::List(ListQuery::new(b"", None, 5)), Command::Keys { pattern: b"*" }]
        {
            let Reply::Listing(page) = run(listing) else { panic!("it was refused") };
            assert!(page.items.iter().map(|it| &it.key).eq(["list"]));
        }
        run(call("sort list GET * STORE sorted"));
        assert_eq!(run(call("lpos sorted 7")), run(call("lpos list 7")), "it got no value");
        let moved = qualify(1, &key(KEYS - 2));
        let swap = Command::Database(DatabaseCommand::Swap(0, 1));
        let then = vec![swap, Command::Get { key: &moved }];
        let swapped = run(Command::Transaction(Box::new(Transaction { then, ..<_>::default() })));
        let Reply::Transaction(done) = swapped else { panic!("it was refused") };
        assert_eq!(done.replies, [Reply::Ok, Reply::Value(None)]);
        assert!(engine.stats().expiring_keys > KEYS as u64 * 3 / 4);
    }
}

#[test]
fn a_freeze_waits_for_a_large_backlog_and_then_expires_only_its_own_keys() {
    let dir = temporary();
    let (engine, last) = (open(dir.path()), key(KEYS - 1));
    apply_under(Rules::NEWEST, &engine, 0, &expiring_keys());
    let step = ShiftStep::Freeze { slots: [kv_core::hash_slot(&last)].into_iter().collect() };
    let freeze = batch_of(&[Command::Shift(Box::new(Shift { id: 1, step }))]);
    assert_eq!(apply_under(Rules::NEWEST, &engine, DEADLINE_MS, &freeze), [Reply::Integer(0)]);
    for _ in 0..2 {
        apply_under(Rules::NEWEST, &engine, DEADLINE_MS, &Batch::new());
    }
    assert!(engine.view().get_page(&last).unwrap().is_some());
    assert_eq!(apply_under(Rules::NEWEST, &engine, DEADLINE_MS, &freeze), [Reply::Ok]);
    assert!(engine.view().get_page(&last).unwrap().is_none());
    assert!(engine.stats().expiring_keys > KEYS as u64 / 2);
}

#[test]
fn keys_in_an_entry_lists_live_keys_under_their_current_names() {
    const COUNT: usize = 70_000;
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let mut batch = expiring_keys();
    (KEYS..KEYS + COUNT).for_each(|number| batch.put(&key(number), b""));
    apply_under(Rules::NEWEST, &engine, 0, &batch);
    let mut batch = Batch::new();
    let all = Command::Keys { pattern: b"*" };
    batch.push(&all);
    batch.push(&Command::Keys { pattern: b"5000?" });
    let then = vec![Command::Database(DatabaseCommand::Flush(0)), all];
    batch.push(&Command::Transaction(Box::new(Transaction { then, ..Transaction::default() })));
    let replies = apply_under(Rules::NEWEST, &engine, DEADLINE_MS, &batch);
    let [all, some, Reply::Transaction(flush)] = &replies[..] else { panic!("it was refused") };
    for (reply, numbers) in
        [(all, KEYS..KEYS + COUNT), (some, 50_000..50_010), (&flush.replies[1], 0..0)]
    {
        let Reply::Listing(page) = reply else { panic!("{reply:?}") };
        let mut keys: Vec<_> = page.items.iter().map(|it| it.key.to_vec()).collect();
        keys.sort_unstable();
        assert!(keys.into_iter().eq(numbers.map(key)));
    }
}

#[test]
fn pages_of_the_expiry_index_have_the_keys_with_a_deadline() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let listed = || {
        let (mut keys, mut next) = (Vec::new(), Some(ExpiryCursor::default()));
        while let Some(from) = next {
            let page = engine.expiring_keys(from).unwrap();
            assert!(page.keys.len() < KEYS / 2);
            keys.extend(page.keys);
            next = page.next;
        }
        keys.into_iter()
    };
    assert_eq!(listed().len(), 0);
    apply(&engine, 0, &expiring_keys());
    assert!(listed().eq((0..KEYS).map(key)));
    engine.checkpoint().unwrap();
    let mut batch = Batch::new();
    (0..KEYS).step_by(2).for_each(|number| batch.put(&key(number), b""));
    apply(&engine, 0, &batch);
    assert!(listed().eq((1..KEYS).step_by(2).map(key)));
}
