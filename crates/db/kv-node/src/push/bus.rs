//! The connections that carry [`push_core::wire`] between nodes.
//!
//! A node dials a peer when it first has a request for it. Raft's connection is not used, because
//! it drops messages under load, and because a large message must not delay an election timer.
//!
//! ```text
//! push     hello's body          the first item, confirmed by an empty piece
//! push     request               any number, each answered by a piece with its response
//! fragment of a long request     answered likewise; the last one has the response
//! missed   age in ms u64         the sender had to drop a message then; answered likewise
//! ```

use core::convert::Infallible;
use core::future::pending;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes, BytesMut};
use kv_core::limits::STRING_BYTES_MAX;
use listen::{ReadHalf, WriteHalf};
use push_core::wire::{Request, Response};
use stdx::NodeId;
use tokio::io::{AsyncWriteExt as _, BufWriter};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use crate::clock;
use crate::diagnosis::survey;
use crate::eviction::{expiring, sizes};
use crate::features::level::Feature;
use crate::node::handle::ReplicaHandle;
use crate::push::feed;
use crate::push::hub::Hub;
use crate::push::link::{Link, encode};
use crate::transport::Transport;
use crate::transport::fragments::reassemble;
use crate::transport::frame::{
    FrameError, HEADER_BYTES, ITEM_BYTES_MAX, ItemBuilder, ItemReader, Kind, take_u64,
};
use crate::transport::stream::open;

/// How often a peer that has waiters is pinged, and the pause before a failed one is dialled again.
const PROBE_PERIOD: Duration = Duration::from_millis(500);

/// The longest message, and those that are published together with it.
const REQUEST_BYTES_MAX: usize = STRING_BYTES_MAX + ITEM_BYTES_MAX;

const MALFORMED: FrameError = FrameError::Malformed { what: "an item of the push protocol" };

/// Keeps one link to every other member. Never returns.
///
/// The first links exist when this returns its future, so that no early message misses a peer.
pub(crate) fn maintain_links(home: ReplicaHandle) -> impl Future<Output = ()> {
    let mut changes = home.replica.published.watch_members();
    let (mut tasks, mut dialers) = (JoinSet::new(), BTreeMap::new());
    update_links(&home, &mut tasks, &mut dialers);
    async move {
        while changes.changed().await.is_ok() {
            update_links(&home, &mut tasks, &mut dialers);
            while tasks.try_join_next().is_some() {}
        }
    }
}

fn update_links(
    home: &ReplicaHandle,
    tasks: &mut JoinSet<()>,
    dialers: &mut BTreeMap<NodeId, AbortHandle>,
) {
    let node = home.node();
    let mut peers = home.replica.published.snapshot().membership.members();
    peers.remove(&node.identity.node);
    for (peer, task) in dialers.extract_if(.., |peer, _| !peers.contains(peer)) {
        task.abort();
        node.push.links.write().remove(&peer);
        node.push.forget(peer, None);
    }
    for peer in peers {
        dialers.entry(peer).or_insert_with(|| {
            let dialer = Dialer {
                hub: Arc::clone(&node.push),
                transport: home.transport.clone(),
                link: Arc::default(),
                peer,
                limit: node.config.leader_wait,
            };
            let link = Arc::clone(&dialer.link);
            node.push.links.write().insert(peer, link);
            tasks.spawn(dialer.run())
        });
    }
}

/// Owns the connection to one peer.
struct Dialer {
    hub: Arc<Hub>,
    transport: Transport,
    link: Arc<Link>,
    peer: NodeId,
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
    async fn run(self) {
        loop {
            while self.link.is_idle() && !self.link.has_dropped() && !self.hub.has_waiters() {
                self.link.writer.notified().await;
            }
            let began = Instant::now();
            let (is_stalled, is_gone) = match timeout(self.limit, self.connect()).await {
                Ok(Ok((reader, writer))) => tokio::select! {
                    is_stalled = self.converse(reader, writer) => (is_stalled, is_stalled),
                    // A request that arrives now is unsent, and waits for the next connection.
                    () = self.until_tunnel_is_needless() => continue,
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
                self.hub.forget(self.peer, None);
                drop(timeout(PROBE_PERIOD, self.link.writer.notified()).await);
            }
        }
    }

    async fn connect(&self) -> Result<(ItemReader<ReadHalf>, WriteHalf), FrameError> {
        let mut first = ItemBuilder::new(Kind::Push);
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
        self.link.connected(self.transport.owner().features().has_enabled(Feature::Level11));
        self.hub.announce_all(&self.link);
        let announced = self.link.send(encode(&Request::Ping));
        let catch_up = async {
            // While there was no connection, neither side woke the other's waiters.
            if announced.await.is_ok() {
                self.hub.wake_all();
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
            tokio::select! {
                () = self.link.writer.notified() => {}
                // A waiter of a frozen node must not hold up the queue.
                () = sleep(PROBE_PERIOD), if self.hub.has_waiters_of(self.peer) => {
                    drop(self.link.send(encode(&Request::Ping)));
                }
            }
        }
    }
}

/// Serves a peer's connection until it ends.
pub(crate) async fn serve(
    home: &ReplicaHandle,
    hello: Bytes,
    reader: &mut ItemReader<ReadHalf>,
    mut writer: WriteHalf,
) -> Result<(), FrameError> {
    let peer = home.transport.check_hello(Kind::Hello, hello, None)?;
    let hub = &home.node().push;
    let connection = hub.accept(peer);
    let mut replaced = connection.clone();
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
                respond(home, Request::decode(&body).ok_or(MALFORMED)?, &connection).await
            } else {
                Response::default()
            };
        }
    };
    let ended = tokio::select! {
        failed = requests => failed,
        _ = replaced.changed() => Ok(()),
    };
    hub.forget(peer, Some(&connection));
    ended
}

async fn respond(
    home: &ReplicaHandle,
    request: Request,
    connection: &watch::Receiver<()>,
) -> Response {
    let (hub, mut response) = (&home.node().push, Response::default());
    match request {
        Request::Publish(messages) => {
            let counts = messages.into_iter().map(|it| hub.broker.deliver(it, None));
            response.counts = counts.collect();
        }
        Request::Names(kind, pattern) => response.names = hub.broker.names(kind, &pattern),
        Request::Count(kind, names) => response.counts = hub.broker.counts(kind, &names),
        Request::Join(waiter) => hub.join(waiter, connection),
        Request::Leave(ticket) => drop(hub.leave(ticket)),
        Request::Wake(ticket) => hub.wake_one(ticket),
        Request::Ping => {}
        Request::Clients(request) => {
            for reporter in home.node().activity.reporters() {
                let (count, lines) = reporter.select_clients(&request);
                response.counts.push(count);
                response.names.push(lines.into());
            }
        }
        Request::Sizes(step) => response.counts = sizes::report(home.node(), step).await,
        Request::Usage(hashes) => response.counts = hub.eviction.usage(&hashes),
        Request::Inspect(hash) => {
            let usage = hub.eviction.inspect(hash);
            response.counts = vec![usage.idle_ms, usage.count];
        }
        Request::Expiring(group, from) => {
            response = expiring::report(home.node(), group, from).await;
        }
        Request::Diagnose => response.names.push(survey::report(home)),
        Request::Flushed(flush) => survey::take_flush(home, &flush),
        Request::Pressure(decision) => hub.eviction.decide(decision),
        // A node that is too slow applies the settings once it has caught up.
        Request::Sync => drop(timeout(home.node().config.leader_wait / 2, feed::sync(home)).await),
    }
    response
}
