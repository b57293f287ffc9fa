//! Cross-shard commands: atomic and isolated, by two-phase commit.
//!
//! The coordinator prepares all groups concurrently ([`locks`]), and then commits in all of them
//! concurrently ([`attempt`]): two rounds, whatever the number of groups. Each commit also writes a
//! decision record. A group that has held locks for too long asks for those records itself
//! ([`end_part`]), so the coordinator may fail at any point.
//!
//! An idempotent request saves its reply in the slot of its first key, as it does when its keys are
//! in one group. That reply is checked and written while the key is locked, so the request runs
//! once however its keys move between attempts.
//!
//! Locks have no queue, so a transaction could lose every race for them. One that keeps finding its
//! keys locked, or meets reserved keys, releases its locks and queues for reservations of its own:
//! see [`reservations`].
//!
//! Read-only commands skip all of this: see [`snapshot`].

mod attempt;
mod locks;
mod reservations;
mod rewrite;
mod shares;
mod snapshot;

use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::collections::is_reserved;
use kv_core::limits::BATCH_COMMANDS_MAX;
use kv_core::shards::{Decision, HeldPart, Part, PartStep};
use kv_core::staging::StagingLimits;
use kv_core::{
    Batch, Command, Compare, Fence, Fenced, Put, Reply, ReplyError, RequestName, Seen, Transaction,
    TransactionReply, hash_slot,
};
use stdx::GroupId;

use self::attempt::{Attempt, Restart};
use self::locks::{Abort, Policy};
use self::reservations::Reserved;
pub use self::reservations::{postpone_keys, release_keys, reserve_keys};
use self::rewrite::{Rewrite, expiry_of, holds_collection, needs_rewrite};
pub use self::shares::merge;
use crate::configuration::HOME;
use crate::join::join_all;
use crate::known::Known;

/// Nothing ran, and another attempt may succeed.
pub(crate) const RETRY: Reply = Reply::Error(ReplyError::Held);

/// The command cannot be split by group, or some node does not support that yet. Nothing ran.
const UNSUPPORTED: Reply = Reply::Error(ReplyError::AcrossGroups);

/// The command names a key of a page. Nothing ran.
const RESERVED_KEY: Reply = Reply::Error(ReplyError::WrongType);

/// A prepared part that has held its locks this long is resolved by its group.
pub const HELD_MAX: Duration = Duration::from_secs(2);

/// The same for a staged part, since its last step. It outlasts an election, and backpressure.
pub const STAGED_IDLE_MAX: Duration = Duration::from_secs(10);

/// The longest time for which a refused transaction reserves its keys.
const RESERVATION: Duration = Duration::from_secs(1);

/// How long a group saves the reply of its part, for the coordinator to collect.
pub(crate) const KEPT_MS: u64 = 60_000;

/// The most backoffs for a group, or for a migrating slot, in a transaction that several clients
/// share.
const SHARED_WAITS_MAX: usize = RESERVED_WAITS_MAX;

/// The backoffs for a lock after which a transaction queues for reservations.
const UNRESERVED_WAITS_MAX: usize = 4;

/// The most backoffs for a lock while its keys are reserved. Only earlier holders are left then, so
/// a lock that outlasts these is stuck, and the reservations must not delay other writes for it.
const RESERVED_WAITS_MAX: usize = 8;

/// The environment of a two-phase commit's coordinator: a node, or a simulated one.
pub trait Coordinator: Sync {
    /// A failure to get a reply from a group.
    type Error: PartialEq + Send;
    /// The backoff state and deadline of a retry loop.
    type Patience: Send;

    /// The error that leaves the outcome unknown.
    const UNKNOWN: Self::Error;

    /// The group to ask for a slot, after `attempt` failed attempts.
    fn holder(&self, slot: u16, attempt: usize) -> GroupId;

