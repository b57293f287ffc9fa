//! Acquiring, renewing and releasing locks.
//!
//! The queue of a lock is replicated state (`kv_core::lock`), so a client may wait at any node. A
//! place in the queue expires unless the node renews it, which it does while the client waits. A
//! client that hangs up loses its place at once. The entry that grants the lock wakes the client
//! through its push queue.

use core::time::Duration;
use std::sync::Arc;

use kv_core::types::locks;
use kv_core::{
    Batch, Claimant, Command, Fence, Fenced, HeldLock, LockCommand, Passed, Reply, ReplyError, Turn,
};
use thiserror::Error;
use tokio::runtime::Handle as Runtime;
use tokio::time::{sleep, timeout};

use crate::api::database::Database;
use crate::clock;
use crate::error::{ExecuteError, ReadError};
use crate::replica::push::{Push, PushLimits, PushQueue};

/// The time to live of a place in a lock's queue, and the interval at which the node renews it.
const PLACE_KEPT: Duration = Duration::from_secs(10);
const PLACE_RENEWED: Duration = Duration::from_secs(4);

/// The pause before a command on a lock whose outcome is unknown is sent again.
const REPEAT_PAUSE: Duration = Duration::from_millis(50);

/// Why a lock operation failed.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum LockError {
    /// The request is invalid.
    #[error("{what}")]
    Invalid {
        /// The reason.
        what: Box<str>,
    },
    /// The state machine refused: the fencing token is stale, or too many locks are held.
    #[error(transparent)]
    Refused(#[from] ReplyError),
    /// The command was not executed, or its outcome is unknown.
    #[error(transparent)]
    Execute(#[from] ExecuteError),
}

impl Database {
    /// Acquires a lock, waiting at most `wait`. Returns its fencing token, or `None` on timeout.
    /// The same owner may retry at any node, and keeps the lock. It keeps its place in the queue
    /// until one of its calls times out.
    ///
    /// # Errors
    ///
    /// After [`ExecuteError::Unknown`] the owner may hold the lock: ask again, or release it.
    pub async fn acquire_lock(
        &self,
        name: &[u8],
        owner: &[u8],
        ttl: Duration,
        wait: Duration,
    ) -> Result<Option<u64>, LockError> {
        let pushes = PushQueue::new(PushLimits::CALL);
        let place = LockPlace::new(self, name, owner);
        let acquired = LockCalls(self).acquire((name, owner), ttl, wait, pushes).await;
        place.keep();
        acquired
    }

    /// Restarts a lock's time to live.
    ///
    /// # Errors
    ///
    /// [`ReplyError::Fenced`] if the fencing token is stale.
    pub async fn renew_lock(&self, fence: Fence<'_>, ttl: Duration) -> Result<(), LockError> {
        check_name(fence.name)?;
        let ttl_ms = check_ttl(ttl)?;
        let renew = LockCommand::Renew { fence, ttl_ms };
        LockCalls(self).run(renew).await.map(drop)
    }

    /// Releases a lock or leaves its queue. Returns whether the lock was held.
    ///
    /// # Errors
    ///
    /// When the release failed or its outcome is unknown. The lock still expires.
    pub async fn release_lock(&self, name: &[u8], who: Claimant<'_>) -> Result<bool, LockError> {
        check_name(name)?;
        if let Claimant::Owner(owner) = who {
            check_owner(owner)?;
        }
        let release = LockCommand::Release { name, who };
        Ok(LockCalls(self).run(release).await? == Reply::Integer(1))
    }

    /// The holder of a lock, and its remaining time to live.
    ///
    /// # Errors
    ///
    /// When it can't be read now.
    pub async fn look_at_lock(
        &self,
        name: &[u8],
    ) -> Result<Option<(HeldLock, Duration)>, ReadError> {
        self.read_barrier().await?;
        let name = name.to_vec();
        let found = self.node.home.replica.read(move |view| view.lock(&name)).await;
        Ok(found.map(|lock| {
            let left_ms = lock.ends_ms.saturating_sub(self.node.home.replica.time.now_ms());
            (lock, Duration::from_millis(left_ms))
        }))
    }
}

/// A client's place in the queue of a lock. If this is dropped, because the client has hung up or
/// its call was cancelled, the owner leaves the queue.
#[derive(Debug)]
#[must_use]
pub struct LockPlace<'a> {
    database: &'a Database,
    claim: Option<(&'a [u8], &'a [u8])>,
}

impl<'a> LockPlace<'a> {
    /// The place that an owner is about to take.
    pub const fn new(database: &'a Database, name: &'a [u8], owner: &'a [u8]) -> Self {
        Self { database, claim: Some((name, owner)) }
    }

    /// Leaves the queue as it is: the wait has ended, or the client is sent to another node.
    pub fn keep(mut self) {
        self.claim = None;
    }
}

impl Drop for LockPlace<'_> {
    fn drop(&mut self) {
        let (Some((name, owner)), Ok(runtime)) = (self.claim, Runtime::try_current()) else {
            return;
        };
        let (database, name, owner) = (self.database.clone(), name.to_vec(), owner.to_vec());
        runtime.spawn(async move {
            if let Err(error) = LockCalls(&database).leave_queue(&name, &owner).await {
                tracing::warn!("a client that has left keeps its place in a lock's queue: {error}");
            }
        });
    }
}

/// Sends lock commands, retries them, and waits for grants.
#[derive(Clone, Copy)]
pub(crate) struct LockCalls<'a>(pub(crate) &'a Database);

