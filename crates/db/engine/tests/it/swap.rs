//! A swap frees the old copies of its records while it moves them.

use std::io;
use std::path::Path;

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::batch::{PayloadHeader, Rules, pause_moves};
use kv_core::database::qualify;
use kv_core::{Batch, Command, DatabaseCommand, Stamp};
use stdx::{ByteSize, Term};
use testkit::{SmallDisk, eventually};

use crate::compaction::{table_bytes, value};
use crate::snapshots::bytes_of;
use crate::sweep::batch_of;
use crate::workload::temporary;

/// The records take 14 MB, in seven checkpoints.
const CHECKPOINTS: u64 = 7;
const CHECKPOINT_KEYS: u64 = 2_000;

/// An engine as a leader drives it, and a follower without a disk.
struct Pair {
    leader: FjallEngine,
    follower: MemoryEngine,
}

fn open(dir: &Path) -> FjallEngine {
    let options = Options {
        dirty_bytes_max: ByteSize::mib(8),
        outdated_bytes_max: ByteSize::kib(64),
        photo_bytes_max: ByteSize::bytes(0),
        ..Options::default()
    };
    FjallEngine::open(dir, options).unwrap()
}

impl Pair {
    /// Databases 0 and 1 share some names, and database 2 takes no part.
    fn swapped(dir: &Path) -> Self {
        let pair = Self { leader: open(dir), follower: MemoryEngine::new() };
        for first in (0..CHECKPOINTS).map(|it| it * CHECKPOINT_KEYS) {
            let mut batch = Batch::new();
            for number in first..first + CHECKPOINT_KEYS {
                let (database, name) = match number % 16 {
                    1 => (1, number - 1),
                    2 => (2, number),
                    _ => (0, number),
                };
                batch.put(&qualify(database, &name.to_le_bytes()), &value(number));
            }
            pair.apply(&batch);
            pair.leader.checkpoint().unwrap();
        }
        pair.apply(&batch_of(&[Command::Database(DatabaseCommand::Swap(0, 1))]));
        pair
    }

    /// Cluster time stands still, so a pause lasts until its pass has ended.
    fn apply(&self, batch: &Batch) {
        let (stamp, mut payload) = (Stamp { now_ms: 1, calendar_ahead_ms: None }, BytesMut::new());
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut payload);
        if batch.is_empty() && self.leader.pauses_moves(stamp.now_ms) {
            pause_moves(&mut payload);
        }
        payload.extend_from_slice(batch.bytes());
        for engine in [&self.leader as &dyn Engine, &self.follower] {
            engine.apply(engine.applied().next(), Term::new(1), &payload, None).unwrap();
        }
    }

    /// Applies a tick, and writes a checkpoint if the engine asks for one.
    fn step(&self) {
        self.apply(&Batch::new());
        if self.leader.stats().cleared {
            // Until its failure is noticed, a compaction may take the space of any checkpoint.
            eventually("a checkpoint", || self.leader.checkpoint().is_ok());
        }
    }

    /// Returns the peak size of all tables.
    fn finish(self, dir: &Path, bytes_max: u64) -> u64 {
        let mut peak = 0;
        eventually("the end of the swap", || {
            self.step();
            peak = peak.max(table_bytes(dir));
            let is_swapping = self.leader.next_deadline().is_some();
            let stats = self.leader.stats();
            !is_swapping && stats.dirty_bytes < 1 << 20 && stats.disk_bytes < bytes_max
        });
        eventually("the last checkpoint", || self.leader.checkpoint().is_ok());
        drop(self.leader);
        assert!(bytes_of(&open(dir)) == bytes_of(&self.follower));
        peak
    }
}

#[test]
fn a_swap_does_not_double_the_disk_space() {
    let dir = temporary();
    let pair = Pair::swapped(dir.path());
    let before = table_bytes(dir.path());
    let peak = pair.finish(dir.path(), before / 4 * 5);
    assert!(peak < before / 4 * 7, "{peak} after {before} bytes");
}

#[test]
fn a_swap_ends_on_a_disk_without_room_for_a_copy() {
    let Some(disk) = SmallDisk::mount("size=22m") else {
        return;
    };
    let pair = Pair::swapped(disk.path());
    let before = table_bytes(disk.path());
    pair.finish(disk.path(), before / 4 * 5);
}

#[test]
fn an_open_snapshot_keeps_its_tables_and_the_swap_waits_for_it() {
    let dir = temporary();
    let pair = Pair::swapped(dir.path());
    let (before, expected) = (table_bytes(dir.path()), bytes_of(&pair.follower));
    let (mut snapshot, mut found) = (pair.leader.snapshot().unwrap(), Vec::new());
    let checkpoints = pair.leader.stats().checkpoints;
    eventually("an attempt to switch to pruned tables", || {
        pair.step();
        pair.leader.stats().checkpoints >= checkpoints + 2
    });
    assert!(pair.leader.pauses_moves(1));
    io::copy(&mut snapshot, &mut found).unwrap();
    drop(snapshot);
    assert!(found == expected);
    pair.finish(dir.path(), before / 4 * 5);
}
