//! Connecting to other nodes, encrypted or not.

use std::io;

use listen::{Demand, Identity, Stream, Tls};
use tokio::net::TcpStream;

/// Which way to try next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Attempt {
    /// As it should be.
    First,
    /// After the first way failed: perhaps the other node doesn't encrypt yet.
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

/// Connects to a node at `host:port`.
///
/// While a cluster moves to encryption some of its nodes know it and some don't, and each of the two ways may fail. Who
/// dials tries them in turn.
pub(crate) async fn dial(tls: Option<&Tls>, address: &str, attempt: Attempt) -> io::Result<Stream> {
    let Some(tls) = tls else {
        return Ok(TcpStream::connect(address).await?.into());
    };
    if attempt == Attempt::Second && tls.demand() == Demand::WherePossible {
        return Ok(TcpStream::connect(address).await?.into());
    }
    let stream = tls.connect(address).await?;
    if stream.identity() != Some(&Identity::Node) {
        return Err(io::Error::other("its certificate is no node's"));
    }
    Ok(stream)
}

/// Connects whichever way works.
pub(crate) async fn dial_either(tls: Option<&Tls>, address: &str) -> io::Result<Stream> {
    match dial(tls, address, Attempt::First).await {
        Ok(stream) => Ok(stream),
        Err(error) => {
            let second = dial(tls, address, Attempt::Second).await;
            // What the first way met is more to the point.
            second.map_err(|_| error)
        }
    }
}
