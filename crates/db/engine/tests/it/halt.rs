//! Snapshots of several groups at a write barrier, and merging them into one.

use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use engine::{Digest, Engine, FjallEngine, MemoryEngine, Options, SnapshotReader, Union, Waiting};
use kv_core::batch::begin_payload_with_calendar;
use kv_core::shards::{PartStep, ShiftStep};
use kv_core::{
    Batch, Command, Deadline, Expiry, Part, Put, Reply, Shift, SlotSet, begin_payload, hash_slot,
};
use stdx::{LogIndex, Term};

use crate::workload::{Workload, temporary};

/// Applies a command as the next entry.
pub(crate) fn apply(engine: &dyn Engine, now_ms: u64, command: &Command<'_>) -> Reply {
    let mut batch = Batch::new();
    batch.push(command);
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, now_ms);
    payload.extend_from_slice(batch.bytes());
    let mut replies = Vec::new();
    let index = engine.applied().next();
    engine.apply(index, Term::new(1), &payload, Some(&mut replies)).unwrap();
    replies.remove(0)
}

fn part(step: PartStep<'_>) -> Command<'_> {
    Command::Part(Box::new(Part { id: b"halt", step }))
}

pub(crate) fn shift(step: ShiftStep<'_>) -> Command<'_> {
    Command::Shift(Box::new(Shift { id: 1, step }))
}

const SETTLE: PartStep<'_> = PartStep::Settle { for_ms: 1_000 };
const STAND: PartStep<'_> = PartStep::Stand { for_ms: 1_000 };

fn put<'a>(key: &'a str, value: &'a [u8]) -> Command<'a> {
    Command::Put(Put::new(key.as_bytes(), value))
}

/// Sets a write barrier after `last`, amid other writes, and returns the snapshot at the barrier.
fn halted(engine: &dyn Engine, now_ms: u64, last: &Command<'_>) -> Vec<u8> {
    let ready = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let snapshot = scope.spawn(|| {
            let mut wait = |waiting| {
                if waiting == Waiting::Ready {
                    ready.store(true, Ordering::Release);
                }
                true
            };
            let snapshot = engine.snapshot_of_halt(b"halt", &mut wait).unwrap();
            let mut bytes = Vec::new();
            snapshot.unwrap().read_to_end(&mut bytes).unwrap();
            bytes
        });
        while !ready.load(Ordering::Acquire) {
            std::thread::yield_now();
        }
        assert_eq!(apply(engine, now_ms, &part(SETTLE)), Reply::Integer(0));
        assert_eq!(apply(engine, now_ms, last), Reply::Ok);
        assert_eq!(apply(engine, now_ms, &part(STAND)), Reply::Ok);
        let end = engine.applied();
        assert_eq!(apply(engine, now_ms, &part(PartStep::Resume)), Reply::Ok);
        for number in 0..200 {
            apply(engine, now_ms, &put(&format!("key:{number}"), b"later"));
        }
        let bytes = snapshot.join().unwrap();
        let reader = SnapshotReader::open(&bytes[..]).unwrap();
        assert_eq!(reader.index(), end);
        bytes
    })
}

#[test]
fn a_snapshot_of_a_halt_shows_that_moment_whatever_is_written_behind_it() {
    let dir = temporary();
    let real = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let model = MemoryEngine::new();
    let snapshots = [&real as &dyn Engine, &model].map(|engine| {
        for number in 0..200 {
            apply(engine, 1_000, &put(&format!("key:{number}"), b"before"));
        }
        halted(engine, 1_000, &put("last", b"it"))
    });
    assert!(snapshots[0] == snapshots[1]);
    let copy = MemoryEngine::new();
    copy.install(&mut &snapshots[0][..]).unwrap();
    assert_eq!(&*copy.view().get(b"key:7").unwrap().unwrap().value, b"before");
    assert!(copy.view().exists(b"last").unwrap());
    assert_eq!(copy.view().len(), 201);
    // The engine keeps working normally.
    real.checkpoint().unwrap();
    assert_eq!(&*real.view().get(b"key:7").unwrap().unwrap().value, b"later");
}

#[test]
fn waiting_for_a_write_barrier_times_out() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let mut looks = 0;
    let mut wait = |_| {
        looks += 1;
        looks < 3
    };
    let snapshot = engine.snapshot_of_halt(b"halt", &mut wait).unwrap();
    assert!(snapshot.is_none());
    assert_eq!(apply(&engine, 1_000, &put("key", b"x")), Reply::Ok);
    assert_eq!(engine.checkpoint().unwrap(), LogIndex::new(1));
}

