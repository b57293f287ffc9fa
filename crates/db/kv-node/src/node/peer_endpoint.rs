//! Handles the messages and requests that the transport receives from peers.

use core::future::Future;
use core::pin::Pin;
use core::sync::atomic::Ordering;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::cost::is_staged_step;
use kv_core::{ClockReport, ReplyError};
use listen::{Boxed, ReadHalf, WriteHalf};
use stdx::{LogIndex, NodeId};

use crate::api::{Handle, WeakHandle};
use crate::archive::session::answer_archiver;
use crate::clock;
use crate::error::{AdminError, ExecuteError};
use crate::features::Features;
use crate::ids::{HOME_GROUP, SHARED_TRANSACTION};
use crate::push::bus;
use crate::replica::cold::Fetching;
use crate::replica::handle::ReplicaHandle;
use crate::replica::inbox::Refusal;
use crate::replica::listings::has_listing;
use crate::replica::staged_throttle::throttle;
use crate::replica::state::Replica;
use crate::replica::{failure, full_disk, retired};
use crate::shards::controller_sync::replace;
use crate::shards::follow::remote::answer_follow;
use crate::shards::handle::NodeHandle;
use crate::shards::recovery::survey::answer_survey;
use crate::shards::router::Router;
use crate::shards::supply::remote::answer_fetch;
use crate::streamed::{answer_claim, answer_read};
use crate::trace::Record;
use crate::transport::enrolment::Enrolment;
use crate::transport::frame::{FrameError, ItemReader, Kind};
use crate::transport::received::Received;
use crate::transport::submission::{Submission, fit_into_frame};
use crate::transport::{Owner, PeerRequest};
use crate::verify::remote::answer_verify;

/// The node as its transport sees it.
pub(crate) struct PeerEndpoint {
    /// The home group's replica.
    pub(crate) replica: Arc<Replica>,
    /// Set once the node runs. Weak, because the transport owns this endpoint.
    pub(crate) handle: std::sync::OnceLock<WeakHandle>,
}

impl PeerEndpoint {
    fn handle(&self) -> Option<Handle> {
        self.handle.get()?.upgrade()
    }
}

/// Answers a read-only batch without a log entry.
fn answer_reads(node: &NodeHandle, handle: ReplicaHandle, submission: Submission) {
    let own = node.clone();
    node.transport().spawn(async move {
        let outcome = own.answer(&handle, &submission.batch).await;
        let refusal = ReplyError::AnswerTooLarge;
        submission.responder.answer(outcome.map(|it| fit_into_frame(it, refusal)));
    });
}

/// Proposes a forwarded batch, after fetching its records and building the key index for its
/// listings. This runs on the Raft thread, and so takes no view.
fn propose_prepared(handle: &ReplicaHandle, submission: Submission) {
    let fetching = Fetching::of_commands(&handle.replica, submission.batch.bytes());
    let is_staged = is_staged_step(submission.batch.bytes());
    if fetching.is_none()
        && !is_staged
        && !submission.batch.each_except_calls().any(|it| has_listing(&it))
    {
        return propose(&handle.replica, submission);
    }
    let leader = handle.clone();
    handle.transport.spawn(async move {
        // A write must not be proposed long after its sender has given up on it.
        let limit = leader.node().config.execute_timeout / 2;
        let prepare = async {
            if is_staged {
                throttle(&leader.node().config, || leader.replica.check_backlog()).await;
            }
            if let Some(fetching) = fetching {
                fetching.wait().await;
            }
            leader.prepare_entry(&submission.batch).await
        };
        let prepared = tokio::time::timeout(limit, prepare).await;
        match prepared {
            Ok(_prepared) => propose(&leader.replica, submission),
            Err(_) => submission.responder.answer(Err(ExecuteError::Overloaded)),
        }
    });
}

fn propose(replica: &Replica, submission: Submission) {
    let refusal = if replica.node.shutting_down.load(Ordering::Acquire) {
        Some(ExecuteError::ShuttingDown)
    } else if !replica.published.is_leading() {
        None
    } else {
        let refusal = replica.disk_refusal(&submission.batch);
        refusal.map(|refusal| match refusal {
            full_disk::Refusal::UntilAnotherLeads => ExecuteError::NoLeader { leader: None },
            full_disk::Refusal::UntilThereIsSpace => ExecuteError::DiskFull,
        })
    };
    if let Some(error) = refusal {
        return submission.responder.answer(Err(error));
    }
    if let Err((refusal, submission)) = replica.node.inbox.submit(submission) {
        submission.responder.answer(Err(match refusal {
            Refusal::Full => ExecuteError::Overloaded,
            Refusal::Closed => ExecuteError::ShuttingDown,
        }));
    }
}

impl Owner for PeerEndpoint {
    fn receive(&self, received: Received) -> bool {
        self.replica.node.inbox.receive(received)
    }

    fn has_empty_log(&self) -> bool {
        self.replica.published.snapshot().last_index == LogIndex::ZERO
    }

    fn is_blank(&self) -> bool {
        let snapshot = self.replica.published.snapshot();
        snapshot.last_index == LogIndex::ZERO && snapshot.term.get() == 0
    }

    fn led_term(&self) -> Option<u64> {
        let published = &self.replica.published;
        published.leadership().serves.then(|| published.snapshot().term.get())
    }

    fn leader(&self) -> Option<NodeId> {
        self.replica.published.leadership().leader
    }

    fn is_member(&self) -> bool {
        self.replica.published.snapshot().membership.contains(self.replica.node.identity.node)
    }

    fn enrolment(&self) -> &Enrolment {
        &self.replica.node.enrolment
    }

