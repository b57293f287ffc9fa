//! Turns a command's buffered changes into records.

use smallvec::SmallVec;

use super::{Event, Key, Keyspace, StringPatch, Value};
use crate::changes::Change;
use crate::collections::buffer::{Buffer, Frame};
use crate::collections::failure::{Done, Failure};
use crate::collections::long;
use crate::collections::pages::{alarm_key, hidden, page_key};
use crate::effects::Effect;
use crate::execution::Execution;
use crate::table::{Patch, Table};
use crate::value::{Kind, Meta};

/// The writes of a command that succeeded.
#[derive(Default)]
pub(crate) struct Writes {
    keys: SmallVec<[KeyWrite; 1]>,
    pages: Buffer,
    patch: Option<Box<StringPatch>>,
    /// See [`Keyspace::continue_run`].
    run_writes: Vec<usize>,
    events: SmallVec<[Event; 1]>,
    created_bytes: usize,
}

struct KeyWrite {
    key: Key,
    stored: Option<Meta>,
    /// `None` removes the key.
    record: Option<(Kind, Vec<u8>)>,
    expires_ms: u64,
    /// The new alarm, if it differs from the stored one.
    alarm_ms: Option<u64>,
}

impl<'k> Keyspace<'k> {
    pub(crate) fn commit(mut self) -> Result<Writes, Failure> {
        let mut created_bytes =
            self.entries.string_growth(self.patch.as_deref()) + self.charged_bytes;
        if self.is_copying {
            let nodes = self.pages.buffer.dirty().filter_map(|it| it.node.as_ref());
            created_bytes += nodes.map(|node| node.view().0.len()).sum::<usize>();
        }
        if created_bytes > 0 && created_bytes > self.pages.records.allowance() {
            return Err(Failure::CREATES_TOO_MUCH);
        }
        let (mut keys, is_run) = (SmallVec::<[_; 1]>::new(), !self.run_writes.is_empty());
        for entry in self.entries.list.iter_mut().filter(|it| it.is_dirty || is_run) {
            let (record, alarm_ms) = match &mut entry.value {
                Value::Absent => (None, 0),
                Value::String(value) => (Some((Kind::String, core::mem::take(value))), 0),
                Value::Collection(head) if head.kind != Kind::Stream && head.len(0) == 0 => {
                    self.pages.discard_all(head)?;
                    if entry.stored.is_some() {
                        self.events.push((b'g', "del", entry.key.clone()));
                    }
                    (None, 0)
                }
                Value::Collection(head) => {
                    (Some((head.stored_kind(), head.encode())), head.alarm_ms)
                }
            };
            keys.push(KeyWrite {
                key: core::mem::take(&mut entry.key),
                stored: entry.stored,
                record,
                expires_ms: entry.expires_ms,
                alarm_ms: (alarm_ms != entry.stored_alarm_ms).then_some(alarm_ms),
            });
        }
        // A collection that was created and lost again uses up no version, so the key's next one
        // may get the same id. None of its pages may be left to be freed.
        let is_unchanged = |it: &KeyWrite| it.stored.is_none() && it.record.is_none();
        if !keys.is_empty()
            && keys.iter().all(is_unchanged)
            && self.rules().drops_pages_of_lost_collections()
        {
            self.pages.buffer = Buffer::default();
        }
        Ok(Writes {
            keys,
            pages: self.pages.buffer,
            patch: self.patch,
            run_writes: self.run_writes,
            events: self.events,
            created_bytes,
        })
    }

    /// Counts data against the allowance for a command that may be part of a run, where its pages
    /// cannot be told from the others'.
    pub(in crate::collections) fn charge(&mut self, bytes: usize) -> Done {
        self.charged_bytes += bytes;
        match self.charged_bytes > self.pages.records.allowance() {
            true => Err(Failure::CREATES_TOO_MUCH),
            false => Ok(()),
        }
    }

    /// Ends a command of a run, so that another can follow before the commit. Returns false if it
    /// did more than change the content of one stored collection, and so needs its own commit.
    pub(in crate::collections) fn continue_run(&mut self) -> bool {
        if !self.pages.continue_run() || self.patch.is_some() || self.entries.list.len() > 1 {
            return false;
        }
        if let Some(entry) = self.entries.list.first_mut().filter(|entry| entry.is_dirty) {
            let Value::Collection(head) = &entry.value else {
                return false;
            };
            let is_kept = head.kind == Kind::Stream || head.len(0) > 0;
            if entry.stored.is_none() || !is_kept || head.alarm_ms != entry.stored_alarm_ms {
                return false;
            }
            entry.is_dirty = false;
            self.run_writes.push(self.run_events);
        }
        self.run_events = self.events.len();
        true
    }

