//! Compares the replicas of a group: each hashes its data at the same log entry.
//!
//! ```text
//! coordinator          each replica
//! Prepare       -->    catches up, and writes a checkpoint
//! Arm           -->    begins to wait for the marker; it writes no checkpoint meanwhile
//! Mark          -->    (one of them) commits the marker
//! Digest        -->    hashes the checkpoint that it cut at the marker's entry
//! Agreed or Diverged   keeps the verdict for its metrics
//! ```
//!
//! Writes continue throughout. The Raft thread only cuts the checkpoint, which copies no record.

pub(crate) mod remote;
mod session;

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{Digest, Divergence};
use stdx::{GroupId, LogIndex, NodeId};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::shards::handle::NodeHandle;
use crate::transport::session::PeerSession;
use session::{Session, Step, StepReply};

/// The result of comparing a group's replicas.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The entry at which they were compared.
    pub index: LogIndex,
    /// For each node: its number of records and where it differs, or why it was not compared.
    pub replicas: BTreeMap<NodeId, Result<(u64, Divergence), String>>,
}

/// Compares the replicas of a group on these nodes.
pub(crate) async fn verify(own: &NodeHandle, group: GroupId, nodes: &[NodeId]) -> Comparison {
    let mut round = Round::begin(own, group, nodes).await;
    round.step(|_| Some(Step::Prepare)).await;
    round.step(|_| Some(Step::Arm)).await;
    // If a failed attempt commits too, every replica takes the first marker.
    for proposer in nodes {
        if !round.step(|node| (node == *proposer).then_some(Step::Mark)).await.is_empty() {
            break;
        }
    }
    let mut comparison = compare(&round.step(|_| Some(Step::Digest)).await);
    comparison.replicas.extend(round.failures.drain(..).map(|(node, why)| (node, Err(why))));
    let is_complete = comparison.replicas.values().all(Result::is_ok);
    let verdict = |node| match comparison.replicas.get(&node)? {
        Ok((_, divergence)) if !divergence.is_empty() => Some(Step::Diverged),
        _ => is_complete.then_some(Step::Agreed),
    };
    round.step(verdict).await;
    for (node, why) in round.failures {
        tracing::warn!("{node} did not get the result of verifying {group}: {why}");
    }
    comparison
}

fn compare(encoded: &BTreeMap<NodeId, Bytes>) -> Comparison {
    let digests = Vec::from_iter(encoded.values().map(|it| Digest::decode(it)));
    let index = digests.iter().flatten().map(|it| it.index).min().unwrap_or_default();
    let all = Vec::from_iter(digests.iter().flatten().filter(|it| it.index == index));
    let results = digests.iter().map(|digest| match digest {
        Some(it) if it.index == index => Ok((it.records, it.divergence(&all))),
        _ => Err("it sent no digest of the marked entry".to_owned()),
    });
    Comparison { index, replicas: encoded.keys().copied().zip(results).collect() }
}

enum Participant {
    Local(Session),
    Remote(Box<PeerSession>),
}

impl Participant {
    async fn run(&mut self, step: Step) -> StepReply {
        match self {
            Self::Local(session) => session.run(step).await,
            Self::Remote(peer) => peer.ask(&[step as u8]).await.map_err(|it| it.to_string()),
        }
    }
}

/// The replicas that still take part, and why the others do not.
#[derive(Default)]
struct Round {
    participants: Vec<(NodeId, Participant)>,
    failures: Vec<(NodeId, String)>,
}

impl Round {
    async fn begin(own: &NodeHandle, group: GroupId, nodes: &[NodeId]) -> Self {
        let (id, mut round) = (stdx::random_id(), Self::default());
        for node in nodes.iter().copied() {
            let opened = if node == own.id() {
                Session::open(own, group, id).await.map(Participant::Local)
            } else {
                let opened = remote::open(own.transport(), node, group, id).await;
                opened.map(|it| Participant::Remote(Box::new(it))).map_err(|it| it.to_string())
            };
            match opened {
                Ok(participant) => round.participants.push((node, participant)),
                Err(why) => round.failures.push((node, why)),
            }
        }
        round
    }

    /// Runs each participant's step, if it has one, concurrently. Returns the replies.
    async fn step(&mut self, of: impl Fn(NodeId) -> Option<Step>) -> BTreeMap<NodeId, Bytes> {
        let mut running = JoinSet::new();
        for (node, mut participant) in core::mem::take(&mut self.participants) {
            let Some(step) = of(node) else {
                self.participants.push((node, participant));
                continue;
            };
            running.spawn(async move {
                let reply = timeout(step.timeout(), participant.run(step)).await;
                let late = |_| Err(format!("no result after {} s", step.timeout().as_secs()));
                (node, participant, reply.unwrap_or_else(late))
            });
        }
        let mut replies = BTreeMap::new();
        for (node, participant, reply) in running.join_all().await {
            match reply {
                Ok(reply) => {
                    replies.insert(node, reply);
                    self.participants.push((node, participant));
                }
                Err(why) => self.failures.push((node, why)),
            }
        }
        replies
    }
}
