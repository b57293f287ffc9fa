//! A lazily opened engine: no reply depends on the progress of the warm-up.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use engine::{Bookmark, Budget, Engine, FjallEngine, MemoryEngine, Options};
use kv_core::batch::Rules;
use kv_core::layout::{KIND_STATE, STATE_SLOT, prefix, take_record};
use kv_core::limits::KEY_BYTES_MAX;
use kv_core::shards::ShiftStep;
use kv_core::{Batch, Command, Deadline, Expiry, ListQuery, Put, Reply, SlotSet};
use stdx::ByteSize;
use testkit::eventually;

use crate::expiry::apply_under;
use crate::full::files;
use crate::halt::{apply, shift};
use crate::snapshots::bytes_of;
use crate::sweep::batch_of;
use crate::workload::temporary;

/// Enough records and deadlines for several warm-up steps.
const KEYS: u64 = 6_000;

/// Most share a slot, which is split.
fn key(number: u64) -> Vec<u8> {
    let tag = if number.is_multiple_of(6) { "" } else { "{tag}" };
    format!("{tag}{number}").into_bytes()
}

fn expiring(key: &[u8], after_ms: u64) -> Command<'_> {
    let mut put = Put::new(key, b"value");
    put.expiry = Expiry::Set(Deadline::After(after_ms.cast_signed()));
    Command::Put(put)
}

fn open_lazily(dir: &Path) -> FjallEngine {
    FjallEngine::open_lazily(dir, Options::default(), ByteSize::bytes(0)).unwrap()
}

fn warm_up(engine: &FjallEngine) {
    while engine.warm_up_step().unwrap() {}
}

/// A restarted engine whose keys expire a millisecond apart from 1,000 ms on, and its model.
fn restarted(dir: &Path) -> (FjallEngine, MemoryEngine) {
    let (real, model, mut batch) = (open_lazily(dir), MemoryEngine::new(), Batch::new());
    (0..KEYS).for_each(|number| batch.push(&expiring(&key(number), 1_000 + number)));
    batch.push(&expiring(&vec![b'x'; KEY_BYTES_MAX], 100_000));
    crate::full::apply(&real, &batch);
    real.checkpoint().unwrap();
    model.install(&mut real.snapshot().unwrap()).unwrap();
    drop(real);
    let real = open_lazily(dir);
    assert_eq!(real.stats().resident_keys, 0);
    (real, model)
}

#[test]
fn it_counts_at_once_and_stops_reading_the_disk_once_it_is_warm() {
    let dir = temporary();
    let (real, model) = restarted(dir.path());
    let (real, sizes) = (Arc::new(real), model.view().database_sizes().unwrap());
    assert_eq!(real.view().database_sizes().unwrap(), sizes);
    assert_eq!(real.stats().expiring_keys, KEYS + 1);
    assert_eq!(real.next_deadline(), model.next_deadline());
    assert!(real.view().exists(&key(1)).unwrap());
    real.warm_up_in_background();
    eventually("all records", || real.stats().resident_keys == KEYS + 1);
    assert!(!real.view().exists(b"absent").unwrap());
    assert_eq!(real.stats().disk_reads, 1);
}

#[test]
fn keys_expire_at_the_same_entries_while_deadlines_move() {
    let dir = temporary();
    let (mut real, model) = restarted(dir.path());
    for step in 1..150 {
        let key = key(step * 997 % KEYS);
        let command = match step % 3 {
            0 => Command::Persist { key: &key },
            _ => expiring(&key, step * 37 % 3_000 + 1),
        };
        assert_eq!(apply(&real, step * 50, &command), apply(&model, step * 50, &command));
        assert_eq!(real.view().len(), model.view().len(), "step {step}");
        assert!(real.next_deadline() <= model.next_deadline());
        if step % 10 == 0 {
            real.checkpoint().unwrap();
        }
        if step % 30 == 15 {
            real.warm_up_step().unwrap();
        }
        if step % 50 == 0 {
            drop(real);
            real = open_lazily(dir.path());
        }
    }
    warm_up(&real);
    assert!(bytes_of(&real) == bytes_of(&model));
}

