//! Which records stay in memory when not all of them fit.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use engine::{Budget, Engine, FjallEngine, MemoryEngine, Options};
use kv_core::{Batch, Command};
use stdx::{ByteSize, Term};
use testkit::eventually;

use crate::full::apply;
use crate::snapshots::bytes_of;
use crate::workload::{Workload, temporary};

/// Enough for eight tables, and about 3 MiB.
const KEYS: u64 = 20_000;
const MIB: u64 = 1 << 20;

/// All share a slot, as the pages of a collection do.
fn key(number: u64) -> Vec<u8> {
    format!("{{tag}}{number}").into_bytes()
}

fn put(engine: &FjallEngine, numbers: Range<u64>, byte: u8) {
    let mut batch = Batch::new();
    numbers.for_each(|number| batch.put(&key(number), &[byte; 100]));
    apply(engine, &batch);
}

fn delete(engine: &FjallEngine, numbers: Range<u64>) {
    let mut batch = Batch::new();
    for key in numbers.map(key) {
        batch.push(&Command::Delete { keys: vec![&key[..]] });
    }
    apply(engine, &batch);
}

fn get(engine: &FjallEngine, number: u64) -> Option<u8> {
    let view = engine.view();
    view.get(&key(number)).unwrap().map(|found| found.value[0])
}

/// Reads unchanged keys. Returns how many came from disk.
fn read(engine: &FjallEngine, numbers: Range<u64>) -> u64 {
    let before = engine.stats().disk_reads;
    numbers.for_each(|number| assert_eq!(get(engine, number), Some(1)));
    engine.stats().disk_reads - before
}

/// Reads keys until none comes from disk.
fn read_until_resident(engine: &FjallEngine, numbers: Range<u64>) {
    assert!((0..300).any(|_| read(engine, numbers.clone()) == 0));
}

fn limit(engine: &FjallEngine, bytes: u64) {
    engine.set_budget(Budget {
        memory_bytes_max: ByteSize::bytes(bytes),
        history_bytes_max: ByteSize::mib(1),
    });
}

fn filled(dir: &Path) -> FjallEngine {
    let engine = FjallEngine::open(dir, Options::default()).unwrap();
    put(&engine, 0..KEYS, 1);
    engine.checkpoint().unwrap();
    engine
}

/// Leaves room for a third of the records.
fn evict_all(engine: &FjallEngine) {
    limit(engine, 0);
    assert_eq!(engine.stats().resident_keys, 0);
    limit(engine, MIB);
}

#[test]
fn a_large_slot_is_evicted_one_table_at_a_time() {
    let dir = temporary();
    let engine = filled(dir.path());
    limit(&engine, engine.stats().resident_bytes - 1);
    let stats = engine.stats();
    assert!((1..=4_096).contains(&stats.evictions), "{stats:?}");
}

#[test]
fn memory_follows_the_working_set_within_its_budget() {
    let dir = temporary();
    let engine = filled(dir.path());
    evict_all(&engine);
    for first in (0..KEYS).step_by(2_000) {
        read_until_resident(&engine, first..first + 2_000);
        assert!(engine.stats().resident_bytes <= MIB + MIB / 16);
    }
}

#[test]
fn eviction_leaves_room_for_the_writes_during_the_next_checkpoint() {
    let dir = temporary();
    let engine = filled(dir.path());
    limit(&engine, 2 * MIB);
    for first in (KEYS..KEYS + 8_000).step_by(200) {
        put(&engine, first..first + 200, 1);
        let stats = engine.stats();
        let headroom = stats.dirty_bytes.min(MIB / 2);
        assert!(stats.resident_bytes + headroom <= 2 * MIB + MIB / 8, "{stats:?}");
    }
}

#[test]
fn one_pass_over_all_records_does_not_displace_the_working_set() {
    let dir = temporary();
    let engine = filled(dir.path());
    evict_all(&engine);
    read_until_resident(&engine, 0..2_000);
    read(&engine, 2_000..KEYS);
    assert_eq!(read(&engine, 0..2_000), 0);
}

#[test]
fn a_record_that_changes_after_it_was_read_from_disk_keeps_the_change() {
    for is_checkpointed in [false, true] {
        let dir = temporary();
        let engine = filled(dir.path());
        evict_all(&engine);
        assert_eq!(read(&engine, 0..2) + read(&engine, 0..2), 4);
        put(&engine, 0..1, 2);
        delete(&engine, 1..2);
        if is_checkpointed {
            engine.checkpoint().unwrap();
            evict_all(&engine);
        }
        read_until_resident(&engine, 2..100);
        assert_eq!([get(&engine, 0), get(&engine, 1)], [Some(2), None]);
    }
}

#[test]
fn records_that_were_read_before_a_clear_do_not_return() {
    let dir = temporary();
    let engine = filled(dir.path());
    evict_all(&engine);
    let view = engine.view();
    (0..1_000).for_each(|_| assert!(view.exists(&key(0)).unwrap()));
    drop(view);
    crate::halt::apply(&engine, 1, &Command::Clear);
    assert_eq!(get(&engine, 0), None);
}

#[test]
fn an_open_view_delays_admission_but_no_read() {
    let dir = temporary();
    let engine = filled(dir.path());
    evict_all(&engine);
    let view = engine.view();
    (0..10).for_each(|_| assert_eq!(read(&engine, 0..100), 100));
    drop(view);
    read_until_resident(&engine, 0..100);
}

