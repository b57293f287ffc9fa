//! A full disk: a checkpoint that runs out of space is rolled back, and the engine keeps working.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use engine::{Engine, FjallEngine, Options};
use kv_core::{Batch, Command as Change, begin_payload};
use stdx::{ByteSize, LogIndex, Prng, Term};
use testkit::SmallDisk;

use crate::workload::temporary;

/// Writes a number of keys as one entry.
fn fill(engine: &FjallEngine, round: u64, keys: u64) {
    let mut batch = Batch::new();
    for number in 0..keys {
        let value = format!("{round:0100}");
        batch.put(format!("key:{number}").as_bytes(), value.as_bytes());
    }
    apply(engine, &batch);
}

pub(crate) fn apply(engine: &FjallEngine, batch: &Batch) {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1);
    payload.extend_from_slice(batch.bytes());
    let index = engine.applied().next();
    engine.apply(index, Term::new(1), &payload, None).unwrap();
}

fn check(engine: &FjallEngine, round: u64, keys: u64) {
    let view = engine.view();
    assert_eq!(view.len(), keys);
    for number in 0..keys {
        let found = view.get(format!("key:{number}").as_bytes()).unwrap();
        assert_eq!(found.unwrap().value, format!("{round:0100}").as_bytes());
    }
}

/// All files under a directory, recursively.
pub(crate) fn files(dir: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files(&path));
        } else {
            found.push(path);
        }
    }
    found
}

fn tables(dir: &Path) -> Vec<PathBuf> {
    let mut files = files(dir);
    files.retain(|file| file.parent().unwrap().ends_with("tables"));
    files
}

#[test]
fn a_checkpoint_without_room_is_undone_and_leaves_nothing_behind() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    fill(&engine, 1, 100);
    engine.checkpoint().unwrap();
    fill(&engine, 2, 100);
    // The number of other files depends on when the background compaction runs.
    let count = tables(dir.path()).len();
    for bytes in [50, 500, 1_000, 5_000] {
        engine.set_checkpoint_budget(Some(bytes));
        let error = engine.checkpoint().unwrap_err();
        let text = error.to_string();
        assert!(error.is_disk_full() && !text.contains('\n'), "{text}");
        assert!(text.contains("free some space"), "{text}");
        check(&engine, 2, 100);
        assert!(engine.stats().dirty_bytes > 10_000);
        assert_eq!(engine.stats().checkpoint_index, 1);
        // Each attempt leaves a partial table, which the next one removes first.
        let left = tables(dir.path());
        assert!(left.len() <= count + 1, "{left:?}");
    }
    fill(&engine, 3, 100);
    engine.set_checkpoint_budget(None);
    assert_eq!(engine.checkpoint().unwrap(), LogIndex::new(3));
    drop(engine);
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    assert_eq!(engine.applied(), LogIndex::new(3));
    check(&engine, 3, 100);
}

