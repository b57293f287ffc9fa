//! A round of pops, which serves many blocked clients with one log entry.
//!
//! The head of a queue leads a round if its key has more elements than it needs. It invites as many
//! of its successors, at whichever nodes they are. Each of them decides as for a pop of its own, and
//! answers with that idempotent pop. The round proposes all pops as one batch, in the order of the
//! queue, and returns the replies. A client whose reply does not arrive has a pop in doubt, as after
//! a change of the leader.

use core::time::Duration;
use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use kv_core::{Batch, Reply};
use push_core::Ticket;
use push_core::wire::{Request, Response};
use stdx::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::push::hub::Hub;
use crate::push::invitation::{Accepted, Invitation, UNKNOWN};

/// The most successors that one round invites.
pub(super) const INVITED_MAX: usize = 1_024;

/// The replies for one node are sent in pieces of about this size.
const PIECE_BYTES_AIM: usize = 1 << 20;

/// How long the steps of a round may take.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts {
    /// For a client's answer to its invitation.
    pub(crate) answer: Duration,
    /// For the reply to an accepted pop.
    reply: Duration,
}

impl Timeouts {
    pub(crate) fn of(leader_wait: Duration) -> Self {
        Self { answer: leader_wait / 8, reply: leader_wait }
    }
}

impl Hub {
    /// Invites clients of this node, and returns the pops of those that accept in time.
    async fn collect_pops(
        &self,
        key: &Bytes,
        tickets: impl Iterator<Item = Ticket>,
        timeouts: Timeouts,
    ) -> Vec<(Ticket, Accepted)> {
        let (deadline, mut accepted) = (Instant::now() + timeouts.answer, Vec::new());
        let answers = Vec::from_iter(tickets.map(|ticket| {
            let (answer, answered) = oneshot::channel();
            let reply_timeout = timeouts.reply;
            self.invite(ticket, Invitation { key: key.clone(), answer, reply_timeout });
            (ticket, answered)
        }));
        for (ticket, answered) in answers {
            if let Ok(Ok(pop)) = timeout_at(deadline, answered).await {
                accepted.push((ticket, pop));
            }
        }
        accepted
    }

    /// Answers a peer's [`Request::Invite`].
    pub(super) async fn answer_invitation(
        &self,
        (round, key, stamps): (u64, Bytes, Vec<u64>),
        timeouts: Timeouts,
    ) -> Response {
        let tickets = stamps.into_iter().map(|stamp| Ticket { stamp, node: self.node });
        let mut response = Response::default();
        for (ticket, Accepted { pop, reply }) in self.collect_pops(&key, tickets, timeouts).await {
            let mut encoded = BytesMut::new();
            pop.encode(&mut encoded);
            self.await_reply(ticket, round, reply);
            response.counts.push(ticket.stamp);
            response.names.push(encoded.freeze());
        }
        response
    }

    /// Takes a peer's [`Request::Popped`].
    pub(super) fn deliver_replies(&self, round: u64, replies: Vec<(u64, Bytes)>) {
        for (stamp, mut encoded) in replies {
            if let Some(client) = self.awaiting(Ticket { stamp, node: self.node }, round) {
                // A client that has left settles its pop itself.
                let _left = client.send(Reply::decode(&mut encoded).unwrap_or(UNKNOWN));
            }
        }
    }
}

/// A round that is about to begin.
#[derive(Debug)]
pub struct Round {
    pub(crate) key: Bytes,
    /// The elements that the key has.
    pub(crate) available: u64,
    pub(crate) head: Ticket,
    pub(crate) successors: Vec<Ticket>,
}

/// The pops of a round in the order of the queue, each with the way back if its client is here.
pub(crate) type Pops = BTreeMap<Ticket, (Batch, Option<oneshot::Sender<Reply>>)>;

impl Round {
    /// Adds the pops of the successors that accept in time.
    pub(crate) async fn invite(&self, hub: &Hub, round: u64, timeouts: Timeouts, pops: &mut Pops) {
        let (deadline, mut stamps) = (Instant::now() + timeouts.answer * 2, BTreeMap::new());
        for ticket in self.successors.iter().filter(|it| it.node != hub.node) {
            stamps.entry(ticket.node).or_insert_with(Vec::new).push(ticket.stamp);
        }
        let responses = Vec::from_iter(stamps.into_iter().map(|(node, stamps)| {
            (node, hub.send(node, &Request::Invite { round, key: self.key.clone(), stamps }))
        }));
        let local = self.successors.iter().copied().filter(|it| it.node == hub.node);
        for (ticket, Accepted { pop, reply }) in hub.collect_pops(&self.key, local, timeouts).await
        {
            pops.insert(ticket, (pop, Some(reply)));
        }
        for (node, response) in responses {
            let Ok(Ok(response)) = timeout_at(deadline, response).await else { continue };
            for (stamp, encoded) in response.counts.into_iter().zip(response.names) {
                let pop = Batch::decode(encoded).ok().filter(|pop| pop.len() == 1);
                pops.extend(pop.map(|pop| (Ticket { stamp, node }, (pop, None))));
            }
        }
    }
}

/// A client that has left, or that misses its reply, settles its pop itself.
pub(crate) fn send_replies(hub: &Hub, round: u64, pops: Pops, replies: Vec<Reply>) {
    let mut pieces = BTreeMap::<NodeId, (usize, Vec<_>)>::new();
    for ((ticket, (_, client)), reply) in pops.into_iter().zip(replies) {
        if let Some(client) = client {
            let _left = client.send(reply);
            continue;
        }
        let ((bytes, piece), encoded) = (pieces.entry(ticket.node).or_default(), reply.encoded());
        *bytes += encoded.len();
        piece.push((ticket.stamp, encoded));
        if *bytes >= PIECE_BYTES_AIM {
            *bytes = 0;
            drop(hub.send(ticket.node, &Request::Popped(round, core::mem::take(piece))));
        }
    }
    for (node, (_, piece)) in pieces.into_iter().filter(|(_, (_, piece))| !piece.is_empty()) {
        drop(hub.send(node, &Request::Popped(round, piece)));
    }
}
