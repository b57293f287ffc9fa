//! The outbound connection to one peer, with reconnection.

use core::convert::Infallible;
use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;
use std::collections::{HashMap, VecDeque};
use std::io::{self, IoSlice};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use group_core::Outcome;
use group_core::neighbours::{HEARTBEAT_PERIOD, LINK_IDLE_MAX};
use kv_core::Batch;
use listen::{ReadHalf, WriteHalf};
use parking_lot::Mutex;
use stdx::{Backoff, GroupId, NodeId, Prng};
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, oneshot, watch};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

use crate::clock;
use crate::error::ExecuteError;
use crate::transport::dial::{Attempt, CONNECT_TIMEOUT, keep_alive, prepare};
use crate::transport::fragments::{OUTCOME_BYTES_MAX, reassemble};
use crate::transport::frame::{
    FrameError, ItemBuilder, ItemReader, Kind, PREFACE, decode_outcome, take_u64,
};
use crate::transport::outbox::Outbox;
use crate::transport::peers::Transport;
use crate::transport::reply::{ReplyBatch, ReplySender};
use crate::transport::routes::Route;
use crate::transport::{probe, relay};

/// The initial backoff after a failed attempt to connect; it doubles.
const BACKOFF_MIN: Duration = Duration::from_millis(20);

/// The maximum backoff: a node that returns is reconnected within this time.
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How long traffic stays on a tunnel after the direct link has returned, while forwarded writes
/// are in flight: their outcome is lost with the connection.
const DRAIN_MAX: Duration = Duration::from_secs(10);

/// The interval at which that is checked.
const DRAIN_PERIOD: Duration = Duration::from_millis(1);

/// A shorter absence is a restart or a broken connection, and is not worth a warning.
const ABSENCE_MIN: Duration = Duration::from_secs(1);

/// A forwarded write outlasts its timeout while a long outcome is arriving, which may be its own:
/// for at most this many periods.
const TRANSFER_PERIOD: Duration = Duration::from_secs(1);
const TRANSFER_PERIODS_MAX: usize = 120;

/// How long a forwarded write waits for a new link's connection, before it tries another node.
const FIRST_ATTEMPT_WAIT: Duration = Duration::from_millis(500);

/// Slices passed to one system call.
const SLICES_MAX: usize = 64;

/// The queue of the second connection, which holds only short messages.
const URGENT_BYTES_MAX: usize = 1 << 20;

/// Forwarded writes whose outcome is awaited.
#[derive(Debug, Default)]
struct Forwards {
    next_id: u64,
    waiting: HashMap<u64, ReplySender<Outcome>>,
}

/// The handle to one peer's connection.
#[derive(Debug)]
pub(crate) struct Link {
    peer: NodeId,
    pub(crate) outbox: Outbox,
    /// The queue of the second connection, and the request to dial it.
    urgent: Outbox,
    needs_urgent: Notify,
    forwards: Mutex<Forwards>,
    /// When the latest fragment of a long outcome arrived.
    last_fragment: Mutex<Option<Instant>>,
    /// Whether the first attempt to connect has ended.
    is_dialled: watch::Sender<bool>,
    /// Each dedicated connection to the peer has a clone.
    pub(super) streams: Arc<()>,
}

/// The owner of a link. Dropping it ends the link's task and connection.
#[derive(Debug)]
pub(crate) struct WantedLink {
    pub(crate) link: Arc<Link>,
    /// The heartbeats since it was last used.
    idle_heartbeats: AtomicU32,
    _stop: oneshot::Sender<()>,
}

impl WantedLink {
    /// The link, for a request or a Raft message.
    pub(super) fn take_for_use(&self) -> Arc<Link> {
        // Skipping the store keeps the cache line shared.
        if self.idle_heartbeats.load(Ordering::Relaxed) != 0 {
            self.idle_heartbeats.store(0, Ordering::Relaxed);
        }
        Arc::clone(&self.link)
    }

