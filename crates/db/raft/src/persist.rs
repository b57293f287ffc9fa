//! Type-enforced durability: no vote or acknowledgement is sent before its state is on disk.
//!
//! The core emits a [`Persist`]. Storage writes and syncs it, and converts it into a [`Durable`],
//! which has no other constructor. Meanwhile, dependent replies wait in the outbox with the number
//! of their write, and only a `Durable` releases them. Message types that promise nothing
//! ([`Free`]) can be sent immediately.
//!
//! Writes complete in order. Truncation clips every in-flight write when it happens, not when the
//! completion arrives. So an entry that was written, overwritten and appended again (the ABA race,
//! trap 7 in `TRAPS.md`) counts only once its *last* write completes.

use core::time::Duration;
use std::collections::VecDeque;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::entry::{Entries, Entry, HardState, LogBase};
use crate::log::Log;
use crate::message::{
    AppendEntries, AppendEntriesReply, AppendOutcome, Envelope, InstallSnapshot,
    InstallSnapshotReply, Message, PullSnapshot, ReadIndex, ReadIndexReply, RequestPreVote,
    RequestPreVoteReply, RequestVote, RequestVoteReply, SnapshotOffer, SnapshotOutcome,
    SnapshotPiece, TimeoutNow,
};

/// The number of a disk write; writes complete in this order.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct WriteNumber(u64);

/// The state that must be durable before anything that depends on it is sent.
#[derive(Debug)]
#[must_use = "a lost Persist blocks the node for ever"]
pub struct Persist {
    number: WriteNumber,
    hard_state: Option<HardState>,
    base: Option<LogBase>,
    entries: Entries,
    last: (Term, LogIndex),
}

impl Persist {
    /// The term and vote to write, in one record, if they changed.
    #[must_use]
    pub const fn hard_state(&self) -> Option<HardState> {
        self.hard_state
    }

    /// The new log base, if a snapshot replaced the log: *all* entries are dropped.
    #[must_use]
    pub const fn base(&self) -> Option<&LogBase> {
        self.base.as_ref()
    }

    /// The entries to append, after `base`. If the log already has the first one's index, it is
    /// truncated there first.
    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The same entries, shared: for a disk thread that keeps them.
    #[must_use]
    pub fn shared_entries(&self) -> Entries {
        self.entries.clone()
    }

    /// Declares the write durable.
    ///
    /// Storage calls this after `fdatasync` or its equivalent has returned.
    #[must_use = "the core waits for it"]
    pub fn into_durable(self) -> Durable {
        Durable { number: self.number, last: self.last }
    }
}

/// The proof that a [`Persist`] is on disk. It carries the term and index of the last
/// entry that the write covered.
#[derive(Debug)]
#[must_use = "the core waits for it"]
pub struct Durable {
    number: WriteNumber,
    last: (Term, LogIndex),
}

/// A write in flight.
#[derive(Clone, Debug)]
struct Write {
    number: WriteNumber,
    /// The last log index that its completion makes durable. A truncation lowers it.
    last: LogIndex,
    since: Instant,
}

/// Tracks which state is durable, in flight, or not yet submitted to the disk.
#[derive(Clone, Debug)]
pub(crate) struct Persister {
    issued: WriteNumber,
    completed: WriteNumber,
    in_flight: VecDeque<Write>,
    /// When the newest write was issued.
    newest: Instant,
    /// The last entry that was submitted to the disk.
    handed: LogIndex,
    /// The last durable entry that is still in the log.
    durable: LogIndex,
    hard_state_dirty: bool,
    /// The write that has the newest term and vote.
    hard_state_write: WriteNumber,
    base: Option<LogBase>,
    base_write: WriteNumber,
}

impl Persister {
    pub(crate) fn new(last: LogIndex) -> Self {
        Self {
            issued: WriteNumber::default(),
            completed: WriteNumber::default(),
            in_flight: VecDeque::new(),
            newest: Instant::EPOCH,
            handed: last,
            durable: last,
            hard_state_dirty: false,
            hard_state_write: WriteNumber::default(),
            base: None,
            base_write: WriteNumber::default(),
        }
    }

    pub(crate) const fn hard_state_changed(&mut self) {
        self.hard_state_dirty = true;
    }

