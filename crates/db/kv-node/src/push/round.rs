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
use kv_core::collections::{Call, Op};
use kv_core::{Batch, Command, Reply, ReplyError};
use push_core::Ticket;
use push_core::wire::{Request, Response};
use shard_core::Order;
use stdx::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::{Database, Freshness, Pipeline};
use crate::error::ExecuteError;
use crate::push::hub::Hub;
use crate::push::invitation::{Accepted, Invitation, NOT_RUN, UNKNOWN};

/// The most successors that one round invites.
pub(super) const INVITED_MAX: usize = 1_024;

/// A round takes about this many bytes of elements at most, since every replica saves its replies.
const ROUND_BYTES_AIM: u64 = 16 << 20;

/// A round of up to this many successors does not measure its elements.
const UNMEASURED_MAX: usize = 8;

/// The replies for one node are sent in pieces of about this size.
const PIECE_BYTES_AIM: usize = 1 << 20;

/// How long the steps of a round may take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timeouts {
    /// For a client's answer to its invitation.
    answer: Duration,
    /// For the reply to an accepted pop.
    reply: Duration,
}

impl Timeouts {
    pub(super) fn of(leader_wait: Duration) -> Self {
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
    pub(super) key: Bytes,
    /// The elements that the key has.
    pub(super) available: u64,
    pub(super) head: Ticket,
    pub(super) successors: Vec<Ticket>,
}

/// The pops of a round in the order of the queue, each with the way back if its client is here.
type Pops = BTreeMap<Ticket, (Batch, Option<oneshot::Sender<Reply>>)>;

impl Round {
    /// Runs the head's pop and those of its successors. The reply is as for
    /// [`Invitation::accept`]. The others are served even if the caller stops waiting.
    pub async fn lead(self, database: &Database, pop: Batch) -> Reply {
        let (reply, replied) = oneshot::channel();
        let (pops, own) = (Pops::from([(self.head, (pop, Some(reply)))]), database.clone());
        database.home.transport.spawn(async move { self.run(&own, pops).await });
        replied.await.unwrap_or(UNKNOWN)
    }

    async fn run(mut self, database: &Database, mut pops: Pops) {
        let (node, id) = (database.home.node(), stdx::random_id());
        let (began, timeouts) = (Instant::now(), Timeouts::of(node.config.leader_wait));
        if self.successors.len() > UNMEASURED_MAX {
            let measured = timeout(timeouts.answer, self.affordable(database)).await;
            self.successors.truncate(measured.ok().flatten().unwrap_or(UNMEASURED_MAX));
        }
        self.invite(&node.push, id, timeouts, &mut pops).await;
        // A client of this node that has left since gets no element.
        pops.retain(|_, (_, client)| client.as_ref().is_none_or(|it| !it.is_closed()));
        // After a pause of this process, the clients may be hanging up.
        let is_fresh = began.elapsed() < timeouts.answer * 4;
        let mut replies = match is_fresh {
            true => propose(database, &pops).await,
            false => vec![NOT_RUN; pops.len()],
        };
        for (ticket, reply) in pops.keys().zip(&mut replies) {
            // An error may be due to the batch, so a client sees only that of a pop of its own.
            let is_own = *ticket == self.head && *reply != Reply::Error(ReplyError::AcrossGroups);
            if matches!(reply, Reply::Error(_)) && *reply != UNKNOWN && !is_own {
                *reply = NOT_RUN;
            }
        }
        send_replies(&node.push, id, pops, replies);
    }

    /// How many elements of the key fit [`ROUND_BYTES_AIM`].
    async fn affordable(&self, database: &Database) -> Option<usize> {
        let (mut read, arguments) = (Batch::new(), [&b"usage"[..], &self.key]);
        let op = const { Op::named("memory|usage") };
        read.push(&Command::Call(Call::new(op, arguments, 0)));
        let (replies, _) = database.reads(Freshness::Linearizable).query(read).await.ok()?;
        let [Reply::Integer(bytes)] = replies[..] else { return None };
        let element_bytes = bytes.unsigned_abs().div_ceil(self.available).max(1);
        usize::try_from(ROUND_BYTES_AIM / element_bytes).ok()
    }

    /// Adds the pops of the successors that accept in time.
    async fn invite(&self, hub: &Hub, round: u64, timeouts: Timeouts, pops: &mut Pops) {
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

/// Runs the pops as one batch, and returns a reply for each.
async fn propose(database: &Database, pops: &Pops) -> Vec<Reply> {
    let mut batch = Batch::new();
    pops.values().for_each(|(pop, _)| batch.append(pop));
    if batch.is_empty() {
        return Vec::new();
    }
    match Pipeline(database).execute(batch, Order::PerKey).await {
        Ok(replies) => replies,
        Err(ExecuteError::Unknown) => vec![UNKNOWN; pops.len()],
        Err(ExecuteError::DiskFull) => vec![Reply::Error(ReplyError::DiskFull); pops.len()],
        Err(_) => vec![NOT_RUN; pops.len()],
    }
}

/// A client that has left, or that misses its reply, settles its pop itself.
fn send_replies(hub: &Hub, round: u64, pops: Pops, replies: Vec<Reply>) {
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
