//! One client: requests run and are answered in their order.
//!
//! Pipelined requests run together where possible. Puts and Deletes become one batch, which is one
//! proposal, and the Gets between them go into the log with them. Gets with no earlier writes share
//! one read barrier. An Update runs alone.
//!
//! An idle connection holds no input buffer.

use core::fmt::Display;
use core::mem;
use core::time::Duration;
use std::io;
use std::net::SocketAddr;

use accounts::commands::Access;
use bytes::{Bytes, BytesMut};
use kv_core::{AppendReturning, Batch, Command, Reply};
use kv_node::api::accounts::{Bounds, Caller, Denied, Place, UNAUTHENTICATED_REQUEST_BYTES_MAX};
use kv_node::api::push::Cluster;
use kv_node::api::shards::Order;
use kv_node::api::visitors::Frontend;
use kv_node::api::{ExecuteError, Freshness, Handle, ReadError};
use listen::{Held, QuotaExceeded, ReadHalf, Stream};
use thiserror::Error;
use tokio::io::AsyncReadExt as _;
use tokio::sync::watch;
use tokio::time::sleep;

use super::access::{self, Failure, written};
use super::lines::{Line, Lines};
use super::outlet::{Outlet, stopped};
use super::request::{ParseError, Request, parse};
use super::{limits, values};

/// The error of a read whose routed batch has failed.
const NO_LEADER: ReadError = ReadError::NoLeader { leader: None };

