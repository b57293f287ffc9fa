//! Snapshots from memory: the records as they are between two entries, read while more are applied.
//!
//! Nothing is copied when one begins. Whoever changes a record that was not read yet copies it first. So a
//! snapshot costs no checkpoint and no look at the disk, and at most as much memory as the records take;
//! where that is much, or some records are only on disk, the last checkpoint is read instead.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, Read};
use std::sync::Arc;

use kv_core::{SLOT_COUNT, SlotSet};
use parking_lot::RwLock;
use stdx::{LogIndex, Term};

use crate::copies::Copies;
use crate::courtesy::Courtesy;
use crate::engine::SnapshotSource;
use crate::entry::Entry;
use crate::fjall_engine::State;
use crate::slots::{Located, Slot, Slots};
use crate::snapshot::{Header, Writer};

/// Records copied out under one hold of the lock, about: some tens of microseconds.
const CHUNK: usize = 256;

/// Records of a slot that are copied one by one. Each is compared with all others; from there on the whole slot is copied.
const SINGLES_MAX: usize = 16;

/// What a snapshot that is being read still needs of a store.
#[derive(Debug, Default)]
pub(crate) struct Photo {
    /// Slots that were read, or copied.
    safe: SlotSet,
    /// Those that were changed before they were read, as they had been.
    copies: BTreeMap<u16, Copies>,
    /// Records of other slots that were changed, as they had been; a tombstone for one that is new.
    singles: BTreeMap<u16, Vec<Entry>>,
    /// All others, if everything was replaced.
    left: Option<Slots>,
}

impl Photo {
    /// Keeps a record, or that there is none, before that changes.
    #[inline]
    pub(crate) fn keep_record(&mut self, key: Located<'_>, slots: &Slots) {
        if !self.safe.contains(key.slot) && self.left.is_none() {
            self.copy_record(key, slots);
        }
    }

    #[cold]
    fn copy_record(&mut self, key: Located<'_>, slots: &Slots) {
        let singles = self.singles.entry(key.slot).or_default();
        if singles.iter().any(|it| it.key() == key.bytes) {
            return;
        }
        if singles.len() == SINGLES_MAX {
            return self.copy(key.slot, slots);
        }
        let old = slots.find(key).cloned();
        singles.push(old.unwrap_or_else(|| Entry::tombstone(0, key.bytes)));
    }

    /// Keeps what is in a slot, before that changes.
    #[inline]
    pub(crate) fn keep(&mut self, slot: u16, slots: &Slots) {
        if !self.safe.contains(slot) && self.left.is_none() {
            self.copy(slot, slots);
        }
    }

    #[cold]
    fn copy(&mut self, slot: u16, slots: &Slots) {
        self.safe.insert(slot);
        let mut copies = Copies::default();
        copy(slots.slot(slot), self.singles.remove(&slot), &mut copies);
        self.copies.insert(slot, copies);
    }

    /// Keeps all slots, which nobody else needs any more.
    pub(crate) fn keep_all(&mut self, slots: Slots) {
        // What was there at the second time is none of its business.
        self.left.get_or_insert(slots);
    }

    /// Hands over a slot.
    fn take(&mut self, slot: u16, slots: &Slots, into: &mut Copies) {
        self.safe.insert(slot);
        if let Some(kept) = self.copies.remove(&slot) {
            return into.append(&kept);
        }
        let slots = self.left.as_ref().unwrap_or(slots);
        copy(slots.slot(slot), self.singles.remove(&slot), into);
    }
}

/// Copies a slot as it was before some of its records were changed.
fn copy(slot: &Slot, singles: Option<Vec<Entry>>, into: &mut Copies) {
    let singles = singles.unwrap_or_default();
    slot.warm();
    into.reserve(slot.iter().count(), slot.iter().map(Entry::len).sum());
    let is_same = |entry: &&Entry| singles.iter().all(|old| old.key() != entry.key());
    let entries = slot.iter().filter(is_same).chain(&singles);
    for entry in entries.filter(|entry| !entry.is_tombstone()) {
        into.push(entry);
    }
}

/// A snapshot of a store that has a [`Photo`], until it is dropped.
pub(crate) struct PhotoStream {
    pub(crate) header: Header,
    /// `None` when the stream has ended.
    writer: Option<Writer>,
    state: Arc<RwLock<State>>,
    /// The next slot.
    slot: u16,
    /// What was copied last, and where in it each slot ends. Kept for its memory.
    taken: Copies,
    ends: Vec<usize>,
    ready: io::Cursor<Vec<u8>>,
    courtesy: Courtesy,
}

impl PhotoStream {
    /// Begins a snapshot of the state as it is. No entry may be half applied, and no other snapshot may have
    /// a photo.
    pub(crate) fn begin(shared: &Arc<RwLock<State>>, state: &mut State) -> Self {
        assert!(state.store.photo.is_none());
        state.store.settle_answers();
        state.store.photo = Some(Box::default());
        let header = Header {
            index: state.applied,
            term: state.term,
            machine: state.machine.clone(),
        };
        Self {
            writer: Some(Writer::new(&header)),
            header,
            state: Arc::clone(shared),
            slot: 0,
            taken: Copies::default(),
            ends: Vec::new(),
            ready: io::Cursor::default(),
            courtesy: Courtesy::default(),
        }
    }

    /// Copies some slots.
    fn take_some(&mut self) {
        self.taken.clear();
        self.ends.clear();
        let mut state = self.state.write();
        let store = &mut state.store;
        let photo = store.photo.as_mut().expect("it goes with the stream");
        // A slot costs something, too.
        while self.taken.len() + self.ends.len() < CHUNK && self.slot < SLOT_COUNT {
            photo.take(self.slot, &store.slots, &mut self.taken);
            self.ends.push(self.taken.len());
            self.slot += 1;
        }
    }

    /// Makes the next bytes ready; false at the end.
    fn refill(&mut self) -> bool {
        let Some(mut writer) = self.writer.take() else {
            return false;
        };
        self.courtesy.give_way();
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

impl Drop for PhotoStream {
    fn drop(&mut self) {
        let photo = self.state.write().store.photo.take();
        // Freeing what it kept takes a while.
        drop(photo);
    }
}

impl Read for PhotoStream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buf)?;
            if count > 0 || buf.is_empty() || !self.refill() {
                return Ok(count);
            }
        }
    }
}

impl SnapshotSource for PhotoStream {
    fn index(&self) -> LogIndex {
        self.header.index
    }

    fn term(&self) -> Term {
        self.header.term
    }

    /// Without what the usual way costs: to fill the room with zeros first.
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
