//! Turns submissions into entries: queueing, batching and rejection.

use core::time::Duration;

use bytes::BytesMut;
use kv_core::batch::{PAYLOAD_HEADER_BYTES, PayloadHeader, Rules, SweptKeys, pause_moves};
use kv_core::{Batch, Stamp};
use raft::{LeasePolicy, ProposeError};
use stdx::Instant;

use super::apply::Proposal;
use super::{Group, TASK_TIME_MAX};
use crate::batch_window::{ENTRY_COMMANDS_TARGET, GATHERED_BYTES_MAX};
use crate::config::Config;
use crate::error::ExecuteError;
use crate::host::{Host, Notice};

/// Nothing is proposed behind an apply task that is older. This bounds the unapplied log, and keeps
/// the timeouts of later writes from starting.
const TASK_AGE_MAX: Duration = Duration::from_millis(20);

/// Submissions that are queued until the previous entry is applied.
pub(super) struct Queued<W> {
    pub(super) submissions: Vec<(W, Batch)>,
    bytes: usize,
    commands: usize,
    /// The deadline of the oldest.
    pub(super) due: Option<Instant>,
}

impl<W> Queued<W> {
    pub(super) const fn new() -> Self {
        Self { submissions: Vec::new(), bytes: 0, commands: 0, due: None }
    }

    pub(super) const fn take(&mut self) -> Self {
        core::mem::replace(self, Self::new())
    }

    /// A function that appends to the queue.
    pub(super) fn receiver(&mut self) -> impl FnMut(W, Batch) {
        |writer, batch| {
            self.bytes += batch.bytes().len();
            self.commands += batch.len();
            self.submissions.push((writer, batch));
        }
    }

    pub(super) fn check_invariants(&self) {
        let batches = || self.submissions.iter().map(|(_, batch)| batch);
        let bytes: usize = batches().map(|it| it.bytes().len()).sum();
        assert_eq!(self.bytes, bytes, "the queue knows its size");
        assert_eq!(self.commands, batches().map(Batch::len).sum(), "the queue counts its commands");
        assert!(
            self.due.is_none() || !self.submissions.is_empty(),
            "an empty queue has no deadline"
        );
    }

    /// Whether the queue is as long as the inbox may be.
    const fn is_full(&self, config: &Config) -> bool {
        self.submissions.len() >= config.submissions_max
            || self.bytes >= config.submissions_bytes_max
    }
}

impl<H: Host> Group<H> {
    /// Queues submissions, and batches those that are ready into as few entries as the limits
    /// allow.
    pub fn propose(
        &mut self,
        now: Instant,
        submissions: impl IntoIterator<Item = (H::Writer, Batch)>,
    ) {
        if self.raft.is_quiesced() {
            // A quiesced leader has not checked its calendar meanwhile.
            self.keep_time(now);
        }
        let waits =
            self.lease_wait(now).is_some() || !self.keeps_time || backpressure(self, now).is_some();
        for (writer, batch) in submissions {
            if waits && self.held.is_full(&self.config) {
                self.host.answer(writer, Err(ExecuteError::Overloaded));
                continue;
            }
            if self.reservations.concern(&batch) {
                self.queue_behind_reservations(now, writer, batch);
            } else {
                self.held.receiver()(writer, batch);
            }
        }
        self.release(now);
    }

    #[cold]
    fn queue_behind_reservations(&mut self, now: Instant, writer: H::Writer, batch: Batch) {
        let (count, bytes) = self.reservations.waiting();
        if count >= self.config.submissions_max || bytes >= self.config.submissions_bytes_max {
            self.reservations.clear(&mut self.held.receiver());
        }
        let submitted = self.reservations.submit(now, (writer, batch), &mut self.held.receiver());
        if let Err((writer, batch)) = submitted {
            let replies = vec![kv_core::overlay::CONFLICT; batch.len()];
            self.host.answer(writer, Ok(replies));
        }
    }