    /// Counts a heartbeat, and returns whether the link has been idle for long enough to close it.
    pub(super) fn has_expired(&self) -> bool {
        let idle = HEARTBEAT_PERIOD * self.idle_heartbeats.fetch_add(1, Ordering::Relaxed);
        idle >= LINK_IDLE_MAX
            && !self.link.has_forwards()
            && Arc::strong_count(&self.link.streams) == 1
    }
}

impl Link {
    /// Creates the link and starts dialling.
    pub(crate) fn start(transport: &Transport, peer: NodeId) -> WantedLink {
        let (stop, stopped) = oneshot::channel();
        let link = Arc::new(Self {
            peer,
            outbox: Outbox::new(transport.queue_bytes_max()),
            urgent: Outbox::new(URGENT_BYTES_MAX),
            needs_urgent: Notify::new(),
            forwards: Mutex::default(),
            last_fragment: Mutex::default(),
            is_dialled: watch::Sender::new(false),
            streams: Arc::default(),
        });
        let mut dialler = Dialler::new(transport.clone(), Arc::clone(&link));
        let probes = probe::run(transport.clone(), peer);
        transport.spawn_link(async move {
            tokio::select! {
                _ = dialler.run() => {}
                _ = probes => {}
                // Nothing is ever sent: the other end is dropped.
                _ = stopped => {}
            }
        });
        WantedLink { link, idle_heartbeats: AtomicU32::new(0), _stop: stop }
    }

    /// Sends an item that may be dropped, ahead of the others if they load the connection.
    pub(crate) fn push_urgent(&self, item: Bytes) {
        if self.outbox.transit_time().is_some() {
            if self.urgent.is_open() {
                return self.urgent.push_raft(item);
            }
            self.needs_urgent.notify_one();
        }
        self.outbox.push_raft(item);
    }

    /// Forwards commands to the peer. Waits for the outcome until `given_up` is ready.
    pub(crate) async fn forward(
        &self,
        group: GroupId,
        batch: &Batch,
        given_up: impl Future<Output = ()>,
    ) -> Outcome {
        let no_leader = ExecuteError::NoLeader { leader: Some(self.peer) };
        if !*self.is_dialled.borrow() {
            Box::pin(self.wait_for_first_attempt()).await;
        }
        let (answer, mut answered) = ReplySender::channel();
        let id = {
            let mut forwards = self.forwards.lock();
            forwards.next_id += 1;
            let id = forwards.next_id;
            forwards.waiting.insert(id, answer);
            id
        };
        let mut item = ItemBuilder::new(Kind::Forward);
        item.body().put_u64_le(id);
        item.body().put_u64_le(group.get());
        batch.encode(item.body());
        let Some(flush) = self.outbox.push_forward(id, item.finish()) else {
            self.forwards.lock().waiting.remove(&id);
            return Err(no_leader);
        };
        // The other ready tasks of this thread add their writes, and all leave in one system call.
        yield_now().await;
        drop(flush);
        tokio::select! {
            biased;
            answer = &mut answered => if let Ok(outcome) = answer {
                return outcome;
            },
            () = given_up => if let Some(outcome) = Box::pin(self.await_transfer(answered)).await {
                return outcome;
            },
        }
        self.forwards.lock().waiting.remove(&id);
        Err(ExecuteError::Unknown)
    }

    async fn wait_for_first_attempt(&self) {
        let mut is_dialled = self.is_dialled.subscribe();
        // Either way, the queue shows whether there is a connection.
        drop(timeout(FIRST_ATTEMPT_WAIT, is_dialled.wait_for(|it| *it)).await);
    }

    /// Waits for an outcome as long as fragments keep arriving.
    async fn await_transfer(&self, mut answered: oneshot::Receiver<Outcome>) -> Option<Outcome> {
        for _ in 0..TRANSFER_PERIODS_MAX {
            let last = *self.last_fragment.lock();
            if last?.elapsed() > 2 * TRANSFER_PERIOD {
                break;
            }
            if let Ok(answer) = timeout(TRANSFER_PERIOD, &mut answered).await {
                return answer.ok();
            }
        }
        None
    }

