//! Incoming and outgoing connections, with or without TLS.

use listen::{Arrivals, Entrance, HTTP_REFUSAL, Listener, Reach, Speech, Tls, grpc};
use tonic::transport::Channel;

/// The admitted connections of a listener.
pub(crate) fn arrivals(
    listener: Listener,
    reach: Reach,
    tls: Option<Tls>,
    speech: Speech,
) -> Arrivals {
    let entrance = Entrance { reach, tls, speech, refusal: HTTP_REFUSAL, guests: None };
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
