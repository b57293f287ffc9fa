//! Password sign-in that refuses no password which the cluster has already acknowledged.
//!
//! A node's copy of the users may be a second old. So before it refuses a password, the node brings
//! the copy up to date. Unauthenticated clients can cause that, so they share one read barrier at a
//! time, and each barrier follows a pause.

use core::time::Duration;

use tokio::time::sleep;

use crate::accounts::permissions::{Caller, CatchUp, Place};
use crate::api::Admission;
use crate::api::accounts::basic::Denied;
use crate::clock;
use crate::replica::inbox::ReadScope;

/// It limits a node to 50 such barriers per second.
const PAUSE: Duration = Duration::from_millis(20);

impl Admission {
    /// Authenticates a user name and password.
    ///
    /// # Errors
    ///
    /// [`Denied::Wrong`], [`Denied::Busy`] or [`Denied::Behind`].
    pub async fn sign_in(
        &self,
        place: Place,
        source: &str,
        name: &[u8],
        password: &[u8],
    ) -> Result<Caller, Denied> {
        let permissions = self.permissions();
        let version = || permissions.users().get(name).map(|known| known.version);
        let checked_version = version();
        // The password is checked first: a shortcut for a right one would evade the rate limiter.
        if let Some(caller) = permissions.sign_in(place, source, name, password).await? {
            return Ok(caller);
        }
        if !Box::pin(self.catch_up_with_users()).await {
            return Err(Denied::Behind);
        }
        if version() == checked_version {
            return Err(Denied::Wrong);
        }
        permissions.sign_in(place, source, name, password).await?.ok_or(Denied::Wrong)
    }

    /// Waits until this node knows every change of users that was acknowledged before the call.
    /// Returns false if no leader confirms that.
    pub async fn catch_up_with_users(&self) -> bool {
        let (permissions, arrived) = (self.permissions(), clock::now());
        let mut latest = permissions.catch_up.lock().await;
        if let Some(shared) = latest.filter(|it| it.began > arrived) {
            return shared.has_succeeded;
        }
        // The pause comes first, so that a client cannot skip it by disconnecting.
        sleep(PAUSE).await;
        let began = clock::now();
        let has_succeeded = self.node.confirm_metadata(ReadScope::SystemRecords).await.is_ok();
        *latest = Some(CatchUp { began, has_succeeded });
        has_succeeded
    }
}
