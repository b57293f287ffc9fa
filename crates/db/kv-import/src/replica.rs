//! The replica's side of Redis replication: `PSYNC`, the dump, and the stream of writes after it.

use std::convert::Infallible;
use std::fs::File;
use std::io::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Buf as _;
use tokio::sync::watch;

use crate::client::Backoff;
use crate::cluster::Shard;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::{Error, Result};
use crate::migration::MigrationDetector;
use crate::report::{Report, Stage};
use crate::request::{Request, info};
use crate::spool::{Spool, Successor, disk_error};

/// In place of an applied offset: everything is acknowledged as soon as it is received.
pub(crate) const RECEIVED: u64 = u64::MAX;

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
    /// Present if the source has several shards.
    detector: Option<MigrationDetector>,
}

impl Replica {
    /// Requests a full synchronization, and writes the dump to a file.
    pub(crate) async fn start(shard: &Shard, file: &mut File, report: &Report) -> Result<Self> {
        let (endpoint, detector) =
            (&shard.endpoint, shard.slots.is_some().then(MigrationDetector::new));
        let mut connection = Connection::open(endpoint, &endpoint.address(0)).await?;
        let line = handshake(&mut connection, "?", "-1").await;
        let line = line.map_err(|it| if it.is_transient() { it } else { it.forbidden() })?;
        let words = line.strip_prefix("+FULLRESYNC ").and_then(|it| it.split_once(' '));
        let Some((id, Ok(offset))) = words.map(|(id, offset)| (id.to_owned(), offset.parse()))
        else {
            return Err(connection.peer.error(format!("unexpected reply to PSYNC: {line:?}")));
        };
        endpoint.shared.lock().run_id.clone_from(&connection.run_id);
        report.begin(Stage::Receiving);
        receive_dump(&mut connection, file, report).await?;
        Ok(Self {
            endpoint: endpoint.clone(),
            connection,
            report: report.clone(),
            id,
            offset,
            detector,
        })
    }

    /// Spools the stream, reconnecting as long as the source can continue it. The acknowledged
    /// offset is the `applied` one, so `WAIT` at the source waits for the target.
    pub(crate) async fn run(mut self, mut spool: Arc<Spool>, mut applied: watch::Receiver<u64>) {
        loop {
            let Err(error) = self.receive(&spool, &mut applied).await;
            let before = (self.connection.run_id.clone(), self.offset);
            if let Err(error) = self.reconnect(error.clone()).await {
                return spool.close(error);
            }
            let (run_id, offset) = (self.connection.run_id.clone(), self.offset);
            if !self.endpoint.is_shard() || before == (run_id.clone(), offset) {
                self.endpoint.shared.lock().run_id = run_id;
                self.report.say(&format!("resumed at offset {offset}"));
                continue;
            }
            let next = match spool.sibling() {
                Ok(next) => Arc::new(next),
                Err(error) => return spool.close(error),
            };
            let address = self.connection.peer.address().to_owned();
            spool.close_for(Successor { spool: Arc::clone(&next), offset, address, run_id }, error);
            spool = next;
        }
    }

    async fn receive(
        &mut self,
        spool: &Spool,
        applied: &mut watch::Receiver<u64>,
    ) -> Result<Infallible> {
        let (mut ticks, mut received_at) = (tokio::time::interval(ACK_INTERVAL), Instant::now());
        loop {
            if self.spool_input(spool)? {
                received_at = Instant::now();
            }
            tokio::select! {
                received = self.connection.receive() => {
                    received?;
                    if self.spool_input(spool)? {
                        received_at = Instant::now();
                    }
                    if self.acknowledged_max(*applied.borrow()) != RECEIVED {
                        continue;
                    }
                }
                Ok(()) = applied.changed() => {}
                _ = ticks.tick() => {}
            }
            self.endpoint.require_primary(&self.connection)?;
            if received_at.elapsed() > SILENCE_MAX.max(self.endpoint.timeout) {
                return Err(self.connection.peer.transient("it stopped responding"));
            }
            let offset = self.offset.min(self.acknowledged_max(*applied.borrow_and_update()));
            self.connection.send(&Request::of("REPLCONF ACK").number(offset)).await?;
        }
    }