    /// The log was truncated: no write in flight counts beyond that point.
    pub(crate) fn truncated(&mut self, from: LogIndex, keep_completions: bool) {
        let last = from.previous();
        self.handed = self.handed.min(last);
        self.durable = self.durable.min(last);
        if keep_completions {
            return;
        }
        for write in &mut self.in_flight {
            write.last = write.last.min(last);
        }
    }

    /// Records that a snapshot's base replaced the log.
    pub(crate) fn reset(&mut self, base: LogBase) {
        self.handed = base.index;
        self.durable = LogIndex::ZERO;
        for write in &mut self.in_flight {
            write.last = LogIndex::ZERO;
        }
        self.base = Some(base);
    }

    /// Builds the next write, if there is anything to write.
    pub(crate) fn next_write(
        &mut self,
        now: Instant,
        hard_state: HardState,
        log: &mut Log,
    ) -> Option<Persist> {
        let last = log.last_index();
        if !self.hard_state_dirty && self.base.is_none() && self.handed == last {
            return None;
        }
        let number = WriteNumber(self.issued.0 + 1);
        self.issued = number;
        if self.base.is_some() {
            self.base_write = number;
        }
        let hard_state = self.hard_state_dirty.then(|| {
            self.hard_state_dirty = false;
            self.hard_state_write = number;
            hard_state
        });
        let entries = if self.handed < last {
            log.slice(self.handed.next(), last, usize::MAX).0
        } else {
            Entries::default()
        };
        self.handed = last;
        self.newest = now;
        self.in_flight.push_back(Write { number, last, since: now });
        let base = self.base.take();
        let last = (log.last_term(), last);
        Some(Persist { number, hard_state, base, entries, last })
    }

    /// Handles a completion. Returns whether the durable index advanced.
    pub(crate) fn complete(&mut self, durable: &Durable, log: &Log) -> bool {
        assert!(durable.number > self.completed, "disk writes complete in order");
        self.completed = durable.number;
        let before = self.durable;
        while self.in_flight.front().is_some_and(|write| write.number <= durable.number) {
            let write = self.in_flight.pop_front().expect("the front was just looked at");
            self.durable = self.durable.max(write.last.min(log.last_index()));
        }
        let (term, index) = durable.last;
        if self.durable == index && index > log.base().index {
            debug_assert!(
                log.term_at(index) == Some(term) || log.term_at(index).is_none(),
                "a completion that counts names an entry of the log"
            );
        }
        self.durable > before
    }

    pub(crate) const fn durable(&self) -> LogIndex {
        self.durable
    }

    /// The write after which the current term and vote are on disk.
    pub(crate) fn after_hard_state(&self) -> WriteNumber {
        if self.hard_state_dirty { WriteNumber(self.issued.0 + 1) } else { self.hard_state_write }
    }

    /// The write after which the log through `index` and the term are on disk.
    pub(crate) fn after_entry(&self, index: LogIndex) -> WriteNumber {
        let entry = if index > self.handed || self.base.is_some() {
            WriteNumber(self.issued.0 + 1)
        } else if index <= self.durable {
            self.completed
        } else {
            self.in_flight
                .iter()
                .find(|write| write.last >= index)
                .map_or(self.issued, |write| write.number)
        };
        entry.max(self.base_write).max(self.after_hard_state())
    }

    pub(crate) fn is_done(&self, number: WriteNumber) -> bool {
        number <= self.completed
    }

    /// Leaves a pause of the driver out of the age of the writes in flight.
    pub(crate) fn on_pause(&mut self, pause: Duration) {
        for write in &mut self.in_flight {
            write.since = write.since.after(pause);
        }
    }

    /// The start of the oldest write in flight.
    pub(crate) fn waiting_since(&self) -> Option<Instant> {
        self.in_flight.front().map(|write| write.since)
    }

    /// The time since the last write was issued; zero while one is in flight.
    pub(crate) fn idle(&self, now: Instant) -> Duration {
        if self.in_flight.is_empty() { now.since(self.newest) } else { Duration::ZERO }
    }

    pub(crate) fn check_invariants(&self, log: &Log) {
        assert!(self.handed <= log.last_index(), "only entries of the log are handed out");
        assert!(self.durable <= self.handed, "only what was handed out is durable");
        assert!(self.completed <= self.issued, "only what was issued completes");
        for write in &self.in_flight {
            assert!(write.number > self.completed, "a write in flight is not complete");
        }
    }
}