impl LockCalls<'_> {
    /// As [`Database::acquire_lock`], woken through the client's own push queue.
    pub(crate) async fn acquire(
        self,
        (name, owner): (&[u8], &[u8]),
        ttl: Duration,
        wait: Duration,
        pushes: Arc<PushQueue>,
    ) -> Result<Option<u64>, LockError> {
        check_name(name)?;
        check_owner(owner)?;
        let ttl_ms = check_ttl(ttl)?;
        let until = clock::now().after(wait);
        let grant = Passed { name: name.into(), owner: owner.into() };
        // Left over from an earlier wait of the same connection.
        drop(pushes.take());
        let registration = self.0.node.home.replica.waiters.on_grant(grant, pushes);
        let mut is_repeat = false;
        loop {
            // If this node was paused, the owner may hold the lock through a retry and have
            // extended it. Acquiring it again would restart the shorter time to live.
            if core::mem::replace(&mut is_repeat, true)
                && self.0.read_barrier().await.is_ok()
                && let Turn::Holds(token) = self.turn(name, owner).await
            {
                return Ok(Some(token));
            }
            // The last attempt does not wait, and so leaves the queue. A release would also free a
            // lock that the owner has acquired meanwhile, with a retry at another node.
            let left = until.since(clock::now());
            let acquire =
                LockCommand::Acquire { name, owner, ttl_ms, wait_ms: millis(left.min(PLACE_KEPT)) };
            match self.run(acquire).await {
                Ok(Reply::Version(token)) => return Ok(Some(token)),
                Ok(Reply::Nil) => return Ok(None),
                Ok(_) => {}
                // A waiting client also waits for a leader.
                Err(LockError::Execute(
                    ExecuteError::NoLeader { .. }
                    | ExecuteError::Overloaded
                    | ExecuteError::Unknown,
                )) if !left.is_zero() => {
                    sleep(REPEAT_PAUSE).await;
                    continue;
                }
                Err(error) => return Err(error),
            }
            let granted = self.granted(&registration.queue, name, owner);
            if let Ok(Some(token)) = timeout(left.min(PLACE_RENEWED), granted).await {
                return Ok(Some(token));
            }
        }
    }

    /// Waits for a push. Returns the token, or `None` if the owner has to ask the leader again.
    async fn granted(self, pushes: &PushQueue, name: &[u8], owner: &[u8]) -> Option<u64> {
        let taken = loop {
            match pushes.take().ok()? {
                taken if taken.is_empty() => pushes.ready().await,
                taken => break taken,
            }
        };
        // After a reset this replica may still lag behind the owner's last request.
        taken.iter().find(|it| matches!(it, Push::LockGranted(_)))?;
        match self.turn(name, owner).await {
            Turn::Holds(token) => Some(token),
            Turn::Waits(_) | Turn::Out => None,
        }
    }

    /// An owner's position in the queue of a lock, as this node has applied it.
    async fn turn(self, name: &[u8], owner: &[u8]) -> Turn {
        let (name, owner) = (name.to_vec(), owner.to_vec());
        self.0.node.home.replica.read(move |view| view.turn(&name, &owner)).await
    }

    /// Takes an owner out of the queue. A lock that it holds stays: it may have acquired that with
    /// a retry at another node. So the release is fenced by the token of the other holder.
    async fn leave_queue(self, name: &[u8], owner: &[u8]) -> Result<(), LockError> {
        while let Ok(Some((held, _))) = self.0.look_at_lock(name).await
            && *held.owner != *owner
        {
            let command = Command::Lock(LockCommand::Release { name, who: Claimant::Owner(owner) });
            let fenced = Fenced { fence: Fence { name, token: held.token }, command };
            match self.execute(&Command::Fenced(Box::new(fenced))).await {
                Err(LockError::Refused(ReplyError::Fenced { .. })) => {}
                ended => return ended.map(drop),
            }
        }
        Ok(())
    }

    async fn run(self, command: LockCommand<'_>) -> Result<Reply, LockError> {
        self.execute(&Command::Lock(command)).await
    }

    /// Runs a lock command. All are idempotent, so an unknown outcome is retried.
    async fn execute(self, command: &Command<'_>) -> Result<Reply, LockError> {
        let until = clock::now().after(self.0.node.config().execute_timeout);
        let mut batch = Batch::new();
        batch.push(command);
        loop {
            match self.0.execute(batch.clone()).await {
                Ok(replies) => {
                    return match replies.into_iter().next() {
                        Some(Reply::Error(error)) => Err(error.into()),
                        reply => Ok(reply.expect("the node answers each command")),
                    };
                }
                Err(ExecuteError::Unknown) if clock::now() < until => sleep(REPEAT_PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Validates the name of a lock.
///
/// # Errors
///
/// When the name is empty or too long.
pub fn check_name(name: &[u8]) -> Result<(), LockError> {
    locks::check_name(name).map_err(invalid)
}

fn check_owner(owner: &[u8]) -> Result<(), LockError> {
    locks::check_owner(owner).map_err(invalid)
}

fn invalid(what: String) -> LockError {
    LockError::Invalid { what: what.into() }
}

/// Validates a time to live, and returns it in milliseconds.
///
/// # Errors
///
/// When it is under 100 ms or over 24 hours.
pub fn check_ttl(ttl: Duration) -> Result<u64, LockError> {
    let ttl_ms = millis(ttl);
    locks::check_ttl(ttl_ms).map_err(invalid)?;
    Ok(ttl_ms)
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
