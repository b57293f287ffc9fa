//! Every checkpoint adds a run to the LSM's level 0, whose manifest cannot count beyond 255.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use engine::{Engine, EngineError, FjallEngine, Options};
use fjall::{AbstractTree as _, Database, Keyspace, KeyspaceCreateOptions};
use kv_core::{Batch, Command};
use stdx::{ByteSize, Prng};
use testkit::{SmallDisk, eventually};

use crate::full::{apply, files};
use crate::workload::temporary;

const KEYS: u64 = 300;

type Model = BTreeMap<u64, Vec<u8>>;

/// Most records are on disk only, so reads see the LSM, and no checkpoint rewrites it.
fn options() -> Options {
    Options {
        memory_bytes_max: ByteSize::kib(16),
        photo_bytes_max: ByteSize::bytes(0),
        ..Options::default()
    }
}

fn open(dir: &Path) -> FjallEngine {
    FjallEngine::open(dir, options()).unwrap()
}

fn open_lsm(dir: &Path) -> (Database, Keyspace) {
    let database = Database::builder(dir.join("generation-1")).worker_threads_unchecked(0);
    let database = database.open().unwrap();
    let keyspace = database.keyspace("records", KeyspaceCreateOptions::default).unwrap();
    (database, keyspace)
}

fn put(engine: &FjallEngine, model: &mut Model, prng: &mut Prng, (key, bytes): (u64, usize)) {
    let (mut batch, mut value) = (Batch::new(), vec![0; bytes]);
    prng.fill(&mut value);
    batch.put(&key.to_le_bytes(), &value);
    apply(engine, &batch);
    model.insert(key, value);
}

/// Overwrites one key and deletes another.
fn change(engine: &FjallEngine, model: &mut Model, prng: &mut Prng) {
    let (written, deleted) = (prng.below(KEYS), prng.below(KEYS));
    put(engine, model, prng, (written, 20));
    let mut batch = Batch::new();
    batch.push(&Command::Delete { keys: vec![&deleted.to_le_bytes()] });
    apply(engine, &batch);
    model.remove(&deleted);
}

fn check(engine: &FjallEngine, model: &Model) {
    let view = engine.view();
    assert_eq!(view.len(), model.len() as u64);
    for key in 0..KEYS {
        let found = view.get(&key.to_le_bytes()).unwrap().map(|it| it.value.to_vec());
        assert!(found.as_ref() == model.get(&key), "{key}");
    }
}

/// An engine whose nine checkpoints take 18 of the disk's 24 MiB, so that compaction fails.
fn without_room_to_compact(dir: &Path, model: &mut Model, prng: &mut Prng) -> FjallEngine {
    let engine = open(dir);
    for _ in 0..9 {
        for key in model.len() as u64..model.len() as u64 + 32 {
            put(&engine, model, prng, (key, 64 << 10));
        }
        eventually("a checkpoint", || engine.checkpoint().is_ok());
    }
    engine
}

#[test]
fn checkpoints_go_on_for_ever_without_room_to_compact() {
    let Some(disk) = SmallDisk::mount("size=24m") else {
        return;
    };
    let (mut model, mut prng) = (Model::new(), Prng::from_seed(1));
    let engine = without_room_to_compact(disk.path(), &mut model, &mut prng);
    for round in 0..600 {
        change(&engine, &mut model, &mut prng);
        // Until its failure is noticed, a compaction may take the space of any checkpoint.
        eventually("a checkpoint", || engine.checkpoint().is_ok());
        if round % 100 == 0 {
            check(&engine, &model);
        }
    }
    let applied = engine.applied();
    drop(engine);
    let runs = open_lsm(disk.path()).1.tree.l0_run_count();
    assert!((16..=48).contains(&runs), "{runs} runs");
    assert!(files(disk.path()).len() < 100, "{:?}", files(disk.path()));
    let engine = open(disk.path());
    assert_eq!(engine.applied(), applied);
    check(&engine, &model);
}

