//! The state of a [`crate::FjallEngine`] that its read-write lock protects.

use kv_core::StateMachine;
use stdx::{LogIndex, Term};

use crate::disk::Saved;
use crate::store::Store;

/// The state visible to readers.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) applied: LogIndex,
    /// Whether part of the entry after `applied` is visible.
    pub(crate) is_applying: bool,
    pub(crate) term: Term,
    pub(crate) machine: StateMachine,
    pub(crate) store: Store,
}

impl State {
    pub(crate) fn new(store: Store, saved: Saved) -> Self {
        Self {
            applied: saved.applied,
            is_applying: false,
            term: saved.term,
            machine: saved.machine,
            store,
        }
    }

    /// A copy of the state machine if it may hide keys as expired, for a read without the lock.
    pub(crate) fn hiding_machine(&self) -> Option<Box<StateMachine>> {
        let earliest_ms = self.store.deadlines.earliest_ms()?;
        (earliest_ms <= self.machine.now_ms()).then(|| Box::new(self.machine.clone()))
    }
}