/// Why a connection ended.
#[derive(Debug, Error)]
pub(super) enum End {
    #[error("closed by the client")]
    HungUp,
    #[error("it speaks HTTP")]
    Http,
    #[error("this node is shutting down")]
    Closing,
    #[error(transparent)]
    QuotaExceeded(#[from] QuotaExceeded),
    #[error("the connection broke: {0}")]
    Broken(#[from] io::Error),
}

/// A request that runs with others.
struct Pending {
    /// Its line number.
    line: u64,
    what: What,
}

impl Pending {
    fn key_to_read(&self) -> Option<&[u8]> {
        match &self.what {
            What::Get(key) => Some(key),
            What::Write | What::ParseError(_) | What::Refused(_) => None,
        }
    }
}

enum What {
    /// It has a command in the batch.
    Write,
    /// It has a command in the batch only if the batch has writes.
    Get(Bytes),
    /// An invalid line, whose error keeps its position among the replies.
    ParseError(ParseError),
    /// A refused request, whose error keeps its position among the replies.
    Refused(Failure),
}

/// A client's connection.
pub(super) struct Connection {
    handle: Handle,
    caller: Caller,
    /// The client's IP address, by which failed logins are counted.
    source: String,
    reader: ReadHalf,
    /// The client's use of its memory quota, if there is one.
    held: Option<Held>,
    lines: Lines,
    /// The number of lines so far.
    count: u64,
    pending: Vec<Pending>,
    /// The commands of `pending`. Empty if it has no writes.
    batch: Batch,
    /// The bytes that the reads in `batch` may return.
    read_bytes: usize,
    /// The number of pending reads.
    reads: usize,
    outlet: Outlet,
    stopping: watch::Receiver<bool>,
}

impl Connection {
    pub(super) fn new(
        handle: Handle,
        stream: Stream,
        client: SocketAddr,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        let local = stream.socket().local_addr().ok();
        let place = Place::of(client, local, handle.admission().reach());
        let caller = handle.admission().permissions().newcomer(place, stream.identity());
        let (reader, writer) = stream.into_split();
        let guests = handle.admission().quotas();
        let held = guests.and_then(|guests| guests.hold(client));
        Self {
            caller,
            source: client.ip().to_string(),
            outlet: Outlet::new(writer, client, handle.clone(), stopping.clone()),
            handle,
            reader,
            held,
            lines: Lines::new(limits::LINE_BYTES_MAX),
            count: 0,
            pending: Vec::new(),
            batch: Batch::new(),
            read_bytes: 0,
            reads: 0,
            stopping,
        }
    }

    /// Serves until the client disconnects or the frontend shuts down.
    pub(super) async fn run(mut self) -> End {
        let end = loop {
            self.lines.set_limit(match self.caller.who() {
                Some(_) => limits::LINE_BYTES_MAX,
                None => UNAUTHENTICATED_REQUEST_BYTES_MAX,
            });
            if let Some(line) = self.lines.take() {
                self.count += 1;
                if self.begin(line).await {
                    continue;
                }
                break End::Http;
            }
            if !self.pending.is_empty() {
                // Further lines may arrive while their replies wait.
                self.execute().await;
            } else if let Err(end) = self.fill().await {
                break end;
            }
        };
        if matches!(end, End::HungUp) && self.lines.has_rest() {
            // An unterminated line may hold a truncated value.
            self.count += 1;
            self.wait(What::ParseError(ParseError::Unfinished));
        }
        self.execute().await;
        self.outlet.finish().await;
        end
    }

    /// Runs a line's request, or queues it with others. Returns false if no more lines may follow.
    async fn begin(&mut self, line: Line) -> bool {
        if self.pending.len() >= limits::BATCH_REQUESTS_MAX
            || self.batch.bytes().len() >= limits::BATCH_BYTES_AIM
        {
            self.execute().await;
        }
        let request = match &line {
            Line::Whole(line) => parse(line).map(|request| (request, line)),
            Line::TooLong if self.caller.who().is_none() => {
                self.wait(What::Refused(Failure::NotSignedIn));
                return true;
            }
            Line::TooLong => Err(ParseError::TooLong),
        };
        if let Ok((request, _)) = &request
            && let Err(why) = self.check(request).await
        {
            self.wait(What::Refused(why));
            return true;
        }
        match request {
            Ok((Request::Auth { name, password }, _)) => {
                self.execute().await;
                if let Err(why) = self.sign_in(name, password).await {
                    self.fail(self.count, why).await;
                }
            }
            Ok((Request::Put { key, value }, _)) => {
                let value = &[value, b"\n"].concat();
                let returning = AppendReturning::NewLength;
                self.write(&Command::Append { key, value, returning }).await;
            }
            Ok((Request::Delete { key }, _)) => {
                self.write(&Command::Delete { keys: vec![key] }).await;
            }
            Ok((Request::Get { key }, line)) => self.read(line.slice_ref(key)).await,
            Ok((Request::Update { key, old, new }, _)) => {
                self.execute().await;
                self.handle.admission().line_counters().requests += 1;
                let updating = access::update(&self.handle, key, old, new);
                if let Err(why) = self.outlet.meanwhile(updating).await {
                    self.fail(self.count, why).await;
                }
            }
            Err(error) => {
                self.wait(What::ParseError(error));
                return error != ParseError::Http;
            }
        }
        true
    }

    /// Checks that the client may run a request.
    async fn check(&mut self, request: &Request<'_>) -> Result<(), Failure> {
        let permissions = self.handle.admission().permissions();
        let is_auth = matches!(request, Request::Auth { .. });
        // This comes first: while it waits, the caller's permissions may be revoked.
        let is_fresh =
            is_auth || !permissions.are_in_use() || self.handle.admission().users_are_fresh().await;
        if !permissions.is_present(&self.caller) {
            permissions.refresh(&mut self.caller);
        }
        if is_auth {
            return Ok(());
        }
        let known = self.caller.who().ok_or(Failure::NotSignedIn)?;
        if !permissions.are_in_use() {
            return Ok(());
        }
        if !is_fresh {
            return Err(Failure::Blind);
        }
        let catalogue = &permissions.catalogue;
        let bounds = Bounds { catalogue, known };
        let (command, key, access) = match *request {
            Request::Get { key } => ("get", key, Access::READ),
            Request::Put { key, .. } => ("append", key, Access::WRITE),
            Request::Delete { key } => ("del", key, Access::WRITE),
            Request::Update { key, .. } => ("set", key, Access::BOTH),
            Request::Auth { .. } => return Ok(()),
        };
        Ok(bounds.allow(command, &[key], access)?)
    }

    async fn sign_in(&mut self, name: &[u8], password: &[u8]) -> Result<(), Failure> {
        let admission = self.handle.admission();
        if !admission.users_are_fresh().await {
            return Err(Failure::Blind);
        }
        let signed_in = admission.sign_in(self.caller.place(), &self.source, name, password).await;
        self.caller = signed_in.map_err(|denied| match denied {
            Denied::Busy(busy) => Failure::Busy(busy),
            Denied::Behind => Failure::Blind,
            _ => Failure::WrongPassword,
        })?;
        Ok(())
    }

    fn wait(&mut self, what: What) {
        let line = self.count;
        self.pending.push(Pending { line, what });
    }

    /// Adds a write to the batch.
    async fn write(&mut self, command: &Command<'_>) {
        if self.batch.is_empty() {
            // Reads that follow no write need not go through the log.
            self.execute().await;
        }
        let eviction = Cluster(self.handle.database()).eviction();
        if eviction.is_active() {
            let mut write = Batch::new();
            write.push(command);
            if let Err(why) = self.outlet.meanwhile(eviction.admit(&write)).await {
                return self.wait(What::Refused(why.into()));
            }
        }
        self.handle.monitor().recorder().sample(command.first_key().into_iter());
        self.batch.push(command);
        self.wait(What::Write);
    }

    /// Adds a read to the batch if it has writes.
    async fn read(&mut self, key: Bytes) {
        Cluster(self.handle.database()).eviction().touch([&*key].into_iter());
        self.handle.monitor().recorder().sample([&*key].into_iter());
        if !self.batch.is_empty() && !self.push_read(&key) {
            self.execute().await;
        }
        self.reads += 1;
        self.wait(What::Get(key));
    }

    /// Adds a read to the batch. Returns false if its reply may be too large, or the log is in text
    /// format.
    fn push_read(&mut self, key: &[u8]) -> bool {
        let held = match access::held_bytes(&self.handle, key) {
            Ok(Some(held)) => held,
            Ok(None) if self.reads < limits::ROUTED_READS_MAX => 0,
            Ok(None) | Err(_) => return false,
        };
        // The preceding writes may all go to this key.
        let bytes = held + self.batch.bytes().len();
        if self.read_bytes + bytes > limits::READ_BYTES_IN_BATCH_MAX
            || !self.handle.database().logs_reads()
        {
            return false;
        }
        self.read_bytes += bytes;
        self.batch.push(&Command::Get { key });
        true
    }

    /// Runs and answers the pending requests.
    async fn execute(&mut self) {
        if self.pending.is_empty() {
            return;
        }
        let mut pending = mem::take(&mut self.pending);
        self.handle.admission().line_counters().requests += pending.len() as u64;
        (self.read_bytes, self.reads) = (0, 0);
        let batch = mem::take(&mut self.batch);
        let (mut replies, failure) = match self.submit(batch).await {
            Ok(replies) => (replies.into_iter(), None),
            Err(error) => (Vec::new().into_iter(), Some(error)),
        };
        if failure == Some(ExecuteError::Unknown) {
            refuse_reads_before_writes(&mut pending);
        }
        // No replies means that there were no writes, or that they failed. Reads may still succeed.
        let is_local =
            if replies.len() == 0 { self.prepare_reads(&pending).await } else { Ok(false) };
        let (mut pending, mut routed) = (pending.into_iter(), Vec::new().into_iter());
        while let Some(Pending { line, what }) = pending.next() {
            let done = match (what, failure) {
                (What::ParseError(error), _) => Err(error.into()),
                (What::Refused(why), _) => Err(why),
                (What::Write, Some(error)) => Err(error.into()),
                (What::Write, None) => written(replies.next()),
                (What::Get(key), _) => {
                    let known = replies.next().map(access::found).or_else(|| routed.next());
                    let mut stored = known.or_else(|| match (is_local, failure) {
                        (Ok(true), _) => access::read_applied(&self.handle, &key),
                        (Ok(false), None) => None,
                        (Ok(false), Some(_)) => Some(Err(NO_LEADER.into())),
                        (Err(error), _) => Some(Err(error.into())),
                    });
                    if stored.is_none() {
                        routed = self.route_reads(&key, pending.as_slice()).await.into_iter();
                        stored = routed.next();
                    }
                    self.tell(&key, stored.unwrap_or(Err(Failure::Internal(None)))).await
                }
            };
            if let Err(why) = done {
                self.fail(line, why).await;
            }
        }
    }

    async fn submit(&mut self, batch: Batch) -> Result<Vec<Reply>, ExecuteError> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }
        self.outlet.meanwhile(self.handle.database().execute_ordered(batch, Order::Strict)).await
    }