    /// Moves the received bytes to the spool. Returns false if there are none.
    fn spool_input(&mut self, spool: &Spool) -> Result<bool> {
        let input = &mut self.connection.input;
        if input.is_empty() {
            return Ok(false);
        }
        self.offset += input.len() as u64;
        self.report.progress().received += input.len() as u64;
        spool.append(input)?;
        if let Some(detector) = &mut self.detector {
            detector.feed(input);
        }
        input.clear();
        Ok(true)
    }

    /// Valkey's `CLUSTER SETSLOT` fails, and leaves its slot open, unless all replicas acknowledge
    /// it within two seconds. The import will end at that command, so nothing is withheld from then
    /// on.
    fn acknowledged_max(&self, applied: u64) -> u64 {
        if self.detector.as_ref().is_some_and(MigrationDetector::has_ended) {
            RECEIVED
        } else {
            applied
        }
    }

    async fn reconnect(&mut self, mut error: Error) -> Result {
        if error.is_transient() {
            self.report.warn(&format!("{error}; reconnecting"));
        }
        let mut backoff = Backoff::default();
        let (connection, offset, line) = loop {
            backoff.after(error, self.endpoint.timeout).await?;
            let resumed = tokio::select! {
                error = self.endpoint.failover() => Err(error),
                resumed = Self::resume(&self.endpoint, &self.id, self.offset) => resumed,
            };
            match resumed {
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
        // A promoted replica may lack the end of the old stream.
        if let Some(detector) = self.detector.as_mut().filter(|_| offset < self.offset) {
            *detector = MigrationDetector::new();
        }
        (self.connection, self.offset) = (connection, offset);
        Ok(())
    }

    /// Asks for the stream after the last offset that the server shares with this replica. Returns
    /// that offset and the reply.
    async fn resume(
        endpoint: &Endpoint,
        id: &str,
        mut offset: u64,
    ) -> Result<(Connection, u64, String)> {
        let mut connection = Connection::open(endpoint, &endpoint.address(0)).await?;
        if endpoint.is_shard() {
            let state = connection.call(Request::of("INFO replication")).await?;
            let is = |name, value: &str| info(&state, name).is_some_and(|it| it == value);
            // In both cases another node may yet be announced as the primary.
            if !is("role", "master") {
                return Err(connection.peer.transient("it is not its shard's primary"));
            }
            if !is("master_replid", id) {
                let fork = info(&state, "second_repl_offset").and_then(|it| it.parse::<u64>().ok());
                let fork = fork.filter(|_| is("master_replid2", id));
                let cause = "it cannot continue the replication stream, because it was restarted";
                let fork = fork.ok_or_else(|| connection.peer.transient(cause))?;
                offset = offset.min(fork.saturating_sub(1));
            }
        }
        let line = handshake(&mut connection, id, &(offset + 1).to_string()).await?;
        Ok((connection, offset, line))
    }
}

/// Returns the reply to `PSYNC`. No port is announced, so Sentinel cannot promote the importer.
async fn handshake(connection: &mut Connection, id: &str, offset: &str) -> Result<String> {
    let mut requests = vec![Request::of("REPLCONF capa eof capa psync2")];
    // Valkey writes its newest format only for replicas that state a version which reads it.
    requests.push(Request::of("REPLCONF version 9.0.0"));
    connection.pipeline(&requests.iter().collect::<Vec<_>>()).await?;
    connection.send(&Request::of("PSYNC").arg(id.to_owned()).arg(offset.to_owned())).await?;
    let line = line(connection).await?;
    match line.strip_prefix('-') {
        Some(text) => connection.peer.check(text).and_then(|()| Err(connection.peer.error(text))),
        None => Ok(line),
    }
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
        report.progress().done += count as u64;
        if end.is_some() {
            input.advance(delimiter.len());
            return Ok(());
        }
        connection.receive().await?;
    }
}
