//! Connections to a market, and the callback listener of classic sellers and buyers.

use core::future::Future;
use core::net::SocketAddr;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::sync::Arc;

use listen::{Alpn, Reach, Secret, Tls};
use market_proto::classic::v1 as pb;
use market_proto::v1::LocateSecretRequest;
use market_proto::v1::office_client::OfficeClient;
use pb::client_server::{Client as Service, ClientServer};
use tonic::service::interceptor::InterceptedService;
use tonic::service::{Interceptor, Routes};
use tonic::transport::{Channel, Server};
use tonic::{Request, Response, Status};

use crate::admin_secret;
use crate::connections::arrivals;

pub use crate::admin_service::COLUMN;
pub use crate::classic::REQUEST_KEY;

pub use crate::connections::channel;

pub use pb::market_client::MarketClient;

/// A connection to a market, opened lazily.
///
/// # Errors
///
/// When the address is invalid.
pub fn market(address: &str) -> Result<MarketClient<Channel>, tonic::transport::Error> {
    Ok(MarketClient::new(channel(address, None)?))
}

/// A client of a market's admin service.
pub type Office = OfficeClient<InterceptedService<Channel, Credential>>;

/// Adds a market's secret to each call.
#[derive(Clone, Debug)]
pub struct Credential(Secret);

impl Interceptor for Credential {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let secret = self.0.as_str().parse().expect("a secret is hexadecimal digits");
        request.metadata_mut().insert(admin_secret::HEADER, secret);
        Ok(request)
    }
}

/// Connects to the admin service of the market at `address`, over a [`channel`] to it.
///
/// # Errors
///
/// When the market is unreachable, or runs on another host or as another system user.
pub async fn office(channel: Channel, address: &str) -> Result<Office, Status> {
    let located = OfficeClient::new(channel.clone()).locate_secret(LocateSecretRequest {}).await?;
    let secret =
        admin_secret::read(Path::new(OsStr::from_bytes(&located.get_ref().file)), address)?;
    Ok(OfficeClient::with_interceptor(channel, Credential(secret)))
}

/// The listener for a market's callbacks.
#[derive(Debug)]
pub struct CallbackListener {
    listener: listen::Listener,
    reach: Reach,
    tls: Option<Tls>,
}

struct CallbackService<F>(Arc<F>);

#[tonic::async_trait]
impl<F: Fn(&pb::Item) + Send + Sync + 'static> Service for CallbackService<F> {
    async fn notify_client(
        &self,
        request: Request<pb::NotifyClientRequest>,
    ) -> Result<Response<pb::NotifyClientReply>, Status> {
        let item = request.into_inner().item;
        let item = item.ok_or_else(|| Status::invalid_argument("the notification has no item"))?;
        (self.0)(&item);
        Ok(Response::new(pb::NotifyClientReply {
            status: pb::Status::Success.into(),
            reason: String::new(),
        }))
    }
}

impl CallbackListener {
    /// Binds the address. With certificates, only local clients may use plaintext.
    ///
    /// # Errors
    ///
    /// If the address cannot be bound.
    pub fn open(address: &str, reach: Reach, tls: Option<Tls>) -> Result<Self, listen::Error> {
        let listener = listen::bind(address, reach)?.listener()?;
        Ok(Self { listener, reach, tls })
    }

    /// The bound address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Delivers incoming notifications until `shutdown`.
    ///
    /// # Errors
    ///
    /// When serving fails.
    pub async fn hear(
        self,
        on_item: impl Fn(&pb::Item) + Send + Sync + 'static,
        shutdown: impl Future<Output = ()>,
    ) -> Result<(), tonic::transport::Error> {
        let arrivals = arrivals(self.listener, self.reach, self.tls, Alpn::Http2);
        let routes = Routes::new(ClientServer::new(CallbackService(Arc::new(on_item))));
        let serve = |stop| listen::grpc::serve(Server::builder(), &(), routes, arrivals, stop);
        listen::serve_until(shutdown, serve).await
    }
}
