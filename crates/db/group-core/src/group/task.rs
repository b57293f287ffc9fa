//! Applies entries on another thread, while the group continues to replicate.
//!
//! A group has at most one task. Until it is finished:
//!
//! * The state machine is ahead of the core's applied index, and may be locked for long. The group
//!   asks its host only for [`Host::applied_time`], which may be that from before the task.
//! * The driver must not compact the log, install a snapshot, or report a chunk of a snapshot that
//!   is ahead of the core.

use core::time::Duration;

use kv_core::Reply;
use raft::{Committed, Entry};
use stdx::Instant;

use super::Group;
use super::apply::{Executed, deliver};
use crate::host::Host;

/// Committed entries, and the results of those that are applied.
#[derive(Debug)]
pub struct ApplyTask {
    committed: Committed,
    wants_replies: bool,
    results: Vec<Executed>,
}

impl ApplyTask {
    /// Takes the place of [`Group::apply`].
    ///
    /// # Panics
    ///
    /// When the group has a task already.
    pub fn begin<H: Host>(group: &mut Group<H>, committed: Committed, now: Instant) -> Self {
        assert!(group.task_began.replace(now).is_none(), "entries are applied in order");
        let results = Vec::with_capacity(committed.entries.len());
        Self { committed, wants_replies: group.proposals.oldest().is_some(), results }
    }

    /// Whether the group has an unfinished task.
    pub const fn is_running<H: Host>(group: &Group<H>) -> bool {
        group.task_began.is_some()
    }

    /// All of its entries.
    #[must_use]
    pub const fn committed(&self) -> &Committed {
        &self.committed
    }

    /// Passes the next entry to `apply`, which acts as [`Host::apply`]. Returns false if none was
    /// left.
    ///
    /// # Errors
    ///
    /// The error of `apply`.
    pub fn step<E>(
        &mut self,
        now: impl Fn() -> Instant,
        apply: impl FnOnce(&Entry, Option<&mut Vec<Reply>>) -> Result<(), E>,
    ) -> Result<bool, E> {
        let Some(entry) = self.committed.entries.get(self.results.len()) else {
            return Ok(false);
        };
        let (began, mut replies) = (now(), Vec::new());
        apply(entry, self.wants_replies.then_some(&mut replies))?;
        self.results.push((replies, now().since(began)));
        Ok(true)
    }

    /// Delivers the replies, and returns the time that the state machine took.
    ///
    /// # Panics
    ///
    /// When an entry is not applied.
    pub fn finish<H: Host>(self, group: &mut Group<H>, now: Instant) -> Duration {
        group.task_began = None;
        let total = self.results.iter().map(|(_, took)| *took).sum();
        let mut results = self.results.into_iter();
        let recorded = |_: &mut H, _: &Entry, _: Option<usize>| {
            Ok::<_, core::convert::Infallible>(results.next().expect("every step has run"))
        };
        let Ok(()) = deliver(group, self.committed, || now, |_| {}, recorded);
        total
    }
}