    /// Whether a forwarded write waits for its outcome.
    pub(crate) fn has_forwards(&self) -> bool {
        let forwards = self.forwards.lock();
        forwards.waiting.values().any(|it| !it.is_closed())
    }

    /// Returns when the connection must move to another route.
    async fn rerouted(&self, route: &mut Route) {
        // The transport owns the sender, and outlives its links.
        if route.changed().await.is_ok() && route.borrow().is_none() {
            let began = Instant::now();
            while self.has_forwards() && began.elapsed() < DRAIN_MAX {
                sleep(DRAIN_PERIOD).await;
            }
        }
    }

    fn settle_forward(&self, id: u64, outcome: Outcome, replies: &mut ReplyBatch<Outcome>) {
        let waiting = self.forwards.lock().waiting.remove(&id);
        if let Some(answer) = waiting {
            replies.push(answer, outcome);
        }
    }

    /// Handles a lost connection: unsent writes were not executed, and the others may have been.
    fn disconnected(&self) {
        let mut replies = ReplyBatch::new();
        for id in self.outbox.close().into_iter().chain(self.urgent.close()) {
            let leader = Some(self.peer);
            self.settle_forward(id, Err(ExecuteError::NoLeader { leader }), &mut replies);
        }
        replies.flush();
        let unknown: Vec<_> = self.forwards.lock().waiting.drain().collect();
        for (_, answer) in unknown {
            answer.send(Err(ExecuteError::Unknown));
        }
    }
}

/// Keeps dialling one node, and logs only changes of its state.
struct Dialler {
    transport: Transport,
    link: Arc<Link>,
    prng: Prng,
    backoff: Backoff,
    /// Since when the peer has been unreachable, if it is.
    away: Option<Instant>,
    /// The failure that was logged since the last connection.
    logged: Option<String>,
    attempt: Attempt,
    /// The attempts so far, until one succeeds.
    first_attempts: Option<u32>,
}

impl Dialler {
    fn new(transport: Transport, link: Arc<Link>) -> Self {
        let seed = clock::now().as_nanos() ^ link.peer.get().rotate_left(32);
        let prng = Prng::from_seed(seed);
        Self {
            transport,
            link,
            prng,
            backoff: Backoff::new(BACKOFF_MIN, BACKOFF_MAX),
            away: None,
            logged: None,
            attempt: Attempt::First,
            first_attempts: Some(0),
        }
    }

    async fn run(&mut self) -> Infallible {
        let link = Arc::clone(&self.link);
        let mut route = self.transport.routes().watch(link.peer);
        loop {
            let relay = *route.borrow_and_update();
            let dial = async {
                loop {
                    self.connect_once(relay).await;
                    sleep(self.pause()).await;
                }
            };
            tokio::select! {
                () = dial => {}
                () = link.rerouted(&mut route) => link.disconnected(),
            }
        }
    }

    /// The next backoff: exponential, with jitter so that nodes do not dial in lockstep.
    fn pause(&mut self) -> Duration {
        let backoff = self.backoff.advance();
        self.prng.duration(backoff / 2..backoff)
    }

    /// The address to try. If all nodes have moved at once, no gossip can correct the book, so the
    /// configured address takes turns with it until the first connection. Each turn has both TLS
    /// modes.
    fn next_address(&mut self) -> Option<Arc<str>> {
        let peer = self.link.peer;
        let is_other = self.first_attempts.is_some_and(|count| count % 4 >= 2);
        self.first_attempts = self.first_attempts.map(|count| count.wrapping_add(1));
        let other = self.transport.configured_address(peer).filter(|_| is_other);
        other.or_else(|| self.transport.address(peer))
    }

