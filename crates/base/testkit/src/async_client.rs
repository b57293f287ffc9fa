//! An asynchronous RESP client.

use std::net::SocketAddr;

use bytes::BytesMut;
use resp::{Value, ValueDecoder, encode_request};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::clock::within;

/// One connection. It neither retries nor follows redirections.
#[derive(Debug)]
pub struct AsyncClient {
    /// The socket.
    pub stream: TcpStream,
    input: BytesMut,
    decoder: ValueDecoder,
}

impl AsyncClient {
    /// Connects to a server.
    pub async fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).await.expect("the server listens");
        stream.set_nodelay(true).expect("the socket is open");
        Self { stream, input: BytesMut::new(), decoder: ValueDecoder::new() }
    }

    /// Sends requests in one write.
    pub async fn send_all(&mut self, requests: Vec<Vec<&str>>) {
        let mut bytes = BytesMut::new();
        requests.iter().for_each(|words| encode_request(&mut bytes, words));
        self.stream.write_all(&bytes).await.expect("the server reads");
    }

    /// Sends one request.
    pub async fn send_words(&mut self, words: &[&str]) {
        self.send_all(vec![words.to_vec()]).await;
    }

    /// The next reply or push; `None` once the server has closed the connection.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(value) = self.decoder.decode(&mut self.input).expect("a valid reply") {
                return Some(value);
            }
            let read = within("a reply", self.stream.read_buf(&mut self.input)).await;
            read.ok().filter(|count| *count > 0)?;
        }
    }
}
