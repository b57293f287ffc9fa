//! Snapshots: consistent under concurrent writes, refused when corrupt, installed atomically.

use std::io::Read;

use bytes::BytesMut;
use engine::{Engine, EngineError, FjallEngine, MemoryEngine, Options, Union};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::shards::{Part, PartStep};
use kv_core::{Batch, Command, Put, Transaction, begin_payload};
use stdx::{ByteSize, LogIndex, Prng, Term};

use crate::workload::{Workload, temporary};

fn payload(pairs: &[(String, Vec<u8>)]) -> BytesMut {
    let mut batch = Batch::new();
    for (key, value) in pairs {
        batch.put(key.as_bytes(), value);
    }
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1_000);
    payload.extend_from_slice(batch.bytes());
    payload
}

fn some_pairs(count: usize) -> Vec<(String, Vec<u8>)> {
    (0..count).map(|number| (format!("key:{number}"), vec![7; number % 3_000])).collect()
}

pub(crate) fn bytes_of(engine: &dyn Engine) -> Vec<u8> {
    let mut bytes = Vec::new();
    engine.snapshot().unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn a_compressed_snapshot_installs_the_same_state_or_is_refused() {
    let (model, mut prng, mut noise) = (MemoryEngine::new(), Prng::from_seed(1), vec![0; 70_000]);
    prng.fill(&mut noise);
    let mut pairs = some_pairs(800);
    // The second has a frame to itself, which does not shrink.
    pairs.extend(["{n}1", "{n}2"].map(|key| (key.to_owned(), noise.clone())));
    model.apply(LogIndex::new(1), Term::new(1), &payload(&pairs), None).unwrap();
    let (plain, mut compressed) = (bytes_of(&model), Vec::<u8>::new());
    engine::compress_snapshot(&mut &plain[..], &mut compressed).unwrap();
    assert!(compressed.len() < plain.len() / 2);

    let (dir, options) =
        (temporary(), Options { compresses_all_levels: true, ..Options::default() });
    FjallEngine::open(dir.path(), options).unwrap().install(&mut &compressed[..]).unwrap();
    let real = FjallEngine::open(dir.path(), Options::default()).unwrap();
    assert!(bytes_of(&real) == plain);
    assert!(real.stats().disk_bytes < plain.len() as u64 / 2);

    for at in 0..300 {
        let mut damaged = compressed.clone();
        damaged[at] ^= 1 << prng.index(8);
        assert!(model.install(&mut &damaged[..]).is_err() || bytes_of(&model) == plain, "{at}");
    }
}

#[test]
fn both_engines_give_the_same_bytes() {
    let dir = temporary();
    let real = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let model = MemoryEngine::new();
    let mut workload = Workload::new(1, 500);
    for number in 1..=300 {
        let payload = workload.payload();
        for engine in [&real as &dyn Engine, &model] {
            engine.apply(LogIndex::new(number), Term::new(3), &payload, None).unwrap();
        }
        if number % 60 == 0 {
            assert_eq!(bytes_of(&real), bytes_of(&model));
        }
    }
}

#[test]
fn a_snapshot_shows_nothing_of_what_is_written_while_it_is_read() {
    // From memory, from disk, and from memory while records are evicted.
    for (snapshot_mib, memory_mib) in [(512, 512), (0, 512), (512, 1)] {
        let options = Options {
            photo_bytes_max: ByteSize::mib(snapshot_mib),
            memory_bytes_max: ByteSize::mib(memory_mib),
            ..Options::default()
        };
        read_while_writing(options);
    }
}

fn read_while_writing(options: Options) {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), options).unwrap();
    engine.apply(LogIndex::new(1), Term::new(1), &payload(&some_pairs(2_000)), None).unwrap();
    let expected = bytes_of(&engine);
    let mut source = engine.snapshot().unwrap();
    let mut bytes = vec![0; 10_000];
    source.read_exact(&mut bytes).unwrap();
    // A second, concurrent snapshot has the same bytes.
    assert_eq!(bytes_of(&engine), expected);
    // Change, remove and clear, each with a checkpoint; the old generation is deleted.
    let mut workload = Workload::new(2, 2_000);
    for number in 2..100 {
        engine.apply(LogIndex::new(number), Term::new(1), &workload.payload(), None).unwrap();
        if number % 20 == 0 {
            engine.checkpoint().unwrap();
        }
    }
    let mut clear = Batch::new();
    clear.push(&Command::Clear);
    let mut entry = payload(&[]);
    entry.extend_from_slice(clear.bytes());
    engine.apply(LogIndex::new(100), Term::new(1), &entry, None).unwrap();
    engine.checkpoint().unwrap();
    assert!(engine.view().is_empty());
    let other = MemoryEngine::new();
    let entry = payload(&some_pairs(10));
    other.apply(LogIndex::new(1), Term::new(1), &entry, None).unwrap();
    engine.install(&mut &bytes_of(&other)[..]).unwrap();
    source.read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes, expected);
}

