//! Leads a round of pops: proposes the pops of many blocked clients as one batch.

use kv_core::collections::{Call, Op};
use kv_core::{Batch, Command, Reply, ReplyError};
use shard_core::Order;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::api::{Database, Freshness, Pipeline};
use crate::error::ExecuteError;
use crate::push::invitation::{NOT_RUN, UNKNOWN};
use crate::push::round::{Pops, Round, Timeouts, send_replies};

/// A round takes about this many bytes of elements at most, since every replica saves its replies.
const ROUND_BYTES_AIM: u64 = 16 << 20;

/// A round of up to this many successors does not measure its elements.
const UNMEASURED_MAX: usize = 8;

impl Database {
    /// Runs the head's pop and those of its successors. The reply is as for
    /// [`crate::push::Invitation::accept`]. The others are served even if the caller stops waiting.
    pub async fn lead_round(&self, round: Round, pop: Batch) -> Reply {
        let (reply, replied) = oneshot::channel();
        let (pops, own) = (Pops::from([(round.head, (pop, Some(reply)))]), self.clone());
        self.node.transport().spawn(async move { run(round, &own, pops).await });
        replied.await.unwrap_or(UNKNOWN)
    }
}

async fn run(mut round: Round, database: &Database, mut pops: Pops) {
    let (node, id) = (&database.node, stdx::random_id());
    let (began, timeouts) = (Instant::now(), Timeouts::of(node.config().leader_wait));
    if round.successors.len() > UNMEASURED_MAX {
        let measured = timeout(timeouts.answer, affordable(&round, database)).await;
        round.successors.truncate(measured.ok().flatten().unwrap_or(UNMEASURED_MAX));
    }
    round.invite(&database.bus.hub, id, timeouts, &mut pops).await;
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
        let is_own = *ticket == round.head && *reply != Reply::Error(ReplyError::AcrossGroups);
        if matches!(reply, Reply::Error(_)) && *reply != UNKNOWN && !is_own {
            *reply = NOT_RUN;
        }
    }
    send_replies(&database.bus.hub, id, pops, replies);
}

/// How many elements of the key fit [`ROUND_BYTES_AIM`].
async fn affordable(round: &Round, database: &Database) -> Option<usize> {
    let (mut read, arguments) = (Batch::new(), [&b"usage"[..], &round.key]);
    let op = const { Op::named("memory|usage") };
    read.push(&Command::Call(Call::new(op, arguments, 0)));
    let (replies, _) = database.reads(Freshness::Linearizable).query(read).await.ok()?;
    let [Reply::Integer(bytes)] = replies[..] else { return None };
    let element_bytes = bytes.unsigned_abs().div_ceil(round.available).max(1);
    usize::try_from(ROUND_BYTES_AIM / element_bytes).ok()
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
