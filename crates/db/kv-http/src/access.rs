//! The authentication and permissions of a request.

use core::time::Duration;
use std::sync::Arc;

use accounts::commands::Access as KeyAccess;
use kv_node::api::Handle;
use kv_node::api::accounts::{Applicant, Bounds, Caller, Denied, Known, Place};
use kv_node::api::diagnosis::Viewer;
use monitor::{Refusal, Request};
use tokio::time::timeout;

const CONFIRMATION_WAIT: Duration = Duration::from_millis(500);

/// An authenticated request.
pub(crate) struct Access<'a> {
    handle: &'a Handle,
    request: &'a Request,
    /// `None` for a trusted client of a cluster without users.
    user: Option<Arc<Known>>,
}

impl<'a> Access<'a> {
    /// Authenticates against a user list that is at most a second old.
    pub(crate) async fn confirmed(
        handle: &'a Handle,
        request: &'a Request,
    ) -> Result<Self, Refusal> {
        Self::new(handle, request, false).await
    }

    /// As [`Self::confirmed`], but a node without a quorum authenticates a local client against its
    /// last known users. That is when an operator needs its status most.
    pub(crate) async fn for_status(
        handle: &'a Handle,
        request: &'a Request,
    ) -> Result<Self, Refusal> {
        Self::new(handle, request, request.is_local()).await
    }

    /// As [`Self::for_status`], for remote clients too: Prometheus must see an outage.
    pub(crate) async fn for_metrics(
        handle: &'a Handle,
        request: &'a Request,
    ) -> Result<Self, Refusal> {
        Self::new(handle, request, true).await
    }

    async fn new(
        handle: &'a Handle,
        request: &'a Request,
        may_be_unconfirmed: bool,
    ) -> Result<Self, Refusal> {
        let (admission, peer) = (handle.admission(), request.peer());
        let mut access = Self { handle, request, user: None };
        let needs_no_user = || !admission.permissions().are_in_use() && request.is_trusted();
        if needs_no_user() {
            return Ok(access);
        }
        let applicant = Applicant {
            place: match request.is_trusted() {
                true => Place::Near,
                false => Place::Far,
            },
            address: peer.address,
            identity: peer.identity.as_deref(),
        };
        let credentials = request.credentials();
        let caller = match may_be_unconfirmed {
            true => admission.authenticate_for_status(applicant, credentials).await,
            false => admission.authenticate(applicant, credentials).await,
        };
        // A node that has just started may have learned only now that the cluster has no users.
        if !needs_no_user() {
            access.user = Some(user_of(caller)?);
        }
        Ok(access)
    }

    /// Requires the permission for a command without keys.
    pub(crate) fn allow(&self, command: &'static str) -> Result<(), Refusal> {
        self.check(|bounds| bounds.allow(command, &[], KeyAccess::NONE))
    }

    /// Runs a check of the user's permissions, if there is a user.
    pub(crate) fn check<E: std::fmt::Display>(
        &self,
        check: impl FnOnce(&Bounds<'_>) -> Result<(), E>,
    ) -> Result<(), Refusal> {
        let Some(known) = &self.user else {
            return Ok(());
        };
        let catalogue = &self.handle.admission().permissions().catalogue;
        check(&Bounds { catalogue, known }).map_err(Refusal::forbidden)
    }

    /// The client as a viewer of keys. Like the key browser, that needs users that are confirmed.
    pub(crate) async fn viewer(&self, is_insecure: bool) -> Viewer<'_> {
        let are_confirmed = timeout(CONFIRMATION_WAIT, self.handle.admission().users_are_fresh());
        match &self.user {
            _ if self.require_private(is_insecure).is_err() => Viewer::Public,
            None => Viewer::Trusted,
            Some(known) if are_confirmed.await == Ok(true) => Viewer::User(known),
            Some(_) => Viewer::Public,
        }
    }

    /// Refuses a client that is neither local nor signed in. The HTTP port is often more exposed
    /// than the data ports, for metrics.
    pub(crate) fn require_private(&self, is_insecure: bool) -> Result<(), Refusal> {
        let request = self.request;
        let has_credentials = request.credentials().is_some() || request.peer().identity.is_some();
        let is_signed_in =
            has_credentials && self.user.as_ref().is_some_and(|it| !it.user.needs_no_password);
        match &self.user {
            _ if is_signed_in || request.is_local() => Ok(()),
            _ if is_insecure && request.is_trusted() && request.is_addressed_directly() => Ok(()),
            Some(_) => Err(sign_in_required()),
            None => Err(Refusal::forbidden(
                "without a password, this can be seen only at localhost, from the node's own \
                 machine or container; `kontiki user add` creates a user to sign in with, and \
                 --insecure-console admits other machines",
            )),
        }
    }
}

fn user_of(caller: Result<Caller, Denied>) -> Result<Arc<Known>, Refusal> {
    match caller {
        Ok(caller) => caller.who().cloned().ok_or_else(sign_in_required),
        Err(denied @ (Denied::Behind | Denied::Starting | Denied::Busy(_))) => {
            Err(Refusal::unavailable(denied))
        }
        Err(_) => Err(sign_in_required()),
    }
}

fn sign_in_required() -> Refusal {
    Refusal::unauthenticated("authentication required: use `curl -u NAME:PASSWORD`")
}
