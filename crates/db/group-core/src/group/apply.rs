//! Applies committed entries and delivers their replies.

use core::time::Duration;

use kv_core::Reply;
use raft::{Committed, Entry, Fate, SnapshotId};
use stdx::{Instant, LogIndex};

use super::{Group, TASK_TIME_MAX};
use crate::batch_window::BatchWindow;
use crate::error::ExecuteError;
use crate::host::Host;

/// An entry's replies, and the time that the state machine took for it.
pub(super) type Executed = (Vec<Reply>, Duration);

/// An entry of this node that isn't applied yet.
pub(super) struct Proposal<W> {
    pub(super) since: Instant,
    pub(super) deadline: Instant,
    /// Each reply handle with its number of replies, in order.
    pub(super) parts: Vec<(W, usize)>,
}

impl<W> Proposal<W> {
    /// When its outcome is reported as unknown. A running apply task postpones that.
    pub(super) fn expires(&self, task_began: Option<Instant>) -> Instant {
        task_began.map_or(self.deadline, |began| self.deadline.max(began.after(TASK_TIME_MAX)))
    }

    fn answer(mut self, replies: Vec<Reply>, host: &mut impl Host<Writer = W>) {
        if self.parts.len() == 1
            && let Some((writer, _)) = self.parts.pop()
        {
            return host.answer(writer, Ok(replies));
        }
        let mut replies = replies.into_iter();
        for (writer, count) in self.parts {
            host.answer(writer, Ok(replies.by_ref().take(count).collect()));
        }
    }

    fn answer_all(self, error: ExecuteError, host: &mut impl Host<Writer = W>) {
        for (writer, _) in self.parts {
            host.answer(writer, Err(error));
        }
    }
}

impl<H: Host> Group<H> {
    /// Applies committed entries and delivers their replies. That takes time, so `now` is read
    /// afterwards.
    ///
    /// # Errors
    ///
    /// When the state machine fails.
    pub fn apply(
        &mut self,
        committed: Committed,
        now: impl Fn() -> Instant,
    ) -> Result<(), H::Error> {
        self.apply_interleaved(committed, now, |_| {})
    }

    /// Like [`Self::apply`], but calls `between` before each further entry once clients have been
    /// answered. It may [propose](Self::propose) their next requests, which are then synced while
    /// the remaining entries are applied.
    ///
    /// # Errors
    ///
    /// When the state machine fails.
    pub fn apply_interleaved(
        &mut self,
        committed: Committed,
        now: impl Fn() -> Instant,
        between: impl FnMut(&mut Self),
    ) -> Result<(), H::Error> {
        let execute = |host: &mut H, entry: &Entry, count: Option<usize>| {
            let Some(mut replies) = count.map(Vec::with_capacity) else {
                return host.apply(entry, None).map(|()| Executed::default());
            };
            let began = now();
            host.apply(entry, Some(&mut replies)).map(|()| (replies, now().since(began)))
        };
        deliver(self, committed, &now, between, execute)
    }

    /// Reports that a snapshot has replaced the state machine and the log before it.
    pub fn installed(&mut self, now: Instant, snapshot: SnapshotId, index: LogIndex) {
        debug_assert!(self.task_began.is_none(), "a snapshot waits for the apply task");
        self.raft.on_snapshot_installed(now, snapshot);
        self.retention.on_installed(index);
        self.proposals.on_installed(index);
        self.expiry = self.host.next_deadline();
        self.catch_up_time();
    }

    /// Fails the proposals whose outcome this node will never learn.
    pub(super) fn fail_unknown(&mut self) {
        while let Some(proposal) = self.proposals.poll_unknown() {
            proposal.answer_all(ExecuteError::Unknown, &mut self.host);
        }
    }

    fn catch_up_time(&mut self) {
        let applied = self.host.applied_time();
        self.host.catch_up_time(applied);
    }
}

/// Gets each entry's result from `execute`, which is told how many replies are wanted, and answers
/// its writers.
pub(super) fn deliver<H: Host, E>(
    group: &mut Group<H>,
    committed: Committed,
    now: impl Fn() -> Instant,
    mut between: impl FnMut(&mut Group<H>),
    mut execute: impl FnMut(&mut H, &Entry, Option<usize>) -> Result<Executed, E>,
) -> Result<(), E> {
    let mut last = LogIndex::ZERO;
    let mut answered = 0;
    // What `between` adds comes from the answered clients, which the window counts already.
    let held = group.held.submissions.len();
    for entry in committed.entries {
        if answered > 0 {
            between(group);
        }
        last = entry.index;
        group.retention.applied_bytes += entry.encoded_len() as u64;
        let proposal = match group.proposals.on_committed(&entry) {
            Some(Fate::Committed(proposal)) => Some(proposal),
            Some(Fate::Displaced(proposal)) => {
                let leader = group.other_leader();
                proposal.answer_all(ExecuteError::NoLeader { leader }, &mut group.host);
                None
            }
            None => None,
        };
        let count = proposal.as_ref().map(|it| it.parts.iter().map(|(_, count)| count).sum());
        let (replies, took) = execute(&mut group.host, &entry, count)?;
        let Some(proposal) = proposal else { continue };
        assert_eq!(Some(replies.len()), count, "the state machine answers every command");
        answered += proposal.parts.len();
        group.timing.executed(replies.len(), took);
        group.timing.applied(now().since(proposal.since));
        proposal.answer(replies, &mut group.host);
    }
    group.raft.on_applied(last);
    // Closed-loop clients send their next requests all at once.
    if answered > 1 && group.proposals.oldest().is_none() {
        let window = BatchWindow::new(now(), answered, held, group.timing.pause());
        group.window = Some(window.at_most(group.timing.submissions_target()));
    }
    group.retention.mark(last, &group.config);
    group.check_room(now);
    group.expiry = group.host.next_deadline();
    if !group.keeps_time {
        group.catch_up_time();
    }
    Ok(())
}