#[test]
fn checkpoints_are_refused_while_a_snapshot_keeps_runs_from_being_merged() {
    let Some(disk) = SmallDisk::mount("size=24m") else {
        return;
    };
    let (mut model, mut prng) = (Model::new(), Prng::from_seed(2));
    let engine = without_room_to_compact(disk.path(), &mut model, &mut prng);
    let mut step = |model: &mut Model| {
        change(&engine, model, &mut prng);
        engine.checkpoint()
    };
    // The number of files falls when runs are merged, which shows that compaction is paused.
    let (mut before, mut rounds) = (0, 0);
    eventually("a merge", || {
        rounds += usize::from(step(&mut model).is_ok());
        let now = files(disk.path()).len();
        now < std::mem::replace(&mut before, now) && rounds > 40
    });
    let snapshot = engine.snapshot().unwrap();
    let error = (0..200).find_map(|_| step(&mut model).err()).unwrap();
    assert!(error.is_disk_full() && error.to_string().contains("merge earlier"), "{error}");
    check(&engine, &model);
    drop(snapshot);
    step(&mut model).unwrap();
    drop(engine);
    check(&open(disk.path()), &model);
}

/// Adds runs as earlier releases did. Each damages or deletes a record and restores the one that
/// the run before it changed, so the content is right only if their order is kept.
fn add_runs(keyspace: &Keyspace, count: usize, prng: &mut Prng) {
    let stored: Vec<_> = keyspace.iter().map(|it| it.into_inner().unwrap()).collect();
    let (mut changed, last) = (None::<usize>, stored.len() - 1);
    while keyspace.tree.l0_run_count() < count {
        let mut writes = BTreeMap::from([(last, Some(&stored[last].1[..]))]);
        writes.extend(changed.take().map(|at| (at, Some(&stored[at].1[..]))));
        if keyspace.tree.l0_run_count() + 1 < count {
            let at = *changed.insert(usize::try_from(prng.below(KEYS)).unwrap());
            writes.insert(at, (prng.below(2) == 0).then_some(b"outdated"));
        }
        let mut ingestion = keyspace.start_ingestion().unwrap();
        for (at, value) in writes {
            match value {
                Some(value) => ingestion.write(stored[at].0.clone(), value).unwrap(),
                None => ingestion.write_tombstone(stored[at].0.clone()).unwrap(),
            }
        }
        ingestion.finish().unwrap();
    }
}

fn filled(dir: &Path, prng: &mut Prng) -> Model {
    let (engine, mut model) = (open(dir), Model::new());
    (0..KEYS).for_each(|key| put(&engine, &mut model, prng, (key, 100)));
    engine.checkpoint().unwrap();
    model
}

#[test]
fn a_directory_with_more_runs_than_its_manifest_can_count_is_repaired() {
    for count in [255, 256, 530] {
        let (dir, mut prng) = (temporary(), Prng::from_seed(3));
        let mut model = filled(dir.path(), &mut prng);
        let lsm = open_lsm(dir.path());
        add_runs(&lsm.1, count, &mut prng);
        let beside = FjallEngine::open(dir.path(), options());
        assert!(matches!(beside, Err(EngineError::InUse { .. })), "{beside:?}");
        drop(lsm);
        let engine = open(dir.path());
        check(&engine, &model);
        change(&engine, &mut model, &mut prng);
        engine.checkpoint().unwrap();
        drop(engine);
        assert!(open_lsm(dir.path()).1.tree.l0_run_count() <= 128);
        check(&open(dir.path()), &model);
    }
}

/// fjall recovers its sequence number, which ingestions use, only while it replays a journal.
#[test]
fn the_unused_journal_may_be_deleted() {
    let (dir, mut prng) = (temporary(), Prng::from_seed(4));
    let mut model = filled(dir.path(), &mut prng);
    fs::remove_file(dir.path().join("generation-1/0.jnl")).unwrap();
    let engine = open(dir.path());
    (0..50).for_each(|_| change(&engine, &mut model, &mut prng));
    engine.checkpoint().unwrap();
    assert!(engine.compact().unwrap());
    drop(engine);
    check(&open(dir.path()), &model);
}
