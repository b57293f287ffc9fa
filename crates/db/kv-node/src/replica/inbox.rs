//! The Raft thread's inbox.
//!
//! Producers push under one short lock; the worker takes everything at once by swapping buffers. So
//! a busy worker costs its producers no system call and no allocation, and batches grow with the
//! load.

use core::mem;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use group_core::{ApplyTask, GATHERED_BYTES_MAX};
use parking_lot::{Mutex, MutexGuard};
use raft::{
    ChunkRead, Durable, Fetched, LogBase, Membership, MembershipChange, SnapshotFailure, SnapshotId,
};
use stdx::{GroupId, LogIndex, NodeId, Term};
use tokio::sync::oneshot;
use wal::Spares;

use crate::error::{AdminError, ReadError};
use crate::replica::group::Group;
use crate::replica::left::Memory;
use crate::transport::received::Received;
use crate::transport::submission::Submission;

/// The capacity of the inbox.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) submissions_max: usize,
    pub(crate) submission_bytes_max: usize,
    pub(crate) message_bytes_max: usize,
}

/// A request for a linearizable read.
#[derive(Debug)]
pub(crate) struct Reader {
    pub(crate) group: GroupId,
    pub(crate) scope: ReadScope,
    pub(crate) answer: oneshot::Sender<Result<(), ReadError>>,
}

/// The state that a read barrier brings up to date.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum ReadScope {
    Everything,
    SystemRecords,
}

/// An administrative request.
#[derive(Debug)]
pub(crate) enum Admin {
    /// Changes the membership; answered when the change is committed.
    Change { change: MembershipChange, answer: oneshot::Sender<Result<(), AdminError>> },
    /// Transfers leadership; answered when another node leads or the transfer fails.
    Transfer { to: Option<NodeId>, answer: oneshot::Sender<Result<NodeId, AdminError>> },
    /// Pauses proposals, or with zero resumes them; answered at once with the log's last index.
    Pause { duration: Duration, answer: oneshot::Sender<LogIndex> },
    /// Answered at once with the replica's current position. A quiesced group stays quiesced.
    Position { answer: oneshot::Sender<RaftPosition> },
}

/// A replica's term and log, which the published state shows only with a delay.
#[derive(Debug)]
pub(crate) struct RaftPosition {
    pub(crate) term: Term,
    pub(crate) is_leader: bool,
    pub(crate) last_index: LogIndex,
    pub(crate) membership: Arc<Membership>,
}

impl RaftPosition {
    pub(crate) fn of(raft: &raft::Raft) -> Self {
        Self {
            term: raft.term(),
            is_leader: raft.role() == raft::RoleKind::Leader,
            last_index: raft.last_index(),
            membership: Arc::clone(raft.membership()),
        }
    }
}

/// All other messages. Each kind is bounded by the worker's own requests, or by operators.
#[derive(Debug)]
pub(crate) enum Control {
    /// The log thread made these writes durable, in order.
    Persisted(Vec<(GroupId, Durable)>),
    /// The apply pool has run a task. An error is fatal.
    Applied(GroupId, Result<ApplyTask, String>),
    Admin(GroupId, Admin),
    Fetched(GroupId, Fetched),
    ChunkRead(GroupId, ChunkRead),
    ChunkStored {
        group: GroupId,
        snapshot: SnapshotId,
        bytes: u64,
    },
    Installed {
        group: GroupId,
        snapshot: SnapshotId,
        index: LogIndex,
    },
    SnapshotFailed(GroupId, SnapshotFailure),
    /// The state machine is durable through this index, so the log may be compacted up to it.
    Compact {
        group: GroupId,
        through: LogIndex,
        spares: Spares,
    },
    /// Adds a group.
    Host(Box<Group>),
    /// Begins the log of a group that is about to be added; answered once that is durable.
    BeginLog(GroupId, LogBase, oneshot::Sender<()>),
    /// The group has moved to other nodes, or was abandoned.
    Leaving(GroupId, Step),
    /// Calls this function on the Raft thread and on the log thread.
    Run(fn()),
    /// Refuses new work, answers pending requests, and stops.
    Stop,
}

/// The drained contents of the inbox. Reused to keep its buffers.
#[derive(Debug, Default)]
pub(crate) struct Drained {
    pub(crate) submissions: Vec<Submission>,
    pub(crate) messages: Vec<Received>,
    pub(crate) readers: Vec<Reader>,
    pub(crate) controls: Vec<Control>,
}

impl Drained {
    fn is_empty(&self) -> bool {
        self.submissions.is_empty()
            && self.messages.is_empty()
            && self.readers.is_empty()
            && self.controls.is_empty()
    }
}

/// Why a message was refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    Full,
    Closed,
}

#[derive(Debug, Default)]
struct State {
    waiting: Drained,
    submission_bytes: usize,
    message_bytes: usize,
    /// The worker's waker, while it waits.
    waker: Option<Waker>,
    batching: Batching,
    closed: bool,
}

