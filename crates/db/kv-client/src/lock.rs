//! A lock that this process holds: acquired from a cluster or an embedded node, and renewed in the
//! background.
//!
//! A holder can lose its lock: the process may be paused, or partitioned from the cluster, for
//! longer than the lock's TTL. [`Lock::lost`] reports that soon, but never reliably in time. So
//! protected writes carry the lock's fencing token, and the store refuses them once the lock is
//! lost: [`crate::client::Client::fenced`], `kv::store::Store::fenced`.

use core::fmt::Debug;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::Claimant;
use listen::Boxed;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};

use crate::client::Failed;
use crate::client::session::unique_id;

/// Divisors of the TTL: the interval between renewals, and the delay before a failed one is
/// retried.
const RENEWED_AFTER: u32 = 3;
const REPEATED_AFTER: u32 = 20;

/// The options for acquiring a lock.
#[derive(Clone, Debug)]
pub struct LockOptions {
    /// The time for which the lock outlives its holder: 100 ms to a day.
    pub ttl: Duration,
    /// The longest wait for the lock; zero does not wait.
    pub wait: Duration,
    /// The owner's id: up to 256 bytes, shown when the lock is inspected. It must be unique,
    /// because acquiring is reentrant for the same owner, and a cancelled or failed acquisition
    /// releases its owner's lock in the background. `None`: a random id for each acquisition.
    pub owner: Option<Bytes>,
}

impl Default for LockOptions {
    /// A TTL of 10 s and a wait of 30 s.
    fn default() -> Self {
        Self { ttl: Duration::from_secs(10), wait: Duration::from_secs(30), owner: None }
    }
}

/// The result of a call to a [`LockService`].
pub type Call<'a, T> = Boxed<'a, Result<T, Failed>>;

/// Grants locks: a remote cluster, or a node in this process.
pub trait LockService: Debug + Send + Sync {
    /// Acquires a lock and returns its fencing token; `None` if it was not free in time.
    fn acquire<'a>(
        &'a self,
        name: &'a Bytes,
        owner: &'a Bytes,
        options: &'a LockOptions,
    ) -> Call<'a, Option<u64>>;

    /// Extends a lock that is held with this token.
    fn renew<'a>(&'a self, name: &'a Bytes, token: u64, ttl: Duration) -> Call<'a, ()>;

    /// Releases a lock or leaves its queue. Returns whether the lock was held.
    fn release<'a>(&'a self, name: &'a Bytes, who: Claimant<'a>) -> Call<'a, bool>;
}

/// A lock that is held until this is dropped, or it is lost.
#[derive(Debug)]
pub struct Lock {
    name: Bytes,
    token: u64,
    lost: watch::Receiver<Option<Arc<str>>>,
    /// See [`Renewals::sure_until`].
    sure_until: watch::Receiver<Instant>,
    /// Closing it stops the renewals and releases the lock.
    stop: Option<oneshot::Sender<()>>,
    renewals: JoinHandle<Result<(), Failed>>,
}

impl Lock {
    /// Acquires a lock; `None` if it was not free in time.
    ///
    /// # Errors
    ///
    /// When the service refuses the request or cannot be reached.
    pub async fn take(
        service: Arc<dyn LockService>,
        name: Bytes,
        options: &LockOptions,
    ) -> Result<Option<Self>, Failed> {
        let owner = options.owner.clone().unwrap_or_else(unique_id);
        let mut claim = Claim {
            service: Arc::clone(&service),
            name: name.clone(),
            owner: owner.clone(),
            is_settled: false,
        };
        let acquired = acquire(&*service, &name, &owner, options).await?;
        claim.is_settled = true;
        let Some((token, sure_until)) = acquired else {
            return Ok(None);
        };
        let (lose, lost) = watch::channel(None);
        let (extend, sure_until) = watch::channel(sure_until);
        let (stop, stopped) = oneshot::channel();
        let renewals = Renewals {
            service,
            name: name.clone(),
            token,
            ttl: options.ttl,
            sure_until: extend,
            lose,
        };
        Ok(Some(Self {
            name,
            token,
            lost,
            sure_until,
            stop: Some(stop),
            renewals: tokio::spawn(renewals.run(stopped)),
        }))
    }

    /// The name of the lock.
    #[must_use]
    pub const fn name(&self) -> &Bytes {
        &self.name
    }

