//! Authentication and authorization of gRPC calls.
//!
//! Every call passes [`Guard`], which identifies the caller and stores it in a task-local. Services
//! call the checks here before they use the node. With no users and a local caller, a check is one
//! atomic load.

use core::future::Future;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::sync::Arc;

use kv_core::Batch;
use kv_node::api::accounts::{
    AGE_MAX, Applicant, Bounds, Caller, Denied, Forbidden, Known, Place, Shown,
};
use kv_node::api::{Feature, Handle, Scope};
use kv_proto::reason::{OLD_NAMES, OLD_NAMES_KEY, failed};
use listen::grpc::Peer;
use listen::{Boxed, Identity, is_here};
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::{Code, Status};
use tower_layer::Layer;

use super::message_quota::Counted;
use super::status::{of_read, rejected};

/// The call by which a service checks its callers. A node certificate needs no further
/// authentication.
const ADMIT: &str = "/kontiki.accounts.v1.Accounts/Admit";

/// Answered on the node's own machine even without a quorum. A change of zones checks itself whether
/// it is the one that ends such an outage.
const IN_AN_OUTAGE: [&str; 2] =
    ["/kontiki.admin.v1.Admin/Status", "/kontiki.admin.v1.Admin/ChangeZones"];

tokio::task_local! {
    static CALLER: Caller;
}

/// The authentication layer in front of all services.
#[derive(Clone, Debug)]
pub(super) struct Guard(pub(super) Handle);

/// A service behind a [`Guard`].
#[derive(Clone, Debug)]
pub(super) struct Guarded<S> {
    guard: Guard,
    inner: S,
}

impl<S> Layer<S> for Guard {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        let guard = self.clone();
        Guarded { guard, inner }
    }
}

type Answering<E> = Pin<Box<dyn Future<Output = Result<http::Response<Body>, E>> + Send>>;

impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Answering<S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let peer = request.extensions().get::<Peer>().cloned();
        let peer = peer.unwrap_or_default();
        let quotas = self.guard.0.admission().quotas().zip(peer.address);
        let held = quotas.and_then(|(quotas, address)| quotas.hold(address));
        let request = match held {
            Some(held) => request.map(|body| Counted::body(body, held)),
            None => request,
        };
        let reach = self.guard.0.admission().reach();
        let place =
            peer.address.map_or(Place::Far, |address| Place::of(address, peer.local, reach));
        let permissions = self.guard.0.admission().permissions();
        // Health checks and reflection need no authentication.
        let path = request.uri().path();
        let is_open = path.starts_with("/grpc.") || path == ADMIT && is_node(&peer);
        let is_open = is_open || !permissions.are_in_use() && place == Place::Near;
        let has_old_names = request.headers().contains_key(OLD_NAMES_KEY);
        if is_open && !has_old_names {
            return Box::pin(self.inner.call(request));
        }
        let may_be_unconfirmed = IN_AN_OUTAGE.contains(&path)
            && peer.address.is_some_and(|address| is_here(address, peer.local));
        // Call the service that was polled ready, and leave a clone in its place.
        let next = self.inner.clone();
        let mut inner = core::mem::replace(&mut self.inner, next);
        let handle = self.guard.0.clone();
        let credentials = request.headers().get(http::header::AUTHORIZATION);
        let credentials = credentials.map(|it| it.as_bytes().to_vec());
        Box::pin(async move {
            if has_old_names && let Err(status) = allow_old_names(&handle).await {
                return Ok(rejected(status).into_http());
            }
            if is_open {
                return inner.call(request).await;
            }
            let applicant =
                Applicant { place, address: peer.address, identity: peer.identity.as_deref() };
            let (admission, credentials) = (handle.admission(), credentials.as_deref());
            let caller = match may_be_unconfirmed {
                true => admission.authenticate_for_status(applicant, credentials).await,
                false => admission.authenticate(applicant, credentials).await,
            };
            match caller {
                Ok(caller) => CALLER.scope(caller, inner.call(request)).await,
                Err(denied) => Ok(rejected(of_denied(&denied)).into_http()),
            }
        })
    }
}

