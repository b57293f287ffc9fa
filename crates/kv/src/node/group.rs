//! One Raft group of a node: its core, and everybody who waits for something of it.

mod admin;
mod time;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::BytesMut;
use kv_core::{Batch, Reply, begin_payload};
use raft::{
    Committed, Entry, Fate, LeaseClock, LeasePolicy, Payload, Proposals, ProposeError, Pulses,
    Raft, ReadToken,
};
use stdx::{GroupId, Instant, LogIndex, NodeId};
use tokio::sync::oneshot;

use crate::config::{Config, LogFormat};
use crate::node::clock;
use crate::node::disk_watch::DiskWatch;
use crate::node::error::{AdminError, ExecuteError, ReadError};
use crate::node::gather::{Comeback, Patience};
use crate::node::inbox::{GATHERED_BYTES_MAX, Reader};
use crate::node::inheritance::Inheritance;
use crate::node::publish::Leadership;
use crate::node::replica::Replica;
use crate::node::start::HOME_GROUP;
use crate::node::submission::{Responder, Submission};
use crate::node::zones::Seeker;
use crate::trace::Record;

/// Applied bytes between two marks of [`Group::marks`].
const MARK_BYTES: u64 = 1 << 20;

/// Entries that all have take one of so many parts of the cache: memory that is used again soon costs no page faults.
const CACHE_SPARE_PART: usize = 16;

/// Submissions that wait until the entry before theirs is applied.
#[derive(Default)]
struct Held {
    submissions: Vec<Submission>,
    bytes: usize,
    /// When the first of them has waited long enough.
    due: Option<Instant>,
}

impl Held {
    /// Whether as much waits as the inbox would hold.
    fn is_full(&self, config: &Config) -> bool {
        self.submissions.len() >= config.submissions_max
            || self.bytes >= config.submissions_bytes_max.as_usize()
    }
}

/// An entry of this node that isn't applied yet.
struct Proposal {
    since: Instant,
    deadline: Instant,
    /// Who waits for how many of the entry's replies, in order.
    parts: Vec<(Responder, usize)>,
}

/// An operator's change under way.
struct Change {
    index: LogIndex,
    answer: oneshot::Sender<Result<(), AdminError>>,
}

/// What was last published of a group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Known {
    pub(crate) leadership: Leadership,
    pub(crate) leading: bool,
}

/// One group.
pub(crate) struct Group {
    pub(crate) id: GroupId,
    pub(crate) raft: Raft,
    pub(crate) shared: Arc<Replica>,
    /// What was last published.
    pub(crate) known: Known,
    proposals: Proposals<Proposal>,
    held: Held,
    /// Who is likely to submit something in a moment.
    comeback: Option<Comeback>,
    patience: Patience,
    /// Submissions answered since it was last looked at.
    answered: usize,
    reads: BTreeMap<u64, Vec<oneshot::Sender<Result<(), ReadError>>>>,
    last_token: u64,
    changes: Vec<Change>,
    transfer: Option<oneshot::Sender<Result<NodeId, AdminError>>>,
    /// A hand-over is under way: nothing is proposed.
    pub(crate) transferring: bool,
    /// Whether this node leads and its count is the cluster's time: nothing is stamped before.
    keeps_time: bool,
    calendar_due: Instant,
    /// The earliest expiry of any key, by the count of the cluster's time.
    expiry: Option<u64>,
    /// A tick that isn't applied yet.
    tick: Option<LogIndex>,
    tick_not_before: Instant,
    /// Bytes of all entries applied since the start.
    pub(crate) applied_bytes: u64,
    /// Applied indexes and the bytes applied until then, every MiB: for cutting the log.
    marks: VecDeque<(LogIndex, u64)>,
    payload: BytesMut,
    /// For the trace; empty if there is none.
    pub(crate) notes: Vec<Record>,
    /// What people who look at the log were told.
    pub(crate) commit_shown: LogIndex,
    pub(crate) disk_watch: DiskWatch,
    pub(crate) seeker: Seeker,
}

