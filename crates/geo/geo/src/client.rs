//! The client: each call is one request to the actor that the router chooses.

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use listen::{Secret, Tls, grpc};
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::owner;
use crate::proto as pb;
use crate::proto::query_client::QueryClient;

/// The gRPC metadata entry that makes `Add`, `Deposit`, `Spend` and `Transfer` safe to retry.
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The largest response: one page of a list.
const ANSWER_BYTES: usize = 16 << 20;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The silence after which a region is pinged, and the time that it has to answer.
const KEEPALIVE: Duration = Duration::from_secs(10);

/// Chooses the actor for each call, as `host:port`.
pub trait Router: Send + Sync {
    /// The address for the next call.
    fn next_address(&self) -> String;
}

/// A [`Router`] that always chooses the same actor.
#[derive(Clone, Debug)]
pub struct Always(Box<str>);

impl Always {
    /// Routes to this `host:port`.
    #[must_use]
    pub fn new(address: &str) -> Self {
        Self(address.into())
    }
}

impl Router for Always {
    fn next_address(&self) -> String {
        self.0.clone().into()
    }
}

/// A session token, which provides read-your-writes and monotonic reads.
pub type Session = Bytes;

/// A client of the geo store. Any number of calls may be in flight.
///
/// Each call asks the [`Router`] once and makes one request. It does not retry; the caller may,
/// at the same or another actor.
#[derive(Clone)]
pub struct Client {
    router: Arc<dyn Router>,
    connections: Arc<Mutex<BTreeMap<String, Channel>>>,
    session: Option<Arc<Mutex<Session>>>,
    tls: Option<Tls>,
    signature: Signature,
    owner: Option<Secret>,
}

/// A stub whose calls carry the client's credentials.
pub type SignedStub = QueryClient<InterceptedService<Channel, Signature>>;

/// Adds a user's name and password, if there are any, to every call.
#[derive(Clone, Debug, Default)]
pub struct Signature {
    authorization: Option<AsciiMetadataValue>,
    /// Shows that the client runs as the region's system user.
    pass: Option<AsciiMetadataValue>,
}

impl Signature {
    /// The credentials of a user.
    #[must_use]
    pub fn new(user: &str, password: &str) -> Self {
        let header = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        // Base64 is always a valid header value.
        let mut header = header.parse::<AsciiMetadataValue>().ok();
        header.iter_mut().for_each(|it| it.set_sensitive(true));
        Self { authorization: header, pass: None }
    }
}

impl Interceptor for Signature {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(header) = &self.authorization {
            request.metadata_mut().insert("authorization", header.clone());
        }
        if let Some(pass) = &self.pass {
            request.metadata_mut().insert(owner::HEADER, pass.clone());
        }
        Ok(request)
    }
}

impl Client {
    /// A client without a session.
    #[must_use]
    pub fn new(router: impl Router + 'static) -> Self {
        Self {
            router: Arc::new(router),
            connections: Arc::default(),
            session: None,
            tls: None,
            signature: Signature::default(),
            owner: None,
        }
    }

    /// Carries a session token from call to call, across all actors. An empty token starts a new
    /// session.
    #[must_use]
    pub fn with_session(mut self, session: Session) -> Self {
        self.session = Some(Arc::new(Mutex::new(session)));
        self
    }