    async fn connect_once(&mut self, relay: Option<NodeId>) {
        let link = Arc::clone(&self.link);
        let Some(address) = self.next_address() else {
            return self.failed(&absent("its address is not known yet"), "?");
        };
        let attempt = self.attempt;
        let connected = timeout(CONNECT_TIMEOUT, self.dial(&address, relay, attempt)).await;
        let halves = match connected {
            Ok(Ok(halves)) => halves,
            Ok(Err(error)) => {
                self.attempt = self.attempt.next();
                return self.failed(&error, &address);
            }
            Err(_) => return self.failed(&absent("it does not answer"), &address),
        };
        (self.attempt, self.first_attempts) = (Attempt::First, None);
        self.transport.contacted(link.peer, None);
        tracing::info!("connected to {} at {address}", link.peer);
        (self.away, self.logged) = (None, None);
        self.backoff.reset();
        let error = tokio::select! {
            error = self.exchange(halves, &link.outbox) => error,
            never = self.keep_urgent(&address, relay, attempt) => match never {},
        };
        link.disconnected();
        self.failed(&error, &address);
    }

    /// Dials the second connection whenever it is needed, on the route of the first. Its failures
    /// say nothing that those of the first do not.
    async fn keep_urgent(
        &self,
        address: &str,
        relay: Option<NodeId>,
        attempt: Attempt,
    ) -> Infallible {
        loop {
            self.link.needs_urgent.notified().await;
            let error = match timeout(CONNECT_TIMEOUT, self.dial(address, relay, attempt)).await {
                Ok(Ok(halves)) => self.exchange(halves, &self.link.urgent).await,
                Ok(Err(error)) => error,
                Err(_) => absent("it does not answer"),
            };
            // Nothing is forwarded on it.
            drop(self.link.urgent.close());
            tracing::debug!("the second connection to {} has ended: {error}", self.link.peer);
            sleep(BACKOFF_MIN).await;
        }
    }

    /// Sends a queue and reads the responses, until the connection fails.
    async fn exchange(&self, (reader, writer, socket): Halves, outbox: &Outbox) -> FrameError {
        outbox.open(socket);
        self.link.is_dialled.send_replace(true);
        tokio::select! {
            error = read_outcomes(reader, &self.link, &self.transport) => error,
            result = write_items(writer, outbox) => match result {
                Ok(()) => FrameError::Closed,
                Err(error) => FrameError::Io(error),
            },
        }
    }

    async fn dial(
        &self,
        address: &str,
        relay: Option<NodeId>,
        attempt: Attempt,
    ) -> Result<Halves, FrameError> {
        let peer = (self.link.peer, address);
        let stream = relay::connect(&self.transport, peer, relay, attempt).await?;
        prepare(stream.socket())?;
        // The second connection is idle most of the time.
        keep_alive(stream.socket())?;
        #[cfg(target_os = "linux")]
        crate::transport::dial::limit_unsent(stream.socket())?;
        // The same open file, so it doesn't block either (see dup(2)).
        let socket = (!stream.is_encrypted()).then(|| stream.socket().as_fd().try_clone_to_owned());
        let socket = socket.transpose()?.map(Into::into);
        let (reader, mut writer) = stream.into_split();
        let mut hello = Vec::from(PREFACE);
        hello.extend_from_slice(&self.transport.hello(self.link.peer));
        writer.write_all(&hello).await?;
        writer.flush().await?;
        let mut reader = ItemReader::new(reader);
        let (kind, body) = reader.next().await?;
        let expected = Some(self.link.peer);
        let check = move |transport: &Transport| transport.check_hello(kind, body, expected);
        self.transport.off_thread(check).await?;
        Ok((reader, writer, socket))
    }

    /// Logs once when the peer stays unreachable, and once more if it returns and either node
    /// refuses the other. Repeated failures are not logged.
    fn failed(&mut self, error: &FrameError, address: &str) {
        let (peer, owner) = (self.link.peer, self.transport.owner());
        self.link.is_dialled.send_replace(true);
        self.transport.contacted(peer, Some(error));
        let away = *self.away.get_or_insert_with(|| {
            self.transport.lost(peer);
            Instant::now()
        });
        let trouble = error.to_string();
        let is_news = match error {
            FrameError::Refused(_) => self.logged.as_ref() != Some(&trouble),
            _ => self.logged.is_none() && away.elapsed() >= ABSENCE_MIN,
        };
        // A stopping node is expected to lose its peers, which may be stopping too.
        if is_news && !owner.is_ending() {
            tracing::warn!("{peer} at {address} is unreachable: {trouble}; trying again");
            self.logged = Some(trouble);
        }
    }
}