/// Checks that the services still keep their state in database 0.
async fn allow_old_names(handle: &Handle) -> Result<(), Status> {
    let database = handle.database();
    database.read_barrier().await.map_err(|error| of_read(error, handle))?;
    if database.supports(Feature::Level13) {
        let text = "the services keep their state outside database 0";
        return Err(failed(Code::FailedPrecondition, text, OLD_NAMES));
    }
    Ok(())
}

/// Checks that the caller's permissions cannot have been revoked unnoticed.
pub(super) async fn confirm(handle: &Handle) -> Result<(), Status> {
    let admission = handle.admission();
    if admission.permissions().are_in_use() && !admission.users_are_fresh().await {
        return Err(rejected(of_denied(&Denied::Behind)));
    }
    Ok(())
}

/// Whether the peer has presented a node's certificate. Nodes trust each other.
pub(super) fn is_node(peer: &Peer) -> bool {
    peer.identity.as_deref() == Some(&Identity::Node)
}

fn of_denied(denied: &Denied) -> Status {
    let (code, reason) = match denied {
        Denied::Behind | Denied::Starting => (Code::Unavailable, "BEHIND"),
        Denied::Busy(_) => (Code::Unavailable, "OVERLOADED"),
        Denied::Anonymous | Denied::Malformed | Denied::Wrong => {
            (Code::Unauthenticated, "NOT_SIGNED_IN")
        }
    };
    failed(code, denied.to_string(), reason)
}

/// Checks that a client of another service may run a command.
pub(super) async fn admit(
    handle: &Handle,
    applicant: Applicant<'_>,
    credentials: Option<&[u8]>,
    command: &str,
) -> Result<(), Status> {
    let catalogue = &handle.admission().permissions().catalogue;
    let found = catalogue.find(command.as_bytes()).flatten();
    let Some(command) = found.map(|at| catalogue.name(at)) else {
        return Err(Status::invalid_argument("there is no such command"));
    };
    let caller = handle.admission().authenticate(applicant, credentials);
    let caller = caller.await.map_err(|denied| rejected(of_denied(&denied)))?;
    CALLER.sync_scope(caller, || allow(handle, command))
}

/// Runs a future as the current caller, for use in another task.
pub(super) fn for_caller<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let caller = CALLER.try_with(Clone::clone).ok();
    async move {
        match caller {
            Some(caller) => CALLER.scope(caller, future).await,
            None => future.await,
        }
    }
}

/// The caller with its current permissions. `None` if there are no users, so everything is allowed.
pub(super) fn caller(handle: &Handle) -> Result<Option<Arc<Known>>, Status> {
    let permissions = handle.admission().permissions();
    let known = CALLER.try_with(Clone::clone);
    if known.is_err() && !permissions.are_in_use() {
        return Ok(None);
    }
    let mut caller = known.unwrap_or_else(|_| permissions.anonymous(Place::Near));
    if !permissions.is_present(&caller) {
        permissions.refresh(&mut caller);
    }
    let who = caller.who().cloned();
    who.map(Some).ok_or_else(|| {
        let text = "your password or your permissions have changed";
        rejected(failed(Code::Unauthenticated, text, "NOT_SIGNED_IN"))
    })
}

