//! Merges the snapshots that several groups took at one write barrier.
//!
//! The result is an ordinary snapshot, ordered by slot and key, as if one group held everything.

use std::fmt;
use std::io::{self, Read};

use kv_core::layout::{split_value, take_record};
use kv_core::{ClusterTime, Meta, SlotSet, StateMachine, hash_slot};
use stdx::{LogIndex, Term};

use crate::error::EngineError;
use crate::snapshot::{Header, SnapshotReader, SnapshotSource, Writer, damaged};

/// The approximate size of one refill.
const CHUNK_BYTES: usize = 256 << 10;

/// The largest difference between the dates at which groups reach one write barrier. A larger one
/// means that only some of them have corrected their calendars after a wall-clock step.
const SKEW_MS_MAX: u64 = 5_000;

/// The snapshot of all groups.
pub struct Union<R> {
    header: Header,
    parts: Vec<Part<R>>,
    /// `None` when the stream has ended.
    writer: Option<Writer>,
    ready: io::Cursor<Vec<u8>>,
}

/// A group's snapshot.
struct Part<R> {
    snapshot: SnapshotReader<R>,
    /// The slots whose records are included.
    slots: SlotSet,
    /// The offset of the next record in the current batch.
    at: usize,
    /// The slot of that record; `None` at the end.
    next: Option<u16>,
}

impl<R: Read> Union<R> {
    /// Reads the snapshots' headers, the home group's first.
    ///
    /// # Errors
    ///
    /// When a snapshot is corrupt, or a slot is missing from all of them.
    pub fn open(sources: impl IntoIterator<Item = R>) -> Result<Self, EngineError> {
        let snapshots = sources.into_iter().map(SnapshotReader::open);
        let snapshots: Vec<_> = snapshots.collect::<Result<_, _>>()?;
        let machines: Vec<_> = snapshots.iter().map(SnapshotReader::machine).collect();
        if machines.iter().any(|it| it.remap().is_some()) {
            let text = "a FLUSHDB or SWAPDB is still moving records: try again later";
            return Err(EngineError::SnapshotRead(io::Error::other(text)));
        }
        let united = StateMachine::unite(&machines);
        let (machine, slots) = united.ok_or(damaged("a slot is in none of the groups"))?;
        let header = Header { index: snapshots[0].index(), term: snapshots[0].term(), machine };
        let parts = snapshots.into_iter().zip(slots);
        let parts = parts.map(|(snapshot, slots)| Part::begin(snapshot, slots));
        Ok(Self {
            parts: parts.collect::<Result<_, _>>()?,
            writer: Some(Writer::new(&header)),
            header,
            ready: io::Cursor::default(),
        })
    }

    /// Refills the buffer. Returns false at the end.
    fn refill(&mut self) -> Result<bool, EngineError> {
        let Some(mut writer) = self.writer.take() else {
            return Ok(false);
        };
        let home = self.header.machine.time();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES {
            let parts = self.parts.iter_mut().filter(|part| part.next.is_some());
            let Some(part) = parts.min_by_key(|part| part.next) else {
                self.ready = io::Cursor::new(writer.finish());
                return Ok(true);
            };
            // The slot is in this part only.
            let slot = part.next;
            while part.next == slot && bytes < CHUNK_BYTES {
                bytes += part.pass_on(home, &mut writer)?;
            }
        }
        writer.pass(&mut self.ready);
        self.writer = Some(writer);
        Ok(true)
    }
}

impl<R: Read> Part<R> {
    fn begin(mut snapshot: SnapshotReader<R>, slots: SlotSet) -> Result<Self, EngineError> {
        let has_more = snapshot.advance()?;
        let mut part = Self { snapshot, slots, at: 0, next: None };
        if has_more {
            part.find()?;
        }
        Ok(part)
    }

    /// Advances to the next included record.
    fn find(&mut self) -> Result<(), EngineError> {
        loop {
            let records = self.snapshot.records();
            let mut rest = &records[self.at..];
            while let Some((key, _)) = take_record(&mut rest) {
                let slot = hash_slot(key);
                if self.slots.contains(slot) {
                    self.next = Some(slot);
                    return Ok(());
                }
                self.at = records.len() - rest.len();
            }
            self.at = 0;
            if !self.snapshot.advance()? {
                self.next = None;
                return Ok(());
            }
        }
    }

    /// Writes the next record, with its deadline in the home group's time. Returns its size.
    fn pass_on(&mut self, home: ClusterTime, writer: &mut Writer) -> Result<usize, EngineError> {
        let records = self.snapshot.records();
        let mut rest = &records[self.at..];
        let (key, stored) = take_record(&mut rest).ok_or_else(|| damaged("a record"))?;
        let (meta, value) = split_value(stored).ok_or_else(|| damaged("a value's header"))?;
        if meta.expires_ms == 0 {
            writer.stored(key, &[stored]);
        } else {
            let expires_ms = rebase(meta.expires_ms, self.snapshot.machine().time(), home);
            writer.record(key, Meta { expires_ms, ..meta }, value);
        }
        let bytes = records.len() - rest.len() - self.at;
        self.at += bytes;
        self.find()?;
        Ok(bytes)
    }
}

/// Converts a group's deadline to the home group's count, at least 1 ms ahead of it.
///
/// It keeps its date, which clients see. Beyond [`SKEW_MS_MAX`], it keeps its remaining TTL.
fn rebase(deadline_ms: u64, group: ClusterTime, home: ClusterTime) -> u64 {
    let (group_date_ms, home_date_ms) =
        (group.date_of(group.now_ms()), home.date_of(home.now_ms()));
    let keeps_date =
        deadline_ms > group.now_ms() && group_date_ms.abs_diff(home_date_ms) <= SKEW_MS_MAX;
    let left_ms = if keeps_date {
        group.date_of(deadline_ms).saturating_sub(home_date_ms)
    } else {
        deadline_ms.saturating_sub(group.now_ms())
    };
    home.now_ms().saturating_add(left_ms.max(1))
}

impl<R: Read> Read for Union<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.ready.read(buf)?;
            if count > 0 || buf.is_empty() {
                return Ok(count);
            }
            if !self.refill().map_err(io::Error::other)? {
                return Ok(0);
            }
        }
    }
}

impl<R: Read + Send> SnapshotSource for Union<R> {
    fn index(&self) -> LogIndex {
        self.header.index
    }

    fn term(&self) -> Term {
        self.header.term
    }
}

impl<R> fmt::Debug for Union<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Union").field("header", &self.header).finish_non_exhaustive()
    }
}
