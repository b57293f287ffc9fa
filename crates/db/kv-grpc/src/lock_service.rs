//! The service `Lock`.

use core::time::Duration;

use kv_core::{Claimant, Fence};
use kv_node::api::Handle;
use kv_node::api::locks::LockPlace;
use kv_node::api::push::{Awaited, PushLimits, PushQueue};
use kv_proto::lock::v1 as pb;
use kv_proto::reason::failed;
use pb::release_request::Who;
use tokio::sync::watch;
use tonic::{Code, Request, Response, Status};

use super::deadline::{read_within, timeout, within};
use super::guard::allow_lock;
use super::leaderless::until_leaderless;
use super::status;

/// Serves locks.
#[derive(Clone, Debug)]
pub(super) struct LockService {
    pub(super) handle: Handle,
    /// The frontend is shutting down: lock waits must end.
    pub(super) closing: watch::Receiver<bool>,
}

type Answer<T> = Result<Response<T>, Status>;

#[grpc_macros::service]
impl pb::lock_server::Lock for LockService {
    async fn acquire(&self, request: Request<pb::AcquireRequest>) -> Answer<pb::AcquireResponse> {
        let (metadata, _, body) = request.into_parts();
        let wait = Duration::from_millis(body.wait_ms);
        if let Some(allowed) = timeout(&metadata).filter(|allowed| *allowed < wait) {
            return Err(Status::invalid_argument(format!(
                "a wait of {wait:?} exceeds the call's deadline ({allowed:?}): raise the deadline, \
                 or retry with a shorter wait"
            )));
        }
        let ttl = Duration::from_millis(body.ttl_ms);
        let mut closing = self.closing.clone();
        within(&metadata, async {
            let check = || allow_lock(&self.handle, "kontiki.lock", &body.name);
            check()?;
            let claim = (&body.name[..], &body.owner[..]);
            let pushes = PushQueue::new(PushLimits::CALL);
            let database = self.handle.database();
            let place = LockPlace::new(database, claim.0, claim.1);
            let acquired = tokio::select! {
                acquired = database.acquire_lock_while(claim, ttl, wait, pushes, check) => acquired,
                status = until_leaderless(&self.handle, Awaited::Cluster), if !wait.is_zero() => Err(status),
                _ = closing.wait_for(|closing| *closing) => Err(failed(
                    Code::Unavailable,
                    "the node is shutting down: retry on another node, which keeps your position \
                     in the queue",
                    "SHUTTING_DOWN",
                )),
            };
            place.keep();
            let token = acquired?.map_err(|error| status::of_lock(error, &self.handle))?;
            let token = token.unwrap_or(0);
            Ok(pb::AcquireResponse { token })
        })
        .await
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> Answer<pb::RenewResponse> {
        let (metadata, _, body) = request.into_parts();
        let fence = Fence { name: &body.name, token: body.token };
        let ttl = Duration::from_millis(body.ttl_ms);
        within(&metadata, async {
            allow_lock(&self.handle, "kontiki.extend", &body.name)?;
            let renewed = self.handle.database().renew_lock(fence, ttl).await;
            renewed.map_err(|error| status::of_lock(error, &self.handle))?;
            Ok(pb::RenewResponse {})
        })
        .await
    }

    async fn release(&self, request: Request<pb::ReleaseRequest>) -> Answer<pb::ReleaseResponse> {
        let (metadata, _, body) = request.into_parts();
        let who = match &body.who {
            Some(Who::Token(token)) => Claimant::Token(*token),
            Some(Who::Owner(owner)) => Claimant::Owner(owner),
            None => return Err(Status::invalid_argument("a token or an owner is missing")),
        };
        within(&metadata, async {
            allow_lock(&self.handle, "kontiki.unlock", &body.name)?;
            let released = self.handle.database().release_lock(&body.name, who).await;
            let released = released.map_err(|error| status::of_lock(error, &self.handle))?;
            Ok(pb::ReleaseResponse { released })
        })
        .await
    }

    async fn inspect(&self, request: Request<pb::InspectRequest>) -> Answer<pb::InspectResponse> {
        let (metadata, _, body) = request.into_parts();
        read_within(&metadata, async {
            allow_lock(&self.handle, "kontiki.lock", &body.name)?;
            let found = self.handle.database().look_at_lock(&body.name).await;
            let found = found.map_err(|error| status::of_read(error, &self.handle))?;
            Ok(found.map_or_else(Default::default, |(lock, left)| pb::InspectResponse {
                token: lock.token,
                owner: lock.owner.into(),
                left_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
                waiting: lock.waiting as u64,
            }))
        })
        .await
    }
}
