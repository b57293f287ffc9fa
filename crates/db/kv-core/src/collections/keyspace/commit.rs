//! Turns a command's buffered changes into records.

use smallvec::SmallVec;

use super::{Event, Key, Keyspace, Value};
use crate::collections::failure::Failure;
use crate::collections::pages::{Written, alarm_key, page_key};
use crate::effects::Effect;
use crate::execution::Execution;
use crate::table::Table;
use crate::value::{Kind, Meta};

/// The writes of a command that succeeded.
#[derive(Default)]
pub(crate) struct Writes {
    keys: SmallVec<[KeyWrite; 1]>,
    pages: Written,
    events: SmallVec<[Event; 1]>,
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
        let mut keys = SmallVec::new();
        for entry in self.entries.into_iter().filter(|entry| entry.is_dirty) {
            let (record, alarm_ms) = match entry.value {
                Value::Absent => (None, 0),
                Value::String(value) => (Some((Kind::String, value)), 0),
                Value::Collection(head) if head.kind != Kind::Stream && head.len(0) == 0 => {
                    self.pages.discard_all(&head)?;
                    if entry.stored.is_some() {
                        self.events.push((b'g', "del", entry.key.clone()));
                    }
                    (None, 0)
                }
                Value::Collection(head) => (Some((head.kind, head.encode())), head.alarm_ms),
            };
            keys.push(KeyWrite {
                key: entry.key,
                stored: entry.stored,
                record,
                expires_ms: entry.expires_ms,
                alarm_ms: (alarm_ms != entry.stored_alarm_ms).then_some(alarm_ms),
            });
        }
        Ok(Writes {
            keys,
            pages: self.pages.written,
            events: self.events,
        })
    }

    /// Clears the alarm of a collection, whose record the caller has removed.
    pub(in crate::collections) fn silence(&mut self, collection: super::Collection) {
        let entry = &mut self.entries[collection.0];
        if let Value::Collection(head) = &mut entry.value {
            (head.alarm_ms, entry.stored_alarm_ms, entry.is_dirty) = (0, 0, true);
        }
    }

    pub(in crate::collections) const fn pages(&mut self) -> &mut super::Pages<'k> {
        &mut self.pages
    }
}

impl Writes {
    pub(crate) fn apply<T: Table>(self, execution: &mut Execution<'_, T>) -> Result<(), T::Error> {
        let table = &mut *execution.table;
        for ((id, page), written) in &self.pages {
            let key = page_key(id, *page);
            match written {
                Some((node, at_ms)) => table.put(table.key(&key), hidden(*at_ms), node.view().0)?,
                None => drop(table.remove(table.key(&key))?),
            }
        }
        for write in &self.keys {
            write.apply(execution)?;
        }
        for (class, name, key) in &self.events {
            let class = *class;
            execution.table.emit(Effect::Keyspace { class, name, key });
        }
        Ok(())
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

const fn hidden(expires_ms: u64) -> Meta {
    Meta {
        kind: Kind::Page,
        version: 0,
        expires_ms,
    }
}
