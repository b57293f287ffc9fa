//! Snapshots that are read from memory while entries are applied.

use std::io::{self, BufRead as _, Read};
use std::sync::Arc;

use kv_core::SLOT_COUNT;
use parking_lot::RwLock;
use stdx::{LogIndex, Term};

use crate::copies::Copies;
use crate::snapshot::{Header, SnapshotSource, Writer};
use crate::state::State;
use crate::yielder::Yielder;

/// The approximate number of records copied per lock acquisition: some tens of microseconds.
const CHUNK: usize = 256;

/// A snapshot that keeps copy-on-write images in its store until it is dropped.
pub(crate) struct MemorySnapshot {
    pub(crate) header: Header,
    /// `None` when the stream has ended.
    writer: Option<Writer>,
    state: Arc<RwLock<State>>,
    /// The next slot.
    slot: u16,
    /// The last copies, and the end of each slot within them. Kept to reuse the allocation.
    taken: Copies,
    ends: Vec<usize>,
    ready: io::Cursor<Vec<u8>>,
    yielder: Yielder,
}

impl MemorySnapshot {
    /// Begins a snapshot of the current state. No entry may be partly applied, and no other
    /// snapshot may have images.
    pub(crate) fn begin(shared: &Arc<RwLock<State>>, state: &mut State) -> Self {
        assert!(state.store.snapshot_images.is_none());
        state.store.settle_answers();
        state.store.snapshot_images = Some(Box::default());
        let header =
            Header { index: state.applied, term: state.term, machine: state.machine.clone() };
        Self {
            writer: Some(Writer::new(&header)),
            header,
            state: Arc::clone(shared),
            slot: 0,
            taken: Copies::default(),
            ends: Vec::new(),
            ready: io::Cursor::default(),
            yielder: Yielder::default(),
        }
    }

    /// Copies some slots.
    fn take_some(&mut self) {
        self.taken.clear();
        self.ends.clear();
        let mut state = self.state.write();
        let store = &mut state.store;
        let snapshot_images = store.snapshot_images.as_mut().expect("it goes with the stream");
        // Slots count toward the chunk size too, even empty ones.
        while self.taken.len() + self.ends.len() < CHUNK && self.slot < SLOT_COUNT {
            snapshot_images.take(self.slot, &store.slots, &mut self.taken);
            self.ends.push(self.taken.len());
            self.slot += 1;
        }
    }

    /// Refills the buffer. Returns false at the end.
    fn refill(&mut self) -> bool {
        let Some(mut writer) = self.writer.take() else {
            return false;
        };
        self.yielder.yield_if_due();
        self.take_some();
        let mut from = 0;
        for end in &self.ends {
            self.taken.sort_part(from..*end);
            from = *end;
        }
        for (key, stored) in self.taken.iter() {
            writer.stored(key, &[stored.expect("tombstones are left out")]);
        }
        if self.ends.is_empty() {
            self.ready = io::Cursor::new(writer.finish());
        } else {
            writer.pass(&mut self.ready);
            self.writer = Some(writer);
        }
        true
    }
}

impl Drop for MemorySnapshot {
    fn drop(&mut self) {
        let snapshot_images = self.state.write().store.snapshot_images.take();
        // Freeing the images is slow, so it happens outside the lock.
        drop(snapshot_images);
    }
}

impl Read for MemorySnapshot {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buf)?;
            if count > 0 || buf.is_empty() || !self.refill() {
                return Ok(count);
            }
        }
    }
}

impl SnapshotSource for MemorySnapshot {
    fn index(&self) -> LogIndex {
        self.header.index
    }

    fn term(&self) -> Term {
        self.header.term
    }

    /// Avoids zero-filling `out` before the read.
    fn append_to(&mut self, out: &mut Vec<u8>, bytes: usize) -> io::Result<()> {
        let end = out.len() + bytes;
        while out.len() < end {
            let ready = self.ready.fill_buf()?;
            if ready.is_empty() {
                if !self.refill() {
                    break;
                }
                continue;
            }
            let count = ready.len().min(end - out.len());
            out.extend_from_slice(&ready[..count]);
            self.ready.consume(count);
        }
        Ok(())
    }
}
