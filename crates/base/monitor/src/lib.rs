//! Internal: the HTTP port of every long-running command: `/metrics`, `/healthz`, `/readyz` and the
//! console.
//!
//! A program implements [`Service`] and hands it to a [`Port`]. The port only reads. The health
//! checks and the console's scripts need no authentication.
//!
//! These commands also share their [`log`] setup and their [`StopSignals`].

mod console;
pub mod log;
mod port;
mod request;
mod signals;

use core::future::ready;

pub use console::{Console, Problem};
pub use exposition::{Exposition, label};
use listen::Boxed;
pub use port::{Port, Serving};
pub use request::{Refusal, Request};
use serde_json::Value;
pub use signals::{StopSignal, StopSignals};

/// The future result of a [`Service`]'s method.
pub type Reply<'a, T> = Boxed<'a, Result<T, Refusal>>;

/// The state of a program, as its HTTP port reports it.
pub trait Service: Send + Sync + 'static {
    /// Succeeds while the service can do its work. The refusal is the body of `/readyz`.
    fn check_ready(&self) -> Reply<'_, ()>;

    /// Succeeds while the service can do some of its work: `/readyz?partly=1`.
    fn check_partly_ready(&self) -> Reply<'_, ()> {
        self.check_ready()
    }

    /// The service's own metrics.
    fn metrics(&self) -> Reply<'_, Exposition>;

    /// Checks that a client may read the metrics. By default it must be
    /// [trusted](Request::is_trusted) or have a certificate.
    fn authorize<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        let is_admitted = request.is_trusted() || request.peer().identity.is_some();
        let text = "a client needs a certificate, which `kontiki cert client` makes, unless it is on \
                    this machine and uses an IP address or localhost";
        reply(is_admitted.then_some(()).ok_or_else(|| Refusal::forbidden(text)))
    }

    /// Checks that a client may load the console. A browser asks for the password at this point.
    fn authorize_console<'a>(&'a self, request: &'a Request) -> Reply<'a, ()> {
        self.authorize(request)
    }

    /// The body of a successful `/readyz`.
    fn ready_text(&self) -> &'static str {
        "ok"
    }

    /// The text at `/` for clients that do not get the console.
    fn index(&self, _request: &Request) -> String {
        "/metrics  for Prometheus\n/healthz  200 while the process runs\n\
         /readyz   200 while it can serve\n"
            .to_owned()
    }

    /// The page that browsers get at `/`.
    fn console(&self) -> Option<Console> {
        None
    }

    /// Answers the console's request for `/console/NAME`. Each query authorizes its client itself,
    /// because they need different permissions.
    fn query<'a>(&'a self, _name: &'a str, _request: &'a Request) -> Reply<'a, Value> {
        reply(Err(Refusal::not_found("there is no such page")))
    }
}

/// An immediately ready reply.
#[must_use]
pub fn reply<'a, T: Send + 'a>(result: Result<T, Refusal>) -> Reply<'a, T> {
    Box::pin(ready(result))
}
