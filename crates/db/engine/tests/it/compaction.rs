//! Full compaction frees the space of deleted records, and changes no record.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::thread;

use engine::{Engine, FjallEngine, Options};
use kv_core::{Batch, Command};
use stdx::{ByteSize, Prng};
use testkit::{SmallDisk, eventually};

use crate::full::{apply, files};
use crate::workload::temporary;

const KEYS: u64 = 2_000;
const KEPT: u64 = KEYS / 10;

/// Most records are on disk only, so no checkpoint rewrites them from memory.
fn open(dir: &Path) -> FjallEngine {
    let options = Options {
        memory_bytes_max: ByteSize::kib(16),
        photo_bytes_max: ByteSize::bytes(0),
        ..Options::default()
    };
    FjallEngine::open(dir, options).unwrap()
}

/// An incompressible value.
pub(crate) fn value(number: u64) -> Vec<u8> {
    let mut value = vec![0; 1_000];
    Prng::from_seed(number).fill(&mut value);
    value
}

fn puts(numbers: Range<u64>) -> Batch {
    let mut batch = Batch::new();
    numbers.for_each(|number| batch.put(&number.to_le_bytes(), &value(number)));
    batch
}

fn deletes(numbers: Range<u64>) -> Batch {
    let keys: Vec<_> = numbers.map(u64::to_le_bytes).collect();
    let keys = keys.iter().map(|key| &key[..]).collect();
    let mut batch = Batch::new();
    batch.push(&Command::Delete { keys });
    batch
}

fn put(engine: &FjallEngine, numbers: Range<u64>) {
    apply(engine, &puts(numbers));
    engine.checkpoint().unwrap();
}

fn fill_and_delete(engine: &FjallEngine) {
    put(engine, 0..KEYS);
    apply(engine, &deletes(KEPT..KEYS));
    engine.checkpoint().unwrap();
}

pub(crate) fn table_bytes(dir: &Path) -> u64 {
    let files = files(dir).into_iter();
    let tables = files.filter(|file| file.parent().unwrap().ends_with("tables"));
    // A compaction may have removed a table since it was listed.
    let sizes = tables.filter_map(|file| Some(file.metadata().ok()?.len()));
    sizes.sum()
}

fn check(engine: &FjallEngine, count: u64) {
    let view = engine.view();
    assert_eq!(view.len(), count);
    for number in 0..KEYS {
        let found = view.get(&number.to_le_bytes()).unwrap();
        let found = found.map(|found| found.value.to_vec());
        assert!(found == (number < count).then(|| value(number)), "{number}");
    }
}

#[test]
fn deleted_records_leave_the_disk_also_after_a_restart() {
    for restarts in [false, true] {
        let dir = temporary();
        let mut engine = open(dir.path());
        fill_and_delete(&engine);
        if restarts {
            drop(engine);
            engine = open(dir.path());
        }
        let before = table_bytes(dir.path());
        assert!(engine.compact().unwrap());
        let after = table_bytes(dir.path());
        assert!(after < before / 5, "{after} of {before} bytes are left");
        check(&engine, KEPT);
        drop(engine);
        check(&open(dir.path()), KEPT);
    }
}

/// Nine checkpoints take 18 of the disk's 24 MiB, so the LSM has no room to merge them.
#[test]
fn a_compaction_without_room_is_paused_until_deletes_free_space() {
    let Some(disk) = SmallDisk::mount("size=24m") else {
        return;
    };
    let (engine, dir) = (open(disk.path()), disk.path());
    // Until its failure is noticed, the compaction may take the space of any checkpoint.
    let checkpoint = || eventually("a checkpoint", || engine.checkpoint().is_ok());
    let write = |numbers| {
        apply(&engine, &puts(numbers));
        checkpoint();
    };
    (0..9).for_each(|round| write(round * KEYS..(round + 1) * KEYS));
    eventually("checkpoints without a compaction beside them", || {
        (0..20).all(|_| {
            write(0..1);
            // A running or failed compaction has tables that the LSM does not count.
            table_bytes(dir) < engine.stats().disk_bytes + (1 << 20)
        })
    });

    apply(&engine, &deletes(KEPT..9 * KEYS));
    checkpoint();
    eventually("a full compaction", || {
        checkpoint();
        engine.compact().unwrap_or(false)
    });
    assert!(table_bytes(dir) < 1 << 20, "{} bytes", table_bytes(dir));
    check(&engine, KEPT);

    write(0..KEPT);
    let mut before = 0;
    eventually("background compaction", || {
        write(0..KEPT);
        let now = engine.stats().disk_bytes;
        now < std::mem::replace(&mut before, now)
    });
    drop(engine);
    check(&open(dir), KEPT);
}

#[test]
fn an_open_snapshot_postpones_compaction() {
    let dir = temporary();
    let engine = open(dir.path());
    fill_and_delete(&engine);
    let mut snapshot = engine.snapshot().unwrap();
    assert!(!engine.compact().unwrap());
    io::copy(&mut snapshot, &mut io::sink()).unwrap();
    drop(snapshot);
    assert!(engine.compact().unwrap());
}

#[test]
fn checkpoints_continue_during_compaction() {
    let dir = temporary();
    let engine = open(dir.path());
    fill_and_delete(&engine);
    thread::scope(|scope| {
        scope.spawn(|| (1..6).for_each(|round| put(&engine, round * KEPT..(round + 1) * KEPT)));
        for _ in 0..3 {
            engine.compact().unwrap();
        }
    });
    drop(engine);
    check(&open(dir.path()), 6 * KEPT);
}
