//! In-process access for a program that embeds a region.

use core::time::Duration;

use actors::{ActorRef, AskError, Reply};
use bytes::Bytes;
use geo_core::{AccountError, CONTACT_WAIT, Session};
use geo_redis::{KeyCount, Keyspace};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use crate::actors::{
    Answer, Batch, Event, Health, Mode, Operation, QueryMessage, Refusal, Transaction, WISH_AGAIN,
};

/// The first character of names that clients cannot write. They belong to embedded services.
pub const RESERVED: char = geo_redis::RESERVED;

/// How long a payment waits for coins of other regions, and the interval of its retries.
const COINS_TIMEOUT: Duration = Duration::from_secs(3);
const COINS_PAUSE: Duration = Duration::from_millis(100);

/// A cloneable handle to the region's first actor, which owns its accounts.
#[derive(Clone, Debug)]
pub struct Local {
    first_actor: ActorRef<QueryMessage>,
    /// When the region started.
    started: Instant,
}

impl Local {
    pub(crate) const fn new(first_actor: ActorRef<QueryMessage>, started: Instant) -> Self {
        Self { first_actor, started }
    }

    /// Runs some operations, all or none. Writes are durable when this returns.
    ///
    /// # Errors
    ///
    /// Returns the reason for refusing the batch.
    pub async fn run(&self, operations: Vec<Operation>) -> Result<Vec<Answer>, Refusal> {
        let (answers, _) =
            ask(&self.first_actor, Session::default(), operations, QueryMessage::Run).await?;
        Ok(answers)
    }

    /// As [`run`](Self::run), for a payment. If the region's share is too small, it retries for up
    /// to three seconds. The argument of `make` says whether to request coins from other regions.
    ///
    /// # Errors
    ///
    /// Returns the reason for refusing the batch.
    pub async fn pay(&self, make: impl Fn(bool) -> Vec<Operation>) -> Result<Vec<Answer>, Refusal> {
        self.pay_with(make, QueryMessage::Run).await
    }

    /// As [`pay`](Self::pay), in messages made by `wrap`.
    pub(crate) async fn pay_with(
        &self,
        make: impl Fn(bool) -> Vec<Operation>,
        wrap: impl Fn(Batch) -> QueryMessage,
    ) -> Result<Vec<Answer>, Refusal> {
        let started = Instant::now();
        let mut asked: Option<Instant> = None;
        loop {
            let asks = asked.is_none_or(|at| at.elapsed() >= WISH_AGAIN);
            if asks {
                asked = Some(Instant::now());
            }
            match ask(&self.first_actor, Session::default(), make(asks), &wrap).await {
                Err(Refusal::Account(AccountError::Elsewhere(_)))
                    if started.elapsed() < COINS_TIMEOUT =>
                {
                    sleep(COINS_PAUSE).await;
                }
                // Right after startup this error is usually transient.
                Err(Refusal::Account(AccountError::Unconfirmed))
                    if self.started.elapsed() < CONTACT_WAIT + COINS_TIMEOUT =>
                {
                    sleep(COINS_PAUSE).await;
                }
                outcome => return outcome.map(|(answers, _)| answers),
            }
        }
    }

    pub(crate) const fn actor(&self) -> &ActorRef<QueryMessage> {
        &self.first_actor
    }

    /// Runs a function on the Redis keyspace, and returns its result once its writes are durable.
    pub(crate) async fn transact<T: Send + Sync + 'static>(
        &self,
        mode: Mode,
        run: impl FnOnce(&mut Keyspace<'_>) -> T + Send + Sync + 'static,
    ) -> Result<T, Refusal> {
        let ran = self.transact_with(mode, None, |result, keys| *result = Some(run(keys)));
        let (result, outcome) = ran.await.ok_or(Refusal::Unknown)?;
        outcome.and_then(|()| result.ok_or(Refusal::Unknown))
    }

    /// The number of Redis keys, and of those that have an expiry: from the last count, or from a
    /// new one, between whose steps the actor serves other clients.
    pub(crate) async fn key_counts(&self, is_exact: bool) -> Result<(usize, usize), Refusal> {
        let mut count = KeyCount::default();
        loop {
            let step = self.transact(Mode::Read, move |keys| match is_exact {
                true => (keys.count_more(&mut count), count),
                false => (Some(keys.recent_key_counts()), count),
            });
            match step.await? {
                (Some(counts), _) => return Ok(counts),
                (None, next) => count = next,
            }
        }
    }

    /// A region's condition, with the keys of all types.
    pub(crate) async fn complete(&self, mut health: Health, is_exact: bool) -> Health {
        // A region that serves no reads reports the strings that it has.
        if let Ok((keys, _)) = self.key_counts(is_exact).await {
            health.status.keys = keys as u64;
        }
        health
    }

    /// The approximate memory of the region's tombstones; 0 while its first actor starts.
    pub(crate) async fn tombstone_bytes(&self) -> u64 {
        let bytes = self.transact(Mode::Inspect, |keys| keys.view().tombstone_bytes() as u64);
        bytes.await.unwrap_or(0)
    }

    /// As [`transact`](Self::transact), with a state that comes back after a refusal too. Returns
    /// `None` if the actor has failed or stopped.
    pub(crate) async fn transact_with<S: Send + Sync + 'static>(
        &self,
        mode: Mode,
        mut state: S,
        run: impl FnOnce(&mut S, &mut Keyspace<'_>) + Send + Sync + 'static,
    ) -> Option<(S, Result<(), Refusal>)> {
        let (sender, mut returned) = oneshot::channel();
        let run = Box::new(move |keys: Option<&mut Keyspace<'_>>| {
            if let Some(keys) = keys {
                run(&mut state, keys);
            }
            // The caller may have left.
            let _left = sender.send(state).is_err();
        });
        let transact = |reply: Reply<_>| QueryMessage::Transact(Transaction { mode, run, reply });
        let outcome = self.first_actor.ask(transact).await.ok()?;
        Some((returned.try_recv().ok()?, outcome.map(drop)))
    }

    /// Subscribes to changes of the keys with a prefix. It ends if more than `room` are unread.
    ///
    /// # Errors
    ///
    /// When the region is stopping.
    pub async fn watch(
        &self,
        prefix: impl Into<Bytes>,
        room: usize,
    ) -> Result<mpsc::Receiver<Event>, Refusal> {
        let (watcher, events) = mpsc::channel(room);
        let watch = QueryMessage::Watch(prefix.into(), watcher);
        self.first_actor.send(watch).await.map_err(|_| Refusal::Gone)?;
        Ok(events)
    }
}

/// Sends a batch to an actor and waits for its answers.
pub(crate) async fn ask(
    actor: &ActorRef<QueryMessage>,
    session: Session,
    operations: Vec<Operation>,
    wrap: impl FnOnce(Batch) -> QueryMessage,
) -> Result<(Vec<Answer>, Session), Refusal> {
    let make = |reply| wrap(Batch { session, operations, reply });
    actor.ask(make).await.map_err(|error| match error {
        AskError::Ended => Refusal::Gone,
        AskError::Dropped => Refusal::Unknown,
    })?
}