#[test]
fn the_disk_is_no_longer_read_once_the_data_has_shrunk() {
    let dir = temporary();
    let engine = Arc::new(filled(dir.path()));
    evict_all(&engine);
    Arc::clone(&engine).reload();
    assert!(!engine.warm_up_step().unwrap());
    assert_eq!(engine.stats().resident_keys, 0);
    delete(&engine, 1_000..KEYS);
    engine.checkpoint().unwrap();
    Arc::clone(&engine).reload();
    eventually("all records", || engine.stats().resident_keys == 1_000);
    let before = engine.stats().disk_reads;
    (0..KEYS).for_each(|it| assert_eq!(get(&engine, it), (it < 1_000).then_some(1)));
    assert_eq!(engine.stats().disk_reads, before);
}

#[test]
fn admissions_and_reloads_change_no_reply() {
    for seed in 0..4 {
        let (dir, model, mut workload) =
            (temporary(), MemoryEngine::new(), Workload::new(seed, 400));
        let real = Arc::new(FjallEngine::open(dir.path(), Options::default()).unwrap());
        workload.has_collections = true;
        for step in 0..1_000 {
            let (payload, index) = (workload.payload(), model.applied().next());
            let replies = |engine: &dyn Engine| {
                let mut replies = Vec::new();
                (engine.apply(index, Term::new(1), &payload, Some(&mut replies))).unwrap();
                replies
            };
            assert_eq!(replies(&*real), replies(&model), "seed {seed}, step {step}");
            for key in (0..200).map(|_| workload.key()) {
                let (real, model) = (real.view(), model.view());
                assert_eq!(real.get(&key).unwrap(), model.get(&key).unwrap());
            }
            match workload.prng.below(40) {
                0..2 => assert_eq!(real.checkpoint().unwrap(), index),
                2..5 => [0, 16 << 10].into_iter().for_each(|it| limit(&real, it)),
                5..8 => limit(&real, 64 * MIB),
                8..10 => Arc::clone(&real).reload(),
                _ => {}
            }
        }
        assert!(real.stats().evictions > 100);
        assert!(bytes_of(&*real) == bytes_of(&model), "seed {seed}");
    }
}

#[test]
fn a_large_slot_that_was_reloaded_is_whole_after_a_checkpoint_that_rewrites_everything() {
    let dir = temporary();
    drop(filled(dir.path()));
    let options = Options { outdated_bytes_max: ByteSize::bytes(0), ..Options::default() };
    let engine = Arc::new(FjallEngine::open(dir.path(), options).unwrap());
    evict_all(&engine);
    limit(&engine, 64 * MIB);
    Arc::clone(&engine).reload();
    eventually("all records", || engine.stats().resident_keys == KEYS);
    let generation = || std::fs::read(dir.path().join("CURRENT")).unwrap();
    let before = generation();
    delete(&engine, KEYS / 4..KEYS);
    engine.checkpoint().unwrap();
    assert_ne!(generation(), before);
    evict_all(&engine);
    assert_eq!(read(&engine, 0..KEYS / 4), KEYS / 4);
}

fn bytes_read() -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[test]
fn a_look_up_of_a_new_key_reads_no_filter_and_filters_count_against_the_budget() {
    let dir = temporary();
    let options = Options { cache_bytes: ByteSize::bytes(0), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    for first in (0..KEYS).step_by(5_000) {
        put(&engine, first..first + 5_000, 1);
        engine.checkpoint().unwrap();
    }
    evict_all(&engine);
    let before = bytes_read();
    (KEYS..2 * KEYS).for_each(|it| assert_eq!(get(&engine, it), None));
    let bytes = (bytes_read() - before) / KEYS;
    assert!(bytes < 1 << 10, "{bytes}");
    assert!((KEYS / 2..2 * KEYS).contains(&engine.stats().resident_bytes));
    limit(&engine, 0);
    assert_eq!(engine.stats().resident_bytes, 0);
}

#[test]
fn a_look_up_in_a_new_checkpoint_reads_only_a_part_of_its_filter_and_index() {
    let dir = temporary();
    let options = Options { cache_bytes: ByteSize::bytes(0), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    put(&engine, 0..2 * KEYS, 1);
    engine.checkpoint().unwrap();
    limit(&engine, 0);
    let before = bytes_read();
    let look_ups = read(&engine, 0..2 * KEYS);
    // One block each of the filter, the index and the data.
    let bytes = (bytes_read() - before) / look_ups;
    assert!((1..16 << 10).contains(&bytes), "{bytes}");
}

#[test]
fn false_positives_stop_reading_the_large_values_of_other_slots() {
    const VALUE_BYTES: usize = 32 << 10;
    let dir = temporary();
    let options = Options { cache_bytes: ByteSize::bytes(0), ..Options::default() };
    let (engine, mut batch) = (FjallEngine::open(dir.path(), options).unwrap(), Batch::new());
    let keys: Vec<_> = (0..200).map(|it| format!("{{{}}}{it}", it % 3)).collect();
    keys.iter().for_each(|key| batch.put(key.as_bytes(), &[1; VALUE_BYTES]));
    apply(&engine, &batch);
    engine.checkpoint().unwrap();
    evict_all(&engine);
    let exists = |key: &str| engine.view().get(key.as_bytes()).unwrap().is_some();
    let [_, again] = [(); 2].map(|()| {
        let before = bytes_read();
        assert!(!(0..100_000).any(|it| exists(&it.to_string())));
        bytes_read() - before
    });
    assert!(again < 10 * VALUE_BYTES as u64, "{again}");
    assert!(keys.iter().all(|key| exists(key)));
}
