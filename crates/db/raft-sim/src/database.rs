//! The database on a simulated node: the real state machine, an in-memory table, and the history
//! that serves watches.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kv_core::batch::take_payload_header;
use kv_core::{History, MapTable, Planted, Recorded, Recording, Reply, StateMachine};
use stdx::{ByteSize, LogIndex};

/// Small enough that a paused watch falls behind the retained history.
const HISTORY_MAX: ByteSize = ByteSize::kib(1);

/// One replica.
#[derive(Clone, Debug)]
pub struct Database {
    machine: StateMachine,
    table: MapTable,
    history: History,
    planted: Planted,
}

/// The commands in a payload; `None` for a scenario's raw bytes.
pub(crate) fn commands(mut payload: &[u8]) -> Option<&[u8]> {
    take_payload_header(&mut payload).ok().map(|_| payload)
}

impl Database {
    /// An empty database.
    pub(crate) fn new(applied: LogIndex) -> Self {
        Self {
            machine: StateMachine::default(),
            table: MapTable::default(),
            history: History::new(HISTORY_MAX, applied),
            planted: Planted::default(),
        }
    }

    /// Plants a bug, which no snapshot carries.
    pub(crate) fn plant(&mut self, planted: Planted) {
        self.machine.plant(planted);
        self.history.plant(planted);
        self.planted = planted;
    }

    /// Applies an entry's payload, which may be empty. Replies are collected if wanted.
    pub(crate) fn apply(
        &mut self,
        index: LogIndex,
        payload: &[u8],
        replies: Option<&mut Vec<Reply>>,
    ) {
        let mut changes = Recording::default();
        let mut table = Recorded { table: &mut self.table, changes: &mut changes };
        self.machine
            .apply_entry(&mut table, payload, replies)
            .expect("what was proposed can be understood, and a map doesn't fail");
        // Copy, because the recording is a slice of a large buffer.
        let changes = Bytes::copy_from_slice(&changes.take());
        self.history.note(index, changes, (false, false));
    }

    /// The records.
    #[must_use]
    pub const fn table(&self) -> &MapTable {
        &self.table
    }

    /// The state machine, with its time and locks.
    pub(crate) const fn state(&self) -> &StateMachine {
        &self.machine
    }

    /// The history that serves watches.
    #[must_use]
    pub const fn history(&self) -> &History {
        &self.history
    }

    /// Appends the state for a snapshot; nothing if there never was a command.
    pub(crate) fn encode(&self, bytes: &mut BytesMut) {
        if self.machine.now_ms() == 0 {
            return;
        }
        let mut state = BytesMut::new();
        self.machine.encode(&mut state);
        bytes.put_u64_le(state.len() as u64);
        bytes.put_slice(&state);
        bytes.put_slice(&self.table.encode(self.planted));
    }

    /// Reads what [`Self::encode`] wrote when `applied` was the last entry.
    pub(crate) fn decode(mut bytes: &[u8], applied: LogIndex) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::new(applied));
        }
        let length = usize::try_from(bytes.try_get_u64_le().ok()?).ok()?;
        let (state, records) = bytes.split_at_checked(length)?;
        Some(Self {
            machine: StateMachine::decode(state).ok()?,
            table: MapTable::decode(records)?,
            ..Self::new(applied)
        })
    }
}