    /// Connects with TLS, and presents the client certificate if `tls` has one.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        (self.tls, self.connections) = (Some(tls), Arc::default());
        self
    }

    /// Authenticates every call as a user.
    #[must_use]
    pub fn with_credentials(mut self, signature: Signature) -> Self {
        self.signature = signature;
        self
    }

    /// Shows on every call which system user it runs as, as the regions of a game demand.
    #[must_use]
    pub fn with_system_user(mut self) -> Self {
        self.owner = owner::find_secret();
        self
    }

    /// The current session token; empty without a session.
    #[must_use]
    pub fn session(&self) -> Session {
        self.session.as_ref().map_or_else(Bytes::new, |session| session.lock().clone())
    }

    /// A stub for the next call, without the client's credentials.
    ///
    /// # Errors
    ///
    /// If the router's address is invalid.
    pub fn stub(&self) -> Result<QueryClient<Channel>, Status> {
        let channel = self.channel(self.router.next_address())?;
        Ok(QueryClient::new(channel).max_decoding_message_size(ANSWER_BYTES))
    }

    /// A stub for the next call, for the operations that this type has no method for.
    ///
    /// # Errors
    ///
    /// If the router's address is invalid.
    pub fn signed_stub(&self) -> Result<SignedStub, Status> {
        Ok(QueryClient::new(self.signed_channel()?).max_decoding_message_size(ANSWER_BYTES))
    }

    /// The connection for the next call, for other services on an actor's port.
    ///
    /// # Errors
    ///
    /// If the router's address is invalid.
    pub fn signed_channel(&self) -> Result<InterceptedService<Channel, Signature>, Status> {
        let address = self.router.next_address();
        let pass = self.owner.as_ref().and_then(|secret| owner::pass_for(secret, &address));
        let signature = Signature { pass, ..self.signature.clone() };
        Ok(InterceptedService::new(self.channel(address)?, signature))
    }

    fn channel(&self, address: String) -> Result<Channel, Status> {
        let mut connections = self.connections.lock();
        if let Some(channel) = connections.get(&address) {
            return Ok(channel.clone());
        }
        let endpoint = grpc::endpoint(&address)
            .map_err(|error| Status::invalid_argument(format!("{address}: {error}")))?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .tcp_nodelay(true);
        let channel = grpc::connect_lazy(&endpoint, &address, self.tls.as_ref());
        connections.insert(address, channel.clone());
        Ok(channel)
    }

    fn saw(&self, seen: &Session) {
        if let Some(session) = &self.session {
            // Concurrent calls return different tokens, so they are merged.
            let mut session = session.lock();
            *session = join(&session, seen);
        }
    }

    /// Reads a key.
    ///
    /// # Errors
    ///
    /// Returns the status of a refused or failed call.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>, Status> {
        let request = pb::GetRequest { key: key.into(), session: self.session() };
        let response = self.signed_stub()?.get(request).await?.into_inner();
        self.saw(&response.session);
        Ok(Some(response.value).filter(|_| response.found))
    }

    /// Stores a value.
    ///
    /// # Errors
    ///
    /// Returns the status of a refused or failed call.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<(), Status> {
        let request =
            pb::PutRequest { key: key.into(), value: value.into(), session: self.session() };
        let response = self.signed_stub()?.put(request).await?.into_inner();
        self.saw(&response.session);
        Ok(())
    }

    /// Deletes a key.
    ///
    /// # Errors
    ///
    /// Returns the status of a refused or failed call.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<(), Status> {
        let request = pb::DeleteRequest { key: key.into(), session: self.session() };
        let response = self.signed_stub()?.delete(request).await?.into_inner();
        self.saw(&response.session);
        Ok(())
    }

    /// Lists the keys with a prefix, in order: one page after `after`, and whether more follow.
    ///
    /// # Errors
    ///
    /// Returns the status of a refused or failed call.
    pub async fn list(
        &self,
        prefix: impl Into<Bytes>,
        after: Bytes,
    ) -> Result<(Vec<(Bytes, Bytes)>, bool), Status> {
        let request =
            pb::ListRequest { prefix: prefix.into(), after, limit: 0, session: self.session() };
        let response = self.signed_stub()?.list(request).await?.into_inner();
        self.saw(&response.session);
        let entries = response.entries.into_iter().map(|entry| (entry.key, entry.value));
        Ok((entries.collect(), response.more))
    }
}

/// Attaches an idempotency key to an `Add`, `Deposit`, `Spend` or `Transfer` request. A region
/// executes requests with the same key once, and answers retries with the first result.
///
/// # Errors
///
/// If the key contains control characters.
pub fn idempotent<T>(message: T, key: &str) -> Result<Request<T>, Status> {
    let invalid = |_| Status::invalid_argument("invalid character in the idempotency key");
    let mut request = Request::new(message);
    request.metadata_mut().insert(IDEMPOTENCY_KEY, key.parse().map_err(invalid)?);
    Ok(request)
}

/// Merges two session tokens.
fn join(one: &Session, other: &Session) -> Session {
    let (Ok(mut joined), Ok(other)) =
        (geo_core::Session::decode(one), geo_core::Session::decode(other))
    else {
        return other.clone();
    };
    joined.seen.join(&other.seen);
    joined.encode()
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Client")
    }
}