    /// The fencing token, for writes that must be refused once the lock is lost.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }

    /// Whether the lock is guaranteed not to have expired. After a process pause, this turns false
    /// before [`Self::lost`] returns.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        self.lost.borrow().is_none() && Instant::now() < *self.sure_until.borrow()
    }

    /// Waits until the lock is lost, and returns the reason.
    pub async fn lost(&mut self) -> Arc<str> {
        let lost = self.lost.wait_for(Option::is_some).await;
        let why = lost.ok().and_then(|why| why.clone());
        why.unwrap_or_else(|| "its renewal task has stopped".into())
    }

    /// Releases the lock, so that the next waiter need not wait for its expiry.
    ///
    /// # Errors
    ///
    /// When no node confirmed the release in time. The lock then expires after its TTL.
    pub async fn release(mut self) -> Result<(), Failed> {
        drop(self.stop.take());
        match self.renewals.await {
            Ok(released) => released,
            // The runtime is shutting down.
            Err(_) => Ok(()),
        }
    }
}

/// Returns the fencing token, and the time until which the lock is certainly held.
async fn acquire(
    service: &dyn LockService,
    name: &Bytes,
    owner: &Bytes,
    options: &LockOptions,
) -> Result<Option<(u64, Instant)>, Failed> {
    let mut options = options.clone();
    loop {
        let began = Instant::now();
        let Some(token) = service.acquire(name, owner, &options).await? else {
            return Ok(None);
        };
        if began.elapsed() <= options.ttl / RENEWED_AFTER {
            return Ok(Some((token, began + options.ttl)));
        }
        // The lock may have been granted at any time during the wait, and may have expired since.
        let sent = Instant::now();
        match service.renew(name, token, options.ttl).await {
            Ok(()) => return Ok(Some((token, sent + options.ttl))),
            Err(error) if !error.is_fenced() => return Err(error),
            Err(_) if began.elapsed() >= options.wait => return Ok(None),
            Err(_) => options.wait = options.wait.saturating_sub(began.elapsed()),
        }
    }
}

/// A pending acquisition. If it is cancelled, the lock may still be granted, so dropping it
/// releases the lock for the next waiter.
struct Claim {
    service: Arc<dyn LockService>,
    name: Bytes,
    owner: Bytes,
    is_settled: bool,
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.is_settled {
            return;
        }
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let Self { service, name, owner, .. } = self;
            let (service, name, owner) = (Arc::clone(service), name.clone(), owner.clone());
            runtime.spawn(async move { service.release(&name, Claimant::Owner(&owner)).await });
        }
    }
}

/// The task that renews a lock.
struct Renewals {
    service: Arc<dyn LockService>,
    name: Bytes,
    token: u64,
    ttl: Duration,
    /// The lock is certainly held until then, even if messages are lost or delayed.
    sure_until: watch::Sender<Instant>,
    lose: watch::Sender<Option<Arc<str>>>,
}

impl Renewals {
    /// Renews the lock until it is lost, or until `stopped`, which releases it.
    async fn run(self, mut stopped: oneshot::Receiver<()>) -> Result<(), Failed> {
        let mut pause = self.ttl / RENEWED_AFTER;
        let mut cause = String::new();
        loop {
            tokio::select! {
                // Nothing is ever sent: closing the channel is the signal.
                _ = &mut stopped => {
                    let who = Claimant::Token(self.token);
                    return self.service.release(&self.name, who).await.map(drop);
                }
                () = sleep(pause) => {}
            }
            let sent = Instant::now();
            let renewed = self.service.renew(&self.name, self.token, self.ttl);
            let sure_until = *self.sure_until.borrow();
            let why = match timeout_at(sure_until, renewed).await {
                Ok(Ok(())) => {
                    self.sure_until.send_replace(sent + self.ttl);
                    pause = self.ttl / RENEWED_AFTER;
                    cause.clear();
                    continue;
                }
                Ok(Err(error)) if !error.is_fenced() && Instant::now() < sure_until => {
                    pause = self.ttl / REPEATED_AFTER;
                    cause = format!(": {error}");
                    continue;
                }
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("it could not be renewed in time{cause}"),
            };
            self.lose.send_replace(Some(why.into()));
            return Ok(());
        }
    }
}
