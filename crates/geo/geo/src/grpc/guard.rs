//! Authenticates every call on an actor's port, before its body is read.

use core::task::{Context, Poll};

use listen::Boxed;
use listen::grpc::Peer;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};
use tower_layer::Layer;

use crate::grpc::status_of;
use crate::owner;
use crate::users::{Authenticator, Caller, Denial};

/// Puts a [`Caller`] into the extensions of each request, or refuses it.
#[derive(Clone, Debug)]
pub(crate) struct Authenticate(pub(crate) Authenticator);

/// A service behind [`Authenticate`].
#[derive(Clone, Debug)]
pub(crate) struct Authenticated<S> {
    authenticator: Authenticator,
    inner: S,
}

impl<S> Layer<S> for Authenticate {
    type Service = Authenticated<S>;

    fn layer(&self, inner: S) -> Authenticated<S> {
        let authenticator = self.0.clone();
        Authenticated { authenticator, inner }
    }
}

impl<S> Service<http::Request<Body>> for Authenticated<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = http::Response<Body>;
    type Error = S::Error;
    type Future = Boxed<'static, Result<Self::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        // The call needs the instance that was polled for readiness.
        let next = self.clone();
        let mut this = core::mem::replace(self, next);
        let peer = request.extensions().get::<Peer>().cloned().unwrap_or_default();
        let pass = request.headers().get(owner::HEADER).map(http::HeaderValue::as_bytes);
        if let Err(status) = this.authenticator.security().check_owner(&peer, pass) {
            return Box::pin(async move { Ok(rejected(status).into_http()) });
        }
        let header = request.headers_mut().remove(http::header::AUTHORIZATION);
        Box::pin(async move {
            let header = header.as_ref().map(http::HeaderValue::as_bytes);
            let caller = this.authenticator.identify(peer, header);
            match caller.await {
                Ok(caller) => {
                    request.extensions_mut().insert(caller);
                    this.inner.call(request).await
                }
                Err(denial) => Ok(Status::from(denial).into_http()),
            }
        })
    }
}

/// The client of a request that has passed [`Authenticate`].
pub(super) fn caller<T>(request: &Request<T>) -> Result<&Caller, Denial> {
    request.extensions().get().ok_or(Denial::Anonymous)
}

/// Marks a status as meaning that nothing was executed, as the database's clients expect.
pub(super) fn rejected(mut status: Status) -> Status {
    let rejected = MetadataValue::from_static("rejected");
    status.metadata_mut().insert("kontiki-outcome", rejected);
    status
}

impl From<Denial> for Status {
    fn from(denial: Denial) -> Self {
        let text = denial.to_string();
        rejected(match denial {
            Denial::Anonymous | Denial::Credentials => Self::unauthenticated(text),
            Denial::Forbidden(_) => Self::permission_denied(text),
            Denial::Busy(_) => Self::unavailable(text),
            Denial::Unavailable(refusal) => status_of(&refusal),
        })
    }
}
