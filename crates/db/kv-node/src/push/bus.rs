//! The connections that carry [`push_core::wire`] between nodes.
//!
//! A node dials a peer when it has a request for it, and closes an idle connection. Raft's
//! connection is not used, because it drops messages under load, and because a large message must
//! not delay an election timer.
//!
//! ```text
//! push     hello's body          the first item, confirmed by an empty piece
//! control  hello's body          the same, on the connection for `Request::is_control`
//! push     request               any number, each answered by a piece with its response
//! fragment of a long request     answered likewise; the last one has the response
//! missed   age in ms u64         the sender had to drop a message then; answered likewise
//! ```

use core::convert::Infallible;
use core::future::pending;
use core::time::Duration;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use kv_core::limits::STRING_BYTES_MAX;
use listen::{ReadHalf, WriteHalf};
use push_core::Message;
use push_core::wire::{Request, Response};
use stdx::NodeId;
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::clock;
use crate::eviction::{expiring, sizes};
use crate::push::handle::Bus;
use crate::push::hub::Hub;
use crate::push::link::{Link, encode};
use crate::push::round::Timeouts;
use crate::push::{directory, feed};
use crate::transport::Transport;
use crate::transport::fragments::reassemble;
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ITEM_BYTES_MAX, ItemBuilder, ItemReader, Kind, take_u64,
};
use crate::transport::stream::open;

/// How often a peer's waiters are checked, and the pause before a failed peer is dialled again.
pub(super) const PROBE_PERIOD: Duration = Duration::from_millis(500);

/// An idle connection is closed after this many times `leader_wait`.
const IDLE_WAITS_MAX: u32 = 10;

/// The longest message, and those that are published together with it.
const REQUEST_BYTES_MAX: usize = STRING_BYTES_MAX + ITEM_BYTES_MAX;

const MALFORMED: FrameError = FrameError::Malformed { what: "an item of the push protocol" };

/// Answers the requests that peers make for an operator.
pub(crate) trait Inspector: Sync {
    /// This node's encoded load and size.
    fn report(&self) -> Bytes;

    /// This node's encoded hot keys, slow commands and events.
    fn diagnosis(&self) -> Bytes;

    /// Records a flush that a client of another node has run.
    fn note_flush(&self, flush: &[u8]);

    /// For each frontend, the number of the clients that a request selects, and their lines.
    fn select_clients(&self, request: &Bytes) -> Vec<(u64, String)>;
}

/// Owns one connection to one peer.
pub(super) struct Dialer {
    hub: Arc<Hub>,
    transport: Transport,
    link: Arc<Link>,
    peer: NodeId,
    /// [`Kind::Push`], or [`Kind::Control`] for the connection that carries no waiters.
    kind: Kind,
    /// The longest wait for a connection or a response.
    limit: Duration,
}

impl Drop for Dialer {
    /// The node is stopping, or the peer is no longer a member. No client may wait for it.
    fn drop(&mut self) {
        self.link.fail(true);
    }
}

impl Dialer {
    pub(super) fn new(bus: &Bus, peer: NodeId, kind: Kind, link: &Arc<Link>) -> Self {
        Self {
            hub: Arc::clone(&bus.hub),
            transport: bus.node.transport().clone(),
            link: Arc::clone(link),
            peer,
            kind,
            limit: bus.node.config().leader_wait,
        }
    }

    /// Never returns.
    pub(super) async fn run(self) {
        loop {
            while !self.needs_connection() {
                self.link.writer.notified().await;
            }
            let began = Instant::now();
            let (is_stalled, is_gone) = match timeout(self.limit, self.connect()).await {
                Ok(Ok((reader, writer))) => tokio::select! {
                    is_stalled = self.converse(reader, writer) => (is_stalled, is_stalled),
                    // A request that arrives now is unsent, and waits for the next connection.
                    () = self.until_needless() => {
                        self.link.close();
                        continue;
                    }
                },
                // A refusal is quick, so every request may try again: the peer may be back.
                Ok(Err(error)) => {
                    tracing::debug!("cannot push to {}: {error}", self.peer);
                    (began.elapsed() > PROBE_PERIOD, true)
                }
                Err(_) => (true, true),
            };
            self.link.fail(is_stalled);
            if is_gone {
                if self.carries_waiters() {
                    self.hub.forget(self.peer, None);
                }
                drop(timeout(PROBE_PERIOD, self.link.writer.notified()).await);
            }
        }
    }