    /// Runs commands in a group, in one log entry.
    fn ask(
        &self,
        group: GroupId,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Calls [`ask_slot`] without waiting for it.
    fn tell(&self, slot: u16, commands: Batch);

    /// The same for one command that no client waits for, so that many can share an entry.
    fn tell_later(&self, slot: u16, command: Batch) {
        self.tell(slot, command);
    }

    /// Starts a retry loop.
    fn patience(&self) -> Self::Patience;

    /// Backs off. Returns false once the deadline has passed.
    fn wait(&self, backoff: &mut Self::Patience) -> impl Future<Output = bool> + Send;

    /// The same after a refusal. A staged transaction may have the keys for longer than the usual
    /// deadline.
    fn wait_for_keys(&self, backoff: &mut Self::Patience) -> impl Future<Output = bool> + Send {
        self.wait(backoff)
    }

    /// The most groups of a parallel commit. A larger transaction has one decision record.
    fn parallel_parts_max(&self) -> usize {
        kv_core::shards::PARALLEL_PARTS_MAX
    }

    /// Which changes are staged.
    fn staging_limits(&self) -> StagingLimits {
        StagingLimits::DEFAULT
    }

    /// Whether a request was refused because a disk is full.
    fn is_disk_full(_error: &Self::Error) -> bool {
        false
    }

    /// A globally unique id.
    fn unique(&self) -> [u8; 16];

    /// The cluster's wall-clock time, in milliseconds since 1970. A group's own time is that of its
    /// last entry, and stands still while it is idle.
    fn date_ms(&self) -> u64 {
        0
    }

    /// The latest configuration that this node has seen. Keyspace-wide commands need it.
    fn known(&self) -> Option<Arc<Known>> {
        None
    }
}

/// A command expressed as a transaction.
struct Request<'a> {
    name: Option<RequestName<'a>>,
    /// The fencing token to check. Only the home group knows the lock's holder.
    fence: Option<Fence<'a>>,
    transaction: Transaction<'a>,
    shape: Shape<'a>,
    /// It has the writes of several clients, so a key that stays locked must not delay it.
    is_shared: bool,
}

impl Request<'_> {
    /// Returns true if an optimistic executor built it, and builds it again after a conflict.
    fn is_optimistic(&self) -> bool {
        let mut commands = self.transaction.then.iter();
        matches!(self.shape, Shape::Optimistic(_))
            || commands.any(|it| matches!(it, Command::Optimistic(_)))
    }
}

/// How the command's reply is derived from the transaction's.
enum Shape<'a> {
    Same,
    /// Whether its compares held, as a number.
    Succeeded,
    /// The reply of its only command.
    Only,
    /// The transaction was built from an earlier read, and commits only if that is still valid.
    Foreseen(Reply),
    /// The same for one that the caller built, and must build again after a conflict.
    Optimistic(Reply),
    /// The same as `Foreseen` for a transaction with several commands.
    Rewritten(&'a Rewrite<'a>),
}

impl Shape<'_> {
    fn reply(&self, mut done: TransactionReply) -> Reply {
        match self {
            Self::Same => Reply::Transaction(Box::new(done)),
            Self::Succeeded => Reply::Integer(done.succeeded.into()),
            Self::Only => done.replies.pop().unwrap_or(Reply::Nil),
            Self::Foreseen(reply) | Self::Optimistic(reply) => reply.clone(),
            Self::Rewritten(rewrite) => rewrite.reply(done.replies),
        }
    }
}

/// Whether a command was refused because its keys are locked or have moved. It changed nothing, and
/// a retry may succeed.
#[must_use]
pub const fn is_moving(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(ReplyError::Elsewhere | ReplyError::Held))
}

