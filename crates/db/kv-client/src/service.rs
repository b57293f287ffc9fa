//! The listener of a service that has no users of its own: its flags and its access control.
//!
//! Remote callers present a certificate. With `--users`, a cluster authenticates and authorizes
//! each caller by its own rules, and is asked again for as long as the caller is active: see
//! [`Users`].

mod call;
mod users;

use core::future::{Future, ready};
use core::pin::Pin;
use core::task::{Context, Poll};
use std::path::PathBuf;

use accounts::commands::JOBS;
use clap::Args;
use kv_proto::accounts::v1::AdmitRequest;
use listen::grpc::Peer;
use listen::{
    Alpn, Arrivals, Demand, HTTP_REFUSAL, Identity, ListenerPolicy, Reach, Tls, TlsError, bind,
    is_here,
};
use thiserror::Error;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tower_layer::Layer;

#[doc(hidden)]
pub use users::Users;

/// The listener flags that all services share.
#[derive(Args, Clone, Debug, Default)]
pub struct ServiceArgs {
    /// Allow listening on non-loopback addresses without TLS or authentication
    #[arg(long)]
    pub insecure_listen: bool,
    /// Enable TLS with ca.crt, tls.crt and tls.key from this directory. Allows listening on any
    /// address; remote callers need a certificate
    #[arg(long, value_name = "DIR")]
    pub tls_dir: Option<PathBuf>,
    /// With --tls-dir: admit clients with these certificate common names, in addition to nodes
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', requires = "tls_dir")]
    pub allow: Vec<String>,
    /// Admit nodes, and users of the cluster at these gRPC addresses who have the permission
    /// `kontiki.jobs`
    #[arg(long, value_name = "ADDR,..", value_delimiter = ',', conflicts_with = "allow")]
    pub users: Vec<String>,
}

/// A service's access control, as a layer in front of all its routes. Clones share the
/// certificates.
#[derive(Clone, Debug, Default)]
pub struct ServiceListener {
    /// The clients that may reach it; a more exposed address is refused.
    pub reach: Reach,
    /// The TLS configuration, if any.
    pub tls: Option<Tls>,
    /// The certificate names that are admitted, besides those of nodes.
    pub allow: Vec<String>,
    /// The cluster that authenticates callers, if only its users are admitted.
    pub users: Option<Users>,
}

/// Why the listener could not be set up.
#[derive(Debug, Error)]
pub enum ServiceError {
    /// The certificates are unusable.
    #[error("cannot set up TLS")]
    Tls(#[from] TlsError),
    /// The cluster with the users is unreachable or refused the request.
    #[error("cannot query the users of the cluster at {addresses}")]
    Users {
        /// The cluster's addresses.
        addresses: String,
        /// The cause.
        #[source]
        source: Box<dyn core::error::Error + Send + Sync>,
    },
}

impl ServiceError {
    /// A hint for the operator.
    #[must_use]
    pub const fn hint(&self) -> &'static str {
        match self {
            Self::Tls(error) => error.hint(),
            Self::Users { .. } => {
                "--users names gRPC ports of its nodes; a node's certificate in --tls-dir will do to ask them, or \
                 KONTIKI_USER with permission for `acl|dryrun`"
            }
        }
    }
}

impl ServiceArgs {
    /// Loads the certificates, and connects to the cluster with the users.
    ///
    /// # Errors
    ///
    /// If the certificates are unusable, or the cluster does not answer.
    pub async fn open(&self) -> Result<ServiceListener, ServiceError> {
        let tls = self.tls_dir.as_deref();
        let tls = tls.map(|dir| Tls::open_server(dir, Demand::Always));
        let tls = tls.transpose()?;
        let users = if self.users.is_empty() {
            None
        } else {
            if let Some(tls) = &tls {
                tls.authorize_members(&self.users);
            }
            let found = Users::open(&self.users, tls.as_ref()).await;
            Some(found.map_err(|source| ServiceError::Users {
                addresses: self.users.join(","),
                source,
            })?)
        };
        Ok(ServiceListener {
            reach: Reach::of_flags(self.insecure_listen, tls.is_some()),
            tls,
            allow: self.allow.clone(),
            users,
        })
    }
}

impl ServiceListener {
    /// Listens on `host:port` for gRPC clients.
    ///
    /// # Errors
    ///
    /// If the address is more exposed than allowed, or cannot be bound.
    pub fn open(&self, address: &str) -> Result<Arrivals, listen::Error> {
        let listener = bind(address, self.reach)?.listener()?;
        let entrance = ListenerPolicy {
            reach: self.reach,
            tls: self.tls.clone(),
            speech: Alpn::Http2,
            refusal: HTTP_REFUSAL,
            guests: None,
        };
        Ok(Arrivals::new(listener, entrance))
    }