#[test]
fn records_that_are_changed_over_and_over_take_their_size_a_few_times_at_most() {
    const KEYS: u64 = 2_000;
    let dir = temporary();
    let options = Options { outdated_bytes_max: ByteSize::bytes(0), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    let mut prng = Prng::from_seed(1);
    let mut change = |keys: u64| {
        let mut batch = Batch::new();
        for number in 0..keys {
            let value: Vec<_> = (0..32).flat_map(|_| prng.next_u64().to_le_bytes()).collect();
            batch.put(format!("key:{number}").as_bytes(), &value);
        }
        apply(&engine, &batch);
    };
    let tables = || {
        let tables = tables(dir.path()).into_iter();
        tables.map(|file| file.metadata().unwrap().len()).sum::<u64>()
    };
    let content = |engine: &FjallEngine| {
        let view = engine.view();
        let value = |number| view.get(format!("key:{number}").as_bytes()).unwrap();
        let values = (0..KEYS).map(|number| value(number).unwrap().value.to_vec());
        values.collect::<Vec<_>>()
    };
    change(KEYS);
    engine.checkpoint().unwrap();
    let once = tables();
    for round in 1..40 {
        // The other keys are unchanged.
        change(KEYS / 2 + round);
        if round % 8 == 0 {
            engine.set_checkpoint_budget(Some(once / 4));
            assert!(engine.checkpoint().unwrap_err().is_disk_full());
            engine.set_checkpoint_budget(None);
        }
        engine.checkpoint().unwrap();
        assert!(tables() <= 4 * once, "{round}: {} of {once}", tables());
    }
    let before = content(&engine);
    drop(engine);
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    assert!(content(&engine) == before);
}

#[test]
fn applying_goes_on_when_its_own_checkpoint_finds_no_room() {
    let dir = temporary();
    let options = Options { dirty_bytes_max: ByteSize::kib(8), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    engine.set_checkpoint_budget(Some(0));
    for round in 0..20 {
        fill(&engine, round, 100);
    }
    check(&engine, 19, 100);
    assert_eq!(engine.stats().checkpoints, 0);
    engine.set_checkpoint_budget(None);
    engine.checkpoint().unwrap();
    assert_eq!(engine.stats().dirty_bytes, 0);
}

#[test]
fn it_is_saturated_before_an_entry_waits_and_only_while_a_checkpoint_can_help() {
    let dir = temporary();
    let options = Options { dirty_bytes_max: ByteSize::kib(256), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    let saturate = || {
        let mut sizes = (1..100).map(|step| 100 * step);
        assert!(sizes.any(|keys| {
            fill(&engine, 0, keys);
            engine.is_saturated()
        }));
    };
    saturate();
    fill(&engine, 1, 100);
    assert_eq!(engine.stats().checkpoints, 0);
    engine.checkpoint().unwrap();
    assert!(!engine.is_saturated());
    saturate();
    engine.set_checkpoint_budget(Some(0));
    assert!(engine.checkpoint().unwrap_err().is_disk_full());
    assert!(!engine.is_saturated());
}

#[test]
fn what_came_and_went_since_a_checkpoint_is_hardly_reason_for_another() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    fill(&engine, 1, 100);
    let before = engine.stats().dirty_bytes;
    let (key, value) = (b"passing".as_slice(), [7; 1_000]);
    for _ in 0..50 {
        let mut batch = Batch::new();
        batch.put(key, &value);
        batch.push(&Change::Delete { keys: vec![key] });
        apply(&engine, &batch);
    }
    let more = engine.stats().dirty_bytes - before;
    assert!((50..=50 * 20).contains(&more), "{more} bytes more");
}

#[test]
fn a_snapshot_without_room_is_refused_and_can_be_made_later() {
    let dir = temporary();
    let options = Options { photo_bytes_max: ByteSize::bytes(0), ..Options::default() };
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    fill(&engine, 1, 100);
    engine.set_checkpoint_budget(Some(10));
    let error = engine.snapshot().map(drop).unwrap_err();
    assert!(error.is_disk_full(), "{error}");
    engine.set_checkpoint_budget(None);
    let mut source = engine.snapshot().unwrap();
    // A snapshot install needs space too, and changes nothing without it.
    let other = temporary();
    let target = FjallEngine::open(other.path(), Options::default()).unwrap();
    fill(&target, 9, 10);
    target.set_checkpoint_budget(Some(1_000));
    let error = target.install(&mut source).unwrap_err();
    assert!(error.is_disk_full(), "{error}");
    check(&target, 9, 10);
    target.set_checkpoint_budget(None);
    target.install(&mut engine.snapshot().unwrap()).unwrap();
    check(&target, 1, 100);
}

#[test]
fn a_real_disk_that_fills_up_is_survived() {
    // Free space is checked in advance and free inodes are not, so they fail on different paths.
    let Some(disk) = SmallDisk::mount("size=24m,nr_inodes=200") else {
        return;
    };
    let dir = disk.path().join("engine");
    let engine = FjallEngine::open(&dir, Options::default()).unwrap();
    fill(&engine, 1, 10_000);
    engine.checkpoint().unwrap();

    fill(&engine, 2, 10_000);
    let ballast = disk.path().join("ballast");
    while fs::write(&ballast, vec![1; 1 << 20]).is_ok() {
        fs::rename(&ballast, disk.path().join(format!("ballast-{}", files(disk.path()).len())))
            .unwrap();
    }
    let error = engine.checkpoint().unwrap_err();
    assert!(error.is_disk_full(), "{error}");
    check(&engine, 2, 10_000);
    remove_ballast(disk.path());
    engine.checkpoint().unwrap();

    fill(&engine, 3, 10_000);
    let mut number = 0;
    while File::create(disk.path().join(format!("ballast-{number}"))).is_ok() {
        number += 1;
    }
    let error = engine.checkpoint().unwrap_err();
    assert!(error.is_disk_full(), "{error}");
    check(&engine, 3, 10_000);
    // The next checkpoint first reopens the LSM on the full disk, which may even free some space.
    if let Err(error) = engine.checkpoint() {
        assert!(error.is_disk_full(), "{error}");
    }
    check(&engine, 3, 10_000);
    remove_ballast(disk.path());
    engine.checkpoint().unwrap();
    fill(&engine, 4, 10);
    drop(engine);
    let engine = FjallEngine::open(&dir, Options::default()).unwrap();
    assert_eq!(engine.applied(), LogIndex::new(3));
    check(&engine, 3, 10_000);
}

fn remove_ballast(dir: &Path) {
    for path in files(dir) {
        if path.to_string_lossy().contains("ballast") {
            fs::remove_file(path).unwrap();
        }
    }
}
