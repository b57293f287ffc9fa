//! One authenticated RESP2 connection.

use std::fmt::Display;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use resp::{Value, ValueDecoder, encode_request};
use rustls::pki_types::ServerName;
use tokio::io::{
    AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadHalf, WriteHalf,
};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::endpoint::{Endpoint, Security, Side};
use crate::error::{Error, Result};
use crate::request::{Request, error_of, info};

const READ_BYTES: usize = 64 << 10;

/// The codes of transient errors, such as those during an election.
const TRANSIENT: [&str; 7] =
    ["BUSY", "CLUSTERDOWN", "LOADING", "MASTERDOWN", "NOMASTERLINK", "TRYAGAIN", "UNKNOWN"];

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(crate) struct Connection {
    pub(crate) peer: Peer,
    /// The bytes that have been received and not consumed.
    pub(crate) input: BytesMut,
    /// Identifies the server's process.
    pub(crate) run_id: Option<String>,
    reader: ReadHalf<Box<dyn Socket>>,
    writer: WriteHalf<Box<dyn Socket>>,
}

/// The server, as errors name it.
pub(crate) struct Peer {
    side: Side,
    address: String,
    timeout: Duration,
}

impl Connection {
    /// Connects and authenticates. A target must be a Kontiki node that serves the whole keyspace.
    pub(crate) async fn open(endpoint: &Endpoint, address: &str) -> Result<Self> {
        let peer = Peer {
            side: endpoint.side,
            address: address.to_owned(),
            // A silent server must leave time for the others.
            timeout: endpoint.timeout / u32::try_from(endpoint.addresses.len()).unwrap_or(1),
        };
        let stream = peer.within(TcpStream::connect(address)).await;
        let stream = stream.map_err(|it| it.with_hint(peer.address_advice()))?;
        let socket = peer.within(secure(&endpoint.security, stream, address)).await;
        let (reader, writer) = tokio::io::split(socket.map_err(|it| it.with_hint(peer.advice()))?);
        let mut connection = Self { peer, input: BytesMut::new(), run_id: None, reader, writer };
        let greeted = connection.greet(endpoint).await;
        greeted.map_err(|it| it.with_hint(connection.peer.advice()))?;
        connection.peer.timeout = endpoint.timeout;
        Ok(connection)
    }

    async fn greet(&mut self, endpoint: &Endpoint) -> Result {
        if let Some(password) = &endpoint.password {
            let user = endpoint.user.clone().map(Into::into);
            let request = Request::of("AUTH").args(user.as_slice());
            self.call(request.arg(password.clone())).await?;
        }
        let server = self.call(Request::of("INFO server")).await?;
        self.run_id = info(&server, "run_id");
        match (endpoint.side, info(&server, "kontiki_version")) {
            (Side::Source, None) => self.allow_reads(&server).await,
            (Side::Source, Some(_)) => Err(self.peer.error("it is a Kontiki node, not Redis")),
            (Side::Target, None) => Err(self.peer.error("it is not a Kontiki node")),
            (Side::Target, Some(_)) => {
                // A standalone database answers with an error, and shows all keys.
                let view = self.pipeline(&[&Request::of("CLUSTER INFO")]).await?.swap_remove(0);
                if info(&view, "cluster_known_nodes").is_some_and(|it| it != "1") {
                    let cause =
                        "it shows only a part of the keys; use a node with --cluster-view one";
                    return Err(self.peer.error(cause));
                }
                Ok(())
            }
        }
    }

    /// A replica in a Redis Cluster redirects reads to its primary unless it is told not to.
    async fn allow_reads(&mut self, server: &Value) -> Result {
        let mode = info(server, "redis_mode").or_else(|| info(server, "server_mode"));
        if mode.is_some_and(|it| it == "cluster") {
            let replication = self.call(Request::of("INFO replication")).await?;
            if info(&replication, "role").is_some_and(|it| it != "master") {
                self.call(Request::of("READONLY")).await?;
            }
        }
        Ok(())
    }

    /// Runs a command that must succeed.
    pub(crate) async fn call(&mut self, request: Request) -> Result<Value> {
        let reply = self.pipeline(&[&request]).await?.swap_remove(0);
        match error_of(&reply) {
            Some(text) => Err(self.peer.error(text)),
            None => Ok(reply),
        }
    }

