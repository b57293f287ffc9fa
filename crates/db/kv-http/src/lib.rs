//! Internal: the HTTP frontend: Prometheus metrics, health checks and the web console.

mod access;
mod console;
mod databases;
mod help;
mod metrics;
mod page;

use core::future::Future;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use kv_node::api::visitors::Frontend;
use listen::{Alpn, Boxed, HTTP_REFUSAL, Listener, Reach};
use monitor::Port;
use thiserror::Error;

use crate::console::Backend;
use crate::page::Page;
pub use page::{Recorder, Sources};

/// The interval of histogram upkeep, which bounds their memory between scrapes.
const UPKEEP: Duration = Duration::from_secs(5);

/// Why the HTTP frontend could not start or stopped.
#[derive(Debug, Error)]
pub enum HttpError {
    /// The address cannot be bound.
    #[error("cannot bind the HTTP listener")]
    Listen(#[source] listen::Error),
    /// Serving failed.
    #[error("the HTTP listener failed")]
    Serve(#[source] io::Error),
}

/// A bound listener that does not serve yet.
#[derive(Debug)]
pub struct HttpServer {
    listener: Listener,
    is_console_insecure: bool,
}

impl HttpServer {
    /// Listens on `host:port`; port 0 picks a free one. Called on the runtime that serves.
    ///
    /// # Errors
    ///
    /// When the address cannot be bound.
    pub fn bind(address: &str, reach: Reach) -> Result<Self, HttpError> {
        listen::bind(address, reach)
            .and_then(listen::Socket::listener)
            .map(|listener| Self { listener, is_console_insecure: false })
            .map_err(HttpError::Listen)
    }

    /// Whether the console shows keys and activity to every trusted client, not only to local ones.
    /// A container needs it: clients of a published port seem to come from another machine.
    #[must_use]
    pub const fn with_insecure_console(mut self, is_insecure: bool) -> Self {
        self.is_console_insecure = is_insecure;
        self
    }

    /// The listener's address, with the port that the system chose.
    #[must_use]
    pub const fn local_addr(&self) -> SocketAddr {
        self.listener.local_addr()
    }

    /// Serves until `shutdown`, then finishes the requests in flight.
    ///
    /// # Errors
    ///
    /// When serving fails.
    pub async fn serve(
        self,
        sources: Sources,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), HttpError> {
        listen::serve_until(shutdown, |stopped| self.serve_all(sources, stopped)).await
    }

    fn serve_all(
        self,
        sources: Sources,
        shutdown: Boxed<'static, ()>,
    ) -> Boxed<'static, Result<(), HttpError>> {
        Box::pin(async move {
            let upkeep = upkeep(sources.recorder.clone());
            let admission = sources.handle.admission();
            let connections = admission.connections().clone();
            let entrance = admission.entrance(Alpn::Http1, HTTP_REFUSAL);
            let http = self.listener.local_addr();
            let console = Backend { is_insecure: self.is_console_insecure, ..Backend::default() };
            let page = Arc::new(Page { sources, http, console });
            let count = move |stream| connections.receive(Frontend::Http, stream);
            let server = Port::new(self.listener, entrance).serve(
                Arc::<Page>::clone(&page),
                count,
                shutdown,
            );
            tokio::select! {
                served = server => served.map_err(HttpError::Serve),
                () = upkeep => Ok(()),
                () = page.console.charts.sample(&page.sources.handle) => Ok(()),
            }
        })
    }
}

/// Runs histogram upkeep. Never returns.
async fn upkeep(recorder: Option<Recorder>) {
    let mut tick = tokio::time::interval(UPKEEP);
    loop {
        tick.tick().await;
        if let Some(Recorder(recorder)) = &recorder {
            recorder.run_upkeep();
        }
    }
}
