//! Plain HTTP requests to a server on this machine. A response is its whole text, head included.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream, ToSocketAddrs};

use crate::DEADLINE;

/// Sends a text, and reads until the server closes the connection. It does not half-close the
/// connection, which an HTTP server may treat as a disconnect.
///
/// # Errors
///
/// When the server does not answer with text.
pub fn exchange(address: impl ToSocketAddrs, request: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(DEADLINE))?;
    stream.write_all(request.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// The response to a `GET`. Each line of `headers` ends with CRLF.
#[must_use]
pub fn get(port: u16, path: &str, headers: &str) -> String {
    let request =
        format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n{headers}\r\n");
    exchange((Ipv4Addr::LOCALHOST, port), &request).expect("the server answers")
}