    /// Proposes the queued submissions unless they should wait. Returns whether it did anything.
    ///
    /// While an entry is in flight, submissions accumulate until it is applied and its clients have
    /// sent their next requests. `batch_window.rs` has the details and the time limit.
    pub(super) fn release(&mut self, now: Instant) -> bool {
        if self.reservations.due().is_some() {
            if self.is_leader() && !self.transferring {
                self.reservations.expire(now, &mut self.held.receiver());
            } else {
                self.reservations.clear(&mut self.held.receiver());
            }
        }
        let held = self.held.submissions.len();
        self.window = self.window.and_then(|window| window.check(now, held));
        if self.held.submissions.is_empty() {
            return false;
        }
        let mut refuse = !self.is_leader() || self.transferring;
        if let Some(until) = self.lease_wait(now) {
            // If they were rejected, they would only be resubmitted at once.
            let until = until.min(now.after(self.config.leader_wait));
            if now < *self.held.due.get_or_insert(until) {
                return false;
            }
            refuse = true;
        } else if !refuse && !self.keeps_time {
            // This ends soon, unless another node takes over; no timer is involved.
            self.held.due = None;
            return false;
        } else if let Some(until) = backpressure(self, now).filter(|_| !refuse) {
            self.held.due = None;
            // Clients time out by now, and would not learn the outcome.
            let is_long = now >= until;
            if is_long {
                for (writer, _) in self.held.take().submissions {
                    self.host.answer(writer, Err(ExecuteError::Overloaded));
                }
            }
            return is_long;
        } else if now < self.paused_until && !refuse && !self.held.is_full(&self.config) {
            self.held.due = Some(self.paused_until);
            return false;
        } else if self.enough(now) > 0
            && self.held.bytes < GATHERED_BYTES_MAX
            && !self.timing.overlaps(self.held.commands)
        {
            let delay = self.timing.wait_max(self.config.entry_delay);
            if now < *self.held.due.get_or_insert_with(|| now.after(delay)) {
                return false;
            }
        }
        self.window = None;
        let held = self.held.take();
        #[cfg(feature = "planted")]
        if self.planted.leaks_queue_bytes {
            self.held.bytes = held.bytes;
        }
        if refuse {
            let leader = self.other_leader();
            for (writer, batch) in held.submissions {
                self.host.give_back(writer, batch, leader);
            }
        } else {
            self.pack(now, held.submissions);
        }
        true
    }

    /// The time until which this new leader accepts no writes, because its predecessor may hold a
    /// lease.
    fn lease_wait(&self, now: Instant) -> Option<Instant> {
        let waits = matches!(self.raft.lease_policy(), LeasePolicy::WaitOut(_));
        let until = self.raft.commits_from().filter(|_| waits)?;
        (now < until && !self.transferring).then_some(until)
    }

    /// How many more submissions would close the batch window.
    pub fn enough(&self, now: Instant) -> usize {
        if !self.is_leader() || self.transferring {
            0
        } else if self.proposals.oldest().is_some() || self.lease_wait(now).is_some() {
            usize::MAX
        } else {
            let held = self.held.submissions.len();
            self.window.map_or(0, |window| window.missing(held))
        }
    }

    /// Whether one client seems to write alone: its entry is in flight, and nothing is queued.
    #[must_use]
    pub fn has_lone_writer(&self) -> bool {
        self.held.submissions.is_empty()
            && self.proposals.oldest().is_some_and(|it| it.parts.len() == 1)
    }

    fn pack(&mut self, now: Instant, submissions: Vec<(H::Writer, Batch)>) {
        let mut waiting: Vec<(H::Writer, Batch)> = Vec::with_capacity(submissions.len());
        let (mut bytes, mut commands) = (0, 0);
        for (writer, batch) in submissions {
            let is_full = bytes + batch.bytes().len() > self.config.entry_target
                || commands >= ENTRY_COMMANDS_TARGET;
            if bytes > 0 && is_full {
                self.propose_entry(now, &mut waiting, bytes);
                (bytes, commands) = (0, 0);
            }
            commands += batch.len();
            bytes += batch.bytes().len();
            waiting.push((writer, batch));
        }
        if !waiting.is_empty() {
            self.propose_entry(now, &mut waiting, bytes);
        }
    }