    /// Returns one reply for each request. An error reply that concerns the server and not its
    /// command fails the whole pipeline.
    pub(crate) async fn pipeline(&mut self, requests: &[&Request]) -> Result<Vec<Value>> {
        let (peer, mut bytes) = (&self.peer, BytesMut::new());
        for request in requests {
            encode_request(&mut bytes, &request.0);
        }
        // A server stops reading while its replies are unread, so both must proceed at once.
        let write = write(peer, &mut self.writer, &bytes);
        let read = async {
            let (mut decoder, mut replies) = (ValueDecoder::new(), Vec::new());
            while replies.len() < requests.len() {
                match decoder.decode(&mut self.input) {
                    Ok(Some(reply)) => replies.push(reply),
                    Ok(None) => read(peer, &mut self.reader, &mut self.input).await?,
                    Err(error) => return Err(peer.error(format!("invalid RESP: {error}"))),
                }
            }
            Ok(replies)
        };
        let ((), replies) = tokio::try_join!(write, read)?;
        let mut errors = replies.iter().filter_map(error_of);
        errors.try_for_each(|text| peer.check(&text))?;
        Ok(replies)
    }

    /// Sends a command without waiting for a reply.
    pub(crate) async fn send(&mut self, request: &Request) -> Result {
        let mut bytes = BytesMut::new();
        encode_request(&mut bytes, &request.0);
        write(&self.peer, &mut self.writer, &bytes).await
    }

    /// Waits for more input. Nothing is lost if it is cancelled.
    pub(crate) async fn receive(&mut self) -> Result {
        read(&self.peer, &mut self.reader, &mut self.input).await
    }
}

impl Peer {
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    pub(crate) fn error(&self, cause: impl Display) -> Error {
        Error::new(self.describe(cause))
    }

    pub(crate) fn transient(&self, cause: impl Display) -> Error {
        Error::transient(self.describe(cause))
    }

    /// Fails if an error reply would be the same for any other command.
    pub(crate) fn check(&self, text: &str) -> Result {
        match text.split(' ').next().unwrap_or_default() {
            code if TRANSIENT.contains(&code) => Err(self.transient(text)),
            // A failover or a resharding, which the cluster's topology will show.
            "ASK" | "MOVED" if self.side == Side::Source => Err(self.transient(text)),
            "NOAUTH" | "NOPERM" | "MOVED" | "OOM" => Err(self.error(text)),
            _ => Ok(()),
        }
    }

    fn describe(&self, cause: impl Display) -> String {
        format!("the {} {}: {cause}", self.side.name(), self.address)
    }

    /// The hint for a server that cannot be reached at all.
    const fn address_advice(&self) -> &'static str {
        match self.side {
            Side::Source => {
                "check the URL's host and port, that the server runs, and that its `bind` \
                 setting and the firewall admit this machine"
            }
            Side::Target => "--target names the RESP ports of a running cluster",
        }
    }

    /// The hint for a server that has accepted the connection.
    const fn advice(&self) -> &'static str {
        match self.side {
            Side::Source => {
                "the URL needs the server's user (none for Redis 5) and password, and rediss:// if \
                 it uses TLS; \
                 --source-tls-dir names a directory with a private CA (ca.crt) and a client \
                 certificate (tls.crt, tls.key)"
            }
            Side::Target => {
                "--target names the RESP ports of a running cluster; \
                 it may need --user or --tls-dir"
            }
        }
    }

    async fn within<T>(&self, step: impl Future<Output = io::Result<T>>) -> Result<T> {
        match timeout(self.timeout, step).await {
            Ok(result) => result.map_err(|error| self.transient(error)),
            Err(_) => Err(self.transient(format!("no response within {:?}", self.timeout))),
        }
    }
}

async fn secure(
    security: &Security,
    stream: TcpStream,
    address: &str,
) -> io::Result<Box<dyn Socket>> {
    stream.set_nodelay(true)?;
    Ok(match security {
        Security::Plain => Box::new(stream),
        Security::Directory(tls) => Box::new(tls.encrypt(stream, address).await?),
        Security::System(config) => {
            let host = listen::host_of(address).trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(host).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::clone(config));
            Box::new(connector.connect(name, stream).await?)
        }
    })
}

async fn read(peer: &Peer, reader: &mut ReadHalf<Box<dyn Socket>>, input: &mut BytesMut) -> Result {
    input.reserve(READ_BYTES);
    match peer.within(reader.read_buf(input)).await? {
        0 => Err(peer.transient("the connection was closed")),
        _ => Ok(()),
    }
}

async fn write(peer: &Peer, writer: &mut WriteHalf<Box<dyn Socket>>, bytes: &[u8]) -> Result {
    peer.within(writer.write_all(bytes)).await?;
    peer.within(writer.flush()).await
}