/// Decides whether queued submissions of few bytes are worth waking the worker.
#[derive(Debug, Default)]
struct Batching {
    /// For each group that is batching, the number of further submissions that it waits for.
    missing: Vec<(GroupId, usize)>,
    is_over: bool,
}

impl Batching {
    fn begin(&mut self, enough: &BTreeMap<GroupId, usize>, waiting: &[Submission]) {
        self.missing.clear();
        self.missing.extend(enough.iter().map(|(id, count)| (*id, *count)));
        self.is_over = false;
        waiting.iter().for_each(|it| self.count(it.group));
    }

    fn count(&mut self, group: GroupId) {
        match self.missing.binary_search_by_key(&group, |(id, _)| *id) {
            Ok(at) if self.missing[at].1 > 1 => self.missing[at].1 -= 1,
            _ => self.is_over = true,
        }
    }
}

impl State {
    /// Whether something needs the worker now.
    fn is_urgent(&self) -> bool {
        let Drained { controls, messages, readers, submissions } = &self.waiting;
        let batching = !self.batching.is_over && self.submission_bytes < GATHERED_BYTES_MAX;
        self.closed
            || !(controls.is_empty() && messages.is_empty() && readers.is_empty())
            || !(submissions.is_empty() || batching)
    }
}

/// The worker's input queue.
#[derive(Debug)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    limits: Limits,
}

impl Inbox {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { state: Mutex::default(), limits }
    }

    /// Queues commands for the log. Returns them if they are refused.
    pub(crate) fn submit(&self, submission: Submission) -> Result<(), (Refusal, Submission)> {
        let mut state = self.state.lock();
        if state.closed {
            return Err((Refusal::Closed, submission));
        }
        let bytes = state.submission_bytes + submission.batch.bytes().len();
        let waiting = state.waiting.submissions.len();
        // One submission is always admitted, whatever its size.
        if waiting >= self.limits.submissions_max
            || (waiting > 0 && bytes > self.limits.submission_bytes_max)
        {
            return Err((Refusal::Full, submission));
        }
        state.submission_bytes = bytes;
        state.batching.count(submission.group);
        state.waiting.submissions.push(submission);
        ring(state);
        Ok(())
    }

    /// Queues a peer's messages. Returns false if they were dropped; Raft retransmits them.
    pub(crate) fn receive(&self, received: Received) -> bool {
        let mut state = self.state.lock();
        let bytes = state.message_bytes + received.bytes;
        let full = !state.waiting.messages.is_empty() && bytes > self.limits.message_bytes_max;
        if state.closed || full {
            return false;
        }
        state.message_bytes = bytes;
        state.waiting.messages.push(received);
        ring(state);
        true
    }

    /// Queues a read for confirmation.
    pub(crate) fn read(&self, reader: Reader) -> Result<(), Refusal> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(Refusal::Closed);
        }
        if state.waiting.readers.len() >= self.limits.submissions_max {
            return Err(Refusal::Full);
        }
        state.waiting.readers.push(reader);
        ring(state);
        Ok(())
    }

    /// Queues a control message. If the worker has stopped, it is dropped with its reply channel.
    pub(crate) fn control(&self, control: Control) {
        let mut state = self.state.lock();
        if !state.closed {
            state.waiting.controls.push(control);
            ring(state);
        }
    }

    /// Closes the inbox and drops its contents.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let dropped = mem::take(&mut state.waiting);
        ring(state);
        // Outside the lock: waking the waiters may be slow.
        drop(dropped);
    }

    /// Sets how many submissions are `enough` for each group that is batching.
    ///
    /// Fewer wake the worker only if they are large: it could not propose them yet, and a wake-up
    /// costs more than a submission.
    pub(crate) fn gather(&self, enough: &BTreeMap<GroupId, usize>) {
        let State { batching, waiting, .. } = &mut *self.state.lock();
        batching.begin(enough, &waiting.submissions);
    }

    /// Ready once something needs the worker, or the inbox is closed.
    pub(crate) fn poll_urgent(&self, context: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.is_urgent() {
            return Poll::Ready(());
        }
        state.waker = Some(context.waker().clone());
        Poll::Pending
    }

    /// Takes the submissions for one group, in their order.
    pub(crate) fn take_submissions(&self, group: GroupId) -> Vec<Submission> {
        let mut state = self.state.lock();
        let submissions = &mut state.waiting.submissions;
        let taken: Vec<_> = submissions.extract_if(.., |it| it.group == group).collect();
        state.submission_bytes -= taken.iter().map(|it| it.batch.bytes().len()).sum::<usize>();
        taken
    }

    /// Takes everything. `drained` must be empty; its buffers become the inbox's.
    pub(crate) fn take(&self, drained: &mut Drained) {
        debug_assert!(drained.is_empty(), "what was taken before must be dealt with");
        let mut state = self.state.lock();
        mem::swap(&mut state.waiting, drained);
        state.waker = None;
        state.submission_bytes = 0;
        state.message_bytes = 0;
    }
}

