//! Slot migration: all records of a slot are sent, and every replica drops the same ones, in memory
//! and on disk.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::BytesMut;
use engine::{Bookmark, Budget, Engine, FjallEngine, MemoryEngine, Options};
use kv_core::layout::{split_value, take_record};
use kv_core::shards::ShiftStep;
use kv_core::{Batch, Command, Deadline, Expiry, Put, Reply, SlotSet, begin_payload, hash_slot};
use stdx::{ByteSize, Prng, Term};

use crate::halt::{apply, shift};
use crate::snapshots::bytes_of;
use crate::workload::temporary;

/// Half of them in one slot, enough to split it.
const KEYS: u64 = 10_000;

fn key(number: u64) -> Vec<u8> {
    let tag = if number.is_multiple_of(2) { "{tag}" } else { "" };
    format!("{tag}key-{number}").into_bytes()
}

fn leaving() -> SlotSet {
    (hash_slot(b"tag")..).take(4_000).collect()
}

fn open(dir: &Path, memory_kib: u64) -> FjallEngine {
    let options = Options { memory_bytes_max: ByteSize::kib(memory_kib), ..Options::default() };
    FjallEngine::open(dir, options).unwrap()
}

/// Writes all keys; every third one expires within the first 100 ms.
fn fill(engine: &dyn Engine) {
    let mut batch = Batch::new();
    for number in 0..KEYS {
        let key = key(number);
        let mut put = Put::new(&key, b"first");
        if number.is_multiple_of(3) {
            put.expiry = Expiry::Set(Deadline::After((1 + number % 100).cast_signed()));
        }
        batch.push(&Command::Put(put));
    }
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1);
    payload.extend_from_slice(batch.bytes());
    let index = engine.applied().next();
    engine.apply(index, Term::new(1), &payload, None).unwrap();
}

/// Replicas must agree on the records left to drop, even if some expire meanwhile.
///
/// Otherwise one replica would finish before the others.
#[test]
fn replicas_drop_the_same_records_while_others_expire() {
    for (count_max, memory_kib) in [(7, 1 << 20), (100, 0), (384, 300)] {
        let dir = temporary();
        let (mut real, model) = (open(dir.path(), memory_kib), MemoryEngine::new());
        for engine in [&real as &dyn Engine, &model] {
            fill(engine);
            let freeze = shift(ShiftStep::Freeze { slots: leaving() });
            assert_eq!(apply(engine, 1, &freeze), Reply::Ok);
        }
        let drop_some = shift(ShiftStep::Drop { count_max });
        for now_ms in 2.. {
            let reply = apply(&real, now_ms, &drop_some);
            assert_eq!(reply, apply(&model, now_ms, &drop_some), "at {now_ms}");
            if reply == Reply::Ok {
                break;
            }
            if matches!(now_ms, 3 | 8) {
                real.checkpoint().unwrap();
            }
            if now_ms == 8 {
                assert!(bytes_of(&real) == bytes_of(&model));
                drop(real);
                real = open(dir.path(), memory_kib);
            }
        }
        assert!(bytes_of(&real) == bytes_of(&model));
    }
}

#[test]
fn what_stays_is_sent_while_records_leave_memory_and_come_back() {
    for seed in 0..4 {
        let (dir, mut prng) = (temporary(), Prng::from_seed(seed));
        let (engine, slots) = (open(dir.path(), 1 << 20), leaving());
        fill(&engine);
        let is_leaving = |key: &Vec<u8>| slots.contains(hash_slot(key));
        let keys = (0..KEYS).map(key).filter(is_leaving);
        let mut values: BTreeMap<_, _> = keys.map(|key| (key, b"first".to_vec())).collect();
        let (mut next, mut missing) = (Some(Bookmark::default()), values.clone());
        let (mut steps, mut bytes) = (0, 0);
        while let Some(bookmark) = next {
            let piece = engine.view().export(&slots, &bookmark, 4_000).unwrap();
            let mut records = &piece.records[..];
            while let Some((key, stored)) = take_record(&mut records) {
                assert_eq!(split_value(stored).unwrap().1, values[key], "seed {seed}");
                missing.remove(key);
            }
            (next, steps, bytes) = (piece.next, steps + 1, bytes + piece.data_bytes);
            // One is read, one written and one removed.
            let [read, written, removed] = [(); 3].map(|()| key(2 * prng.below(KEYS / 2)));
            apply(&engine, 1, &Command::Get { key: &read });
            apply(&engine, 1, &Command::Put(Put::new(&written, b"other")));
            let keys = vec![&removed[..]];
            apply(&engine, 1, &Command::Delete { keys });
            values.insert(written, b"other".to_vec());
            values.remove(&removed);
            missing.remove(&removed);
            if steps % 16 == seed * 5 {
                engine.checkpoint().unwrap();
                engine.set_budget(Budget {
                    memory_bytes_max: ByteSize::kib(prng.below(500)),
                    history_bytes_max: ByteSize::mib(1),
                });
            }
        }
        assert_eq!(missing, BTreeMap::new(), "seed {seed}");
        assert!(engine.stats().evictions > 0);
        assert!(bytes < 2 * engine.stats().data_bytes, "seed {seed}: {bytes}");
    }
}
