//! Commands on keys of several groups: all of it, at one moment for every reader, or nothing.
//!
//! Two phases. First every group holds the keys of its part, one after another in the order of their numbers, so that no
//! two commands wait for each other. Then one slot, that of the first key, remembers what becomes of it; and what it
//! remembers is done. Whoever finds keys that are held for long asks that slot, too ([`end_part`]), so it doesn't matter who
//! fails when.
//!
//! A request with a name has its answer in the same slot, as it has when its keys are in one group. The step that decides for an
//! attempt also looks for that answer and writes it. So the request runs once, however its keys have moved between two attempts.

mod attempt;
mod shares;

use core::time::Duration;

use kv_core::shards::{Decision, HeldPart, Part, PartStep};
use kv_core::{
    Batch, Command, Compare, Deadline, Expiry, Fence, Put, Reply, ReplyError, RequestName, Seen,
    Transaction, TransactionReply, hash_slot,
};
use stdx::GroupId;

use self::attempt::Attempt;

/// Keys that are held for so long are let go of, one way or the other.
pub const HELD_MAX: Duration = Duration::from_secs(2);

/// For how long a group keeps the reply to its part: until whoever asked has put the whole together.
const KEPT_MS: u64 = 60_000;

/// What whoever runs a command in several groups can do: a node, or a simulated one.
pub trait Coordinator: Sync {
    /// Why a group didn't answer.
    type Error: PartialEq + Send;
    /// How long something is tried again.
    type Patience: Send;

    /// The error after which something may have happened.
    const UNKNOWN: Self::Error;

    /// Where to look for a slot, after so many attempts in vain.
    fn holder(&self, slot: u16, attempt: usize) -> GroupId;

    /// Has a group run commands in one entry.
    fn ask(
        &self,
        group: GroupId,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Calls [`ask_slot`] without waiting for it.
    fn tell(&self, slot: u16, commands: Batch);

    /// Begins to try something.
    fn patience(&self) -> Self::Patience;

    /// Waits a little; false if the patience is used up.
    fn wait(&self, patience: &mut Self::Patience) -> impl Future<Output = bool> + Send;

    /// Bytes that nobody else ever has.
    fn unique(&self) -> [u8; 16];
}

/// A command as a transaction.
struct Request<'a> {
    name: Option<RequestName<'a>>,
    /// The lock that must be held for it. Only the home group knows who holds it.
    fence: Option<Fence<'a>>,
    transaction: Transaction<'a>,
    shape: Shape,
}

/// How the command's reply follows from the transaction's.
enum Shape {
    Same,
    /// Whether its compares held, as a number.
    Succeeded,
    /// That of its only command.
    Only,
    /// The transaction was made from what was read before, and runs only if that is still so.
    Foreseen(Reply),
}

impl Shape {
    fn reply(&self, mut done: TransactionReply) -> Reply {
        match self {
            Self::Same => Reply::Transaction(Box::new(done)),
            Self::Succeeded => Reply::Integer(done.succeeded.into()),
            Self::Only => done.replies.pop().unwrap_or(Reply::Nil),
            Self::Foreseen(reply) => reply.clone(),
        }
    }
}

/// Whether the same command may succeed in a moment. It changed nothing.
#[must_use]
pub const fn is_moving(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Error(ReplyError::Elsewhere | ReplyError::Held)
    )
}

/// Makes an attempt at a command whose keys are in several groups, or where its lock isn't, after so many in vain. Another one
/// is due if the reply [`is_moving`].
///
/// # Errors
///
/// When a group doesn't answer. What was decided is done all the same, sooner or later.
pub async fn run_across<C: Coordinator>(
    coordinator: &C,
    command: &Command<'_>,
    attempt: usize,
) -> Result<Reply, C::Error> {
    let (name, command) = match command {
        // What only looks may be done as often as one likes.
        Command::Once(once) => (
            (!once.command.is_read()).then_some(once.name),
            &once.command,
        ),
        command => (None, command),
    };
    let (fence, command) = match command {
        Command::Fenced(fenced) => (Some(fenced.fence), &fenced.command),
        command => (None, command),
    };
    let seen;
    let (transaction, shape) = match command {
        Command::Transaction(transaction) => ((**transaction).clone(), Shape::Same),
        Command::MultiPut {
            pairs,
            only_if_none_exists: true,
        } => {
            let absent = pairs.iter().map(|(key, _)| Compare::version(key, 0));
            let puts = pairs
                .iter()
                .map(|(key, value)| Command::Put(Put::new(key, value)));
            (only_if(absent.collect(), puts.collect()), Shape::Succeeded)
        }
        Command::Rename {
            source,
            target,
            only_if_absent,
        } => {
            seen = [
                look(coordinator, source, true).await,
                look(coordinator, target, false).await,
            ];
            let [Some(Reply::Seen(old)), Some(Reply::Seen(new))] = &seen else {
                return Ok(Reply::Error(ReplyError::Held));
            };
            let (transaction, reply) = rename((source, old), (target, new), *only_if_absent);
            (transaction, Shape::Foreseen(reply))
        }
        command => (only_if(Vec::new(), vec![command.clone()]), Shape::Only),
    };
    let request = Request {
        name,
        fence,
        transaction,
        shape,
    };
    let layout = shares::lay_out(&request.transaction, |slot| {
        coordinator.holder(slot, attempt)
    });
    match Attempt::new(coordinator, &request, coordinator.unique(), layout) {
        Some(attempt) => attempt.run().await,
        None => Ok(Reply::Error(ReplyError::AcrossGroups)),
    }
}

