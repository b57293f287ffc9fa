//! Outgoing connections to coordinators, and to workers that hold map output.

use std::time::Duration;

use kv::client::{Signature, Signed};
use listen::grpc::{self, Connector, distrust};
use listen::{Protocol, Tls, probe};
use tonic::service::interceptor::InterceptedService;

use crate::error::{Context as _, Error};
use crate::limits;

/// Connects, encrypted if there are certificates.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialer(pub(crate) Option<Tls>);

/// A connection failure.
#[derive(Debug)]
pub(crate) enum Unreachable {
    /// No server answers; a retry may succeed.
    Now(Error),
    /// The server or the address is unusable; a retry will not help.
    Ever(Error),
}

impl Unreachable {
    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::Now(error) | Self::Ever(error) => error,
        }
    }
}

impl Dialer {
    /// Connects to a coordinator, whose TLS configuration may differ from this process's. A client
    /// without certificates presents that of its system user to a coordinator that speaks TLS.
    pub(crate) async fn to_coordinator(&self, address: &str) -> Result<Signed, Unreachable> {
        let tls = match &self.0 {
            Some(tls) => tls.clone(),
            None if probe(address).await != Some(Protocol::Encrypted) => {
                return self.to(address).await;
            }
            None => launch::user_certificate()
                .map_err(|error| Unreachable::Ever(needs_certificate(address).because(error)))?,
        };
        let is_automatic = launch::is_automatic(&tls);
        match Self(Some(tls)).to(address).await {
            Err(Unreachable::Ever(error)) if is_automatic => {
                Err(Unreachable::Ever(match probe(address).await {
                    Some(Protocol::Encrypted) => needs_certificate(address),
                    Some(Protocol::Grpc) => Error::new(format!(
                        "{address} speaks plaintext, so any system user could be running it: \
                         start this worker with --insecure-listen to trust it"
                    )),
                    _ => error,
                }))
            }
            connected => connected,
        }
    }

    /// Connects to a server with the same TLS configuration as this process.
    pub(crate) async fn to(&self, address: &str) -> Result<Signed, Unreachable> {
        let endpoint = grpc::endpoint(address)
            .context(format!("{address} is not an address (host:port)"))
            .map_err(Unreachable::Ever)?
            .connect_timeout(Duration::from_secs(5))
            .tcp_nodelay(true)
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(Duration::from_secs(5))
            .keep_alive_while_idle(true)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(16 << 20)
            .max_frame_size(limits::FRAME_BYTES);
        let signature = Signature::for_service(address, self.0.is_some());
        let signature = signature.context("cannot load credentials").map_err(Unreachable::Ever)?;
        let connector = self.0.as_ref().map(|tls| Connector {
            name: launch::server_name(tls, address).into(),
            ..Connector::new(tls.clone(), address)
        });
        let connected = grpc::connect(&endpoint, connector).await;
        let signed = |channel| InterceptedService::new(channel, signature);
        connected.map(signed).map_err(|error| {
            let what = format!("cannot connect to {address}");
            match distrust(&error) {
                None => Unreachable::Now(Error::new(what).because(error)),
                Some(trouble) => {
                    Unreachable::Ever(Error::new(what).because(Error::new(trouble)).hint(
                        "--tls-dir must contain the ca.crt that signed its certificate, and the host name must match that certificate",
                    ))
                }
            }
        })
    }
}

fn needs_certificate(address: &str) -> Error {
    Error::new(format!("{address} speaks TLS only, and not with this system user's certificate"))
        .hint("run this command as the user who started it, or pass --tls-dir with its CA's ca.crt")
}
