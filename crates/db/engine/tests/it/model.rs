//! Differential tests of the disk engine against the memory engine.

use std::collections::BTreeSet;
use std::io::Read;

use bytes::Bytes;
use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::ListQuery;
use stdx::{ByteSize, LogIndex, Prng, Term};

use crate::workload::{Workload, temporary};

/// Both engines, with their workload and statistics.
struct Pair {
    dir: tempfile::TempDir,
    options: Options,
    real: FjallEngine,
    model: MemoryEngine,
    workload: Workload,
    prng: Prng,
    /// The payloads to replay after a reopen.
    log: Vec<(LogIndex, bytes::BytesMut)>,
    /// Evictions and disk lookups, including those of closed engines.
    evictions: u64,
    disk_reads: u64,
    /// Checkpoints that found the disk full.
    full: u64,
}

impl Pair {
    fn new(seed: u64, keys: u64, memory_bytes: u64) -> Self {
        let dir = temporary();
        let options = Options {
            memory_bytes_max: ByteSize::bytes(memory_bytes),
            dirty_bytes_max: ByteSize::bytes(64 << 10),
            outdated_bytes_max: ByteSize::bytes(seed % 3 * 10_000),
            photo_bytes_max: ByteSize::mib(seed % 2),
            ..Options::default()
        };
        Self {
            real: FjallEngine::open(dir.path(), options).unwrap(),
            model: MemoryEngine::new(),
            workload: Workload::new(seed, keys),
            prng: Prng::from_seed(!seed),
            log: Vec::new(),
            evictions: 0,
            disk_reads: 0,
            full: 0,
            dir,
            options,
        }
    }

    fn count_disk_use(&mut self) {
        let stats = self.real.stats();
        self.evictions += stats.evictions;
        self.disk_reads += stats.disk_reads;
    }

    fn apply(&mut self) {
        let payload = self.workload.payload();
        self.apply_payload(payload);
    }

    fn apply_payload(&mut self, payload: bytes::BytesMut) {
        let index = self.model.applied().next();
        let (mut real, mut model) = (Vec::new(), Vec::new());
        self.model.apply(index, Term::new(1), &payload, Some(&mut model)).unwrap();
        self.real.apply(index, Term::new(1), &payload, Some(&mut real)).unwrap();
        assert_eq!(real, model, "replies to entry {index}");
        self.log.push((index, payload));
    }

    fn compare_one(&mut self) {
        let key = self.workload.key();
        let (real, model) = (self.real.view(), self.model.view());
        assert_eq!(real.get(&key).unwrap(), model.get(&key).unwrap());
        assert_eq!(real.meta(&key).unwrap(), model.meta(&key).unwrap());
    }

    fn compare_all(&mut self) {
        let (real, model) = (self.real.view(), self.model.view());
        assert_eq!(real.applied(), model.applied());
        assert_eq!(real.time(), model.time());
        assert_eq!(real.len(), model.len());
        let (all, same) = (
            real.list(&ListQuery::new(b"", None, 100_000)),
            model.list(&ListQuery::new(b"", None, 100_000)),
        );
        assert_eq!(all.unwrap(), same.unwrap());
        let after = self.workload.key();
        for prefix in [&b"key:1"[..], b"{t}:", b"nothing"] {
            let real = real.list(&ListQuery::new(prefix, Some(&after), 7)).unwrap();
            assert_eq!(real, model.list(&ListQuery::new(prefix, Some(&after), 7)).unwrap());
        }
        for name in [b"l", b"m", b"n"] {
            assert_eq!(real.lock(name), model.lock(name));
        }
        let slot = kv_core::hash_slot(b"t");
        assert_eq!(real.count_in_slot(slot).unwrap(), model.count_in_slot(slot).unwrap());
        let keys = |keys: Vec<Bytes>| keys.into_iter().collect::<BTreeSet<_>>();
        let every = |_: &[u8]| true;
        let expected = keys(model.keys(100_000, &every).unwrap());
        assert_eq!(keys(real.keys(100_000, &every).unwrap()), expected);
        let (mut cursor, mut scanned) = (0, Vec::new());
        loop {
            let page = real.scan(cursor, 10, &every).unwrap();
            scanned.extend(page.keys);
            cursor = page.cursor;
            if cursor == 0 {
                break;
            }
        }
        assert_eq!(scanned.len(), expected.len());
        assert_eq!(keys(scanned), expected);
        drop((real, model));
        // Until the deadlines are read, only a lower bound is known. One step reads all of these.
        self.real.warm_up_step().unwrap();
        assert_eq!(self.real.next_deadline(), self.model.next_deadline());
        assert_eq!(self.real.stats().data_bytes, self.model.stats().data_bytes);
    }

