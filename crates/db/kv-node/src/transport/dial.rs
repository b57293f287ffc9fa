//! Connections to peers, with or without TLS.

use core::time::Duration;
use std::io;

use listen::{Demand, Identity, Stream, Tls};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use crate::transport::frame::FrameError;

/// The timeout for connecting, and again for the exchange of hellos.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long bytes may stay unacknowledged before a connection counts as dead.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(10);

/// The idle time before a keepalive probe, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// The bytes that a link's socket takes before it can send them.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 256 << 10;

/// The connection mode to try next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Attempt {
    /// The preferred mode.
    First,
    /// The fallback: the peer may not use TLS yet.
    Second,
}

impl Attempt {
    pub(crate) const fn next(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

impl FrameError {
    /// Whether the nodes reach each other, but one rejects the other's identity or certificate.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Refused(_) => true,
            Self::Io(it) => {
                matches!(it.kind(), io::ErrorKind::InvalidData | io::ErrorKind::Other)
            }
            _ => false,
        }
    }
}

/// Connects to a node at `host:port`.
///
/// During a rolling migration to TLS only some nodes use it, so either mode may fail. The caller
/// tries them in turn.
pub(crate) async fn dial(tls: Option<&Tls>, address: &str, attempt: Attempt) -> io::Result<Stream> {
    let Some(tls) = tls else {
        return Ok(TcpStream::connect(address).await?.into());
    };
    if attempt == Attempt::Second && tls.demand() == Demand::WherePossible {
        return Ok(TcpStream::connect(address).await?.into());
    }
    let stream = tls.connect(address).await?;
    if stream.identity() != Some(&Identity::Node) {
        return Err(io::Error::other("its certificate is not a node certificate"));
    }
    Ok(stream)
}

/// Connects in whichever mode works.
pub(crate) async fn dial_either(tls: Option<&Tls>, address: &str) -> io::Result<Stream> {
    match dial(tls, address, Attempt::First).await {
        Ok(stream) => Ok(stream),
        Err(error) => {
            let second = dial(tls, address, Attempt::Second).await;
            // The first attempt's error is the more relevant one.
            second.map_err(|_| error)
        }
    }
}

/// Configures a socket to send small messages at once and to detect dead peers.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_user_timeout(Some(UNACKNOWLEDGED_TIMEOUT))
}

/// Detects a peer that has lost power while this side sends nothing.
pub(super) fn keep_alive(socket: &TcpStream) -> io::Result<()> {
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

/// Makes messages that wait for the network stay in the outbox, where its load is measured. Other
/// systems have smaller socket buffers.
#[cfg(target_os = "linux")]
pub(super) fn limit_unsent(socket: &TcpStream) -> io::Result<()> {
    SockRef::from(socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX)
}