/// A message that promises nothing about this node's disk.
pub(crate) trait Free: Into<Message> {}

impl Free for RequestPreVote {}
impl Free for RequestPreVoteReply {}
impl Free for AppendEntries {}
impl Free for InstallSnapshot {}
impl Free for TimeoutNow {}
impl Free for ReadIndex {}
impl Free for ReadIndexReply {}
impl Free for SnapshotOffer {}
impl Free for PullSnapshot {}
impl Free for SnapshotPiece {}

/// A reply of a type that can carry a promise, constructed so that it carries none.
#[derive(Debug)]
pub(crate) struct Refusal(Message);

impl Free for Refusal {}

impl From<Refusal> for Message {
    fn from(refusal: Refusal) -> Self {
        refusal.0
    }
}

impl Refusal {
    /// A denied vote.
    pub(crate) fn vote(term: Term) -> Self {
        Self(RequestVoteReply { term, granted: false, old_lease: Duration::ZERO }.into())
    }

    /// A rejected append.
    pub(crate) fn append(reply: AppendEntriesReply) -> Self {
        assert!(
            matches!(reply.outcome, AppendOutcome::Rejected { .. }),
            "an acceptance is a promise"
        );
        Self(reply.into())
    }

    /// A progress report on snapshot chunks, which promises nothing before the installation.
    pub(crate) fn snapshot(reply: InstallSnapshotReply) -> Self {
        assert!(
            matches!(reply.outcome, SnapshotOutcome::Received { .. }),
            "an installation is a promise"
        );
        Self(reply.into())
    }
}

/// A message that may be sent only after a certain write has completed.
pub(crate) trait DeferredMessage: Into<Message> {}

impl DeferredMessage for RequestVote {}
impl DeferredMessage for RequestVoteReply {}
impl DeferredMessage for AppendEntriesReply {}
impl DeferredMessage for InstallSnapshotReply {}

/// Outgoing messages, including acknowledgements that wait for the disk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    ready: VecDeque<Envelope>,
    held: VecDeque<(WriteNumber, Envelope)>,
}

impl Outbox {
    /// Sends a message that does not depend on a write.
    pub(crate) fn send(&mut self, to: NodeId, message: impl Free) {
        let message = message.into();
        self.ready.push_back(Envelope { to, message });
    }

    /// Sends a promise once the write it depends on is done.
    pub(crate) fn promise(
        &mut self,
        persister: &Persister,
        after: WriteNumber,
        to: NodeId,
        message: impl DeferredMessage,
    ) {
        let message = message.into();
        if persister.is_done(after) {
            self.ready.push_back(Envelope { to, message });
            return;
        }
        if let Some((number, held)) = self.held.back_mut()
            && *number == after
            && held.to == to
            && absorbs(&mut held.message, &message)
        {
            return;
        }
        self.held.push_back((after, Envelope { to, message }));
    }

    /// Releases the messages that waited for a write. It requires a [`Durable`] as proof.
    pub(crate) fn release(&mut self, durable: &Durable) {
        // Usually a prefix of the queue, but an acknowledgement of old entries may be queued behind
        // one of newer entries.
        for _ in 0..self.held.len() {
            let Some((after, envelope)) = self.held.pop_front() else {
                break;
            };
            if after <= durable.number {
                self.ready.push_back(envelope);
            } else {
                self.held.push_back((after, envelope));
            }
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Envelope> {
        self.ready.pop_front()
    }
}

/// Merges an acknowledgement into one that waits for the same write.
fn absorbs(held: &mut Message, newer: &Message) -> bool {
    let (Message::AppendEntriesReply(held), Message::AppendEntriesReply(newer)) = (held, newer)
    else {
        return false;
    };
    let (AppendOutcome::Accepted { matched: old, .. }, AppendOutcome::Accepted { matched, .. }) =
        (held.outcome, newer.outcome)
    else {
        return false;
    };
    if (held.term, held.session) != (newer.term, newer.session) || matched < old {
        return false;
    }
    *held = AppendEntriesReply { round: held.round.max(newer.round), ..*newer };
    true
}
