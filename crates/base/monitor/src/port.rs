//! The listener and its routes.

use std::io;
use std::sync::Arc;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use listen::grpc::{BoxedIo, Peer};
use listen::http::{Client, serve_wrapped};
use listen::{Alpn, Arrivals, Boxed, HTTP_REFUSAL, Listener, ListenerPolicy, Reach, Stream, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tonic::transport::server::Connected as Identified;

use crate::console::{COMMON_SCRIPT, STYLE};
use crate::{Refusal, Request, Service, label};

/// The content security policy. It forbids inline scripts and other origins, so a key or value can
/// never run as code.
const POLICY: &str = "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'";

/// A bound HTTP port that is not serving yet.
#[derive(Debug)]
pub struct Port {
    listener: Listener,
    entrance: ListenerPolicy,
}

/// Keeps a [`Port`] open until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it closes the port"]
pub struct Serving {
    _stop: oneshot::Sender<()>,
}

impl Port {
    /// Listens on `host:port`, with TLS if there are certificates.
    ///
    /// # Errors
    ///
    /// When the address is more exposed than `reach` allows, or cannot be bound.
    pub fn bind(address: &str, reach: Reach, tls: Option<Tls>) -> Result<Self, listen::Error> {
        let entrance =
            ListenerPolicy { reach, tls, speech: Alpn::Http1, refusal: HTTP_REFUSAL, guests: None };
        let listener = listen::bind(address, reach)?.listener()?;
        Ok(Self::new(listener, entrance))
    }

    /// A port with the caller's own admission settings.
    #[must_use]
    pub const fn new(listener: Listener, entrance: ListenerPolicy) -> Self {
        Self { listener, entrance }
    }

    /// The root URL.
    #[must_use]
    pub fn url(&self) -> String {
        let scheme = self.entrance.tls.as_ref().map_or("http", |_| "https");
        format!("{scheme}://{}/", self.listener.local_addr())
    }

    /// Serves in the background.
    pub fn spawn(self, service: Arc<dyn Service>) -> Serving {
        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(async {
            // No message is ever sent: the sender is dropped.
            let _is_dropped = stopped.await.is_err();
        });
        tokio::spawn(self.run(service, stopped));
        Serving { _stop: stop }
    }

    /// Serves until `shutdown`, then finishes the requests in flight. A failure is logged.
    #[must_use]
    pub fn run(
        self,
        service: Arc<dyn Service>,
        shutdown: Boxed<'static, ()>,
    ) -> Boxed<'static, ()> {
        Box::pin(async move {
            if let Err(error) = self.serve(service, |stream| stream, shutdown).await {
                tracing::error!("the HTTP listener failed: {error}");
            }
        })
    }

    /// As [`run`](Self::run), but every connection passes through `wrap`.
    ///
    /// # Errors
    ///
    /// When serving fails.
    pub async fn serve<Io>(
        self,
        service: Arc<dyn Service>,
        wrap: impl Fn(Stream) -> Io + Send + 'static,
        shutdown: Boxed<'static, ()>,
    ) -> io::Result<()>
    where
        Io: AsyncRead + AsyncWrite + Identified<ConnectInfo = Peer> + Send + Unpin + 'static,
    {
        let reach = self.entrance.reach;
        let arrivals = Arrivals::new(self.listener, self.entrance);
        let wrap = move |stream| -> BoxedIo { Box::new(wrap(stream)) };
        serve_wrapped(router(service, reach), arrivals, Box::new(wrap), shutdown).await
    }
}

fn router(service: Arc<dyn Service>, reach: Reach) -> Router {
    // Other paths get 404 for any method, by which a gRPC client recognizes the wrong port.
    let mut router = Router::new();
    for path in ["/", "/healthz", "/readyz", "/metrics", "/console/{name}"] {
        router = router.route(path, get(answer));
    }
    router.with_state((service, reach))
}

async fn answer(
    State((service, reach)): State<(Arc<dyn Service>, Reach)>,
    ConnectInfo(Client { peer, .. }): ConnectInfo<Client>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Refusal> {
    let request =
        Request { peer, reach, headers, query: uri.query().unwrap_or_default().to_owned() };
    let (kind, body) = match (uri.path(), service.console()) {
        ("/healthz", _) => ("text/plain", "ok\n".to_owned()),
        ("/readyz", _) => {
            match request.parameter("partly").as_str() {
                "1" => service.check_partly_ready().await?,
                _ => service.check_ready().await?,
            }
            ("text/plain", format!("{}\n", service.ready_text()))
        }
        ("/metrics", _) => {
            service.authorize(&request).await?;
            ("text/plain; version=0.0.4", metrics(&*service).await?)
        }
        ("/", Some(console)) if request.accepts_html() => {
            service.authorize_console(&request).await?;
            ("text/html", console.page())
        }
        ("/", _) => {
            service.authorize(&request).await?;
            ("text/plain", service.index(&request))
        }
        ("/console/console.css", Some(_)) => ("text/css", STYLE.to_owned()),
        ("/console/common.js", Some(_)) => ("text/javascript", COMMON_SCRIPT.to_owned()),
        ("/console/console.js", Some(console)) => ("text/javascript", console.script.to_owned()),
        (path, _) => {
            let name = path.strip_prefix("/console/");
            let name = name.ok_or_else(|| Refusal::not_found("there is no such page"))?;
            let value = service.query(name, &request).await?;
            ("application/json", value.to_string())
        }
    };
    let headers = [
        (header::CONTENT_TYPE, format!("{kind}; charset=utf-8")),
        (header::CONTENT_SECURITY_POLICY, POLICY.to_owned()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff".to_owned()),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, body).into_response())
}

/// A service's metrics, and those that all services have.
async fn metrics(service: &dyn Service) -> Result<String, Refusal> {
    let mut text = service.metrics().await?;
    let is_ready = service.check_ready().await.is_ok();
    let help = "1 while /readyz answers 200.";
    text.value("kontiki_ready", help, u8::from(is_ready));
    let name = "kontiki_build_info";
    text.head(name, "gauge", "1 for the version of this process.");
    text.sample(name, &label("version", env!("CARGO_PKG_VERSION")), 1);
    Ok(text.into_text())
}