    fn submit(&self, submission: Submission) {
        let Some(handle) = self.handle() else {
            return submission.responder.answer(Err(ExecuteError::ShuttingDown));
        };
        let node = handle.node();
        if submission.group == SHARED_TRANSACTION {
            return node.transport().spawn(Router::new(node).share_forwarded(submission));
        }
        let Some(replica) = node.of_group(submission.group) else {
            let leader = None;
            return submission.responder.answer(Err(ExecuteError::NoLeader { leader }));
        };
        if node.is_sharded() && submission.batch.is_read_only() {
            return answer_reads(node, replica, submission);
        }
        propose_prepared(&replica, submission);
    }

    fn features(&self) -> &Features {
        &self.replica.node.features
    }

    fn clocks(&self) -> Option<ClockReport> {
        self.replica.time.report()
    }

    fn on_clocks(&self, from: NodeId, report: ClockReport) {
        for replica in self.replica.node.replicas.all() {
            // Reports carry the home group's cluster time. Other groups have their own.
            let report = match replica.group {
                HOME_GROUP => report,
                _ => ClockReport { count_ms: None, leads: false, ..report },
            };
            replica.time.on_report(from, report);
        }
    }

    fn on_report(&self, from: NodeId, section: Bytes) -> Result<(), FrameError> {
        let handle = self.handle().ok_or(FrameError::Closed)?;
        handle.monitor().reports.receive(clock::now(), from, section)
    }

    fn unreachable(&self, peer: NodeId) {
        self.replica.node.features.forget(peer);
        if let Some(trace) = &self.replica.node.trace {
            trace.tell([Record::Unreachable(peer)]);
        }
    }

    fn fail(&self, reason: &str) {
        failure::fail(&self.replica.node, reason);
    }

    fn on_claim(&self, from: NodeId, has_same_name: bool) {
        super::enrol::give_way(&self.replica.node, from, has_same_name);
    }

    fn is_banned(&self, node: NodeId, store: u64) -> bool {
        let known = self.handle().and_then(|it| it.node().shards.known());
        known.is_some_and(|it| it.configuration.banned.contains(&(node, store)))
    }

    fn on_ban(&self) {
        retired::obey_ban(&self.replica.node);
    }

    fn is_ending(&self) -> bool {
        self.replica.node.stop.borrow().is_some()
    }

    fn serve_stream(
        &self,
        first: (Kind, Bytes),
        (mut reader, writer): (ItemReader<ReadHalf>, WriteHalf),
    ) -> Boxed<'_, Result<(), FrameError>> {
        Box::pin(async move {
            let handle = self.handle().ok_or(FrameError::Closed)?;
            let (node, bus) = (handle.node(), &handle.database().bus);
            match first {
                (Kind::Fetch, body) => answer_fetch(node, body, (reader, writer)).await,
                (Kind::Read, body) => answer_read(node, body, (reader, writer)).await,
                (Kind::Claim, body) => answer_claim(node, body, (reader, writer)).await,
                (Kind::Push | Kind::Control, _) => {
                    bus::serve(bus, handle.monitor(), first, reader, writer).await
                }
                (Kind::Archive, body) => {
                    answer_archiver(&handle.admin().archive, body, (reader, writer)).await
                }
                (Kind::Verify, body) => answer_verify(node, body, (reader, writer)).await,
                (Kind::Survey, body) => answer_survey(node, body, (reader, writer)).await,
                (_, body) => answer_follow(node, body, &mut reader, writer).await,
            }
        })
    }

    fn asked(
        &self,
        asked: PeerRequest,
    ) -> Pin<Box<dyn Future<Output = Result<(), AdminError>> + Send + '_>> {
        Box::pin(async move {
            let own = self.handle().ok_or(AdminError::ShuttingDown)?;
            let (handle, cluster) = (&own.node().home, &own.node().members);
            let _turn = cluster.membership_turn().await;
            let members = || self.replica.published.snapshot().membership;
            // The entry that added a learner may be left from a deposed leader. A node that relied
            // on it would wait forever.
            if let PeerRequest::Join { node, .. } = asked
                && members().contains(node)
                && !members().is_voter(node)
                && handle.read_barrier().await.is_err()
            {
                let (leader, address) = (None, None);
                return Err(AdminError::NotLeader { leader, address });
            }
            let members = members();
            match asked {
                PeerRequest::Join { node, .. } if node == handle.node().identity.node => {
                    let reason =
                        format!("{node} is this member: give the new node another --node-id");
                    Err(AdminError::Refused { reason: reason.into() })
                }
                PeerRequest::Join { node, address } => {
                    let result = if members.contains(node) && handle.transport.knows_store(node) {
                        let reason = format!(
                            "{node} is a member already, with another data directory: choose another \
                             --node-id; or, if that directory is lost, \
                             run `kontiki member replace {0}` (or `kontiki member remove {0}`) and \
                             try again",
                            node.get()
                        );
                        Err(AdminError::Refused { reason: reason.into() })
                    } else if members.contains(node) {
                        handle.transport.learn(node, &address);
                        Ok(())
                    } else {
                        cluster.add_member(node, &address).await
                    };
                    if result.is_ok() {
                        tracing::info!("{node} at {address} joined");
                    }
                    result
                }
                PeerRequest::Replace { node, address } => replace(own.node(), node, &address).await,
                PeerRequest::Home { node, zone } => cluster.set_home(node, zone).await,
                PeerRequest::Promote { node } if members.voters.contains(&node) => Ok(()),
                PeerRequest::Promote { node } => cluster.promote(node).await,
            }
        })
    }
}