    fn carries_waiters(&self) -> bool {
        self.kind == Kind::Push
    }

    /// Whether the peer mirrors waiters of this node, for as long as this connection lasts.
    fn holds_waiters(&self) -> bool {
        self.carries_waiters() && self.hub.has_waiters_at(self.peer)
    }

    fn needs_connection(&self) -> bool {
        let may_owe_wake = || {
            self.carries_waiters() && self.link.has_failed() && self.hub.has_waiters_of(self.peer)
        };
        !self.link.is_idle() || self.link.has_dropped() || self.holds_waiters() || may_owe_wake()
    }

    async fn connect(&self) -> Result<(ItemReader<ReadHalf>, WriteHalf), FrameError> {
        let mut first = ItemBuilder::new(self.kind);
        let hello = self.transport.hello(self.peer);
        first.body().put_slice(&hello[HEADER_BYTES..]);
        let (mut reader, writer) = open(&self.transport, self.peer, first.finish()).await?;
        match reader.next().await? {
            (Kind::Chunk, _) => Ok((reader, writer)),
            _ => Err(MALFORMED),
        }
    }

    /// Runs until the connection fails. Returns true if the peer stopped responding.
    async fn converse(&self, reader: ItemReader<ReadHalf>, writer: WriteHalf) -> bool {
        self.link.connected();
        let announced = self.carries_waiters().then(|| {
            self.hub.announce_all(self.peer, &self.link);
            self.link.send(encode(&Request::Ping))
        });
        let catch_up = async {
            // While there was no connection, neither side woke the other's waiters.
            if let Some(announced) = announced
                && announced.await.is_ok()
            {
                self.hub.wake_shared(self.peer);
            }
            pending().await
        };
        let ended = tokio::select! {
            stalled = self.read(reader) => stalled.map(|()| true),
            Err(error) = self.write(writer) => Err(error),
            never = catch_up => never,
        };
        ended.unwrap_or_else(|error| {
            tracing::debug!("the push connection to {} ended: {error}", self.peer);
            false
        })
    }

    /// Returns when the connection should be closed. No request is in flight then.
    async fn until_needless(&self) {
        let unused = async {
            while self.link.idle_time() < self.limit * IDLE_WAITS_MAX || self.holds_waiters() {
                sleep(self.limit).await;
            }
        };
        tokio::select! {
            () = unused => {}
            () = self.until_tunnel_is_needless() => {}
        }
    }

    /// Returns when the direct link is back after it was relayed, and no request is in flight.
    async fn until_tunnel_is_needless(&self) {
        let mut route = self.transport.routes().watch(self.peer);
        // The transport owns the sender.
        drop(route.wait_for(Option::is_some).await);
        drop(route.wait_for(Option::is_none).await);
        while !self.link.is_idle() {
            sleep(PROBE_PERIOD).await;
        }
    }

    /// Returns `Ok` when a response is overdue.
    async fn read(&self, mut reader: ItemReader<ReadHalf>) -> Result<(), FrameError> {
        loop {
            let is_idle = self.link.is_idle();
            let (_, body) = tokio::select! {
                biased;
                item = reader.next() => item?,
                () = self.link.reader.notified(), if is_idle => continue,
                () = sleep(self.limit), if !is_idle => return Ok(()),
            };
            self.link.respond(Response::decode(&body).ok_or(MALFORMED)?);
        }
    }

    async fn write(&self, writer: WriteHalf) -> Result<Infallible, FrameError> {
        let mut writer = BufWriter::new(writer);
        loop {
            for item in self.link.take_unsent() {
                writer.write_all(&item).await?;
            }
            writer.flush().await?;
            self.link.writer.notified().await;
        }
    }
}