    /// Clears the alarm of a collection, whose record the caller has removed.
    pub(in crate::collections) fn silence(&mut self, collection: super::Collection) {
        let entry = &mut self.entries.list[collection.0];
        if let Value::Collection(head) = &mut entry.value {
            (head.alarm_ms, entry.stored_alarm_ms, entry.is_dirty) = (0, 0, true);
        }
    }

    pub(in crate::collections) const fn pages(&mut self) -> &mut super::Pages<'k> {
        &mut self.pages
    }
}

impl Writes {
    pub(crate) fn apply<T: Table>(
        mut self,
        execution: &mut Execution<'_, T>,
    ) -> Result<(), T::Error> {
        execution.allowance.spend(self.created_bytes);
        let table = &mut *execution.table;
        for frame in self.pages.dirty() {
            if long::is_long(frame.page) {
                write_pieces(table, frame)?;
                continue;
            }
            let key = page_key(&frame.id, frame.page);
            let key = table.key(&key);
            match (&frame.node, self.pages.splice_of(frame)) {
                (Some(node), _) => table.put(key, hidden(frame.expires_ms), node.view().0)?,
                (None, Some(splice)) => table.splice(key, &splice)?,
                (None, None) => drop(table.remove(key)?),
            }
        }
        // Watches see every write of a run, although only the last one is stored.
        let mut emitted = 0;
        if let [KeyWrite { key, stored: Some(stored), .. }] = &mut self.keys[..] {
            for (nth, &events) in self.run_writes.iter().enumerate() {
                emit(table, &self.events[emitted..events]);
                emitted = events;
                if nth + 1 < self.run_writes.len() {
                    stored.version += 1;
                    let (value, Meta { kind, version, .. }) = (&[][..], *stored);
                    table.emit(Effect::Changed(Change::Put { key, value, kind, version }));
                }
            }
        }
        for write in &self.keys {
            write.apply(execution)?;
        }
        if let Some(patch) = &self.patch {
            patch.apply(execution)?;
        }
        emit(execution.table, &self.events[emitted..]);
        Ok(())
    }
}

/// Stores or removes the records of a long leaf.
#[cold]
fn write_pieces<T: Table>(table: &mut T, frame: &Frame) -> Result<(), T::Error> {
    let mut pieces = frame.node.iter().flat_map(|leaf| long::pieces(leaf.view().0));
    for number in long::records_of(frame.page) {
        let key = page_key(&frame.id, number);
        match pieces.next() {
            Some(piece) => table.put(table.key(&key), hidden(0), &piece)?,
            None => drop(table.remove(table.key(&key))?),
        }
    }
    Ok(())
}

fn emit<T: Table>(table: &mut T, events: &[Event]) {
    for (class, name, key) in events {
        let class = *class;
        table.emit(Effect::Keyspace { class, name, key });
    }
}

impl StringPatch {
    fn apply<T: Table>(&self, execution: &mut Execution<'_, T>) -> Result<(), T::Error> {
        let parts = self.bytes.iter();
        let parts = parts.map(|(at, byte)| (*at, core::slice::from_ref(byte)));
        let patch = Patch { length: self.length, parts: &parts.collect::<SmallVec<[_; 9]>>() };
        execution.patch(execution.table.key(&self.key), self.stored, patch)
    }
}

impl KeyWrite {
    fn apply<T: Table>(&self, execution: &mut Execution<'_, T>) -> Result<(), T::Error> {
        let key = execution.table.key(&self.key);
        if let Some((kind, value)) = &self.record {
            let meta = Meta {
                kind: *kind,
                version: execution.next_version(key, self.stored),
                expires_ms: self.expires_ms,
            };
            execution.put_record(key, meta, value)?;
        } else if self.stored.is_some() {
            execution.remove_record(key)?;
        }
        let Some(date_ms) = self.alarm_ms else {
            return Ok(());
        };
        let (table, time, alarm) = (&mut *execution.table, execution.time, alarm_key(&self.key));
        if date_ms == 0 {
            return table.remove(table.key(&alarm)).map(drop);
        }
        let at_ms = time.count_at(i64::try_from(date_ms).unwrap_or(i64::MAX));
        let at_ms = u64::try_from(at_ms).unwrap_or(0).max(time.now_ms() + 1);
        table.put(table.key(&alarm), hidden(at_ms), &self.key)
    }
}