fn check(
    handle: &Handle,
    allow: impl FnOnce(&Bounds<'_>) -> Result<(), Forbidden>,
) -> Result<(), Status> {
    let Some(known) = caller(handle)? else {
        return Ok(());
    };
    let catalogue = &handle.admission().permissions().catalogue;
    let allowed = allow(&Bounds { catalogue, known: &known });
    allowed.map_err(|forbidden| {
        let text = forbidden.to_string();
        rejected(failed(Code::PermissionDenied, text, "FORBIDDEN"))
    })
}

/// Checks that the caller may run these commands.
pub(super) fn allow_batch(handle: &Handle, batch: &Batch) -> Result<(), Status> {
    check(handle, |bounds| bounds.allow_batch(batch))
}

/// Checks that the caller may read these keys.
pub(super) fn allow_read(handle: &Handle, scope: Scope<'_>) -> Result<(), Status> {
    check(handle, |bounds| match scope {
        Scope::Keys(keys) => bounds.allow("get", keys, accounts::commands::Access::READ),
        Scope::Prefix(prefix) => bounds.allow_prefix(prefix, false),
    })
}

/// Checks that the caller may list the keys with a prefix and, unless `keys_only`, their values.
pub(super) fn allow_list(handle: &Handle, prefix: &[u8], keys_only: bool) -> Result<(), Status> {
    check(handle, |bounds| bounds.allow_prefix(prefix, keys_only))
}

/// The databases that a listing or a watch of a prefix shows to the caller.
pub(super) fn shown(handle: &Handle, prefix: &[u8], keys_only: bool) -> Result<Shown, Status> {
    let catalogue = &handle.admission().permissions().catalogue;
    Ok(match caller(handle)? {
        Some(known) => Bounds { catalogue, known: &known }.shown(prefix, keys_only),
        None => Shown::to_anyone(prefix),
    })
}

/// Checks that the caller may run a command on a lock. The lock's name counts as a key.
pub(super) fn allow_lock(
    handle: &Handle,
    command: &'static str,
    name: &[u8],
) -> Result<(), Status> {
    check(handle, |bounds| bounds.allow_lock(command, name, accounts::commands::Access::BOTH))
}

/// Checks that the caller may run a command that has no keys.
pub(super) fn allow(handle: &Handle, command: &'static str) -> Result<(), Status> {
    check(handle, |bounds| bounds.allow(command, &[], accounts::commands::Access::NONE))
}

/// Refuses unless this node's view of the users is current. For requests on a long-lived stream.
pub(super) async fn require_current_users(handle: &Handle) -> Result<(), Status> {
    if handle.admission().users_are_fresh().await {
        return Ok(());
    }
    Err(of_denied(&Denied::Behind))
}

/// Returns when the caller may no longer read a prefix.
pub(super) async fn until_forbidden(handle: &Handle, prefix: &[u8]) -> Status {
    until_refused(handle, || allow_read(handle, Scope::Prefix(prefix))).await
}

/// Returns when `check` fails, or this node can no longer tell whether it would.
async fn until_refused(handle: &Handle, check: impl Fn() -> Result<(), Status>) -> Status {
    let mut users = handle.admission().permissions().watch();
    loop {
        if let Err(status) = check() {
            return status;
        }
        if tokio::time::timeout(AGE_MAX, users.changed()).await.is_err()
            && let Err(status) = require_current_users(handle).await
        {
            return status;
        }
    }
}

/// A response stream that ends with an error once the caller may no longer run a command.
pub(super) struct Revocable<S> {
    /// Dropped at the revocation, with whatever it has buffered.
    stream: Option<S>,
    revoked: Boxed<'static, Status>,
}

impl<S> Revocable<S> {
    /// Must be called in the task that serves the call.
    pub(super) fn new(handle: &Handle, command: &'static str, stream: S) -> Self {
        let handle = handle.clone();
        let revoked = async move { until_refused(&handle, || allow(&handle, command)).await };
        Self { stream: Some(stream), revoked: Box::pin(for_caller(revoked)) }
    }
}

impl<T, S: Stream<Item = Result<T, Status>> + Unpin> Stream for Revocable<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let this = self.get_mut();
        let Some(stream) = &mut this.stream else {
            return Poll::Ready(None);
        };
        let Poll::Ready(refusal) = this.revoked.as_mut().poll(context) else {
            return Pin::new(stream).poll_next(context);
        };
        this.stream = None;
        Poll::Ready(Some(Err(refusal)))
    }
}
