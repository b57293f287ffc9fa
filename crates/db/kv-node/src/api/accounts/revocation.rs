//! Lock waits that end when the waiting user loses its permission.

use core::time::Duration;
use std::sync::Arc;

use kv_core::Claimant;

use crate::api::database::Database;
use crate::api::locks::{LockCalls, LockError};
use crate::replica::push::PushQueue;

impl Database {
    /// Like [`Self::acquire_lock`], but runs `check` whenever the users change, and once more when
    /// the lock is granted. If that fails, the owner leaves the queue or releases the lock, and the
    /// check's error is returned. The grant arrives through `pushes`, the client's queue.
    ///
    /// # Errors
    ///
    /// The error of `check`.
    pub async fn acquire_lock_while<E>(
        &self,
        (name, owner): (&[u8], &[u8]),
        ttl: Duration,
        wait: Duration,
        pushes: Arc<PushQueue>,
        check: impl Fn() -> Result<(), E>,
    ) -> Result<Result<Option<u64>, LockError>, E> {
        let permissions = &self.node.permissions;
        let revoked = async {
            let mut users = permissions.watch();
            loop {
                if let Err(refusal) = check() {
                    return refusal;
                }
                // This handle keeps the sender alive, so there is no error.
                drop(users.changed().await);
            }
        };
        let refusal = tokio::select! {
            acquired = LockCalls(self).acquire((name, owner), ttl, wait, pushes) => {
                // Users and locks share a log, so a revocation that precedes the grant is applied.
                permissions.applied(&self.node.home.replica.system_records());
                match check() {
                    Ok(()) => return Ok(acquired),
                    Err(refusal) => refusal,
                }
            }
            refusal = revoked => refusal,
        };
        if let Err(error) = self.release_lock(name, Claimant::Owner(owner)).await {
            tracing::warn!("a revoked user's claim on a lock remains until it expires: {error}");
        }
        Err(refusal)
    }
}
