//! A node's disk: its log, its checkpoint and its snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raft::{
    ChunkRead, Entry, HardState, LogBase, Payload, Persist, Raft, Restored, SnapshotAction,
    SnapshotId,
};
use stdx::{Instant, LogIndex, NodeId, Term};

/// The state that survives a crash.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    pub(crate) base: LogBase,
    pub(crate) entries: Vec<Entry>,
    /// The state machine, durable at `applied`, as of its last checkpoint.
    pub(crate) state: Vec<String>,
    pub(crate) applied: LogIndex,
    /// The base of the installed snapshot, if the state came from one.
    pub(crate) installed: Option<LogBase>,
    /// Snapshots taken on this node, kept so that their transfers can continue.
    pub(crate) taken: BTreeMap<SnapshotId, (LogIndex, Bytes)>,
    /// Chunks received.
    pub(crate) received: BTreeMap<SnapshotId, Vec<u8>>,
}

impl Disk {
    pub(super) fn write(&mut self, persist: &Persist) {
        if let Some(hard_state) = persist.hard_state() {
            self.hard_state = hard_state;
        }
        if let Some(base) = persist.base() {
            self.entries.clear();
            self.base = base.clone();
        }
        if let Some(first) = persist.entries().first() {
            let kept = first.index.get() - self.base.index.get() - 1;
            self.entries.truncate(usize::try_from(kept).unwrap());
            assert_eq!(self.entries.len() as u64, kept, "no gap on disk");
        }
        self.entries.extend(persist.shared_entries());
    }

    /// Writes the log base if a crash came between a snapshot install and that write.
    pub(super) fn repair(&mut self) {
        let Some(base) = self.installed.take() else {
            return;
        };
        let last = self.entries.last().map_or(self.base.index, |entry| entry.index);
        if base.index > last {
            self.entries.clear();
            self.base = base;
        } else if base.index > self.base.index {
            let fits = |entry: &Entry| (entry.index, entry.term) == (base.index, base.term);
            if !self.entries.iter().any(fits) {
                self.entries.clear();
            }
            self.compact(&base);
        }
    }

    pub(super) fn compact(&mut self, base: &LogBase) {
        self.entries.retain(|entry| entry.index > base.index);
        self.base = base.clone();
    }

    pub(crate) fn restored(&self) -> Restored {
        let mut terms: Vec<(LogIndex, Term)> = Vec::new();
        let mut memberships = Vec::new();
        for entry in &self.entries {
            if terms.last().is_none_or(|last| last.1 != entry.term) {
                terms.push((entry.index, entry.term));
            }
            if let Payload::Membership(membership) = &entry.payload {
                memberships.push((entry.index, Arc::clone(membership)));
            }
        }
        let last_index = self.entries.last().map_or(self.base.index, |entry| entry.index);
        Restored {
            hard_state: self.hard_state,
            base: self.base.clone(),
            last_index,
            terms,
            memberships,
            applied: self.applied,
            committed: self.applied,
        }
    }
}

pub(super) fn snapshot(
    id: NodeId,
    now: Instant,
    raft: &mut Raft,
    disk: &mut Disk,
    state: &[String],
    count: &mut u64,
    action: SnapshotAction,
) -> Option<(SnapshotId, LogBase)> {
    match action {
        SnapshotAction::ReadChunk { to, snapshot, offset, bytes_max, .. } => {
            let snapshot = snapshot.filter(|known| disk.taken.contains_key(known));
            let snapshot = snapshot.unwrap_or_else(|| {
                *count += 1;
                let new = SnapshotId(id.get() * 1_000_000 + *count);
                let bytes: String = state.iter().map(|line| format!("{line}\n")).collect();
                disk.taken.insert(new, (raft.applied(), bytes.into()));
                new
            });
            let (index, bytes) = &disk.taken[&snapshot];
            let start = usize::try_from(offset).unwrap().min(bytes.len());
            let end = (start + bytes_max).min(bytes.len());
            let data = bytes.slice(start..end);
            let done = end == bytes.len();
            let chunk = ChunkRead { to, snapshot, index: *index, offset, data, done };
            raft.on_snapshot_chunk_read(now, chunk);
            None
        }
        SnapshotAction::Release { .. } => None,
        SnapshotAction::StoreChunk { snapshot, offset, data, .. } => {
            let held = disk.received.entry(snapshot).or_default();
            held.truncate(usize::try_from(offset).unwrap());
            held.extend_from_slice(&data);
            let bytes = held.len() as u64;
            raft.on_snapshot_chunk_stored(now, snapshot, bytes);
            None
        }
        SnapshotAction::Install { snapshot, base } => Some((snapshot, base)),
        SnapshotAction::Discard { snapshot } => {
            disk.received.remove(&snapshot);
            None
        }
    }
}

pub(super) fn install(
    now: Instant,
    raft: &mut Raft,
    disk: &mut Disk,
    state: &mut Vec<String>,
    snapshot: SnapshotId,
    base: &LogBase,
) {
    let bytes = disk.received.remove(&snapshot).expect("all chunks were stored");
    let text = String::from_utf8(bytes).unwrap();
    *state = text.lines().map(str::to_owned).collect();
    disk.state.clone_from(state);
    disk.applied = base.index;
    raft.on_snapshot_installed(now, snapshot);
    disk.installed = Some(base.clone());
}