    /// Waits until the applied state serves the reads among some requests. False if they must be
    /// routed.
    async fn prepare_reads(&mut self, requests: &[Pending]) -> Result<bool, ReadError> {
        let keys = || requests.iter().filter_map(Pending::key_to_read);
        let view = self.handle.database().reads(Freshness::Linearizable).view(|| keys().collect());
        Ok(keys().next().is_none() || self.outlet.meanwhile(view).await?.is_some())
    }

    /// Routes a read, together with the first few reads among the later requests.
    async fn route_reads(&mut self, key: &[u8], later: &[Pending]) -> Vec<Result<Bytes, Failure>> {
        let mut batch = Batch::new();
        let keys = [key].into_iter().chain(later.iter().filter_map(Pending::key_to_read));
        keys.take(limits::ROUTED_READS_MAX).for_each(|key| batch.push(&Command::Get { key }));
        let count = batch.len();
        match self.submit(batch).await {
            Ok(replies) => replies.into_iter().map(access::found).collect(),
            Err(_) => (0..count).map(|_| Err(NO_LEADER.into())).collect(),
        }
    }

    /// Answers with a key's values.
    async fn tell(&mut self, key: &[u8], stored: Result<Bytes, Failure>) -> Result<(), Failure> {
        for value in values::of(&stored?) {
            self.answer(&[key, b":", value]).await;
        }
        Ok(())
    }