/// Ends a part whose keys a group has held for [`HELD_MAX`]: does what was decided, or decides that nothing happens.
///
/// # Errors
///
/// When a group doesn't answer.
pub async fn end_part<C: Coordinator>(
    coordinator: &C,
    group: GroupId,
    part: &HeldPart,
) -> Result<(), C::Error> {
    let step = PartStep::Decide {
        slot: part.decider,
        decision: Decision::Forget,
    };
    let decided = ask_slot(coordinator, part.decider, &batch_of(&part.id, step)).await;
    let decision = decided.as_ref().and_then(decision_of).ok_or(C::UNKNOWN)?;
    let step = PartStep::Finish {
        slot: part.slot,
        decision,
        keep_ms: KEPT_MS,
    };
    coordinator.ask(group, batch_of(&part.id, step)).await?;
    Ok(())
}

/// Has whichever group serves a slot run commands that may be repeated. The reply to the last one, if there is any in time.
pub async fn ask_slot<C: Coordinator>(
    coordinator: &C,
    slot: u16,
    commands: &Batch,
) -> Option<Reply> {
    let holder = |attempt| coordinator.holder(slot, attempt);
    let found = ask_until(coordinator, holder, commands, |it| !is_moving(it)).await;
    found.map(|(reply, _)| reply)
}

/// Asks until there is a reply that will do, and tells how often that was in vain.
async fn ask_until<C: Coordinator>(
    coordinator: &C,
    group: impl Fn(usize) -> GroupId,
    commands: &Batch,
    will_do: fn(&Reply) -> bool,
) -> Option<(Reply, usize)> {
    let (mut patience, mut attempt) = (coordinator.patience(), 0);
    loop {
        let replies = coordinator.ask(group(attempt), commands.clone()).await;
        if let Some(reply) = replies.ok().and_then(|mut it| it.pop()).filter(will_do) {
            return Some((reply, attempt));
        }
        if !coordinator.wait(&mut patience).await {
            return None;
        }
        attempt += 1;
    }
}

async fn look<C: Coordinator>(coordinator: &C, key: &[u8], with_value: bool) -> Option<Reply> {
    let mut batch = Batch::new();
    batch.push(&Command::Look { key, with_value });
    ask_slot(coordinator, hash_slot(key), &batch).await
}

/// Writes under the new name what the old one had, if it still has it then.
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
    // Also what changes nothing takes the whole way: it may be the repetition of what did.
    let (then, reply) = match &old.record {
        None => (Vec::new(), Reply::Error(ReplyError::NoSuchKey)),
        Some(_) if only_if_absent && new.record.is_some() => (Vec::new(), Reply::Integer(0)),
        Some((meta, value)) => {
            let left_ms = meta.expires_ms.saturating_sub(old.time.now_ms()).max(1);
            let expiry = match meta.expires_ms {
                0 => Expiry::Clear,
                _ => Expiry::Set(Deadline::After(i64::try_from(left_ms).unwrap_or(i64::MAX))),
            };
            let put = Put {
                expiry,
                ..Put::new(target, value)
            };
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
    Transaction {
        compares,
        then,
        otherwise: Vec::new(),
    }
}

fn batch_of(id: &[u8], step: PartStep<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Part(Box::new(Part { id, step })));
    batch
}

fn decision_of(reply: &Reply) -> Option<Decision> {
    let Reply::Integer(number) = reply else {
        return None;
    };
    Decision::from_u8(u8::try_from(*number).ok()?)
}
