//! Detects which protocol a server speaks, to explain a client's connection error.

use core::time::Duration;
use std::io;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// A server that is there answers at once.
const PATIENCE: Duration = Duration::from_secs(1);

/// Every door answers this in its own way, and it does nothing.
const QUESTION: &[u8] = b"GET / HTTP/1.0\r\n\r\n";

/// What the first frame of HTTP/2 has after its length: settings, for the connection as a whole.
const SETTINGS: [u8; 6] = [4, 0, 0, 0, 0, 0];

/// What a door speaks with those who don't encrypt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Door {
    /// Redis's protocol, or it says in that that it wants encryption.
    Redis,
    /// HTTP/1.1.
    Http,
    /// HTTP/2, as gRPC does.
    Grpc,
    /// It says that it wants encryption, for HTTP or gRPC.
    Encrypted,
}

/// Asks in plain text who listens at `host:port`. `None`: nobody, or nobody we know.
pub async fn probe(address: &str) -> Option<Door> {
    let first = timeout(PATIENCE, ask(address)).await.ok()?.ok()?;
    match &first {
        [b'-', ..] => Some(Door::Redis),
        b"HTTP/1.1 426" => Some(Door::Encrypted),
        [b'H', b'T', b'T', b'P', b'/', ..] => Some(Door::Http),
        [_, _, _, head @ .., _, _, _] if *head == SETTINGS => Some(Door::Grpc),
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