#[test]
fn due_keys_are_hidden_while_an_entry_is_removing_them() {
    let dir = temporary();
    let (real, _) = restarted(dir.path());
    let (last, due_ms) = (key(KEYS - 1), 50_000);
    thread::scope(|scope| {
        let applier = scope.spawn(|| {
            // Each tick removes a bounded number.
            while real.view().len() > 1 {
                apply(&real, due_ms, &Command::Tick);
            }
        });
        let mut is_applied = false;
        while !is_applied {
            is_applied = applier.is_finished();
            let view = real.view();
            assert_eq!(view.exists(&last).unwrap(), view.now_ms() < due_ms);
        }
    });
    assert_eq!(real.view().len(), 1);
}

#[test]
fn work_that_began_cold_misses_no_record_when_the_warm_up_ends() {
    let dir = temporary();
    let (real, model) = restarted(dir.path());
    let (all, query) = (SlotSet::all(), ListQuery::new(b"", None, 10_000));
    // Entries in memory, so that the first step of the index build ends early.
    let mut batch = Batch::new();
    (KEYS..KEYS + 2_000).for_each(|number| batch.put(&key(number), b"new"));
    crate::full::apply(&real, &batch);
    let mut preparation = real.view().prepare([&Command::List(query)]).unwrap();
    assert!(!preparation.step().unwrap());
    let (mut next, mut sent) = (Some(Bookmark::default()), BTreeSet::new());
    while let Some(bookmark) = next {
        let piece = real.view().export(&all, &bookmark, 4_000).unwrap();
        let mut records = &piece.records[..];
        sent.extend(std::iter::from_fn(|| take_record(&mut records)).map(|(key, _)| key.to_vec()));
        next = piece.next;
        if sent.len() as u64 > KEYS / 2 {
            warm_up(&real);
        }
    }
    assert_eq!(sent.len() as u64, model.view().len() + 2_000);
    while !preparation.step().unwrap() {}
    let listed = real.view().list(&ListQuery::new(b"", None, 10_000)).unwrap();
    assert_eq!(listed.items.len(), sent.len());
}

#[test]
fn slots_are_dropped_in_the_same_steps_when_the_warm_up_ends_in_between() {
    let dir = temporary();
    let (real, model) = restarted(dir.path());
    let freeze = shift(ShiftStep::Freeze { slots: SlotSet::all() });
    assert_eq!(apply(&real, 1, &freeze), apply(&model, 1, &freeze));
    let drop_some = shift(ShiftStep::Drop { count_max: 500 });
    for step in 0.. {
        let reply = apply(&real, 1, &drop_some);
        assert_eq!(reply, apply(&model, 1, &drop_some), "step {step}");
        if reply == Reply::Ok {
            break;
        }
        if step == 4 {
            warm_up(&real);
        }
    }
    assert_eq!(real.stats().keys, 0);
}

/// Does what a release without summaries does: writes records and the state, and nothing else.
#[test]
fn a_checkpoint_of_an_earlier_release_costs_one_full_read() {
    let (dir, other) = (temporary(), temporary());
    let (real, model) = restarted(dir.path());
    drop(real);
    apply(&model, 1, &expiring(&key(5), 5_000));
    let newer = open_lazily(other.path());
    newer.install(&mut model.snapshot().unwrap()).unwrap();
    drop(newer);
    {
        let open = |path| fjall::Database::builder(path).open().unwrap();
        let databases =
            [other.path().join("generation-2"), dir.path().join("generation-1")].map(open);
        let records = |it: &fjall::Database| it.keyspace("records", Default::default).unwrap();
        let [source, target] = databases.each_ref().map(records);
        let mut ingestion = target.start_ingestion().unwrap();
        for (key, value) in source.iter().map(|it| it.into_inner().unwrap()) {
            if *key < prefix(0, STATE_SLOT, 0)[..] || *key == prefix(0, STATE_SLOT, KIND_STATE) {
                ingestion.write(key, value).unwrap();
            }
        }
        ingestion.finish().unwrap();
    }
    let real = open_lazily(dir.path());
    assert_eq!(real.stats().resident_keys, KEYS + 1);
    assert_eq!(apply(&real, 2, &Command::Tick), apply(&model, 2, &Command::Tick));
    real.checkpoint().unwrap();
    drop(real);
    let real = open_lazily(dir.path());
    assert_eq!(real.stats().resident_keys, 0);
    for now_ms in [1_010, 5_010] {
        assert_eq!(apply(&real, now_ms, &Command::Tick), apply(&model, now_ms, &Command::Tick));
        assert_eq!(real.view().len(), model.view().len());
    }
}