impl core::fmt::Debug for Group {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Group {
    pub(crate) fn new(raft: Raft, shared: Arc<Replica>) -> Self {
        let applied = raft.applied();
        Self {
            id: shared.group,
            raft,
            expiry: shared.engine.next_deadline(),
            shared,
            known: Known::default(),
            proposals: Proposals::default(),
            held: Held::default(),
            comeback: None,
            patience: Patience::default(),
            answered: 0,
            reads: BTreeMap::new(),
            last_token: 0,
            changes: Vec::new(),
            transfer: None,
            transferring: false,
            keeps_time: false,
            calendar_due: Instant::EPOCH,
            tick: None,
            tick_not_before: Instant::EPOCH,
            applied_bytes: 0,
            marks: VecDeque::from([(applied, 0)]),
            payload: BytesMut::new(),
            notes: Vec::new(),
            commit_shown: LogIndex::ZERO,
            disk_watch: DiskWatch::default(),
            seeker: Seeker::default(),
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.raft.role() == raft::RoleKind::Leader
    }

    /// Takes submissions, and packs those that may go into as few entries as the limits allow.
    pub(crate) fn propose(&mut self, now: Instant, submissions: impl Iterator<Item = Submission>) {
        if self.raft.dozes() {
            // Nobody has looked at its calendar meanwhile.
            self.keep_time(now);
        }
        let waits = self.lease_wait(now).is_some() || !self.keeps_time;
        for submission in submissions {
            if waits && self.held.is_full(&self.shared.config) {
                submission.responder.answer(Err(ExecuteError::Overloaded));
                continue;
            }
            self.held.bytes += submission.batch.bytes().len();
            self.held.submissions.push(submission);
        }
        self.release(now);
    }

    /// Proposes what is held back, unless it should wait; tells whether it did something.
    ///
    /// While an entry is on its way, the submissions that arrive gather, and go when it is applied and
    /// its clients have asked again: see `gather.rs`, also for how long that may take at most.
    pub(crate) fn release(&mut self, now: Instant) -> bool {
        let held = self.held.submissions.len();
        self.comeback = self.comeback.and_then(|comeback| comeback.look(now, held));
        if self.held.submissions.is_empty() {
            return false;
        }
        let mut refuse = !self.is_leader() || self.transferring;
        if let Some(until) = self.lease_wait(now) {
            // Over there they would only come back at once.
            let until = until.min(now.after(self.shared.config.leader_wait));
            if now < *self.held.due.get_or_insert(until) {
                return false;
            }
            refuse = true;
        } else if !refuse && !self.keeps_time {
            // In a moment, unless another node leads soon.
            return false;
        } else if self.enough(now) > 0 && self.held.bytes < GATHERED_BYTES_MAX {
            let delay = self.patience.wait_max(self.shared.config.entry_delay);
            if now < *self.held.due.get_or_insert_with(|| now.after(delay)) {
                return false;
            }
        }
        self.comeback = None;
        let held = core::mem::take(&mut self.held);
        if refuse {
            let leader = self.other_leader();
            for Submission {
                batch, responder, ..
            } in held.submissions
            {
                responder.not_leader(ExecuteError::NoLeader { leader }, batch);
            }
        } else {
            self.pack(now, held.submissions);
        }
        true
    }

    /// Until when this new leader takes no writes, because an earlier one may have a lease.
    fn lease_wait(&self, now: Instant) -> Option<Instant> {
        let waits = matches!(self.raft.lease_policy(), LeasePolicy::WaitOut(_));
        let until = self.raft.commits_from().filter(|_| waits)?;
        (now < until && !self.transferring).then_some(until)
    }

    /// How many more submissions are worth an entry now.
    pub(crate) fn enough(&self, now: Instant) -> usize {
        if !self.is_leader() || self.transferring {
            0
        } else if self.proposals.oldest().is_some() || self.lease_wait(now).is_some() {
            usize::MAX
        } else {
            let held = self.held.submissions.len();
            self.comeback.map_or(0, |comeback| comeback.missing(held))
        }
    }

    fn pack(&mut self, now: Instant, submissions: Vec<Submission>) {
        let mut waiting: Vec<(Responder, Batch)> = Vec::with_capacity(submissions.len());
        let mut bytes = 0;
        let target = match self.shared.config.log_format {
            LogFormat::Binary => self.shared.config.entry_target.as_usize(),
            // One line for each write.
            LogFormat::Text => 1,
        };
        for Submission {
            batch, responder, ..
        } in submissions
        {
            if bytes > 0 && bytes + batch.bytes().len() > target {
                self.propose_entry(now, &mut waiting, bytes);
                bytes = 0;
            }
            bytes += batch.bytes().len();
            waiting.push((responder, batch));
        }
        if !waiting.is_empty() {
            self.propose_entry(now, &mut waiting, bytes);
        }
    }

    /// The leader, if it is another node.
    fn other_leader(&self) -> Option<NodeId> {
        self.raft
            .leader()
            .filter(|leader| *leader != self.raft.id())
    }

    fn begin_payload(&mut self, bytes: usize) {
        self.payload
            .reserve(bytes + kv_core::batch::PAYLOAD_HEADER_BYTES);
        begin_payload(&mut self.payload, self.shared.time.now_ms());
    }

    fn propose_entry(&mut self, now: Instant, waiting: &mut Vec<(Responder, Batch)>, bytes: usize) {
        self.begin_payload(bytes);
        for (_, batch) in waiting.iter() {
            self.payload.extend_from_slice(batch.bytes());
        }
        let payload = self.payload.split().freeze();
        self.note(|| Some(Record::Received(payload.clone())));
        match self.raft.propose(now, payload) {
            Ok(proposed) => {
                let metrics = &self.shared.metrics;
                let commands: usize = waiting.iter().map(|(_, batch)| batch.len()).sum();
                metrics.entries.increment(1);
                metrics.commands.increment(commands as u64);
                metrics.entry_submissions.record(float(waiting.len()));
                metrics.entry_bytes.record(float(bytes));
                let parts = waiting
                    .drain(..)
                    .map(|(responder, batch)| (responder, batch.len()));
                let proposal = Proposal {
                    since: now,
                    deadline: now.after(self.shared.config.execute_timeout),
                    parts: parts.collect(),
                };
                self.proposals.push(proposed, proposal);
            }
            Err(error) => self.refuse(error, waiting),
        }
    }

    /// Entries from here on are no longer in this node's log.
    pub(crate) fn truncated(&mut self, from: LogIndex) {
        self.proposals.on_truncated(from);
    }

    /// Answers those whose outcome this node will never know.
    pub(crate) fn tell_unknown(&mut self) {
        while let Some(proposal) = self.proposals.poll_unknown() {
            proposal.answer_all(ExecuteError::Unknown);
        }
    }

    fn refuse(&self, error: ProposeError, waiting: &mut Vec<(Responder, Batch)>) {
        for (responder, batch) in waiting.drain(..) {
            match error {
                // The last two are over in a while; whoever asked tries again until then.
                ProposeError::NotLeader { .. }
                | ProposeError::Transferring { .. }
                | ProposeError::LeaseWait => {
                    let leader = self.other_leader();
                    responder.not_leader(ExecuteError::NoLeader { leader }, batch);
                }
                ProposeError::TooLarge { bytes, bytes_max } => {
                    responder.answer(Err(ExecuteError::TooLarge { bytes, bytes_max }));
                }
                ProposeError::Overloaded { .. } => {
                    responder.answer(Err(ExecuteError::Overloaded));
                }
            }
        }
    }

    /// Applies committed entries and answers who waits for them.
    pub(crate) fn apply(&mut self, committed: Committed) -> Result<(), engine::EngineError> {
        let began = std::time::Instant::now();
        let mut last = LogIndex::ZERO;
        let count = committed.entries.len();
        let leading = self.is_leader();
        self.note(|| {
            let entries = committed.entries.clone();
            Some(Record::Applied { leading, entries })
        });
        for entry in committed.entries {
            last = entry.index;
            self.applied_bytes += entry.encoded_len() as u64;
            self.apply_entry(&entry)?;
        }
        self.raft.on_applied(last);
        self.shared
            .applied_bytes
            .store(self.applied_bytes, Ordering::Relaxed);
        self.shared.watches.wake();
        self.tell_system();
        self.expect_return();
        if self
            .marks
            .back()
            .is_none_or(|(_, bytes)| self.applied_bytes - bytes >= MARK_BYTES)
        {
            self.marks.push_back((last, self.applied_bytes));
        }
        self.expiry = self.shared.engine.next_deadline();
        if !self.keeps_time {
            self.shared.time.applied(self.shared.engine.view().time());
        }
        let metrics = &self.shared.metrics;
        metrics.applied.increment(count as u64);
        metrics.apply_seconds.record(began.elapsed().as_secs_f64());
        Ok(())
    }

    /// Clients who wait for each answer before they ask again come back all at once.
    fn expect_return(&mut self) {
        let answered = core::mem::take(&mut self.answered);
        if answered > 1 && self.proposals.oldest().is_none() {
            let held = self.held.submissions.len();
            self.comeback = Some(Comeback::new(
                clock::now(),
                answered,
                held,
                self.patience.pause(),
            ));
        }
    }

    fn apply_entry(&mut self, entry: &Entry) -> Result<(), engine::EngineError> {
        let payload: &[u8] = match &entry.payload {
            Payload::Data(data) => data,
            Payload::Noop | Payload::Membership(_) => &[],
        };
        let engine = &self.shared.engine;
        let proposal = match self.proposals.on_committed(entry) {
            Some(Fate::Committed(proposal)) => proposal,
            Some(Fate::Displaced(proposal)) => {
                let leader = self.other_leader();
                proposal.answer_all(ExecuteError::NoLeader { leader });
                return engine.apply(entry.index, entry.term, payload, None);
            }
            None => return engine.apply(entry.index, entry.term, payload, None),
        };
        let count = proposal.parts.iter().map(|(_, count)| count).sum();
        let mut replies = Vec::with_capacity(count);
        engine.apply(entry.index, entry.term, payload, Some(&mut replies))?;
        assert_eq!(replies.len(), count, "the engine answers every command");
        self.answered += proposal.parts.len();
        self.patience.applied(clock::now().since(proposal.since));
        proposal.answer(replies);
        Ok(())
    }

    /// Gives up on proposals whose time is over.
    pub(crate) fn expire_proposals(&mut self, now: Instant) {
        self.proposals.give_up_while(|it| it.deadline <= now);
    }

    /// When there may be something to do though nothing arrives.
    pub(crate) fn next_look(&self, now: Instant) -> Option<Instant> {
        let deadlines = [
            self.raft.poll_timeout(),
            self.proposals.oldest().map(|proposal| proposal.deadline),
            self.held.due,
            self.comeback.map(|comeback| comeback.next_look()),
            self.next_tick(now),
            self.next_look_at_calendar(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether its leases are measured with the true time.
    pub(crate) fn needs_true_time(&self) -> bool {
        !self.raft.dozes()
            && matches!(
                self.raft.lease_policy(),
                LeasePolicy::Log(_, LeaseClock::Interval)
            )
    }

    /// Dozes if nobody has wanted anything for long. Not the home group: its heartbeats tell who is there.
    pub(crate) fn try_to_doze(&mut self, now: Instant, pulses: &mut Pulses) {
        if self.id == HOME_GROUP {
            return;
        }
        if self.shared.published.take_was_read() {
            self.raft.stir(now);
        }
        pulses.look_at(self.id, &mut self.raft);
    }

    /// Keeps its part of the entries that a node has in memory, among so many groups. One that dozes needs none.
    pub(crate) fn share_log_cache(&mut self, groups: usize) {
        let share = match self.raft.dozes() {
            true => 0,
            false => self.shared.config.raft.log_cache_bytes / groups,
        };
        self.raft.shrink_cache(share, share / CACHE_SPARE_PART);
    }

    pub(crate) fn has_proposals(&self) -> bool {
        self.proposals.oldest().is_some() || !self.held.submissions.is_empty()
    }

    /// Confirms reads, all with one question to the quorum.
    pub(crate) fn read(&mut self, now: Instant, readers: impl Iterator<Item = Reader>) {
        let waiting: Vec<_> = readers.map(|reader| reader.answer).collect();
        if self.raft.readable_now(now) {
            return answer_reads(waiting, Ok(()));
        }
        self.last_token += 1;
        match self.raft.read_index(now, ReadToken(self.last_token)) {
            Ok(()) => {
                self.reads.insert(self.last_token, waiting);
            }
            Err(raft::ReadError::NoLeader) => {
                answer_reads(waiting, Err(ReadError::NoLeader { leader: None }));
            }
            Err(raft::ReadError::Overloaded { .. }) => {
                answer_reads(waiting, Err(ReadError::Overloaded));
            }
        }
    }

    /// The answer to [`Self::read`].
    pub(crate) fn finish_read(&mut self, token: ReadToken, result: Result<(), ReadError>) {
        if let Some(waiting) = self.reads.remove(&token.0) {
            answer_reads(waiting, result);
        }
    }

    /// How far the log may be cut if the state machine is durable through `through`, so that
    /// followers that lag a little find what they need.
    pub(crate) fn compaction_point(&mut self, through: LogIndex) -> Option<LogIndex> {
        let keep = self.log_kept(through);
        let mut point = None;
        while let Some((index, bytes)) = self.marks.front()
            && *index <= through
            && self.applied_bytes - bytes >= keep
        {
            point = Some(*index);
            self.marks.pop_front();
        }
        point
    }

    /// Everything before the snapshot is gone.
    pub(crate) fn installed(&mut self, index: LogIndex) {
        self.marks.clear();
        self.marks.push_back((index, self.applied_bytes));
        self.proposals.on_installed(index);
        self.expiry = self.shared.engine.next_deadline();
        self.shared.time.applied(self.shared.engine.view().time());
        self.tell_system();
    }

    /// Records of the system may have changed. Only the home group has any.
    pub(crate) fn tell_system(&self) {
        if self.id == HOME_GROUP {
            let view = self.shared.engine.view();
            self.shared.rights.applied(view.system());
            self.shared.shards.applied(view.system());
        }
    }

    /// The end at this node: whoever still waits learns that the outcome is unknown.
    pub(crate) fn end(&mut self) {
        self.proposals.give_up_while(|_| true);
        self.tell_unknown();
        for held in core::mem::take(&mut self.held).submissions {
            let error = ExecuteError::NoLeader { leader: None };
            held.responder.not_leader(error, held.batch);
        }
        for (_, waiting) in core::mem::take(&mut self.reads) {
            answer_reads(waiting, Err(ReadError::ShuttingDown));
        }
        let published = &self.shared.published;
        published.set_lease(None);
        published.set_inheritance(None, |basis| Inheritance::new(&self.raft, basis));
        let over = Leadership {
            over: true,
            ..Leadership::default()
        };
        published.set_leadership(over, false);
    }
}

impl Proposal {
    fn answer(mut self, replies: Vec<Reply>) {
        if self.parts.len() == 1
            && let Some((responder, _)) = self.parts.pop()
        {
            return responder.answer(Ok(replies));
        }
        let mut replies = replies.into_iter();
        for (responder, count) in self.parts {
            responder.answer(Ok(replies.by_ref().take(count).collect()));
        }
    }

    fn answer_all(self, error: ExecuteError) {
        for (responder, _) in self.parts {
            responder.answer(Err(error));
        }
    }
}

fn answer_reads(
    waiting: Vec<oneshot::Sender<Result<(), ReadError>>>,
    result: Result<(), ReadError>,
) {
    for answer in waiting {
        send(answer, result);
    }
}

/// Answers; whoever asked may have given up.
fn send<T>(answer: oneshot::Sender<T>, value: T) {
    drop(answer.send(value));
}

/// A count for a histogram.
fn float(count: usize) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}
