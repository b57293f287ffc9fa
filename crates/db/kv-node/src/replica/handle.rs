//! Submits writes, read barriers and membership changes to one Raft group.

use core::mem;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use engine::ReadView;
use group_core::{Leadership, Outcome};
use kv_core::cost::is_staged_step;
use kv_core::limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX};
use kv_core::{Batch, DecodeError, Reply};
use raft::MembershipChange;
use stdx::{Instant, NodeId};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::error::{AdminError, ExecuteError, ReadError};
use crate::replica::cold::Fetching;
use crate::replica::full_disk::{self, Finder};
use crate::replica::inbox::{Admin, Control, ReadScope, Reader, Refusal};
use crate::replica::publish::LeaseEpoch;
use crate::replica::shared::Shared;
use crate::replica::staged_throttle::throttle;
use crate::replica::state::Replica;
use crate::replica::status::Role;
use crate::transport::Transport;
use crate::transport::reply::ReplySender;
use crate::transport::submission::{Responder, Submission};

/// The timeout of a membership change or leadership transfer.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The initial backoff between attempts to find the leader; it doubles.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long a deposed leader's reply is still awaited.
pub(crate) const DEPOSED_LEADER_GRACE: Duration = Duration::from_millis(250);

/// The deadline of a request.
#[derive(Clone, Copy, Debug)]
struct Deadline(Instant);

impl Deadline {
    fn new(span: Duration) -> Self {
        Self(clock::now().after(span))
    }

    fn left(self) -> Duration {
        self.0.since(clock::now())
    }
}

/// A cloneable handle to this node's replica of one group. Internal: frontends use [`crate::api`].
#[derive(Clone, Debug)]
pub(crate) struct ReplicaHandle {
    pub(crate) replica: Arc<Replica>,
    pub(crate) transport: Transport,
}

/// Guards a read of the locally applied state under the leader's lease.
///
/// Read through [`Self::view`], and reply only if [`Self::confirm`] then returns true.
#[derive(Debug)]
pub struct ReadGuard<'a> {
    replica: &'a Replica,
    epoch: LeaseEpoch,
}

impl ReadGuard<'_> {
    /// The applied state. Holding the view blocks apply, so drop it soon.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.replica.data.blocking_view()
    }

    /// Whether the read is linearizable: the lease is still valid, and its epoch has not changed
    /// since the guard was taken. The view may be dropped before or after.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.replica.published.confirm_read(self.epoch)
    }
}

/// Refuses a batch that is too long, or that the decoder would refuse: once committed, it would
/// stop every replica. Frontends check these limits first.
pub(crate) fn check_size(batch: &Batch) -> Result<(), ExecuteError> {
    let bytes = batch.bytes().len();
    let bytes_max = match batch.validate() {
        _ if bytes > BATCH_BYTES_MAX => BATCH_BYTES_MAX,
        Ok(()) => return Ok(()),
        Err(DecodeError::TooLong { length_max, .. }) => length_max,
        Err(_) => KEY_BYTES_MAX,
    };
    Err(ExecuteError::TooLarge { bytes, bytes_max })
}

impl ReplicaHandle {
    /// The state that all groups of this node share.
    pub(crate) fn node(&self) -> &Shared {
        &self.replica.node
    }

    /// Executes commands that concern only this group.
    pub(crate) async fn execute_in_group(
        &self,
        mut batch: Batch,
    ) -> Result<Vec<Reply>, ExecuteError> {
        self.execute_in_place(&mut batch).await
    }

