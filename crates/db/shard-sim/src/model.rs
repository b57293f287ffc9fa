//! One client sends pipelines of all data commands, and a sequential model checks every reply.
//!
//! Commands run alone or in transactions, fenced or not, with or without idempotency tokens. The
//! client owns the whole keyspace, so it also clears, counts and lists it. Other clients only lock
//! its keys.
//!
//! After an unknown outcome the client waits until no delayed request is left, lists the keyspace,
//! retries its idempotent requests and lists again. Some order must explain all these replies, in
//! which acknowledged commands keep the order of the pipeline, those with an unknown outcome run
//! at most once, and those whose error promises "not executed" never run.

mod bugs;
mod generator;
mod sequential;

use core::time::Duration;

use kv_core::{Batch, Command, Compare, ListQuery, LockCommand, Reply, ReplyError, Transaction};
use shard_core::Order;
use stdx::Prng;

pub use self::bugs::RoutingBug;
use self::generator::{Generator, KEYS, LOCK, Request, WIDE_KEYS};
use self::sequential::{Model, Outcome};
use crate::coordinator::{Router, retry_until_reply};
use crate::{Shared, lock, rest, turn};

/// The longest pause between two transactions of a contending client.
const CONTENTION_PAUSE: Duration = Duration::from_millis(150);

/// Longer than a run.
const LOCK_TTL_MS: u64 = 3_600_000;

/// Requests with their outcomes, in the order in which they were sent.
type History<'a> = Vec<(Request<'a>, Outcome)>;

struct Client {
    world: Shared,
    bug: Option<RoutingBug>,
    /// The fencing token with which it holds [`LOCK`].
    token: u64,
}

pub(crate) async fn client(world: Shared, bug: Option<RoutingBug>) {
    lock(&world).busy += 1;
    if let Err(violation) = run(&world, bug).await {
        lock(&world).violation = Some(violation);
    }
    lock(&world).busy -= 1;
}

/// Locks the client's keys in cross-shard transactions that change nothing.
pub(crate) async fn contend(world: Shared) {
    lock(&world).busy += 1;
    while !lock(&world).is_calm {
        let keys = [(); 2].map(|()| KEYS[lock(&world).prng.index(KEYS.len())]);
        let mut batch = Batch::new();
        batch.push(&Command::Transaction(Box::new(Transaction {
            compares: keys.map(Compare::anchor).into(),
            then: vec![Command::Persist { key: b"absent" }],
            otherwise: Vec::new(),
        })));
        // Every outcome leaves the keys as they were.
        drop(Router::anywhere(&world).run(&batch).await);
        let pause = lock(&world).prng.duration(Duration::ZERO..CONTENTION_PAUSE);
        rest(&world, pause).await;
    }
    lock(&world).busy -= 1;
}

async fn run(world: &Shared, bug: Option<RoutingBug>) -> Result<(), String> {
    let mut acquire = Batch::new();
    acquire.push(&Command::Lock(LockCommand::Acquire {
        name: LOCK,
        owner: b"client",
        ttl_ms: LOCK_TTL_MS,
        wait_ms: 0,
    }));
    let token = match retry_until_reply(world, &acquire).await {
        Reply::Version(token) => token,
        reply => return Err(format!("acquiring a free lock returned {reply:?}")),
    };
    let world = Shared::clone(world);
    let client = Client { world, bug, token };
    let wide_keys: Vec<_> = (0..WIDE_KEYS).map(|nth| format!("k{nth}")).collect();
    let prng = Prng::from_seed(lock(&client.world).prng.next_u64());
    let (mut generator, mut model) = (Generator::new(prng, &wide_keys), Model::default());
    loop {
        let (requests, order) = generator.pipeline();
        let outcomes = client.send(&requests, order).await;
        let mut history: History<'_> = requests.into_iter().zip(outcomes).collect();
        let is_last = lock(&client.world).is_calm;
        let is_unknown = history.iter().any(|(_, it)| *it == Outcome::Unknown);
        if is_last || is_unknown {
            client.resolve(&mut history).await;
            // An unknown `Clear` may have deleted their saved replies without another trace.
            generator.forget_tokens();
        }
        let explained = model.explain(&history);
        model =
            explained.ok_or_else(|| format!("no order explains {history:?} after {model:?}"))?;
        let replied = history.iter().filter(|(_, it)| matches!(it, Outcome::Reply(_)));
        lock(&client.world).summary.writes += replied.count() as u64;
        if is_last {
            return Ok(());
        }
    }
}

impl Client {
    async fn send(&self, requests: &[Request<'_>], order: Order) -> Vec<Outcome> {
        turn().await;
        let mut batch = Batch::new();
        for request in requests {
            request.encode(self.token, self.bug, &mut batch);
        }
        let router = Router::anywhere(&self.world);
        let replies = bugs::route(&router, &batch, order, self.bug).await;
        let unknown = || vec![Reply::Error(ReplyError::Undecided); requests.len()];
        let replies = replies.unwrap_or_else(|_| unknown());
        let outcomes = requests.iter().zip(replies).map(|(request, reply)| match reply {
            Reply::Error(ReplyError::Undecided) if !request.command.is_read_only() => {
                Outcome::Unknown
            }
            Reply::Error(
                ReplyError::Undecided
                | ReplyError::NotReached
                | ReplyError::Held
                | ReplyError::Elsewhere,
            ) => Outcome::NotExecuted,
            reply => Outcome::Reply(reply),
        });
        outcomes.collect()
    }

    /// Extends a history with replies that reveal the effects of its unknown outcomes.
    async fn resolve(&self, history: &mut History<'_>) {
        let list = Request::plain(Command::List(ListQuery::new(b"", None, 1_000)));
        let unknown = history.iter().filter(|(_, it)| *it == Outcome::Unknown);
        let retries = unknown.filter_map(|(request, _)| request.retry());
        let mut requests: Vec<_> = retries.collect();
        if !requests.is_empty() {
            requests.insert(0, list.clone());
        }
        requests.push(list);
        for request in requests {
            lock(&self.world).deliver_delayed();
            let outcome = loop {
                let mut outcomes = self.send(core::slice::from_ref(&request), Order::PerKey).await;
                // The attempts share a token, so together they run once.
                if let Some(outcome @ Outcome::Reply(_)) = outcomes.pop() {
                    break outcome;
                }
            };
            history.push((request, outcome));
        }
    }
}
