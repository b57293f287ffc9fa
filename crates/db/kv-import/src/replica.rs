//! The replica's side of Redis replication: `PSYNC`, the dump, and the stream of writes after it.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Buf as _;
use tokio::sync::watch;

use crate::client::Backoff;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::report::{Report, Stage};
use crate::request::Request;
use crate::spool::{Spool, disk_error};

/// The source drops a replica that stays silent.
const ACK_INTERVAL: Duration = Duration::from_secs(1);

/// An idle source sends a `PING` every ten seconds by default. This is its own `repl-timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(60);

const LINE_BYTES_MAX: usize = 4 << 10;

pub(crate) struct Replica {
    endpoint: Endpoint,
    connection: Connection,
    report: Report,
    /// The replication id and the offset of the last byte received.
    id: String,
    pub(crate) offset: u64,
}

impl Replica {
    /// Requests a full synchronization, and writes the dump to a file.
    pub(crate) async fn start(
        endpoint: &Endpoint,
        file: &mut File,
        report: &Report,
    ) -> Result<Self> {
        let (mut connection, line) = handshake(endpoint, "?", "-1").await?;
        let words = line.strip_prefix("+FULLRESYNC ").and_then(|it| it.split_once(' '));
        let Some((id, Ok(offset))) = words.map(|(id, offset)| (id.to_owned(), offset.parse()))
        else {
            return Err(connection.peer.error(format!("unexpected reply to PSYNC: {line:?}")));
        };
        endpoint.shared.lock().run_id.clone_from(&connection.run_id);
        report.begin(Stage::Receiving);
        receive_dump(&mut connection, file, report).await?;
        report.progress().received = offset;
        Ok(Self { endpoint: endpoint.clone(), connection, report: report.clone(), id, offset })
    }

    /// Spools the stream, reconnecting as long as the source can continue it. The acknowledged
    /// offset is the `applied` one, so `WAIT` at the source waits for the target.
    pub(crate) async fn run(mut self, spool: Arc<Spool>, mut applied: watch::Receiver<u64>) {
        loop {
            let Err(error) = self.receive(&spool, &mut applied).await;
            if let Err(error) = self.reconnect(error).await {
                return spool.close(error);
            }
        }
    }

    async fn receive(
        &mut self,
        spool: &Spool,
        applied: &mut watch::Receiver<u64>,
    ) -> Result<Infallible> {
        let (mut ticks, mut received_at) = (tokio::time::interval(ACK_INTERVAL), Instant::now());
        loop {
            let input = &mut self.connection.input;
            if !input.is_empty() {
                self.offset += input.len() as u64;
                self.report.progress().received = self.offset;
                spool.append(input)?;
                input.clear();
                received_at = Instant::now();
            }
            tokio::select! {
                received = self.connection.receive() => {
                    received?;
                    continue;
                }
                Ok(()) = applied.changed() => {}
                _ = ticks.tick() => {}
            }
            if received_at.elapsed() > SILENCE_MAX.max(self.endpoint.timeout) {
                return Err(self.connection.peer.transient("it stopped responding"));
            }
            let request = Request::of("REPLCONF ACK").number(*applied.borrow_and_update());
            self.connection.send(&request).await?;
        }
    }

    async fn reconnect(&mut self, mut error: Error) -> Result {
        if error.is_transient() {
            self.report.warn(&format!("{error}; reconnecting"));
        }
        let (mut backoff, next) = (Backoff::default(), (self.offset + 1).to_string());
        let (connection, line) = loop {
            backoff.after(error, self.endpoint.timeout).await?;
            match handshake(&self.endpoint, &self.id, &next).await {
                Ok(answered) => break answered,
                Err(again) => error = again,
            }
        };
        // Starting over would wipe the target, which has the only copy if the source lost its data.
        let Some(id) = line.strip_prefix("+CONTINUE") else {
            let cause = "it cannot continue the replication stream where it broke off";
            let hint = "it was restarted, or its repl-backlog-size is too small for the outage";
            return Err(connection.peer.error(cause).with_hint(hint));
        };
        // A source that was promoted meanwhile has a new id.
        if let Some(id) = id.strip_prefix(' ') {
            id.clone_into(&mut self.id);
        }
        self.endpoint.shared.lock().run_id.clone_from(&connection.run_id);
        self.connection = connection;
        self.report.say(&format!("resumed at offset {}", self.offset));
        Ok(())
    }
}

/// Connects, and returns the reply to `PSYNC`. No port is announced, so Sentinel cannot promote it.
async fn handshake(endpoint: &Endpoint, id: &str, offset: &str) -> Result<(Connection, String)> {
    let mut connection = Connection::open(endpoint, &endpoint.addresses[0]).await?;
    let asked = async {
        let mut requests = vec![Request::of("REPLCONF capa eof capa psync2")];
        // Valkey writes its newest format only for replicas that state a version which reads it.
        requests.push(Request::of("REPLCONF version 9.0.0"));
        connection.pipeline(&requests.iter().collect::<Vec<_>>()).await?;
        let request = Request::of("PSYNC").arg(id.to_owned()).arg(offset.to_owned());
        connection.send(&request).await?;
        let line = line(&mut connection).await?;
        match line.strip_prefix('-') {
            Some(text) => {
                connection.peer.check(text).and_then(|()| Err(connection.peer.error(text)))
            }
            None => Ok(line),
        }
    };
    let line = asked.await.map_err(|error| match error.is_transient() {
        true => error,
        false => error.with_hint(
            "the user needs +psync and +replconf; if a hosted service forbids them, import its \
             backup as an RDB file",
        ),
    })?;
    Ok((connection, line))
}

/// The next line that is not empty. The source sends empty ones while it prepares the dump.
async fn line(connection: &mut Connection) -> Result<String> {
    loop {
        match memchr::memchr(b'\n', &connection.input) {
            Some(end) => {
                let line = connection.input.split_to(end + 1);
                if !line.trim_ascii().is_empty() {
                    return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned());
                }
            }
            None if connection.input.len() > LINE_BYTES_MAX => {
                return Err(connection.peer.error("its reply to PSYNC is too long"));
            }
            None => connection.receive().await?,
        }
    }
}

/// A dump from the source's disk follows its length. A diskless one is between two delimiters.
async fn receive_dump(connection: &mut Connection, file: &mut File, report: &Report) -> Result {
    let line = line(connection).await?;
    let length = line.strip_prefix('$').and_then(|it| it.parse::<u64>().ok());
    let delimiter = line.strip_prefix("$EOF:").unwrap_or_default().as_bytes();
    if length.is_none() && delimiter.is_empty() {
        return Err(connection.peer.error(format!("it sent no dump: {line:?}")));
    }
    let mut written = 0;
    loop {
        let input = &mut connection.input;
        let end = match length {
            Some(length) => usize::try_from(length - written).ok().filter(|it| *it <= input.len()),
            None => memchr::memmem::find(input, delimiter),
        };
        // The input may end with the beginning of the delimiter.
        let count = end.unwrap_or_else(|| input.len().saturating_sub(delimiter.len()));
        file.write_all(&input.split_to(count)).map_err(disk_error)?;
        written += count as u64;
        report.progress().done = written;
        if end.is_some() {
            input.advance(delimiter.len());
            return Ok(());
        }
        connection.receive().await?;
    }
}
