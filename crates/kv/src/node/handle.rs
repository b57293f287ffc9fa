//! A node, for whoever wants something of it.

use core::mem;
use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use engine::{EngineError, EngineStats, ReadView};
use group_core::Leadership;
use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::{Batch, ListQuery, Reply};
use listen::Guests;
use raft::{LeasePolicy, MembershipChange};
use stdx::{Instant, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use crate::accounts::Rights;
use crate::config::{Config, LogFormat, Valid};
use crate::node::clock;
use crate::node::disk_watch::DiskCalls;
use crate::node::entrance::OtherGrpc;
use crate::node::error::{AdminError, ExecuteError, ReadError};
use crate::node::features::Features;
use crate::node::full_disk::{self, Finder, FullDisk};
use crate::node::inbox::{Admin, Control, Inbox, Reader, Refusal};
use crate::node::publish::Reign;
use crate::node::replica::{Replica, Replicas};
use crate::node::status::{DataStatus, DiskStatus, LineStatus, MemberStatus, NodeStatus, Role};
use crate::node::submission::{Outcome, Responder, Submission};
use crate::node::telemetry::Metrics;
use crate::shards::{Order, Shards, is_moving};
use crate::trace::Trace;
use crate::transport::{Identity, Transport};
use crate::visitors::Visitors;

/// How long a change of members or of the leader may take.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(10);

/// The first pause before another attempt to find the leader; it doubles.
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// How long a leader that was replaced is still listened to.
const FAREWELL_PAUSE: Duration = Duration::from_millis(250);

/// The end of the time that something may take.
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

/// What is shared between a node's threads, its connections and its handles, whatever the group.
pub(crate) struct Shared {
    pub(crate) config: Valid<Config>,
    pub(crate) identity: Identity,
    pub(crate) features: Features,
    pub(crate) inbox: Arc<Inbox>,
    /// All groups that are here, until the node ends.
    pub(crate) replicas: Replicas,
    /// Which group has which slots.
    pub(crate) shards: Shards,
    /// Who may do what.
    pub(crate) rights: Rights,
    pub(crate) other_grpc: OtherGrpc,
    /// Where Redis clients connect, if they can.
    pub(crate) resp_door: OnceLock<SocketAddr>,
    /// Who is connected.
    pub(crate) visitors: Visitors,
    /// What each client takes up, where there is a limit.
    pub(crate) guests: Option<Guests>,
    /// Whether no write is taken at the moment for want of space.
    pub(crate) full_disk: FullDisk,
    pub(crate) shutting_down: AtomicBool,
    /// Everything stops where it is.
    pub(crate) halted: AtomicBool,
    /// The node ends because it can't read its data.
    pub(crate) damaged: AtomicBool,
    pub(crate) metrics: Metrics,
    pub(crate) disk: parking_lot::Mutex<DiskStatus>,
    /// Counted by the line door, and kept here for the status.
    pub(crate) line: parking_lot::Mutex<LineStatus>,
    pub(crate) disk_calls: DiskCalls,
    pub(crate) trace: Option<Trace>,
    pub(crate) started: Instant,
    pub(crate) failed: watch::Sender<Option<Arc<str>>>,
    /// Asks the node's owner task for an orderly end; answered by closing the channel.
    pub(crate) stop: watch::Sender<Option<Farewell>>,
    pub(crate) stopped: watch::Sender<bool>,
    /// Closes when all of this is gone, files included. Last, because fields end in order.
    pub(crate) alive: watch::Sender<()>,
}

impl core::fmt::Debug for Shared {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Shared")
            .field("identity", &self.identity)
            .finish_non_exhaustive()
    }
}

/// How a node ends in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Farewell {
    /// The others go on: one of them takes the leadership over first.
    HandOver,
    /// The others end as well, so nobody is left to take anything over.
    Together,
}

/// A cheap, shared reference to a running node.
#[derive(Clone, Debug)]
pub struct Handle {
    /// The replica that is meant; through it, the node.
    pub(crate) shared: Arc<Replica>,
    pub(crate) transport: Transport,
}

/// Permission to read what is applied here, as long as it can be confirmed.
///
/// Read through [`Self::view`], then ask [`Self::confirm`], and only then answer.
#[derive(Debug)]
pub struct ReadGuard<'a> {
    shared: &'a Replica,
    reign: Reign,
}