    /// Each payload has its own allocation, so the log cache's count is what it keeps alive.
    pub(super) fn begin_payload(&self, bytes: usize, calendar_ahead_ms: Option<i64>) -> BytesMut {
        let rules = self.host.rules();
        let swept = self.host.is_cold().then_some(&[][..]);
        self.payload_with(bytes, (rules, calendar_ahead_ms), swept)
    }

    /// The payload of a tick. Only ticks name keys, so that no write waits for their removal.
    pub(super) fn tick_payload(&mut self) -> BytesMut {
        let rules = self.host.rules();
        let swept = if self.host.is_cold() { self.host.take_swept_keys() } else { None };
        let mut payload = self.payload_with(0, (rules, None), swept.as_deref());
        if self.host.pauses_moves() {
            pause_moves(&mut payload);
        }
        payload
    }

    fn payload_with(
        &self,
        bytes: usize,
        (rules, calendar_ahead_ms): (Rules, Option<i64>),
        swept: Option<&[Box<[u8]>]>,
    ) -> BytesMut {
        let header_bytes = PAYLOAD_HEADER_BYTES + usize::from(swept.is_some());
        let mut payload = BytesMut::with_capacity(bytes + header_bytes);
        let stamp = Stamp { now_ms: self.host.now_ms(), calendar_ahead_ms };
        PayloadHeader { rules, stamp }.encode(&mut payload);
        if let Some(keys) = swept {
            SweptKeys::append(&mut payload, keys);
        }
        payload
    }

    fn propose_entry(&mut self, now: Instant, waiting: &mut Vec<(H::Writer, Batch)>, bytes: usize) {
        let mut payload = self.begin_payload(bytes, None);
        for (_, batch) in waiting.iter() {
            payload.extend_from_slice(batch.bytes());
        }
        let payload = payload.freeze();
        self.host.notice(Notice::Packed(&payload));
        match self.raft.propose(now, payload) {
            Ok(proposed) => {
                self.host.notice(Notice::Proposed {
                    submissions: waiting.len(),
                    commands: waiting.iter().map(|(_, batch)| batch.len()).sum(),
                    bytes,
                });
                let parts = waiting.drain(..).map(|(writer, batch)| (writer, batch.len()));
                let proposal = Proposal {
                    since: now,
                    deadline: now.after(self.config.execute_timeout + transfer_time(bytes)),
                    parts: parts.collect(),
                };
                self.proposals.push(proposed, proposal);
            }
            Err(error) => self.refuse(error, waiting),
        }
    }

    fn refuse(&mut self, error: ProposeError, waiting: &mut Vec<(H::Writer, Batch)>) {
        for (writer, batch) in waiting.drain(..) {
            match error {
                // The last two are temporary; the caller retries.
                ProposeError::NotLeader { .. }
                | ProposeError::Transferring { .. }
                | ProposeError::LeaseWait => {
                    let leader = self.other_leader();
                    self.host.give_back(writer, batch, leader);
                }
                ProposeError::TooLarge { bytes, bytes_max } => {
                    self.host.answer(writer, Err(ExecuteError::TooLarge { bytes, bytes_max }));
                }
                ProposeError::Overloaded { .. } => {
                    self.host.answer(writer, Err(ExecuteError::Overloaded));
                }
            }
        }
    }
}

/// Queues submissions and delays ticks until a time, which replaces any earlier one.
///
/// This is best effort: a full queue is proposed, so that no write fails because of a pause.
pub fn pause_proposals<H: Host>(group: &mut Group<H>, until: Instant) {
    if group.held.due == Some(group.paused_until) {
        group.held.due = Some(until);
    }
    group.paused_until = until;
}

/// If the state machine does not keep up, the time until which submissions wait for it.
fn backpressure<H: Host>(group: &Group<H>, now: Instant) -> Option<Instant> {
    let long_task = group.task_began.filter(|began| now.since(*began) > TASK_AGE_MAX);
    let saturated = group.saturation.map(|it| it.since.after(group.config.execute_timeout));
    saturated.or_else(|| long_task.map(|began| began.after(TASK_TIME_MAX)))
}

/// The time that a write of this size gets beyond its timeout, for crossing the network: a second
/// for each whole MiB.
#[must_use]
pub const fn transfer_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes >> 20) as u64)
}