/// Makes one attempt at a command that spans groups, through its keys or through its lock.
/// `attempt` counts earlier ones. The caller retries if the reply [`is_moving`].
///
/// # Errors
///
/// When a group does not answer. A decided transaction still completes eventually.
pub async fn run_across<C: Coordinator>(
    coordinator: &C,
    command: &Command<'_>,
    attempt: usize,
) -> Result<Reply, C::Error> {
    let (name, command) = match command {
        // A read can be repeated freely, so its reply need not be saved.
        Command::Once(once) => ((!once.command.is_read_only()).then_some(once.name), &once.command),
        command => (None, command),
    };
    let (fence, command) = match command {
        Command::Fenced(fenced) => (Some(fenced.fence), &fenced.command),
        command => (None, command),
    };
    if command.is_read_only() {
        return read(coordinator, command, fence, attempt).await.or_else(|it| it);
    }
    let (seen, rewrite);
    let (transaction, shape) = match command {
        Command::Transaction(it) if let Some(reply) = command.foreseen() => optimistic(it, reply),
        Command::Transaction(transaction) if transaction.commands().any(needs_rewrite) => {
            rewrite = Rewrite::of(coordinator, transaction).await;
            let Some(rewrite) = &rewrite else {
                return Ok(RETRY);
            };
            if rewrite.needs_executor {
                return Ok(UNSUPPORTED);
            }
            (rewrite.transaction(), Shape::Rewritten(rewrite))
        }
        Command::Clear | Command::Database(_) if !command.is_read() => {
            (only_if(Vec::new(), vec![command.clone()]), Shape::Foreseen(Reply::Ok))
        }
        Command::Read(_) | Command::Keys { .. } => return Ok(UNSUPPORTED),
        _ if needs_rewrite(command) && reserved_key(command).is_some() => return Ok(RESERVED_KEY),
        Command::Transaction(transaction) => ((**transaction).clone(), Shape::Same),
        Command::MultiPut { pairs, only_if_none_exists: true } => {
            (put_if_none_exists(pairs), Shape::Succeeded)
        }
        Command::Rename { source, target, only_if_absent }
            if hash_slot(source) != hash_slot(target) =>
        {
            seen = [look(coordinator, source, true).await, look(coordinator, target, false).await];
            let [Some(Reply::Seen(old)), Some(Reply::Seen(new))] = &seen else {
                return Ok(RETRY);
            };
            if holds_collection(old) {
                return Ok(UNSUPPORTED);
            }
            let (transaction, reply) = rename((source, old), (target, new), *only_if_absent);
            (transaction, Shape::Foreseen(reply))
        }
        command => (only_if(Vec::new(), vec![command.clone()]), Shape::Only),
    };
    let request = Request { name, fence, transaction, shape, is_shared: false };
    commit(coordinator, &request, attempt).await
}

/// A key of the command that is reserved for the pages of collections. It fails the whole command.
pub(crate) fn reserved_key<'a>(command: &Command<'a>) -> Option<&'a [u8]> {
    let mut found = None;
    command.for_each_key(&mut |key| found = found.or_else(|| is_reserved(key).then_some(key)));
    found
}

/// Briefly tries to run the writes of several clients as one transaction. It queues for contended
/// keys as a whole: one by one, each client would hold them for several commits.
pub(crate) async fn run_shared<C: Coordinator>(
    coordinator: &C,
    writes: Vec<Command<'_>>,
) -> Result<Reply, C::Error> {
    let request = Request {
        name: None,
        fence: None,
        transaction: only_if(Vec::new(), writes),
        shape: Shape::Same,
        is_shared: true,
    };
    let (mut backoff, mut attempt) = (coordinator.patience(), 0);
    loop {
        let reply = commit(coordinator, &request, attempt).await?;
        let may_retry = reply == Reply::Error(ReplyError::Elsewhere) && attempt < SHARED_WAITS_MAX;
        if !may_retry || !coordinator.wait(&mut backoff).await {
            return Ok(reply);
        }
        attempt += 1;
    }
}

/// The transaction of an optimistic executor, and the reply that it computed.
fn optimistic<'a>(transaction: &Transaction<'a>, reply: &[u8]) -> (Transaction<'a>, Shape<'a>) {
    let reply = Reply::decode(&mut Bytes::copy_from_slice(reply));
    let reply = reply.unwrap_or(Reply::Error(ReplyError::AnswerTooLarge));
    let transaction = only_if(transaction.compares.clone(), transaction.then.clone());
    (transaction, Shape::Optimistic(reply))
}