impl ReadGuard<'_> {
    /// What is applied. Blocks the applying of further writes while it is held, so keep it short.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.shared.engine.view()
    }

    /// Whether what was read is linearizable: this node was and is the only one that may serve.
    /// The view may be dropped before or after.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.shared.published.confirm_read(self.reign)
    }
}

impl Handle {
    /// Runs encoded commands and returns one reply per command once they are durable on a quorum
    /// and applied. A node that is not the leader forwards them. In a sharded cluster, commands
    /// that share no key may overlap: see [`Self::execute_ordered`].
    ///
    /// # Errors
    ///
    /// Every error but [`ExecuteError::Unknown`] means that nothing was or will be executed.
    pub async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        self.execute_ordered(batch, Order::PerKey).await
    }

    /// As [`Self::execute`], with a choice of which commands keep their order across shards.
    ///
    /// # Errors
    ///
    /// As [`Self::execute`].
    pub async fn execute_ordered(
        &self,
        batch: Batch,
        order: Order,
    ) -> Result<Vec<Reply>, ExecuteError> {
        if self.is_sharded() {
            return Box::pin(self.execute_anywhere(batch, order)).await;
        }
        // Only a leader with a lease knows for certain that the cluster is not sharded.
        let kept = self.try_read().is_none().then(|| batch.clone());
        if kept.is_some() && !self.is_all_at_home(&batch).await.map_err(execute_error)? {
            return Box::pin(self.execute_anywhere(batch, order)).await;
        }
        let replies = self.execute_in_group(batch).await?;
        match kept {
            Some(batch) if replies.iter().any(is_moving) => {
                Box::pin(self.execute_moved(&batch, replies, order)).await
            }
            _ => Ok(replies),
        }
    }

    /// The same for commands that concern this group alone.
    pub(crate) async fn execute_in_group(
        &self,
        mut batch: Batch,
    ) -> Result<Vec<Reply>, ExecuteError> {
        self.execute_in_place(&mut batch).await
    }

    /// The same; what certainly wasn't executed for want of a leader is in `batch` again.
    pub(crate) async fn execute_in_place(
        &self,
        batch: &mut Batch,
    ) -> Result<Vec<Reply>, ExecuteError> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        let bytes = batch.bytes().len();
        if bytes > BATCH_BYTES_MAX {
            return Err(ExecuteError::TooLarge {
                bytes,
                bytes_max: BATCH_BYTES_MAX,
            });
        }
        let shared = &*self.shared;
        let mut leadership = None;
        let mut pause = RETRY_PAUSE;
        let deadline = Deadline::new(shared.config.leader_wait);
        loop {
            let refused;
            if shared.published.is_leading() {
                match self.execute_here(mem::take(batch)).await {
                    Ok(outcome) => return outcome,
                    Err((error, unused)) => {
                        refused = error;
                        *batch = unused;
                    }
                }
            } else {
                let leader = self.wait_for_leader(deadline).await?;
                // To this node itself there is no way: it is about to lead, or just did.
                let given_up = self.give_up_on(leader);
                match self
                    .transport
                    .forward(leader, shared.group, batch, given_up)
                    .await
                {
                    Err(error @ ExecuteError::NoLeader { .. }) => refused = error,
                    // That node is on its way out, not this one: somebody else will lead.
                    Err(ExecuteError::ShuttingDown) => {
                        refused = ExecuteError::NoLeader { leader: None };
                    }
                    outcome => return outcome,
                }
            }
            // Certainly not executed, so another attempt is safe: when somebody else leads, or
            // when the leader can be reached (again).
            let left = deadline.left();
            if left.is_zero() {
                return Err(refused);
            }
            let changes = leadership.get_or_insert_with(|| shared.published.watch_leadership());
            drop(timeout(pause.min(left), changes.changed()).await);
            pause *= 2;
        }
    }

    /// Hands commands to this node's Raft thread. Gives them back if this node doesn't lead.
    async fn execute_here(&self, batch: Batch) -> Result<Outcome, (ExecuteError, Batch)> {
        let shared = &*self.shared;
        if shared.shutting_down.load(Ordering::Acquire) {
            return Ok(Err(ExecuteError::ShuttingDown));
        }
        match shared.full_disk.refusal(&batch) {
            None => {}
            Some(full_disk::Refusal::UntilAnotherLeads) => {
                return Err((ExecuteError::DiskFull, batch));
            }
            Some(full_disk::Refusal::UntilThereIsSpace) => return Ok(Err(ExecuteError::DiskFull)),
        }
        let (answer, answered) = oneshot::channel();
        let responder = Responder::Local { answer };
        let submission = Submission {
            group: shared.group,
            batch,
            responder,
        };
        match shared.inbox.submit(submission) {
            Ok(()) => {}
            Err((Refusal::Full, _)) => return Ok(Err(ExecuteError::Overloaded)),
            Err((Refusal::Closed, _)) => return Ok(Err(ExecuteError::ShuttingDown)),
        }
        match answered.await {
            Ok(Ok(outcome)) => Ok(outcome),
            Ok(Err(refused)) => Err(refused),
            // The Raft thread is gone, with whatever it had under way.
            Err(_) => Ok(Err(ExecuteError::Unknown)),
        }
    }

    /// Returns when a leader that was asked needs not be waited for any longer: it takes too long,
    /// or another one leads and the old one had time to say what it still knew. A leader that is
    /// paused or cut off never answers, although its connection stands.
    async fn give_up_on(&self, asked: NodeId) {
        let mut leadership = self.shared.published.watch_leadership();
        let replaced = async {
            let other = |known: &Leadership| known.leader.is_some_and(|leader| leader != asked);
            if leadership.wait_for(other).await.is_ok() {
                sleep(FAREWELL_PAUSE).await;
            }
        };
        drop(timeout(self.shared.config.execute_timeout, replaced).await);
    }

    /// Waits until somebody is known to lead.
    async fn wait_for_leader(&self, deadline: Deadline) -> Result<NodeId, ExecuteError> {
        let shared = &*self.shared;
        if shared.shutting_down.load(Ordering::Acquire) {
            return Err(ExecuteError::ShuttingDown);
        }
        if let Some(leader) = shared.published.leadership().leader {
            return Ok(leader);
        }
        let mut leadership = shared.published.watch_leadership();
        let known = leadership.wait_for(|known| known.leader.is_some() || known.over);
        let no_leader = ExecuteError::NoLeader { leader: None };
        match timeout(deadline.left(), known).await {
            Ok(Ok(known)) if !known.over => known.leader.ok_or(no_leader),
            Ok(_) => Err(ExecuteError::ShuttingDown),
            Err(_) => Err(no_leader),
        }
    }

    /// Whether reads may go into the log. Not where people read it: it would be full of them.
    pub(crate) fn logs_reads(&self) -> bool {
        self.shared.config.log_format == LogFormat::Binary
    }

    /// A linearizable view right now, without waiting: at the leader while its lease runs.
    #[must_use]
    pub fn try_read(&self) -> Option<ReadGuard<'_>> {
        let reign = self.shared.published.begin_read()?;
        Some(ReadGuard {
            shared: &self.shared,
            reign,
        })
    }

    /// Waits until everything acknowledged before this call is applied here; then
    /// [`Self::view`] is linearizable. Cheap at a leader with a lease.
    ///
    /// # Errors
    ///
    /// When that can't be made sure in time. Nothing happened.
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        if self.try_read().is_some() {
            return Ok(());
        }
        let shared = &*self.shared;
        if self.is_left_behind() {
            return Err(ReadError::Behind);
        }
        let deadline = Deadline::new(shared.config.leader_wait);
        let confirmed = async {
            let mut pause = RETRY_PAUSE;
            loop {
                let (answer, answered) = oneshot::channel();
                let question = shared.staleness.ask();
                shared
                    .inbox
                    .read(Reader {
                        group: shared.group,
                        answer,
                    })
                    .map_err(|refusal| match refusal {
                        Refusal::Full => ReadError::Overloaded,
                        Refusal::Closed => ReadError::ShuttingDown,
                    })?;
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
                        shared.staleness.answered(question);
                        return Ok(());
                    }
                    Ok(Err(error)) => return Err(error),
                    Err(_) => return Err(ReadError::ShuttingDown),
                }
            }
        };
        match timeout(shared.config.read_timeout, confirmed).await {
            Ok(confirmed) => confirmed,
            Err(_) if self.is_left_behind() => Err(ReadError::Behind),
            Err(_) => Err(ReadError::TimedOut),
        }
    }

    /// Whether this node follows and its log can't be written: it applies nothing more.
    fn is_left_behind(&self) -> bool {
        let shared = &*self.shared;
        let hangs = |since| clock::now().since(since) >= shared.config.raft.disk_stall_timeout;
        !shared.published.is_leading()
            && (shared.full_disk.is_found_by(Finder::Log)
                || shared.disk_calls.since().is_some_and(hangs))
    }

    /// What is applied here: linearizable right after [`Self::read_barrier`], else maybe old.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.shared.engine.view()
    }

    /// Builds the key index if a listing needs it. Writes continue between its steps, and a
    /// cancelled call keeps its progress.
    pub(crate) async fn prepare_listing(&self, query: &ListQuery<'_>) -> Result<(), EngineError> {
        while !self.view().prepare_listing(query)? {
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Who leads, and the address of its gRPC door, as far as known.
    #[must_use]
    pub fn leader(&self) -> Option<(NodeId, Option<Arc<str>>)> {
        let leader = self.shared.published.leadership().leader?;
        Some((leader, self.transport.address(leader)))
    }

    /// Waits until a leader is known, and serves if it is this node.
    pub async fn wait_ready(&self) {
        let own = self.shared.identity.node;
        let mut leadership = self.shared.published.watch_leadership();
        let ready = |known: &Leadership| match known.leader {
            Some(leader) => leader != own || known.serves,
            None => false,
        };
        // The sender lives as long as this handle.
        drop(leadership.wait_for(ready).await);
    }

    /// Sizes and counters of this group's engine and of all others that are here.
    fn all_stats(&self) -> EngineStats {
        let mut stats = self.shared.engine.stats();
        let replicas = self.shared.replicas.all();
        let others = replicas.iter().filter(|it| it.group != self.shared.group);
        for other in others.map(|other| other.engine.stats()) {
            stats.keys += other.keys;
            stats.expiring_keys += other.expiring_keys;
            stats.expired_keys += other.expired_keys;
            stats.data_bytes += other.data_bytes;
            stats.resident_bytes += other.resident_bytes;
            stats.disk_bytes += other.disk_bytes;
        }
        stats
    }

    /// What this node knows and does.
    #[must_use]
    pub fn status(&self) -> NodeStatus {
        let shared = &*self.shared;
        let snapshot = shared.published.snapshot();
        let leader = shared.published.leadership().leader;
        let stats = self.all_stats();
        let own = shared.identity.node;
        let clocks = self.clock_errors();
        let members = snapshot.membership.members().into_iter().map(|node_id| {
            let progress = snapshot.progress.iter().find(|peer| peer.id == node_id);
            MemberStatus {
                node_id,
                address: self.transport.address(node_id),
                voter: snapshot.membership.is_voter(node_id),
                matched: progress.map_or_else(
                    || {
                        if node_id == own {
                            snapshot.durable
                        } else {
                            stdx::LogIndex::ZERO
                        }
                    },
                    |peer| peer.matched,
                ),
                lag: progress.map_or(0, |peer| peer.lag),
                state: match progress.map(|peer| peer.state) {
                    Some(raft::ProgressState::Probe) => "probing",
                    Some(raft::ProgressState::Replicate) => "replicating",
                    Some(raft::ProgressState::Snapshot) => "receiving a snapshot",
                    None if leader == Some(node_id) => "leading",
                    None => "",
                },
                zone: snapshot.membership.zones.home(node_id).cloned(),
                clock_ahead_ms: clocks.get(&node_id).copied(),
            }
        });
        NodeStatus {
            node_id: own,
            cluster_id: format!("{:016x}", shared.identity.cluster).into_boxed_str(),
            role: snapshot.role,
            term: snapshot.term,
            leader,
            leader_address: leader.and_then(|leader| self.transport.address(leader)),
            last_index: snapshot.last_index,
            durable: snapshot.durable,
            committed: snapshot.committed,
            applied: shared.engine.applied(),
            first_index: snapshot.first_index,
            members: members.collect(),
            disk: DiskStatus {
                engine_bytes: stats.disk_bytes,
                saves: stats.checkpoints,
                full: shared.full_disk.is_full(),
                ..*shared.disk.lock()
            },
            data: DataStatus::of(&stats),
            watches: shared.watches.count() as u64,
            uptime: clock::now().since(shared.started),
            has_lease: shared.published.has_lease(),
            lease_policy: snapshot.membership.lease,
            preferred_zones: snapshot.membership.zones.preferred.clone(),
            commit_zones: snapshot.membership.zones.commit,
            trouble: self
                .disk_trouble(snapshot.role)
                .or_else(|| self.missing_zones(&snapshot)),
            line: *shared.line.lock(),
            doors: shared.visitors.doors(),
        }
    }

    /// Adds a node as a learner: it gets the log and has no vote.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn add_member(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        self.transport.learn(node, address);
        self.change(MembershipChange::AddLearner(node)).await
    }

    /// Gives a learner that has caught up a vote.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn promote(&self, node: NodeId) -> Result<(), AdminError> {
        self.change(MembershipChange::Promote(node)).await
    }

    /// Removes a node from the cluster, learner or voter.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it. In a cluster with a [controller](crate::shards::CONTROLLER), a leader that
    /// is to remove itself hands over, and names the node that can do it now.
    pub async fn remove_member(&self, node: NodeId) -> Result<(), AdminError> {
        self.do_without(node)
            .await
            .map_err(|error| AdminError::Refused {
                reason: error.to_string().into(),
            })?;
        self.dismiss(node).await
    }

    /// Chooses how the cluster's leaders serve linearizable reads by themselves. Nothing happens if
    /// it is so already.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn set_lease(&self, policy: LeasePolicy) -> Result<(), AdminError> {
        let published = &self.shared.published;
        if published.is_leading() && published.snapshot().membership.lease == policy {
            return Ok(());
        }
        self.change(MembershipChange::Lease(policy)).await
    }

    /// Takes a member out and in again, without a vote and with any data directory.
    pub(crate) async fn replace(&self, node: NodeId, address: &str) -> Result<(), AdminError> {
        let members = || self.shared.published.snapshot().membership;
        if node == self.shared.identity.node {
            return Err(AdminError::Refused {
                reason: "the leader can't replace itself".into(),
            });
        }
        if members().is_voter(node) || self.transport.knows_store(node) {
            tracing::warn!("{node} can't read its data: it begins again without a vote");
            // It comes back at once, and to other groups by itself: see `renewing.rs`.
            self.dismiss(node).await?;
        }
        if !members().contains(node) {
            self.add_member(node, address).await?;
        }
        Ok(())
    }

    pub(crate) async fn change(&self, change: MembershipChange) -> Result<(), AdminError> {
        self.admin(|answer| Admin::Change { change, answer }).await
    }

    /// Hands leadership to another voter, or to the best one. Returns the new leader.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn transfer(&self, to: Option<NodeId>) -> Result<NodeId, AdminError> {
        self.admin(|answer| Admin::Transfer { to, answer }).await
    }

    async fn admin<T>(
        &self,
        admin: impl FnOnce(oneshot::Sender<Result<T, AdminError>>) -> Admin,
    ) -> Result<T, AdminError> {
        if self.shared.shutting_down.load(Ordering::Acquire) {
            return Err(AdminError::ShuttingDown);
        }
        let (answer, answered) = oneshot::channel();
        self.shared
            .inbox
            .control(Control::Admin(self.shared.group, admin(answer)));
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

    /// Ends the node in order: leadership goes to another node first, writes under way are
    /// finished or refused, everything is written down. Returns when it is over, at the latest
    /// after the configured time.
    pub async fn shutdown(&self) {
        self.end(Farewell::HandOver).await;
    }

    /// As [`Self::shutdown`], when all nodes of the cluster end at the same time: leadership
    /// stays where it is, since waiting for somebody to take it over would be in vain.
    pub async fn shutdown_together(&self) {
        self.end(Farewell::Together).await;
    }

    /// Lets go of the node that ended, and waits until everybody else did: then another one may
    /// use its directory.
    pub(crate) async fn released(self) {
        let mut alive = self.shared.alive.subscribe();
        drop(self);
        // The sender is never used: an error, which says that it is gone, is all there can be.
        drop(alive.changed().await);
    }

    async fn end(&self, farewell: Farewell) {
        self.shared.stop.send_replace(Some(farewell));
        let mut stopped = self.shared.stopped.subscribe();
        // An error means that the node is gone already.
        drop(stopped.wait_for(|stopped| *stopped).await);
    }

    /// Whether this node has a vote.
    pub(crate) fn is_learner(&self) -> bool {
        self.shared.published.snapshot().role == Role::Learner
    }
}

/// Why nothing was executed when it couldn't be made sure that this node is up to date.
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