/// Serves a peer's connection until it ends.
pub(crate) async fn serve(
    bus: &Bus,
    inspector: &impl Inspector,
    (kind, hello): (Kind, Bytes),
    mut reader: ItemReader<ReadHalf>,
    mut writer: WriteHalf,
) -> Result<(), FrameError> {
    let peer = bus.node.transport().check_hello(Kind::Hello, hello, None)?;
    let hub = &bus.hub;
    let connection = (kind == Kind::Push).then(|| hub.accept(peer));
    let replaced = async {
        match connection.clone() {
            Some(mut connection) => drop(connection.changed().await),
            None => pending().await,
        }
    };
    let requests = async {
        let (mut response, mut fragments) = (Response::default(), BytesMut::new());
        loop {
            let mut item = ItemBuilder::new(Kind::Chunk);
            response.encode(item.body());
            writer.write_all(&item.finish()).await?;
            writer.flush().await?;
            let (kind, mut body) = reader.next().await?;
            response = if kind == Kind::Missed {
                let age = take_u64(&mut body)?.saturating_mul(1_000_000);
                let dropped = clock::now().as_nanos().saturating_sub(age);
                hub.broker.close_subscribers_since(stdx::Instant::from_nanos(dropped));
                Response::default()
            } else if let Some(body) = match kind {
                Kind::Fragment => reassemble(&mut fragments, body, REQUEST_BYTES_MAX)?,
                _ => Some(body),
            } {
                let request = Request::decode(&body).ok_or(MALFORMED)?;
                respond(bus, inspector, peer, request, connection.as_ref()).await
            } else {
                Response::default()
            };
        }
    };
    let ended = tokio::select! {
        failed = requests => failed,
        () = replaced => Ok(()),
    };
    if connection.is_some() {
        hub.forget(peer, connection.as_ref());
    }
    ended
}

async fn respond(
    bus: &Bus,
    inspector: &impl Inspector,
    peer: NodeId,
    request: Request,
    connection: Option<&watch::Receiver<()>>,
) -> Response {
    let (hub, mut response) = (&bus.hub, Response::default());
    match request {
        Request::Publish(messages) => {
            let counts = messages.into_iter().map(|it| hub.broker.deliver(it, None));
            response.counts = counts.collect();
        }
        Request::Names(kind, pattern) => response.names = hub.broker.names(kind, &pattern),
        Request::Count(kind, names) => response.counts = hub.broker.counts(kind, &names),
        Request::Receivers(kind, channel) => {
            response.counts.push(hub.broker.receivers(&Message::new(kind, &channel, b"")));
        }
        Request::Join(waiter) => hub.join(waiter, connection),
        Request::Leave(ticket) => drop(hub.leave(ticket)),
        Request::Wake(ticket) => hub.wake_each([ticket]),
        Request::Rivals(limit, waiter) => {
            response = hub.blocked.lock().queues.rivals(limit, &waiter);
        }
        Request::Update(update) => response = hub.directory.lock().update(peer, update),
        Request::Lookup(view, channels) => response = directory::answer(bus, view, &channels),
        Request::Reload => hub.broker.registrations.reload(peer),
        Request::Measure => hub.eviction.request_measurement(),
        Request::Report => response.names.push(inspector.report()),
        Request::Ping => {}
        Request::Invite { round, key, stamps } => {
            let timeouts = Timeouts::of(bus.node.config().leader_wait);
            response = hub.answer_invitation((round, key, stamps), timeouts).await;
        }
        Request::Popped(round, replies) => hub.deliver_replies(round, replies),
        Request::Clients(request) => {
            for (count, lines) in inspector.select_clients(&request) {
                response.counts.push(count);
                response.names.push(lines.into());
            }
        }
        Request::Sizes(step) => {
            response.counts = sizes::report(&bus.node, &hub.eviction, step).await;
        }
        Request::Usage(hashes) => response.counts = hub.eviction.usage(&hashes),
        Request::Inspect(hash) => {
            let usage = hub.eviction.inspect(hash);
            response.counts = vec![usage.idle_ms, usage.count];
        }
        Request::Expiring(group, from) => {
            response = expiring::report(&bus.node, group, from).await;
        }
        Request::Diagnose => response.names.push(inspector.diagnosis()),
        Request::Flushed(flush) => inspector.note_flush(&flush),
        Request::Pressure(decision) => hub.eviction.decide(decision),
        // A node that is too slow applies the settings once it has caught up.
        Request::Sync => drop(timeout(bus.node.config().leader_wait / 2, feed::sync(bus)).await),
    }
    response
}
