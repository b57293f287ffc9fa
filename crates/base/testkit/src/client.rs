//! A blocking RESP client.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use bytes::BytesMut;
use resp::{Encoder, Protocol, Value, ValueDecoder, encode_request};

use crate::DEADLINE;

/// One connection. It neither retries nor follows redirections.
#[derive(Debug)]
pub struct Client {
    /// The socket.
    pub stream: TcpStream,
    input: BytesMut,
    decoder: ValueDecoder,
}

impl Client {
    /// Connects to a server.
    #[must_use]
    pub fn connect(address: SocketAddr) -> Self {
        let stream = TcpStream::connect(address).expect("the server listens");
        stream.set_nodelay(true).expect("the socket is open");
        stream.set_read_timeout(Some(DEADLINE)).expect("the socket is open");
        Self { stream, input: BytesMut::new(), decoder: ValueDecoder::new() }
    }

    /// Sends any bytes.
    pub fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).expect("the server reads");
    }

    /// The next reply.
    pub fn receive(&mut self) -> Value {
        loop {
            if let Some(value) = self.decoder.decode(&mut self.input).expect("a valid reply") {
                return value;
            }
            let mut buffer = [0; 16 << 10];
            let count = self.stream.read(&mut buffer).expect("the server replies");
            assert_ne!(count, 0, "the server closed the connection");
            self.input.extend_from_slice(&buffer[..count]);
        }
    }

    /// Everything until the server closes the connection.
    pub fn receive_all(&mut self) -> String {
        let mut bytes = self.input.split().to_vec();
        let mut buffer = [0; 16 << 10];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => break,
                Ok(count) => bytes.extend_from_slice(&buffer[..count]),
                // The server closed the connection with unread input.
                Err(error) if error.kind() == ErrorKind::ConnectionReset => break,
                Err(error) => panic!("{error}"),
            }
        }
        text_of(&bytes)
    }

    /// Sends a request, and returns the next reply.
    pub fn call(&mut self, arguments: &[&str]) -> Value {
        self.call_bytes(&arguments.iter().map(|it| it.as_bytes()).collect::<Vec<_>>())
    }

    /// As [`Self::call`], for arguments that need not be text.
    pub fn call_bytes(&mut self, arguments: &[&[u8]]) -> Value {
        let mut request = BytesMut::new();
        encode_request(&mut request, arguments);
        self.send(&request);
        self.receive()
    }

    /// Sends a command in `redis-cli` syntax, and formats the reply.
    pub fn line(&mut self, line: &str) -> String {
        self.send(format!("{line}\r\n").as_bytes());
        show(&self.receive())
    }
}

/// Formats a value as RESP3.
#[must_use]
pub fn show(value: &Value) -> String {
    let mut out = BytesMut::new();
    Encoder::new(&mut out, Protocol::Resp3).value(value);
    let text = text_of(&out);
    text.trim_end_matches(r"\r\n").replace(r"\r\n", " ")
}

/// Bytes as text, with non-printable bytes escaped.
fn text_of(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string().replace(r"\'", "'")
}