#[test]
fn the_snapshots_of_all_groups_become_one_as_of_a_single_group() {
    let (home, other) = (MemoryEngine::new(), MemoryEngine::new());
    apply(&other, 70_000, &shift(ShiftStep::Found));
    let slots: SlotSet = (8_000..16_384).collect();
    let open = ShiftStep::Open { slots: slots.clone() };
    assert_eq!(apply(&other, 70_000, &shift(open)), Reply::Ok);
    let names: Vec<_> = (0..300).map(|number| format!("key:{number}")).collect();
    for name in &names {
        apply(&home, 1_000, &put(name, b"old"));
    }
    let freeze = ShiftStep::Freeze { slots: slots.clone() };
    assert_eq!(apply(&home, 1_000, &shift(freeze)), Reply::Ok);
    for step in [ShiftStep::Seal { versions: vec![] }, ShiftStep::Take] {
        assert_eq!(apply(&other, 70_000, &shift(step)), Reply::Ok);
    }
    // Records of migrated slots are still stored, but are ignored.
    for name in &names {
        let command = Command::Put(Put {
            expiry: Expiry::Set(Deadline::After(500)),
            ..Put::new(name.as_bytes(), b"new")
        });
        let is_there = slots.contains(hash_slot(name.as_bytes()));
        assert_eq!(apply(&other, 70_000, &command) == Reply::Ok, is_there);
    }
    let snapshots = [(&home, 1_000), (&other, 70_000)]
        .map(|(engine, now_ms)| halted(engine, now_ms, &Command::Tick));
    let mut bytes = Vec::new();
    let mut union = Union::open(snapshots.iter().map(|it| &it[..])).unwrap();
    union.read_to_end(&mut bytes).unwrap();

    let whole = MemoryEngine::new();
    whole.install(&mut &bytes[..]).unwrap();
    let view = whole.view();
    assert!(view.has_all_slots());
    assert_eq!(view.len(), 300);
    for name in &names {
        let found = view.get(name.as_bytes()).unwrap().unwrap();
        let (value, expires_ms) = match slots.contains(hash_slot(name.as_bytes())) {
            true => (&b"new"[..], 1_500),
            false => (&b"old"[..], 0),
        };
        assert_eq!((&*found.value, found.meta.expires_ms), (value, expires_ms));
    }
    drop(view);
    // In the order in which a node writes it.
    let dir = temporary();
    let real = FjallEngine::open(dir.path(), Options::default()).unwrap();
    real.install(&mut &bytes[..]).unwrap();
    let missing = Union::open([&snapshots[1][..]]).map(drop).unwrap_err();
    assert!(missing.to_string().contains("none of the groups"), "{missing}");
}

#[test]
fn a_union_keeps_expiry_dates_when_groups_reach_the_barrier_at_different_times() {
    const DATE_MS: i64 = 1_000_000;
    for skew_ms in [-900, -2, 0, 2, 900] {
        let (home, other) = (MemoryEngine::new(), MemoryEngine::new());
        let slots: SlotSet = (8_000..16_384).collect();
        apply(&other, 70_000, &shift(ShiftStep::Found));
        let freeze = ShiftStep::Freeze { slots: slots.clone() };
        assert_eq!(apply(&home, 1_000, &shift(freeze)), Reply::Ok);
        for step in
            [ShiftStep::Open { slots }, ShiftStep::Seal { versions: vec![] }, ShiftStep::Take]
        {
            assert_eq!(apply(&other, 70_000, &shift(step)), Reply::Ok);
        }
        let groups = [(&home, b"b", 1_000_u32, DATE_MS), (&other, b"a", 70_000, DATE_MS + skew_ms)];
        let snapshots = groups.map(|(engine, key, now_ms, date_ms)| {
            let mut payload = BytesMut::new();
            begin_payload_with_calendar(&mut payload, now_ms.into(), date_ms - i64::from(now_ms));
            engine.apply(engine.applied().next(), Term::new(1), &payload, None).unwrap();
            let expiry = Expiry::Set(Deadline::At(DATE_MS + 5_000));
            halted(engine, now_ms.into(), &Command::Put(Put { expiry, ..Put::new(key, b"value") }))
        });
        let mut union = Union::open(snapshots.iter().map(|it| &it[..])).unwrap();
        let whole = MemoryEngine::new();
        whole.install(&mut union).unwrap();
        let view = whole.view();
        for key in [b"a", b"b"] {
            let date_ms = view.time().expiry_date_ms(view.get(key).unwrap().unwrap().meta);
            assert_eq!(date_ms.cast_signed(), DATE_MS + 5_000, "a skew of {skew_ms} ms");
        }
    }
}

#[test]
fn both_engines_have_the_same_digest_at_a_marker_whatever_follows_it() {
    for seed in 0..4 {
        let dir = temporary();
        let fjall = FjallEngine::open(dir.path(), Options::default()).unwrap();
        let engines: [(&dyn Engine, u32); 2] = [(&fjall, 50), (&MemoryEngine::new(), 0)];
        let [stored, model] = engines.map(|(engine, later_entries)| {
            let mut workload = Workload::new(seed, 200);
            workload.clears = false;
            let mut write = |entries| {
                for _ in 0..entries {
                    let index = engine.applied().next();
                    engine.apply(index, Term::new(1), &workload.payload(), None).unwrap();
                }
            };
            write(50);
            let mut wait = |_| {
                apply(engine, 0, &engine::marker(b"other"));
                write(50);
                apply(engine, 0, &engine::marker(b"mine"));
                write(later_entries);
                apply(engine, 0, &engine::marker(b"mine"));
                false
            };
            let mut snapshot = engine.snapshot_of_halt(b"mine", &mut wait).unwrap().unwrap();
            Digest::read(&mut snapshot, &|| true).unwrap().unwrap()
        });
        assert!(stored == model && stored.records > 0, "seed {seed}");
        assert_eq!(stored.index, LogIndex::new(102));
    }
}
