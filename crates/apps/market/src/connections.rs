//! Incoming and outgoing connections, with or without TLS.

pub(crate) use listen::grpc::Connector as Encrypted;
use listen::{Arrivals, Entrance, HTTP_REFUSAL, Listener, Reach, Speech, Tls};
use tonic::transport::{Channel, Endpoint};

/// The admitted connections of a listener.
pub(crate) fn arrivals(
    listener: Listener,
    reach: Reach,
    tls: Option<Tls>,
    speech: Speech,
) -> Arrivals {
    let entrance = Entrance {
        reach,
        tls,
        speech,
        refusal: HTTP_REFUSAL,
        guests: None,
    };
    Arrivals::new(listener, entrance)
}

/// A connection to `host:port`, made when it is first used.
///
/// # Errors
///
/// When the address can't be one.
pub fn channel(address: &str, tls: Option<&Tls>) -> Result<Channel, tonic::transport::Error> {
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?;
    Ok(match tls {
        Some(tls) => endpoint.connect_with_connector_lazy(Encrypted::new(tls.clone(), address)),
        None => endpoint.connect_lazy(),
    })
}