impl Drop for Dialler {
    fn drop(&mut self) {
        self.link.disconnected();
    }
}

fn absent(why: &'static str) -> FrameError {
    FrameError::Io(io::Error::new(io::ErrorKind::NotConnected, why))
}

/// The halves of a connection, and the raw socket if it is not encrypted.
type Halves = (ItemReader<ReadHalf>, WriteHalf, Option<std::net::TcpStream>);

/// Reads the responses on a dialled connection: outcomes and address books.
async fn read_outcomes(
    mut reader: ItemReader<ReadHalf>,
    link: &Link,
    transport: &Transport,
) -> FrameError {
    let (mut replies, mut fragments) = (ReplyBatch::new(), BytesMut::new());
    let settled: Result<Infallible, FrameError> = async {
        loop {
            let item = if let Some(item) = reader.take()? {
                item
            } else {
                replies.flush();
                reader.next().await?
            };
            match item {
                (Kind::Outcome, body) => {
                    let (id, outcome) = decode_outcome(body)?;
                    link.settle_forward(id, outcome, &mut replies);
                }
                (Kind::Fragment, body) => {
                    *link.last_fragment.lock() = Some(Instant::now());
                    if let Some(body) = reassemble(&mut fragments, body, OUTCOME_BYTES_MAX)? {
                        let (id, outcome) = decode_outcome(body)?;
                        link.settle_forward(id, outcome, &mut replies);
                    }
                    // The other links of this thread carry heartbeats.
                    yield_now().await;
                }
                (Kind::Book, mut body) => {
                    replies.flush();
                    let peer = link.peer;
                    (transport.off_thread(move |it| it.take_book(peer, &mut body))).await?;
                }
                _ => {
                    let what = "an item on a dialled connection";
                    return Err(FrameError::Malformed { what });
                }
            }
        }
    }
    .await;
    let Err(error) = settled;
    replies.flush();
    error
}

/// Writes the outbox's items, as many as possible per system call.
pub(crate) async fn write_items<W: AsyncWrite + Unpin>(
    mut writer: W,
    outbox: &Outbox,
) -> io::Result<()> {
    let mut items = VecDeque::new();
    while outbox.take(&mut items).await {
        write_all(&mut writer, &mut items).await?;
        writer.flush().await?;
        if outbox.has_fragments() {
            yield_now().await;
        }
    }
    Ok(())
}

async fn write_all<W: AsyncWrite + Unpin>(
    writer: &mut W,
    items: &mut VecDeque<Bytes>,
) -> io::Result<()> {
    while !items.is_empty() {
        let mut written = {
            let mut slices = [IoSlice::new(&[]); SLICES_MAX];
            let mut count = 0;
            for (slice, item) in slices.iter_mut().zip(items.iter()) {
                *slice = IoSlice::new(item);
                count += 1;
            }
            writer.write_vectored(&slices[..count]).await?
        };
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        while let Some(item) = items.front_mut() {
            if written < item.len() {
                item.advance(written);
                break;
            }
            written -= item.len();
            items.pop_front();
        }
    }
    Ok(())
}

/// Decodes a forwarded write.
pub(crate) fn decode_forward(mut body: Bytes) -> Result<(u64, GroupId, Batch), FrameError> {
    let id = take_u64(&mut body)?;
    let group = GroupId::new(take_u64(&mut body)?);
    let malformed = FrameError::Malformed { what: "a forwarded batch" };
    let batch = Batch::decode(body).map_err(|_| malformed)?;
    Ok((id, group, batch))
}