    /// Replies with an error for a line's request.
    async fn fail(&mut self, line: u64, why: Failure) {
        self.handle.admission().line_counters().errors += 1;
        self.handle.monitor().recorder().count_error(Frontend::Line, b"ERR");
        self.answer(&[error_line(line, &why).as_bytes()]).await;
    }

    /// Queues a reply. While that waits for the client, it reads further requests: the client may
    /// not begin to read before it has written all of them.
    async fn answer(&mut self, parts: &[&[u8]]) {
        let (mut delay, mut may_read) = (Some(limits::BACKLOG_DELAY), self.caller.who().is_some());
        loop {
            let Self { outlet, reader, lines, .. } = self;
            may_read &= lines.input().len() < limits::BACKLOG_BYTES_MAX;
            let has_read = tokio::select! {
                biased;
                () = outlet.answer(parts) => return,
                has_read = read_ahead(reader, lines.input(), delay.take()), if may_read => has_read,
            };
            may_read = has_read && self.hold().is_ok();
            if may_read {
                self.outlet.extend_timeout();
            }
        }
    }

    /// Waits for input.
    async fn fill(&mut self) -> Result<(), End> {
        // Release the quota of the input that has been processed.
        let _less = self.hold();
        self.read_more().await?;
        if let Err(error) = self.hold() {
            let text = error_line(self.count + 1, &error);
            self.outlet.answer(&[text.as_bytes()]).await;
            return Err(error.into());
        }
        Ok(())
    }

    /// Charges the buffered input to the client's quota.
    fn hold(&mut self) -> Result<(), QuotaExceeded> {
        let bytes = self.lines.input().len();
        self.held.as_mut().map_or(Ok(()), |held| held.set(bytes))
    }

    async fn read_more(&mut self) -> Result<(), End> {
        let Self { reader, lines, stopping, outlet, .. } = self;
        let reading = async {
            tokio::select! {
                biased;
                () = stopped(stopping) => Err(End::Closing),
                bytes = read(reader, lines.input()) => match bytes? {
                    0 => Err(End::HungUp),
                    _ => Ok(()),
                },
            }
        };
        outlet.meanwhile(reading).await
    }
}

async fn read(reader: &mut ReadHalf, input: &mut BytesMut) -> io::Result<usize> {
    if input.is_empty() {
        *input = BytesMut::new();
        reader.readable().await?;
    }
    input.reserve(limits::READ_BYTES);
    reader.read_buf(input).await
}

/// Reads [`limits::PIPELINE_BYTES_MIN`] after a delay. Returns false if the input ends or fails
/// first, which the next ordinary read finds again.
async fn read_ahead(reader: &mut ReadHalf, input: &mut BytesMut, delay: Option<Duration>) -> bool {
    if let Some(delay) = delay {
        sleep(delay).await;
    }
    let end = input.len() + limits::PIPELINE_BYTES_MIN;
    if input.capacity() < end {
        // Pending requests share the buffer, so growing it copies all of it.
        input.reserve(limits::PIPELINE_BYTES_MIN.max(input.len() / 2));
    }
    while input.len() < end {
        if !matches!(reader.read_buf(input).await, Ok(1..)) {
            return false;
        }
    }
    true
}

/// A write with an unknown outcome may have been applied, and an earlier read must not see it.
fn refuse_reads_before_writes(requests: &mut [Pending]) {
    let earlier = requests.iter_mut().rev().skip_while(|it| !matches!(it.what, What::Write));
    for read in earlier.filter(|it| it.key_to_read().is_some()) {
        read.what = What::Refused(NO_LEADER.into());
    }
}

/// An error reply. It contains no colon, unlike a reply with a value.
fn error_line(line: u64, why: &impl Display) -> String {
    format!("ERR line {line}, {why}").replace(':', ";").replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kv_node::api::ExecuteError;

    #[test]
    fn only_the_reads_after_the_last_write_outlast_an_unknown_outcome() {
        let requests = [What::Write, What::Get("a".into()), What::Write, What::Get("b".into())];
        let mut requests = requests.map(|what| Pending { line: 0, what });
        refuse_reads_before_writes(&mut requests);
        let after = requests.map(|it| it.what);
        assert!(matches!(after, [What::Write, What::Refused(_), What::Write, What::Get(_)]));
    }

    #[test]
    fn errors_are_one_line_without_a_colon() {
        let why = Failure::from(ExecuteError::NoLeader { leader: None });
        assert_eq!(error_line(7, &why), "ERR line 7, no leader; try again");
        assert_eq!(error_line(1, &"a\nb"), "ERR line 1, a b");
    }
}