#[test]
fn a_snapshot_shares_the_memory_budget_with_the_records_that_it_replaces() {
    let dir = temporary();
    let (real, model) = restarted(dir.path());
    warm_up(&real);
    let bytes = real.stats().resident_bytes;
    real.set_budget(Budget {
        memory_bytes_max: ByteSize::bytes(bytes + bytes / 4),
        history_bytes_max: Options::default().history_bytes_max,
    });
    apply(&model, 1, &expiring(&key(5), 9_000));
    real.install(&mut model.snapshot().unwrap()).unwrap();
    assert!(real.stats().resident_bytes < bytes / 2);
    let write = expiring(b"meanwhile", 9_000);
    assert_eq!(apply(&real, 2, &write), apply(&model, 2, &write));

    let real = Arc::new(real);
    Arc::clone(&real).warm_up();
    eventually("all records are loaded", || real.stats().resident_keys == KEYS + 2);
    warm_up(&real);
    let reads = real.stats().disk_reads;
    assert!(!real.view().exists(b"absent").unwrap());
    assert_eq!(real.stats().disk_reads, reads);
    assert_eq!(bytes_of(&*real), bytes_of(&model));
}

#[test]
fn corruption_that_the_warm_up_finds_fails_the_next_open() {
    let dir = temporary();
    drop(restarted(dir.path()));
    let tables =
        files(dir.path()).into_iter().filter(|it| it.parent().unwrap().ends_with("tables"));
    let table = tables.max_by_key(|it| it.metadata().unwrap().len()).unwrap();
    let mut bytes = fs::read(&table).unwrap();
    bytes[100] ^= 1;
    fs::write(&table, bytes).unwrap();
    let real = open_lazily(dir.path());
    let error = (0..KEYS).find_map(|_| real.warm_up_step().err()).unwrap();
    assert!(error.is_damage() && real.stats().damaged, "{error}");
    drop(real);
    let opened = FjallEngine::open_lazily(dir.path(), Options::default(), ByteSize::bytes(0));
    let error = opened.unwrap_err();
    assert!(error.is_damage());
    assert!(error.to_string().contains("restore the node"), "{error}");
}

#[test]
fn the_bytes_of_a_migrating_slot_are_known_after_every_kind_of_open() {
    let bytes = |key: &[u8], length: usize| (key.len() + length) as u64;
    let (large, small) = (bytes(b"large", 90_000), bytes(b"small", 7));
    let all = [Rules::NEWEST, Rules::RecentRemovals].map(|rules| [(rules, true), (rules, false)]);
    for (rules, is_lazy) in all.into_iter().flatten() {
        let (dir, mut batch) = (temporary(), Batch::new());
        let engine = open_lazily(dir.path());
        for (key, length) in [("gone", 500), ("large", 10), ("large", 90_000), ("small", 7)] {
            batch.put(key.as_bytes(), &vec![1; length]);
        }
        batch.push(&Command::Delete { keys: vec![b"gone"] });
        apply_under(rules, &engine, 1, &batch);
        engine.checkpoint().unwrap();
        drop(engine);
        let engine = match is_lazy {
            true => open_lazily(dir.path()),
            false => FjallEngine::open(dir.path(), Options::default()).unwrap(),
        };
        assert_eq!(engine.view().user_bytes(), large + small);
        let slots = [kv_core::hash_slot(b"large")].into_iter().collect();
        apply_under(rules, &engine, 2, &batch_of(&[shift(ShiftStep::Freeze { slots })]));
        assert_eq!(engine.view().user_bytes(), small, "{rules:?} {is_lazy}");
    }
}
