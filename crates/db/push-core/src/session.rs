//! The idempotency keys of one connection's pops.

use kv_core::{Batch, Command, Once, RequestName, hash_slot};

/// The time for which the reply of a pop is saved. It must exceed the time for which the pop is
/// repeated.
const REPLY_KEPT_MS: u64 = 120_000;

/// The idempotency session of a connection's pops. Each reply replaces the saved one before it.
#[derive(Debug, Default)]
pub struct PopSession {
    name: String,
    sequence: u64,
    /// The slot that has the saved reply of the latest pop.
    slot: Option<u16>,
}

impl PopSession {
    /// Wraps a pop in the next idempotency key. `unique` names the session if it is new.
    pub fn wrap(&mut self, command: Command<'_>, unique: impl FnOnce() -> String) -> Batch {
        if self.name.is_empty() {
            self.name = unique();
        }
        self.sequence += 1;
        let name = RequestName {
            bytes: self.name.as_bytes(),
            sequence: self.sequence,
            previous: core::mem::replace(&mut self.slot, command.first_key().map(hash_slot)),
            keep_ms: REPLY_KEPT_MS,
        };
        let mut batch = Batch::new();
        batch.push(&Command::Once(Box::new(Once { name, command })));
        batch
    }

    /// Begins a new session, because the latest pop has an unknown outcome. A copy of that pop may
    /// arrive after its retry. If a later pop had dropped the saved reply by then, the copy would
    /// take an element that no client receives.
    pub fn restart(&mut self) {
        *self = Self::default();
    }
}
