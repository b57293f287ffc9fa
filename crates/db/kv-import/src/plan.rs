//! The commands that import a part of the source, and the items that cannot be imported.

use std::sync::Arc;

use kv_core::SlotSet;

use crate::request::Request;

/// A plan is full at this many commands or bytes, so that its transaction holds up no other client.
const COMMANDS_AIM: usize = 1_024;
const BYTES_AIM: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// Commands, each with its database.
    pub(crate) writes: Vec<(u8, Request)>,
    /// One line for each thing that is left out.
    pub(crate) losses: Vec<String>,
    /// The keys that it completes, and those that it leaves out because they have expired.
    pub(crate) keys: u64,
    pub(crate) expired: u64,
    /// The slots of the source's shard, if it has several. A flush deletes only their keys.
    pub(crate) slots: Option<Arc<SlotSet>>,
    bytes: usize,
}

impl Plan {
    pub(crate) fn write(&mut self, database: u8, request: Request) {
        self.bytes += request.bytes();
        self.writes.push((database, request));
    }

    /// Returns true if it has reached this multiple of the usual size.
    pub(crate) const fn is_full(&self, factor: usize) -> bool {
        self.writes.len() + self.losses.len() >= factor * COMMANDS_AIM
            || self.bytes >= factor * BYTES_AIM
    }
}