    fn checkpoint(&mut self) {
        let index = self.real.checkpoint().unwrap();
        assert_eq!(index, self.model.applied());
        self.log.clear();
    }

    /// Runs a checkpoint that usually hits a full disk.
    fn checkpoint_on_a_full_disk(&mut self) {
        self.real.set_checkpoint_budget(Some(self.prng.below(4_000)));
        match self.real.checkpoint() {
            Ok(_) => self.log.clear(),
            Err(error) => {
                assert!(error.is_disk_full(), "{error}");
                self.full += 1;
            }
        }
        self.real.set_checkpoint_budget(None);
    }

    /// Closes without a checkpoint, reopens, and replays the entries after the last checkpoint.
    fn reopen(&mut self) {
        self.count_disk_use();
        let Self { dir, options, .. } = self;
        let spare = temporary();
        self.real = FjallEngine::open(spare.path(), *options).unwrap();
        self.real = FjallEngine::open_lazily(dir.path(), *options, ByteSize::bytes(0)).unwrap();
        assert!(self.real.applied() <= self.model.applied());
        for (index, payload) in &self.log {
            // Entries at or before the applied index are skipped.
            self.real.apply(*index, Term::new(1), payload, None).unwrap();
        }
        assert_eq!(self.real.applied(), self.model.applied());
    }

    /// Installs the disk engine's snapshot in a new model, and that model's snapshot back on disk.
    fn exchange_snapshots(&mut self) {
        self.count_disk_use();
        let mut source = self.real.snapshot().unwrap();
        assert_eq!(source.index(), self.model.applied());
        let model = MemoryEngine::new();
        model.install(&mut source).unwrap();
        drop(source);
        self.model = model;
        self.compare_all();
        let mut source = self.model.snapshot().unwrap();
        let installed = self.real.install(&mut source).unwrap();
        assert_eq!(installed, (self.model.applied(), Term::new(1)));
        self.log.clear();
    }

    fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            match self.prng.below(1_000) {
                0..20 => drop(self.real.warm_up_step().unwrap()),
                20..922 => self.apply(),
                922..972 => self.compare_one(),
                972..982 => self.checkpoint(),
                982..987 => self.checkpoint_on_a_full_disk(),
                987..992 => self.reopen(),
                992..996 => self.exchange_snapshots(),
                _ => self.compare_all(),
            }
            self.real.check_invariants();
        }
        self.compare_all();
    }
}

#[test]
#[should_panic(expected = "memory is accounted")]
fn the_store_notices_tombstones_that_stay_counted() {
    let mut pair = Pair::new(0, 300, 1 << 30);
    for _ in 0..20 {
        // A reopened engine has no bug.
        pair.real.plant_tombstone_leak();
        pair.run(50);
    }
}

#[test]
fn the_engine_on_disk_behaves_as_the_one_in_memory() {
    let mut full = 0;
    for seed in 0..3 {
        let mut pair = Pair::new(seed, 300, 1 << 30);
        pair.run(1_000);
        full += pair.full;
    }
    assert!(full > 3, "{full}");
}

#[test]
fn so_it_does_when_most_records_are_only_on_disk() {
    for seed in 10..13 {
        let mut pair = Pair::new(seed, 2_000, 8_000);
        pair.workload.clears = seed == 10;
        pair.run(1_000);
        pair.count_disk_use();
        assert!(pair.evictions > 100, "{}", pair.evictions);
        assert!(pair.disk_reads > 100, "{}", pair.disk_reads);
    }
}

/// The model applies commands one by one, and copies a string to change it.
#[test]
fn so_it_does_with_runs_of_collection_writes_and_patched_strings() {
    for (seed, memory_bytes) in [(30, 1 << 30), (31, 8_000)] {
        let mut pair = Pair::new(seed, 100, memory_bytes);
        (pair.workload.clears, pair.workload.has_collections) = (false, true);
        pair.run(700);
        let bits = pair.real.view().get(b"bits").unwrap().map(|it| it.value.to_vec());
        assert_eq!(bits.unwrap(), *pair.model.view().get(b"bits").unwrap().unwrap().value);
        let next = pair.real.history().next().max(pair.model.history().next());
        (0..50).for_each(|_| pair.apply());
        let changes = pair.real.history().since(next, usize::MAX);
        assert_eq!(changes, pair.model.history().since(next, usize::MAX));
    }
}

