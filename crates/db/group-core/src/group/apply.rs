//! Applies committed entries and delivers their replies.

use kv_core::Reply;
use raft::{Committed, Entry, Fate, SnapshotId};
use stdx::{Instant, LogIndex};

use super::Group;
use crate::batch_window::BatchWindow;
use crate::error::ExecuteError;
use crate::host::Host;

/// An entry of this node that isn't applied yet.
pub(super) struct Proposal<W> {
    pub(super) since: Instant,
    pub(super) deadline: Instant,
    /// Each reply handle with its number of replies, in order.
    pub(super) parts: Vec<(W, usize)>,
}

impl<W> Proposal<W> {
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
        mut between: impl FnMut(&mut Self),
    ) -> Result<(), H::Error> {
        let mut last = LogIndex::ZERO;
        let mut answered = 0;
        // What `between` adds comes from the answered clients, which the window counts already.
        let held = self.held.submissions.len();
        for entry in committed.entries {
            if answered > 0 {
                between(self);
            }
            last = entry.index;
            self.applied_bytes += entry.encoded_len() as u64;
            answered += self.apply_entry(&entry, &now)?;
        }
        self.raft.on_applied(last);
        // Closed-loop clients send their next requests all at once.
        if answered > 1 && self.proposals.oldest().is_none() {
            self.window = Some(BatchWindow::new(now(), answered, held, self.timing.pause()));
        }
        self.mark(last);
        self.check_room(now);
        self.expiry = self.host.next_deadline();
        if !self.keeps_time {
            self.catch_up_time();
        }
        Ok(())
    }

    /// Reports that a snapshot has replaced the state machine and the log before it.
    pub fn installed(&mut self, now: Instant, snapshot: SnapshotId, index: LogIndex) {
        self.raft.on_snapshot_installed(now, snapshot);
        self.marks.clear();
        self.marks.push_back((index, self.applied_bytes));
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

    /// Returns the number of submissions that were answered.
    fn apply_entry(&mut self, entry: &Entry, now: impl Fn() -> Instant) -> Result<usize, H::Error> {
        let proposal = match self.proposals.on_committed(entry) {
            Some(Fate::Committed(proposal)) => proposal,
            Some(Fate::Displaced(proposal)) => {
                let leader = self.other_leader();
                proposal.answer_all(ExecuteError::NoLeader { leader }, &mut self.host);
                return self.host.apply(entry, None).map(|()| 0);
            }
            None => return self.host.apply(entry, None).map(|()| 0),
        };
        let count = proposal.parts.iter().map(|(_, count)| count).sum();
        let mut replies = Vec::with_capacity(count);
        let began = now();
        self.host.apply(entry, Some(&mut replies))?;
        assert_eq!(replies.len(), count, "the state machine answers every command");
        let answered = proposal.parts.len();
        let ended = now();
        self.timing.executed(count, ended.since(began));
        self.timing.applied(ended.since(proposal.since));
        proposal.answer(replies, &mut self.host);
        Ok(answered)
    }

    fn catch_up_time(&mut self) {
        let applied = self.host.applied_time();
        self.host.catch_up_time(applied);
    }
}
