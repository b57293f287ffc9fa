//! The effects of applying an entry that clients may wait for.
//!
//! ```text
//! state machine   Table::put, remove, ...; Table::emit(Effect)
//! Recorded        collects them in a Recording
//! engine          Recording::finish -> Effects, once per entry, to History and to subscribers
//! node            one registry of waiters
//! ```
//!
//! Effects follow from the log alone, so every replica produces the same ones.

use bytes::Bytes;
use stdx::LogIndex;

use crate::changes::Change;
use crate::events::Event;
use crate::lock::Passed;
use crate::patched::Deferred;
use crate::slot_set::SlotSet;

/// One effect of an entry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Effect<'a> {
    /// Keys were written, deleted or expired, or their slots migrated. Watches see these.
    Changed(Change<'a>),
    /// A lock was granted to an owner that waited for it.
    LockGranted(&'a Passed),
    /// The group serves exactly these slots from now on.
    SlotsServed {
        /// The slots.
        slots: &'a SlotSet,
        /// [`Change::Left`] or [`Change::Came`], if a migration is the cause.
        cause: Option<Change<'a>>,
    },
    /// The state changed by more than is reported: a snapshot was installed, a backup restored, or
    /// some slots were cleared. Waiters must read the state again.
    Reset,
    /// A keyspace event. It is recorded only if it passes the [`crate::EventFilter`].
    Keyspace {
        /// Its letter in Redis's `notify-keyspace-events`.
        class: u8,
        /// Its name, such as `hset`.
        name: &'a str,
        /// The key.
        key: &'a [u8],
    },
}

/// All effects of one entry.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Effects {
    pub(crate) index: LogIndex,
    /// For [`Change::all`]. They stay encoded, so that nothing is spent on them without a waiter.
    pub(crate) changes: Bytes,
    /// The values that `changes` lacks.
    pub(crate) deferred: Vec<Deferred>,
    pub(crate) grants: Vec<Passed>,
    pub(crate) served: Vec<(SlotSet, Option<Change<'static>>)>,
    pub(crate) is_reset: bool,
    /// A flush of some slots is the only cause of the reset, and `changes` end with a clear.
    pub(crate) is_only_flush: bool,
}

impl Effects {
    /// The effects of replacing the whole state by one whose last entry is `index`.
    #[must_use]
    pub fn reset(index: LogIndex) -> Self {
        Self { index, is_reset: true, ..Self::default() }
    }

    /// The entry's log index, which is its revision.
    #[must_use]
    pub const fn index(&self) -> LogIndex {
        self.index
    }

    /// The changes in the order in which they happened, then [`Self::events`]. The value of a large
    /// string that was changed in place is empty here; [`crate::History`] has it.
    pub fn iter(&self) -> impl Iterator<Item = Effect<'_>> {
        let changes = Change::all(&self.changes).map(Effect::Changed);
        changes.chain(self.events())
    }

    /// Whether the entry fired a keyspace event, which it can without changing a key.
    #[must_use]
    pub fn has_keyspace_events(&self) -> bool {
        Event::all(&self.changes).next().is_some()
    }

    /// The effects other than changes. They are rare, and [`crate::History`] does not retain them.
    pub fn events(&self) -> impl Iterator<Item = Effect<'_>> {
        let grants = self.grants.iter().map(Effect::LockGranted);
        let served = self.served.iter().map(|(slots, cause)| {
            let cause = *cause;
            Effect::SlotsServed { slots, cause }
        });
        grants.chain(served).chain(self.is_reset.then_some(Effect::Reset))
    }
}
