//! Incoming and outgoing connections, with or without TLS.

use listen::{Alpn, Arrivals, HTTP_REFUSAL, Listener, ListenerPolicy, Reach, Tls, grpc};
use tonic::transport::Channel;

/// The admitted connections of a listener.
pub(crate) fn arrivals(
    listener: Listener,
    reach: Reach,
    tls: Option<Tls>,
    speech: Alpn,
) -> Arrivals {
    let entrance = ListenerPolicy { reach, tls, speech, refusal: HTTP_REFUSAL, guests: None };
    Arrivals::new(listener, entrance)
}

/// A connection to `host:port`, opened lazily.
///
/// # Errors
///
/// When the address is invalid.
pub fn channel(address: &str, tls: Option<&Tls>) -> Result<Channel, tonic::transport::Error> {
    Ok(grpc::connect_lazy(&grpc::endpoint(address)?, address, tls))
}
