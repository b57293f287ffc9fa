//! The idempotency keys of one connection's pops.

use kv_core::pinned::no_op;
use kv_core::{Batch, Command, Once, RequestName, hash_slot};

/// The time for which the reply of a pop is saved. It must exceed the time for which the pop is
/// repeated.
const REPLY_KEPT_MS: u64 = 120_000;

/// A shorter reply stays saved until the next pop, or until it expires.
const RELEASED_BYTES_MIN: usize = 16 << 10;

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

    /// Builds the request that frees the latest pop's saved reply, once the node has received it.
    /// `key` is the pop's first key. `None` if the reply is too small to be worth a write, or is
    /// not saved in that key's slot.
    ///
    /// Large replies would otherwise fill the group's limit. The request may be lost, or overtaken by
    /// the next pop.
    pub fn release(&mut self, key: &[u8], reply_bytes: usize) -> Option<Batch> {
        (reply_bytes >= RELEASED_BYTES_MIN && self.slot == Some(hash_slot(key)))
            .then(|| self.wrap(no_op(key), String::new))
    }

    /// Begins a new session, because the latest pop has an unknown outcome. A copy of that pop may
    /// arrive after its retry. If a later pop had dropped the saved reply by then, the copy would
    /// take an element that no client receives.
    ///
    /// Returns the old session, which may only [release](Self::release) that pop's reply.
    pub fn restart(&mut self) -> Option<Self> {
        Some(core::mem::take(self)).filter(|it| it.slot.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_reply_of_the_current_session_is_released() {
        let mut session = PopSession::default();
        session.wrap(Command::GetDelete { key: b"q" }, || "name".to_owned());
        assert_eq!(session.release(b"q", RELEASED_BYTES_MIN - 1), None);
        let batch = session.release(b"q", RELEASED_BYTES_MIN).unwrap();
        let Some((Command::Once(once), _)) = batch.each().next() else {
            panic!("{batch:?}");
        };
        assert_eq!((once.name.bytes, once.name.sequence), (&b"name"[..], 2));
        session.restart();
        assert_eq!(session.release(b"q", RELEASED_BYTES_MIN), None);
    }
}