/// Wakes the worker if it is waiting; a busy one checks again by itself.
fn ring(mut state: MutexGuard<'_, State>) {
    let is_urgent = state.is_urgent();
    let waker = state.waker.take_if(|_| is_urgent);
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// A step of the Raft thread in leaving a group.
#[derive(Debug)]
pub(crate) enum Step {
    /// Suspends the replica; answered once it is suspended.
    Rest(oneshot::Sender<Memory>),
    /// Resumes the replica.
    Resume,
    /// Removes a suspended replica from the log; answered once that is durable.
    Forget(oneshot::Sender<()>),
    /// Drops a suspended replica, and keeps its log; answered once all of that is durable.
    Keep(oneshot::Sender<()>),
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::Arc;
    use std::task::Wake;

    use super::*;
    use crate::transport::reply::ReplySender;
    use crate::transport::submission::Responder;

    fn inbox() -> Inbox {
        Inbox::new(Limits { submissions_max: 2, submission_bytes_max: 10, message_bytes_max: 10 })
    }

    fn received(bytes: usize) -> Received {
        Received {
            heartbeat: None,
            read_leases: Vec::new(),
            from: NodeId::new(2),
            messages: Vec::new(),
            bytes,
        }
    }

    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Registers a waiting worker; the returned closure counts its wake-ups.
    fn wait(inbox: &Inbox) -> impl Fn() -> usize {
        let wakes = Arc::new(Wakes(AtomicUsize::new(0)));
        let waker = Waker::from(Arc::clone(&wakes));
        assert!(inbox.poll_urgent(&Context::from_waker(&waker)).is_pending());
        move || wakes.0.load(Ordering::Relaxed)
    }

    #[test]
    fn a_waiting_worker_is_woken_once_by_what_arrives_and_by_the_end() {
        let inbox = inbox();
        let wakes = wait(&inbox);
        assert!(inbox.receive(received(1)) && inbox.receive(received(1)));
        assert_eq!(wakes(), 1);
        inbox.take(&mut Drained::default());
        let wakes = wait(&inbox);
        inbox.close();
        assert_eq!(wakes(), 1);
    }

    #[test]
    fn a_patient_worker_takes_submissions_with_what_else_arrives() {
        let inbox = inbox();
        inbox.gather(&[(GroupId::new(1), 3)].into());
        let wakes = wait(&inbox);
        for _ in 0..2 {
            let (answer, _) = ReplySender::channel();
            let submission = Submission {
                group: GroupId::new(1),
                batch: kv_core::Batch::new(),
                responder: Responder::Local { answer },
            };
            assert!(inbox.submit(submission).is_ok());
        }
        assert_eq!(wakes(), 0, "submissions alone didn't wake it");
        assert!(inbox.receive(received(1)));
        assert_eq!(wakes(), 1);
        let mut drained = Drained::default();
        inbox.take(&mut drained);
        assert_eq!((drained.submissions.len(), drained.messages.len()), (2, 1));
    }

    #[test]
    fn one_groups_submissions_are_taken_and_leave_room() {
        let inbox = inbox();
        let submit = |group| {
            let (mut batch, (answer, _)) = (kv_core::Batch::new(), ReplySender::channel());
            batch.put(b"k", b"");
            let submission = Submission {
                group: GroupId::new(group),
                batch,
                responder: Responder::Local { answer },
            };
            inbox.submit(submission).is_ok()
        };
        assert_eq!([1, 2, 1].map(submit), [true, true, false]);
        assert_eq!(inbox.take_submissions(GroupId::new(1)).len(), 1);
        assert!(submit(3));
        let mut drained = Drained::default();
        inbox.take(&mut drained);
        let groups = drained.submissions.iter().map(|it| it.group.get());
        assert_eq!(groups.collect::<Vec<_>>(), [2, 3]);
    }

    #[test]
    fn each_group_gathers_for_itself() {
        let enough = [(GroupId::new(1), 2), (GroupId::new(2), 2)].into();
        let mut batching = Batching::default();
        for (groups, is_over) in [([1, 1], true), ([1, 2], false), ([1, 3], true)] {
            batching.begin(&enough, &[]);
            for group in groups {
                batching.count(GroupId::new(group));
            }
            assert_eq!(batching.is_over, is_over, "{groups:?}");
        }
    }

    #[test]
    fn messages_over_the_bound_are_dropped_but_never_the_first() {
        let inbox = inbox();
        assert!(inbox.receive(received(100)));
        assert!(!inbox.receive(received(1)));
        let mut drained = Drained::default();
        inbox.take(&mut drained);
        assert_eq!(drained.messages.len(), 1);
        assert!(inbox.receive(received(1)));
    }

    #[test]
    fn a_closed_inbox_drops_who_waits() {
        let inbox = inbox();
        let (answer, answered) = oneshot::channel();
        inbox
            .read(Reader { group: GroupId::new(1), scope: ReadScope::Everything, answer })
            .unwrap();
        inbox.close();
        assert!(answered.blocking_recv().is_err());
        let (answer, _) = oneshot::channel();
        let refused =
            inbox.read(Reader { group: GroupId::new(1), scope: ReadScope::Everything, answer });
        assert_eq!(refused, Err(Refusal::Closed));
    }
}