/// All records of a snapshot, hidden ones too, in the memory engine's order.
fn records_in(mut snapshot: impl Read) -> Vec<u8> {
    let (engine, mut bytes) = (MemoryEngine::new(), Vec::new());
    engine.install(&mut snapshot).unwrap();
    engine.snapshot().unwrap().read_to_end(&mut bytes).unwrap();
    bytes
}

/// Only the disk engine inserts directly, and only where the pages are in memory.
#[test]
fn direct_insertions_keep_snapshots_and_checkpoints_intact() {
    let insert = |pair: &mut Pair| {
        for _ in 0..12 {
            let payload = pair.workload.insertions();
            pair.apply_payload(payload);
        }
    };
    for (seed, memory_bytes) in [(41, 1 << 30), (42, 1 << 30), (43, 1_500_000)] {
        let mut pair = Pair::new(seed, 1, memory_bytes);
        (pair.options.dirty_bytes_max, pair.options.photo_bytes_max) =
            (ByteSize::mib(64), ByteSize::mib(seed % 2 * 64));
        pair.reopen();
        for round in 0..6 {
            insert(&mut pair);
            let before = records_in(pair.model.snapshot().unwrap());
            let snapshot = pair.real.snapshot().unwrap();
            insert(&mut pair);
            assert!(records_in(snapshot) == before, "{seed}, {round}");
            pair.checkpoint();
            pair.reopen();
            while pair.real.warm_up_step().unwrap() {}
        }
        pair.compare_all();
    }
}

#[test]
fn checkpoints_taken_while_entries_are_applied_are_states_between_two_entries() {
    for seed in 20..23 {
        let mut pair = Pair::new(seed, 3_000, 1 << 30);
        pair.workload.clears = seed == 22;
        pair.workload.has_collections = seed == 21;
        let mut payloads = Vec::new();
        let indexes = std::thread::scope(|scope| {
            let real = &pair.real;
            let (stop, stopped) = std::sync::mpsc::sync_channel::<()>(1);
            let (index_sender, durable_indexes) = std::sync::mpsc::sync_channel(1);
            let checkpoints = scope.spawn(move || {
                let mut indexes = Vec::new();
                while stopped.try_recv().is_err() {
                    // Every other checkpoint hits a full disk midway.
                    real.set_checkpoint_budget(Some(2_000));
                    match real.checkpoint() {
                        Ok(index) => indexes.push(index),
                        Err(error) => assert!(error.is_disk_full(), "{error}"),
                    }
                    real.set_checkpoint_budget(None);
                    let index = real.checkpoint().unwrap();
                    indexes.push(index);
                    // If the channel is full, a later index will get through.
                    let _is_sent = index_sender.try_send(index.get());
                }
                indexes
            });
            for number in 1..=3_000 {
                let payload = pair.workload.payload();
                real.apply(LogIndex::new(number), Term::new(1), &payload, None).unwrap();
                payloads.push(payload);
                // On a busy machine all entries could be applied before the other thread is
                // scheduled.
                while number % 1_000 == 500 && durable_indexes.recv().unwrap() <= number - 500 {}
            }
            stop.send(()).unwrap();
            checkpoints.join().unwrap()
        });
        assert!(indexes.iter().any(|index| index.get() % 3_000 != 0), "{indexes:?}");
        // What is on disk is the state at the last checkpoint's index.
        drop(std::mem::replace(
            &mut pair.real,
            FjallEngine::open(temporary().path(), pair.options).unwrap(),
        ));
        pair.real = FjallEngine::open(pair.dir.path(), pair.options).unwrap();
        let last = pair.real.applied();
        // `apply` checkpoints by itself when too much data is dirty.
        assert!(Some(&last) >= indexes.last(), "{last} {indexes:?}");
        for (number, payload) in (1..).zip(&payloads) {
            if LogIndex::new(number) <= last {
                pair.model.apply(LogIndex::new(number), Term::new(1), payload, None).unwrap();
            }
        }
        pair.compare_all();
    }
}

#[test]
fn a_smaller_budget_counts_without_another_entry_and_loses_nothing() {
    let mut pair = Pair::new(1, 2_000, 1 << 30);
    pair.workload.clears = false;
    (0..300).for_each(|_| pair.apply());
    pair.checkpoint();
    let before = pair.real.stats();
    pair.real.set_budget(engine::Budget {
        memory_bytes_max: ByteSize::bytes(before.resident_bytes / 2),
        history_bytes_max: ByteSize::bytes(before.history_bytes / 2),
    });
    let after = pair.real.stats();
    assert!((1..=before.resident_bytes / 2).contains(&after.resident_bytes));
    assert!((1..=before.history_bytes / 2).contains(&after.history_bytes));
    pair.compare_all();
}