async fn commit<C: Coordinator>(
    coordinator: &C,
    request: &Request<'_>,
    attempt: usize,
) -> Result<Reply, C::Error> {
    let transaction = &request.transaction;
    if transaction.then.len() > BATCH_COMMANDS_MAX {
        return Ok(Reply::Error(ReplyError::TooLarge));
    }
    let is_keyed = transaction.commands().all(|it| it.first_key().is_some());
    let scope = shares::scope_of(transaction);
    let mut reserved = Reserved::of(coordinator, &reservations::held_for(transaction));
    let mut may_be_parallel = true;
    let mut policy = Policy {
        stops_at_mismatch: request.is_optimistic(),
        waits_max: request.is_shared.then_some(SHARED_WAITS_MAX),
        ..Policy::default()
    };
    // Slot locks have a queue, and an optimistic executor reserves its keys itself.
    let may_queue = is_keyed && !request.is_optimistic();
    // Each kind of restart happens once at most, before and after the keys are reserved.
    let outcome = loop {
        let Some(placement) = shares::locate(coordinator, transaction, scope.as_ref(), attempt)
        else {
            break Ok(RETRY);
        };
        let unique = coordinator.unique();
        let Some(next) = Attempt::new(coordinator, request, unique, placement, may_be_parallel)
        else {
            break Ok(UNSUPPORTED);
        };
        policy.has_priority = !reserved.is_empty();
        policy.lock_waits_max = match policy.has_priority {
            true => may_queue.then_some(RESERVED_WAITS_MAX),
            false => {
                (may_queue && (attempt == 0 || request.is_shared)).then_some(UNRESERVED_WAITS_MAX)
            }
        };
        match next.run(policy).await {
            Ok(outcome) => break outcome,
            Err(Restart::InOrder) => policy.is_ordered = true,
            Err(Restart::WithOneDecider) => may_be_parallel = false,
            Err(Restart::WithReservations) if policy.has_priority => break Ok(RETRY),
            Err(Restart::WithReservations) => {
                reserved = Reserved::of(coordinator, &reservations::needed_by(transaction));
                if reserved.is_empty() || reserved.take(coordinator, RESERVATION).await.is_err() {
                    break Ok(RETRY);
                }
                policy.is_ordered = false;
            }
        }
    };
    reserved.release(coordinator).await;
    outcome
}

/// Answers a read-only command from one snapshot.
async fn read<C: Coordinator>(
    coordinator: &C,
    command: &Command<'_>,
    fence: Option<Fence<'_>>,
    attempt: usize,
) -> Result<Reply, Abort<C>> {
    let (transaction, within, shape) = match command {
        Command::Transaction(transaction) => ((**transaction).clone(), None, Shape::Same),
        Command::Read(read) => {
            let reads = only_if(Vec::new(), read.reads.clone());
            (reads, Some(&read.slots), Shape::Same)
        }
        _ => (only_if(Vec::new(), vec![command.clone()]), None, Shape::Only),
    };
    let done = snapshot::read(coordinator, &transaction, within, attempt).await?;
    // Tokens are never reused: a lock that is held now was also held during the read.
    if let Some(fence) = fence {
        check_fence(coordinator, fence).await?;
    }
    Ok(shape.reply(done))
}

/// Asks the home group whether a lock is held with a fencing token.
pub(crate) async fn check_fence<C: Coordinator>(
    coordinator: &C,
    fence: Fence<'_>,
) -> Result<(), Abort<C>> {
    let mut batch = Batch::new();
    let command = Command::Transaction(Box::default());
    batch.push(&Command::Fenced(Box::new(Fenced { fence, command })));
    match ask_until(coordinator, |_| HOME, &batch, |it| !is_moving(it)).await {
        Some((Reply::Transaction(_), _)) => Ok(()),
        Some((refusal, _)) => Err(Ok(refusal)),
        None => Err(Ok(Reply::Error(ReplyError::NotReached))),
    }
}

/// Resolves a part that has held its locks for [`HELD_MAX`]: applies the recorded decision, or
/// records an abort.
///
/// # Errors
///
/// When a group does not answer.
pub async fn end_part<C: Coordinator>(
    coordinator: &C,
    group: GroupId,
    part: &HeldPart,
) -> Result<(), C::Error> {
    let decision = resolve(coordinator, &part.id, &part.deciders()).await;
    finish_part(coordinator, group, part, decision.ok_or(C::UNKNOWN)?).await
}

/// Releases the locks of a cross-shard read, which needs no decision record.
///
/// # Errors
///
/// When the group does not answer.
pub async fn release_part<C: Coordinator>(
    coordinator: &C,
    group: GroupId,
    part: &HeldPart,
) -> Result<(), C::Error> {
    finish_part(coordinator, group, part, Decision::Forget).await
}

async fn finish_part<C: Coordinator>(
    coordinator: &C,
    group: GroupId,
    part: &HeldPart,
    decision: Decision,
) -> Result<(), C::Error> {
    let step = PartStep::Finish { slot: part.slot, decision, keep_ms: KEPT_MS };
    let batch = batch_of(&part.id, step);
    // A staged part takes several steps.
    while let [Reply::Integer(_)] = coordinator.ask(group, batch.clone()).await?[..] {}
    Ok(())
}