#[test]
fn every_cut_and_every_flipped_bit_is_refused_and_changes_nothing() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    engine.apply(LogIndex::new(1), Term::new(1), &payload(&some_pairs(40)), None).unwrap();
    let kept = bytes_of(&engine);
    let other = MemoryEngine::new();
    other.apply(LogIndex::new(1), Term::new(9), &payload(&some_pairs(3)), None).unwrap();
    let snapshot = bytes_of(&other);
    let target = MemoryEngine::new();
    let refused = |result: Result<_, EngineError>| {
        assert!(matches!(result, Err(EngineError::Snapshot { .. })), "{result:?}");
    };
    for end in 0..snapshot.len() {
        refused(target.install(&mut &snapshot[..end]));
    }
    for bit in 0..snapshot.len() * 8 {
        let mut damaged = snapshot.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        refused(target.install(&mut &damaged[..]));
        if bit % 97 == 0 {
            refused(engine.install(&mut &damaged[..]));
        }
    }
    assert!(target.view().is_empty());
    assert_eq!(bytes_of(&engine), kept);
    // The intact snapshot is installed, and persists.
    assert_eq!(engine.install(&mut &snapshot[..]).unwrap(), (LogIndex::new(1), Term::new(9)));
    assert_eq!(bytes_of(&engine), snapshot);
    drop(engine);
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    assert_eq!(bytes_of(&engine), snapshot);
}

#[test]
fn a_snapshot_has_a_slot_as_it_was_however_many_of_its_records_change() {
    let pairs = |numbers: std::ops::Range<u8>, value: u8| -> Vec<_> {
        numbers.map(|it| (format!("{{tag}}{it}"), vec![value])).collect()
    };
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let write = |pairs: Vec<_>| {
        engine.apply(engine.applied().next(), Term::new(1), &payload(&pairs), None).unwrap();
    };
    write(pairs(0..30, 0));
    for changed in [28..33, 10..60] {
        let before = bytes_of(&engine);
        let mut snapshot = engine.snapshot().unwrap();
        write(pairs(changed.clone(), 1));
        write(pairs(changed, 2));
        let mut read = Vec::new();
        snapshot.read_to_end(&mut read).unwrap();
        assert_eq!(read, before);
    }
}

#[test]
fn a_snapshot_with_large_prepared_transactions_is_installed() {
    let (source, value) = (MemoryEngine::new(), vec![7; VALUE_BYTES_MAX]);
    for (index, id) in [(1, b"a"), (2, b"b"), (3, b"c")] {
        let part = Box::new(Transaction {
            then: vec![Command::Put(Put::new(id, &value))],
            ..Transaction::default()
        });
        let step = PartStep::Hold { decider: 0, part };
        let mut payload = payload(&[]);
        Command::Part(Box::new(Part { id, step })).encode(&mut payload);
        let applied = source.apply(LogIndex::new(index), Term::new(1), &payload, None);
        applied.unwrap();
    }
    let snapshot = bytes_of(&source);
    assert!(snapshot.len() > 3 * VALUE_BYTES_MAX);
    let target = MemoryEngine::new();
    target.install(&mut &snapshot[..]).unwrap();
    assert!(bytes_of(&target) == snapshot, "the snapshots differ");
}

#[test]
fn a_union_streams_a_large_slot() {
    let engine = MemoryEngine::new();
    let pairs = (0..100).map(|number| (format!("{{slot}}{number}"), vec![7; 50_000]));
    let payload = payload(&pairs.collect::<Vec<_>>());
    let applied = engine.apply(LogIndex::new(1), Term::new(1), &payload, None);
    applied.unwrap();
    let snapshot = bytes_of(&engine);
    let mut unread = &snapshot[..];
    let mut union = Union::open([&mut unread]).unwrap();
    union.read_exact(&mut [0; 1_000]).unwrap();
    drop(union);
    assert!(unread.len() > 4_000_000, "{}", unread.len());
    let mut united = Union::open([&snapshot[..]]).unwrap();
    let target = MemoryEngine::new();
    target.install(&mut united).unwrap();
    assert_eq!(target.view().len(), 100);
}
