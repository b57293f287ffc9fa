//! Detects which protocol a server speaks, to explain a client's connection error.

use core::time::Duration;
use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The probe's timeout. A running server responds immediately.
const TIMEOUT: Duration = Duration::from_secs(1);

/// A harmless request that each frontend answers differently.
const QUESTION: &[u8] = b"GET / HTTP/1.0\r\n\r\n";

/// The header of the first HTTP/2 frame after its length: `SETTINGS` on stream 0.
const SETTINGS: [u8; 6] = [4, 0, 0, 0, 0, 0];

/// The protocol in which a listener answers plaintext.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Protocol {
    /// RESP, or a RESP error that demands TLS.
    Redis,
    /// HTTP/1.1.
    Http,
    /// HTTP/2, as gRPC does.
    Grpc,
    /// A reply that demands TLS, for HTTP or gRPC.
    Encrypted,
}

/// Sends a plaintext probe to `host:port`. `None` if nothing listens, or the protocol is unknown.
pub async fn probe(address: &str) -> Option<Protocol> {
    let first = timeout(TIMEOUT, ask(address)).await.ok()?.ok()?;
    match &first {
        [b'-', ..] => Some(Protocol::Redis),
        b"HTTP/1.1 426" => Some(Protocol::Encrypted),
        [b'H', b'T', b'T', b'P', b'/', ..] => Some(Protocol::Http),
        [_, _, _, head @ .., _, _, _] if *head == SETTINGS => Some(Protocol::Grpc),
        _ => None,
    }
}

async fn ask(address: &str) -> io::Result<[u8; 12]> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(QUESTION).await?;
    let mut first = [0; 12];
    stream.read_exact(&mut first).await?;
    Ok(first)
}