/// Records an abort in each of a transaction's decision records that is still empty. Returns the
/// outcome: a commit if any record has one, an abort if all do, and `None` if that is unknown.
async fn resolve<C: Coordinator>(coordinator: &C, id: &[u8], slots: &[u16]) -> Option<Decision> {
    let asked = slots.iter().map(|&slot| async move {
        let decision = Decision::Forget;
        let batch = batch_of(id, PartStep::Decide { slot, decision });
        Decision::of_reply(&ask_slot(coordinator, slot, &batch).await?)
    });
    let records = join_all(asked.collect()).await;
    let commit = records.iter().flatten().find(|it| **it != Decision::Forget);
    let abort = (!records.contains(&None)).then_some(Decision::Forget);
    commit.copied().or(abort)
}

/// Runs idempotent commands in the group that serves a slot. Returns the reply to the last one, or
/// `None` on timeout.
pub async fn ask_slot<C: Coordinator>(
    coordinator: &C,
    slot: u16,
    commands: &Batch,
) -> Option<Reply> {
    let holder = |attempt| coordinator.holder(slot, attempt);
    let found = ask_until(coordinator, holder, commands, |it| !is_moving(it)).await;
    found.map(|(reply, _)| reply)
}

/// Retries until a reply is acceptable. Returns it with the number of failed attempts.
pub(crate) async fn ask_until<C: Coordinator>(
    coordinator: &C,
    group: impl Fn(usize) -> GroupId,
    commands: &Batch,
    is_acceptable: fn(&Reply) -> bool,
) -> Option<(Reply, usize)> {
    let (mut backoff, mut attempt) = (coordinator.patience(), 0);
    loop {
        let replies = coordinator.ask(group(attempt), commands.clone()).await;
        if let Some(reply) = replies.ok().and_then(|mut it| it.pop()).filter(is_acceptable) {
            return Some((reply, attempt));
        }
        if !coordinator.wait(&mut backoff).await {
            return None;
        }
        attempt += 1;
    }
}

async fn look<C: Coordinator>(coordinator: &C, key: &[u8], with_value: bool) -> Option<Reply> {
    ask(coordinator, &Command::Look { key, with_value }).await
}

/// Runs a read of one key.
async fn ask<C: Coordinator>(coordinator: &C, read: &Command<'_>) -> Option<Reply> {
    let mut batch = Batch::new();
    batch.push(read);
    ask_slot(coordinator, hash_slot(read.first_key()?), &batch).await
}

fn put_if_none_exists<'a>(pairs: &[(&'a [u8], &'a [u8])]) -> Transaction<'a> {
    let absent = pairs.iter().map(|(key, _)| Compare::version(key, 0));
    let write = Command::MultiPut { pairs: pairs.to_vec(), only_if_none_exists: false };
    only_if(absent.collect(), vec![write])
}

/// A rename as a transaction that commits only if the source is unchanged.
fn rename<'a>(
    (source, old): (&'a [u8], &'a Seen),
    (target, new): (&'a [u8], &Seen),
    only_if_absent: bool,
) -> (Transaction<'a>, Reply) {
    let unchanged = |key, seen: &Seen| {
        Compare::version(key, seen.record.as_ref().map_or(0, |(it, _)| it.version))
    };
    let mut compares = vec![unchanged(source, old)];
    compares.extend(only_if_absent.then(|| unchanged(target, new)));
    // A no-op is committed too: it may be the retry of a rename that took effect.
    let (then, reply) = match &old.record {
        None => (Vec::new(), Reply::Error(ReplyError::NoSuchKey)),
        Some(_) if only_if_absent && new.record.is_some() => (Vec::new(), Reply::Integer(0)),
        Some((_, value)) => {
            let put = Put { expiry: expiry_of(old), ..Put::new(target, value) };
            let then = vec![Command::Delete { keys: vec![source] }, Command::Put(put)];
            match only_if_absent {
                true => (then, Reply::Integer(1)),
                false => (then, Reply::Ok),
            }
        }
    };
    (only_if(compares, then), reply)
}

const fn only_if<'a>(compares: Vec<Compare<'a>>, then: Vec<Command<'a>>) -> Transaction<'a> {
    Transaction { compares, then, otherwise: Vec::new() }
}

pub(crate) fn batch_of(id: &[u8], step: PartStep<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Part(Box::new(Part { id, step })));
    batch
}