    /// As `execute_in_group`. Commands that were not executed for lack of a leader remain in
    /// `batch`.
    pub(crate) async fn execute_in_place(
        &self,
        batch: &mut Batch,
    ) -> Result<Vec<Reply>, ExecuteError> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        check_size(batch)?;
        let replica = &*self.replica;
        if is_staged_step(batch.bytes()) {
            Box::pin(throttle(&replica.node.config, || replica.check_backlog())).await;
        }
        let mut leadership = None;
        let mut pause = RETRY_PAUSE;
        let deadline = Deadline::new(replica.node.config.leader_wait);
        loop {
            let refused;
            if replica.published.is_leading() {
                let _prepared = self.prepare_entry(batch).await;
                if let Some(fetching) = Fetching::of_commands(&self.replica, batch.bytes()) {
                    fetching.wait().await;
                }
                match self.execute_here(mem::take(batch)).await {
                    Ok(outcome) => return outcome,
                    Err((error, unused)) => {
                        refused = error;
                        *batch = unused;
                    }
                }
            } else {
                let leader = self.wait_for_leader(deadline).await?;
                // If the leader is this node, forwarding fails: it is about to lead, or just
                // stepped down.
                let given_up = self.give_up_on(leader, batch);
                match self.transport.forward(leader, replica.group, batch, given_up).await {
                    Err(error @ ExecuteError::NoLeader { .. }) => refused = error,
                    // The leader is shutting down, not this node: another one will be elected.
                    Err(ExecuteError::ShuttingDown) => {
                        refused = ExecuteError::NoLeader { leader: None };
                    }
                    outcome => return outcome,
                }
            }
            // Certainly not executed, so it is safe to retry once there is a new leader or the old
            // one is reachable again.
            let left = deadline.left();
            if left.is_zero() {
                return Err(refused);
            }
            let changes = leadership.get_or_insert_with(|| replica.published.watch_leadership());
            drop(timeout(pause.min(left), changes.changed()).await);
            pause *= 2;
        }
    }

    /// Submits commands to this node's Raft thread. Returns them if this node is not the leader.
    async fn execute_here(&self, batch: Batch) -> Result<Outcome, (ExecuteError, Batch)> {
        let replica = &*self.replica;
        if replica.node.shutting_down.load(Ordering::Acquire) {
            return Ok(Err(ExecuteError::ShuttingDown));
        }
        match replica.disk_refusal(&batch) {
            None => {}
            Some(full_disk::Refusal::UntilAnotherLeads) => {
                return Err((ExecuteError::DiskFull, batch));
            }
            Some(full_disk::Refusal::UntilThereIsSpace) => return Ok(Err(ExecuteError::DiskFull)),
        }
        let (answer, answered) = ReplySender::channel();
        let responder = Responder::Local { answer };
        let submission = Submission { group: replica.group, batch, responder };
        match replica.node.inbox.submit(submission) {
            Ok(()) => {}
            Err((Refusal::Full, _)) => return Ok(Err(ExecuteError::Overloaded)),
            Err((Refusal::Closed, _)) => return Ok(Err(ExecuteError::ShuttingDown)),
        }
        match answered.await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(refused)) => Err(refused),
            // The Raft thread has stopped with this batch in flight.
            Err(_) => Ok(Err(ExecuteError::Unknown)),
        }
    }

    /// Returns when a forwarded request should be abandoned: after the timeout, or once another
    /// node leads and the old leader has had time to reply. A paused or partitioned leader never
    /// replies, although its connection stays open.
    pub(crate) async fn give_up_on(&self, asked: NodeId, batch: &Batch) {
        let mut leadership = self.replica.published.watch_leadership();
        let replaced = async {
            let other = |known: &Leadership| known.leader.is_some_and(|leader| leader != asked);
            if leadership.wait_for(other).await.is_ok() {
                sleep(DEPOSED_LEADER_GRACE).await;
            }
        };
        drop(timeout(self.node().forward_timeout(batch), replaced).await);
    }

    /// Waits until a leader is known.
    async fn wait_for_leader(&self, deadline: Deadline) -> Result<NodeId, ExecuteError> {
        let replica = &*self.replica;
        if replica.node.shutting_down.load(Ordering::Acquire) {
            return Err(ExecuteError::ShuttingDown);
        }
        if let Some(leader) = replica.published.leadership().leader {
            return Ok(leader);
        }
        let mut leadership = replica.published.watch_leadership();
        let known = leadership.wait_for(|known| known.leader.is_some() || known.over);
        let no_leader = ExecuteError::NoLeader { leader: None };
        match timeout(deadline.left(), known).await {
            Ok(Ok(known)) if !known.over => known.leader.ok_or(no_leader),
            Ok(_) => Err(ExecuteError::ShuttingDown),
            Err(_) => Err(no_leader),
        }
    }

    /// A linearizable view without waiting: at the leader, while its lease is valid.
    pub(crate) fn try_read(&self) -> Option<ReadGuard<'_>> {
        let epoch = self.replica.published.begin_read()?;
        Some(ReadGuard { replica: &self.replica, epoch })
    }

    /// Waits until everything acknowledged before this call is applied here; then a view is
    /// linearizable. Cheap at a leader with a lease, and at the holder of a read lease with no
    /// entry in flight.
    ///
    /// # Errors
    ///
    /// When that cannot be confirmed in time. The call has no effect.
    pub(crate) fn read_barrier(&self) -> impl Future<Output = Result<(), ReadError>> {
        self.barrier_of(ReadScope::Everything)
    }

    /// [`Self::read_barrier`] for a part of the state.
    pub(crate) async fn barrier_of(&self, scope: ReadScope) -> Result<(), ReadError> {
        if self.try_read().is_some() {
            return Ok(());
        }
        let replica = &*self.replica;
        if self.is_current_by_read_lease() {
            return Ok(());
        }
        if self.is_left_behind() {
            return Err(ReadError::Behind);
        }
        let deadline = Deadline::new(replica.node.config.leader_wait);
        let confirmed = async {
            let mut pause = RETRY_PAUSE;
            loop {
                let (answer, answered) = oneshot::channel();
                let question = replica.staleness.ask();
                replica.node.inbox.read(Reader { group: replica.group, scope, answer }).map_err(
                    |refusal| match refusal {
                        Refusal::Full => ReadError::Overloaded,
                        Refusal::Closed => ReadError::ShuttingDown,
                    },
                )?;
                match answered.await {
                    Ok(Err(ReadError::NoLeader { leader })) => {
                        self.wait_for_leader(deadline).await.map_err(read_error)?;
                        if deadline.left().is_zero() {
                            return Err(ReadError::NoLeader { leader });
                        }
                        sleep(pause).await;
                        pause *= 2;
                    }
                    Ok(Ok(())) => {
                        if scope == ReadScope::Everything {
                            replica.staleness.answered(question);
                        }
                        return Ok(());
                    }
                    Ok(Err(error)) => return Err(error),
                    Err(_) => return Err(ReadError::ShuttingDown),
                }
            }
        };
        match timeout(replica.node.config.read_timeout, confirmed).await {
            Ok(confirmed) => confirmed,
            Err(_) if self.is_left_behind() => Err(ReadError::Behind),
            Err(_) => Err(ReadError::TimedOut),
        }
    }

    /// Whether a read lease shows that every entry is applied here, which also bounds staleness.
    fn is_current_by_read_lease(&self) -> bool {
        let (lease, staleness) = (&self.replica.published.read_lease, &self.replica.staleness);
        let is_empty = || lease.begin_read().is_some_and(|in_flight| in_flight.is_empty());
        if !is_empty() {
            return false;
        }
        // The proof counts from a time before the lease is checked.
        let question = staleness.ask();
        let is_current = is_empty();
        if is_current {
            staleness.answered(question);
        }
        is_current
    }

    /// Whether this node is a follower that cannot write its log, and so applies nothing more.
    pub(crate) fn is_left_behind(&self) -> bool {
        let replica = &*self.replica;
        let hangs =
            |since| clock::now().since(since) >= replica.node.config.raft.disk_stall_timeout;
        !replica.published.is_leading()
            && (replica.node.full_disk.is_found_by(Finder::Log)
                || replica.node.disk_calls.since().is_some_and(hangs))
    }

    /// The leader and its gRPC address, if known.
    pub(crate) fn leader(&self) -> Option<(NodeId, Option<Arc<str>>)> {
        let leader = self.replica.published.leadership().leader?;
        Some((leader, self.transport.address(leader)))
    }

    /// Waits until a leader is known, and serves if it is this node.
    pub(crate) async fn wait_ready(&self) {
        let own = self.node().identity.node;
        let mut leadership = self.replica.published.watch_leadership();
        let ready = |known: &Leadership| match known.leader {
            Some(leader) => leader != own || known.serves,
            None => false,
        };
        // The sender lives as long as this handle.
        drop(leadership.wait_for(ready).await);
    }

    pub(crate) async fn change(&self, change: MembershipChange) -> Result<(), AdminError> {
        if let MembershipChange::Remove(node) | MembershipChange::Demote(node) = change
            && self.replica.published.is_leading()
        {
            self.check_majority_without(node)?;
        }
        // A learner that has died stays caught up for a while, and its vote may be needed at once.
        if let MembershipChange::Promote(node) = change
            && self.replica.published.is_leading()
            && self.replica.published.snapshot().membership.contains(node)
            && !self.transport.live_nodes().contains(&node)
        {
            let reason = format!("{node} is down: start it, so that it can catch up").into();
            return Err(AdminError::Refused { reason });
        }
        self.admin(|answer| Admin::Change { change, answer }).await
    }

    /// A change takes effect when it is appended. If the remaining voters lacked a live majority,
    /// nothing could commit again, not even a change that undoes it.
    fn check_majority_without(&self, node: NodeId) -> Result<(), AdminError> {
        let mut voters = self.replica.published.snapshot().membership.voters.clone();
        let live = self.transport.live_nodes();
        if !voters.remove(&node) || voters.is_empty() {
            return Ok(());
        }
        let down: Vec<_> = voters.difference(&live).map(NodeId::to_string).collect();
        if 2 * down.len() < voters.len() {
            return Ok(());
        }
        let down = down.join(", ");
        let reason = format!(
            "without {node} there would be no live majority; first start, replace or remove {down}"
        );
        Err(AdminError::Refused { reason: reason.into() })
    }

    /// Transfers leadership to a voter, or to the best one. Returns the new leader.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub(crate) async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, AdminError> {
        if let Some(own) = to.filter(|to| *to == self.node().identity.node)
            && self.replica.published.is_leading()
        {
            return Ok(own);
        }
        self.admin(|answer| Admin::Transfer { to, answer }).await
    }

    async fn admin<T>(
        &self,
        admin: impl FnOnce(oneshot::Sender<Result<T, AdminError>>) -> Admin,
    ) -> Result<T, AdminError> {
        if self.node().shutting_down.load(Ordering::Acquire) {
            return Err(AdminError::ShuttingDown);
        }
        let (answer, answered) = oneshot::channel();
        self.node().inbox.control(Control::Admin(self.replica.group, admin(answer)));
        let result = match timeout(ADMIN_TIMEOUT, answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(AdminError::ShuttingDown),
            Err(_) => Err(AdminError::TimedOut),
        };
        result.map_err(|error| match error {
            AdminError::NotLeader { leader, .. } => {
                let address = leader.and_then(|leader| self.transport.address(leader));
                AdminError::NotLeader { leader, address }
            }
            error => error,
        })
    }

    /// Cluster time, which governs all expiry: see [`kv_core::time`]. It may be slightly ahead of
    /// the applied state, and behind the leader's by one message delay.
    pub(crate) fn now_ms(&self) -> u64 {
        self.replica.time.now_ms()
    }

    /// Each node's wall clock offset from the cluster's, in milliseconds. Only the home group
    /// publishes the time that this needs.
    pub(crate) fn clock_errors(&self) -> BTreeMap<NodeId, i64> {
        let membership = self.replica.published.snapshot().membership;
        self.replica.time.errors(&membership.voters)
    }

    /// Whether this node is a learner.
    pub(crate) fn is_learner(&self) -> bool {
        self.replica.published.snapshot().role == Role::Learner
    }
}

/// Converts the error of a failed read barrier. Nothing was executed.
pub(crate) const fn execute_error(error: ReadError) -> ExecuteError {
    match error {
        ReadError::ShuttingDown => ExecuteError::ShuttingDown,
        ReadError::Overloaded => ExecuteError::Overloaded,
        ReadError::NoLeader { leader } => ExecuteError::NoLeader { leader },
        _ => ExecuteError::NoLeader { leader: None },
    }
}

fn read_error(error: ExecuteError) -> ReadError {
    match error {
        ExecuteError::ShuttingDown => ReadError::ShuttingDown,
        ExecuteError::NoLeader { leader } => ReadError::NoLeader { leader },
        ExecuteError::Overloaded
        | ExecuteError::TooLarge { .. }
        | ExecuteError::DiskFull
        | ExecuteError::Unknown => ReadError::NoLeader { leader: None },
    }
}