    /// Admits one request outside gRPC by the same rules.
    ///
    /// # Errors
    ///
    /// The reason for refusing the client.
    pub async fn admit(&self, peer: &Peer, authorization: Option<&[u8]>) -> Result<(), Status> {
        match &self.users {
            _ if self.lets_in(peer) => Ok(()),
            None => Err(refusal(peer)),
            Some(users) => {
                let pass = users.admit(self.question(peer, authorization)).await?;
                let revocation = pass.borrow().clone();
                revocation.map_or(Ok(()), Err)
            }
        }
    }

    /// Whether a client is admitted without asking the cluster.
    fn lets_in(&self, peer: &Peer) -> bool {
        let is_known = match peer.identity.as_deref() {
            Some(Identity::Node) => true,
            Some(Identity::Client(name)) => self.allow.iter().any(|it| *it.as_bytes() == **name),
            None => false,
        };
        is_known || self.users.is_none() && self.is_near(peer)
    }

    /// Whether the client is on this machine or in a trusted network.
    fn is_near(&self, peer: &Peer) -> bool {
        let is_here = peer.address.is_some_and(|it| is_here(it, peer.local));
        // Without TLS, any client that can reach the listener is trusted.
        is_here || self.reach != Reach::Known
    }

    /// The admission request for a caller.
    fn question(&self, peer: &Peer, authorization: Option<&[u8]>) -> AdmitRequest {
        let certificate = match peer.identity.as_deref() {
            Some(Identity::Client(name)) => name.to_vec(),
            _ => Vec::new(),
        };
        let authorization = authorization.unwrap_or_default().to_vec();
        let address = peer.address.map(|it| it.ip().to_string());
        AdmitRequest {
            command: JOBS.to_owned(),
            certificate: certificate.into(),
            authorization: authorization.into(),
            address: address.unwrap_or_default(),
            is_near: self.is_near(peer),
        }
    }
}

/// The status for a client that is not admitted.
fn refusal(peer: &Peer) -> Status {
    match peer.identity.as_deref() {
        Some(Identity::Client(name)) => Status::permission_denied(format!(
            "{name} may not use this service: add the name to --allow, or a node's host to nodes.allow",
            name = String::from_utf8_lossy(name)
        )),
        _ => Status::unauthenticated(
            "authentication required: put a certificate in --tls-dir; `kontiki cert client` makes one",
        ),
    }
}

/// Services behind a [`ServiceListener`].
#[derive(Clone, Debug)]
pub struct Guarded<S> {
    guard: ServiceListener,
    inner: S,
}

impl<S> Layer<S> for ServiceListener {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        let guard = self.clone();
        Guarded { guard, inner }
    }
}

type Answering<E> = Pin<Box<dyn Future<Output = Result<http::Response<Body>, E>> + Send>>;

/// Checks the admission of every call.
impl<S> Service<http::Request<Body>> for Guarded<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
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
        if self.guard.lets_in(&peer) {
            return Box::pin(self.inner.call(request));
        }
        let Some(users) = self.guard.users.clone() else {
            return Box::pin(ready(Ok(refusal(&peer).into_http())));
        };
        let authorization = request.headers().get(http::header::AUTHORIZATION);
        let authorization = authorization.map(http::HeaderValue::as_bytes);
        let question = self.guard.question(&peer, authorization);
        // Call the service that was polled ready, and leave a clone in its place.
        let next = self.inner.clone();
        let inner = core::mem::replace(&mut self.inner, next);
        Box::pin(async move {
            match users.admit(question).await {
                Ok(pass) => call::serve(inner, request, pass).await,
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn others_than_this_machine_are_let_in_by_their_certificates() {
        let far = |identity: Option<Identity>| Peer {
            address: Some("10.0.0.2:5".parse().unwrap()),
            local: Some("10.0.0.1:7480".parse().unwrap()),
            identity: identity.map(Arc::new),
        };
        let client = |name: &str| Some(Identity::Client(name.as_bytes().into()));
        let mut guard = ServiceListener {
            reach: Reach::Known,
            allow: vec!["ann".to_owned()],
            ..ServiceListener::default()
        };
        assert!(guard.lets_in(&far(Some(Identity::Node))));
        assert!(guard.lets_in(&far(client("ann"))));
        assert!(!guard.lets_in(&far(client("bob"))));
        assert!(!guard.lets_in(&far(None)));
        let near = Peer { address: Some("10.0.0.1:5".parse().unwrap()), ..far(None) };
        assert!(guard.lets_in(&near));
        let refused = refusal(&far(client("bob")));
        assert!(refused.message().starts_with("bob may not"), "{refused}");
        guard.reach = Reach::Anybody;
        assert!(guard.lets_in(&far(None)));
    }
}
