//! State shared by the application and the driver: the core behind a mutex, and the notifiers.
//!
//! The lock is held for one message or one batch of datagrams, never across a wait or a system
//! call. A task registers with its [`Notify`] before it checks the state, so no wake-up is lost.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use lsp_core::{
    ConnId, EndReason, Endpoint, EndpointStats, Event, Handle, KEY_BYTES, Path, ReadError, Seed,
    SeqNum, Version,
};
use parking_lot::{Mutex, MutexGuard};
use stdx::Instant;
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;

use crate::error::{BindError, ConnError, WriteError};
use crate::socket::Socket;

/// Decides whether a server accepts a client's first message.
pub(crate) type Filter = fn(&[u8]) -> bool;

/// A connection's statistics.
#[derive(Clone, Copy, Debug)]
pub struct Stats {
    /// The protocol version; `None` until it is negotiated.
    pub version: Option<Version>,
    /// The socket's counts of received and dropped datagrams.
    pub endpoint: EndpointStats,
    /// The connection's counts of sent and received messages.
    pub connection: lsp_core::Stats,
    /// Messages that were written from the first unacknowledged one on.
    pub pending: usize,
    /// Round-trip and bandwidth estimates; `None` in version 1 unless recovery is adaptive.
    pub path: Option<Path>,
}

/// An endpoint's clock, which supplies the core's time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: std::time::Instant,
}

impl Clock {
    fn start() -> Self {
        Self { start: std::time::Instant::now() }
    }

    pub(crate) fn now(self) -> Instant {
        Instant::EPOCH.after(self.start.elapsed())
    }

    /// Converts a core instant to tokio's clock.
    pub(crate) fn deadline(self, at: Instant) -> tokio::time::Instant {
        tokio::time::Instant::from_std(self.start + at.since(Instant::EPOCH))
    }
}

/// An endpoint, shared by its handle and its driver.
#[derive(Debug)]
pub(crate) struct Shared {
    state: Mutex<State>,
    /// Wakes the driver: there is something to send.
    pub(crate) wake: Notify,
    /// Wakes readers, and a client that waits for its connection.
    pub(crate) news: Notify,
    /// Wakes tasks that wait for the driver to exit.
    pub(crate) ended: Notify,
    pub(crate) clock: Clock,
}

impl Shared {
    pub(crate) fn new(endpoint: Endpoint, local: SocketAddr) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State::new(endpoint, local)),
            wake: Notify::new(),
            news: Notify::new(),
            ended: Notify::new(),
            clock: Clock::start(),
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Unlocks, and wakes the driver unless a wake-up is already pending.
    pub(crate) fn ask_driver(&self, mut state: MutexGuard<'_, State>) {
        let asked = core::mem::replace(&mut state.asked, true);
        drop(state);
        if !asked {
            self.wake.notify_one();
        }
    }

    /// Closes every connection and stops accepting new ones. The driver exits when all are drained.
    pub(crate) fn shut_down(&self) {
        let mut state = self.lock();
        if !state.closing {
            state.closing = true;
            // Lost connections that were never read end here, and do not count as failed
            // deliveries.
            let now = self.clock.now();
            state.endpoint.shut_down(now);
            state.forget_all_gone();
            state.wake_writers();
        }
        self.ask_driver(state);
        self.news.notify_waiters();
    }

    /// Queues a message on a connection; waits only while its queue is full.
    pub(crate) async fn write(
        &self,
        handle: Handle,
        id: ConnId,
        payload: Bytes,
    ) -> Result<(), WriteError> {
        loop {
            let room = {
                let mut state = self.lock();
                if let Some(error) = &state.failure {
                    return Err(WriteError::Socket(Arc::clone(error)));
                }
                match state.endpoint.write(handle, payload.clone()) {
                    Ok(()) => {
                        self.ask_driver(state);
                        return Ok(());
                    }
                    Err(lsp_core::WriteError::Full) => state.room(handle),
                    Err(error) => return Err(state.refusal(id, error)),
                }
            };
            room.await;
        }
    }

    /// Waits for the driver to exit. Returns the number of connections lost while closing.
    pub(crate) async fn end(&self) -> Result<usize, Arc<io::Error>> {
        loop {
            let ended = self.ended.notified();
            {
                let state = self.lock();
                if let Some(error) = &state.failure {
                    return Err(Arc::clone(error));
                }
                if state.over {
                    return Ok(state.undelivered);
                }
            }
            ended.await;
        }
    }
}

/// The state behind the mutex.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct State {
    pub(crate) endpoint: Endpoint,
    /// The socket's address.
    pub(crate) local: SocketAddr,
    /// The new socket of a pending rebind.
    pub(crate) rebound: Option<Box<Socket>>,
    pub(crate) peers: BTreeMap<Handle, Peer>,
    pub(crate) ids: HashMap<ConnId, Handle>,
    /// The round-robin queue of readable connections.
    ready: VecDeque<Handle>,
    /// Unreported ends of connections that the core has already removed.
    notices: VecDeque<(ConnId, ConnError)>,
    notices_max: usize,
    pub(crate) filter: Option<Filter>,
    /// Whether the driver was woken since its last step.
    pub(crate) asked: bool,
    pub(crate) closing: bool,
    /// Connections that were lost before everything was acknowledged.
    pub(crate) undelivered: usize,
    /// Whether the driver has ended.
    pub(crate) over: bool,
    pub(crate) failure: Option<Arc<io::Error>>,
    /// Whether the server replied without echoing the client's initial sequence number.
    pub(crate) unnumbered: bool,
    /// Bytes read since the driver was last woken to send a window update.
    unadvertised_bytes: usize,
    owes: bool,
}

/// The shell's state for a connection.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) id: ConnId,
    /// Whether it is in the queue of readable connections.
    ready: bool,
    /// Whether this end closed it.
    closing: bool,
    /// Why it ended, if it did.
    reason: Option<EndReason>,
    /// The writer to wake when there is room, if one is waiting.
    room: Option<Arc<Notify>>,
    /// The filter, until it has seen the first message.
    filter: Option<Filter>,
    /// The message that has passed the filter, until it is read.
    first: Option<Bytes>,
}

/// The result of polling a server for a message.
#[derive(Debug)]
pub(crate) enum Found {
    Message(ConnId, Bytes),
    End(ConnId, ConnError),
    Nothing,
}

impl State {
    fn new(endpoint: Endpoint, local: SocketAddr) -> Self {
        Self {
            endpoint,
            local,
            rebound: None,
            peers: BTreeMap::new(),
            ids: HashMap::new(),
            ready: VecDeque::new(),
            notices: VecDeque::new(),
            notices_max: NOTICES_MAX,
            filter: None,
            asked: false,
            closing: false,
            undelivered: 0,
            over: false,
            failure: None,
            unnumbered: false,
            unadvertised_bytes: 0,
            owes: false,
        }
    }

    /// Drains the core's events. Returns whether readers must be woken.
    pub(crate) fn take_events(&mut self, now: Instant) -> bool {
        let mut news = false;
        while let Some((handle, event)) = self.endpoint.poll_event() {
            news |= match event {
                Event::Connected => self.on_connected(handle),
                Event::Readable => self.on_readable(handle),
                Event::Writable => self.on_writable(handle),
                Event::Closed => self.on_closed(handle),
                Event::Lost => self.on_lost(now, handle),
                Event::Unnumbered => {
                    self.unnumbered = true;
                    true
                }
            };
        }
        news
    }

    fn on_connected(&mut self, handle: Handle) -> bool {
        let Some(id) = self.endpoint.id(handle) else {
            return false;
        };
        self.ids.insert(id, handle);
        let peer = Peer {
            id,
            ready: false,
            closing: false,
            reason: None,
            room: None,
            filter: self.filter,
            first: None,
        };
        self.peers.insert(handle, peer);
        true
    }

    fn on_readable(&mut self, handle: Handle) -> bool {
        if let Some(&Peer { id, filter: Some(accepts), .. }) = self.peers.get(&handle) {
            let Ok(Some(first)) = self.read(handle) else { return false };
            if !accepts(&first) {
                self.endpoint.abort(handle);
                self.forget(handle);
                self.report_closed(id);
                return true;
            }
            if let Some(peer) = self.peers.get_mut(&handle) {
                (peer.filter, peer.first) = (None, Some(first));
            }
        }
        self.make_ready(handle)
    }

    fn make_ready(&mut self, handle: Handle) -> bool {
        let Some(peer) = self.peers.get_mut(&handle) else {
            return false;
        };
        if !peer.ready && !peer.closing {
            peer.ready = true;
            self.ready.push_back(handle);
        }
        true
    }

    fn on_writable(&mut self, handle: Handle) -> bool {
        if let Some(peer) = self.peers.get_mut(&handle) {
            peer.wake_writers();
        }
        false
    }

    fn on_closed(&mut self, handle: Handle) -> bool {
        self.forget(handle);
        false
    }

    fn on_lost(&mut self, now: Instant, handle: Handle) -> bool {
        let reason = self.endpoint.end_reason(handle);
        let Some(peer) = self.peers.get_mut(&handle) else {
            // A client that was never connected.
            return true;
        };
        peer.reason = reason;
        peer.wake_writers();
        if peer.closing || self.closing {
            // No reader is left, so remove the connection here.
            self.undelivered += usize::from(self.closing);
            // Closing cannot fail in the Lost phase.
            let _gone = self.endpoint.close(now, handle);
            self.forget(handle);
            return true;
        }
        self.make_ready(handle)
    }

    fn forget(&mut self, handle: Handle) {
        if let Some(mut peer) = self.peers.remove(&handle) {
            peer.wake_writers();
            self.ids.remove(&peer.id);
        }
    }

    /// The next message or end of a connection, in round-robin order.
    pub(crate) fn read_next(&mut self) -> Found {
        if let Some((id, end)) = self.notices.pop_front() {
            return Found::End(id, end);
        }
        while let Some(handle) = self.ready.pop_front() {
            let Some(Peer { id, closing: false, first, .. }) = self.peers.get_mut(&handle) else {
                continue;
            };
            let (id, first) = (*id, first.take());
            match first.map_or_else(|| self.read(handle), |it| Ok(Some(it))) {
                Ok(Some(payload)) => {
                    self.ready.push_back(handle);
                    return Found::Message(id, payload);
                }
                Ok(None) => {
                    if let Some(peer) = self.peers.get_mut(&handle) {
                        peer.ready = false;
                    }
                }
                Err(_over) => {
                    let reason = self.reason(handle);
                    self.forget(handle);
                    let end = match reason {
                        Some(EndReason::PeerClosed) => ConnError::ClosedByPeer,
                        _ => ConnError::Lost,
                    };
                    return Found::End(id, end);
                }
            }
        }
        Found::Nothing
    }

    /// Reads from the core, and records whether a window update may be due.
    pub(crate) fn read(&mut self, handle: Handle) -> Result<Option<Bytes>, ReadError> {
        let withheld = self.is_withholding(handle);
        let outcome = self.endpoint.read(handle);
        match &outcome {
            Ok(Some(payload)) => {
                self.unadvertised_bytes += payload.len() + MESSAGE_OVERHEAD_BYTES;
                self.owes |= withheld || self.unadvertised_bytes >= UNADVERTISED_BYTES_MAX;
            }
            Ok(None) => self.owes |= self.unadvertised_bytes > 0,
            Err(_) => {}
        }
        outcome
    }

    /// Whether reads require waking the driver. Clears the flag.
    pub(crate) fn take_owes(&mut self) -> bool {
        if self.owes {
            self.unadvertised_bytes = 0;
        }
        core::mem::take(&mut self.owes)
    }

    /// The reason that a connection ended, if the core reported one.
    pub(crate) fn reason(&self, handle: Handle) -> Option<EndReason> {
        self.peers.get(&handle)?.reason
    }

    fn is_withholding(&self, handle: Handle) -> bool {
        self.endpoint.connection(handle).is_some_and(lsp_core::Connection::is_withholding)
    }

    /// The notification that a writer awaits while a connection's queue is full. It is armed before
    /// the lock is released, so that the core's event cannot be missed.
    fn room(&mut self, handle: Handle) -> OwnedNotified {
        let peer = self.peers.get_mut(&handle);
        let peer = peer.expect("a connection that takes messages is known");
        Arc::clone(peer.room.get_or_insert_default()).notified_owned()
    }

    /// Converts the core's write error to this crate's.
    fn refusal(&self, id: ConnId, error: lsp_core::WriteError) -> WriteError {
        match error {
            lsp_core::WriteError::TooLong { bytes, bytes_max } => {
                WriteError::TooLong { bytes, bytes_max }
            }
            lsp_core::WriteError::Lost => WriteError::Lost,
            _ if self.closing => WriteError::Closed,
            lsp_core::WriteError::Unknown => WriteError::Unknown { id },
            lsp_core::WriteError::Closed
            | lsp_core::WriteError::Connecting
            | lsp_core::WriteError::Full => WriteError::Closed,
        }
    }

    /// Removes the connections that the core has removed.
    fn forget_all_gone(&mut self) {
        self.ready.clear();
        self.notices.clear();
        let endpoint = &self.endpoint;
        self.peers.retain(|&handle, _| endpoint.phase(handle).is_some());
        let peers = &self.peers;
        self.ids.retain(|_, handle| peers.contains_key(handle));
    }

    /// Closes one of a server's connections, and queues its end for a read to report.
    pub(crate) fn close_conn(&mut self, now: Instant, id: ConnId) -> bool {
        let Some(&handle) = self.ids.get(&id) else {
            return false;
        };
        let Some(peer) = self.peers.get_mut(&handle) else {
            return false;
        };
        peer.closing = true;
        peer.wake_writers();
        self.ids.remove(&id);
        self.report_closed(id);
        // The connection is open, or lost with unread data; both can be closed.
        let _closes = self.endpoint.close(now, handle);
        if self.endpoint.phase(handle).is_none() {
            self.forget(handle);
        }
        true
    }

    fn report_closed(&mut self, id: ConnId) {
        if self.notices.len() == self.notices_max {
            self.notices.pop_front();
        }
        self.notices.push_back((id, ConnError::Closed));
    }

    pub(crate) fn wake_writers(&mut self) {
        for peer in self.peers.values_mut() {
            peer.wake_writers();
        }
    }

    pub(crate) fn stats(&self, handle: Handle) -> Option<Stats> {
        Some(Stats {
            version: self.endpoint.version(handle),
            endpoint: self.endpoint.stats(),
            connection: self.endpoint.connection_stats(handle)?,
            pending: self.endpoint.pending(handle)?,
            path: self.endpoint.path(handle),
        })
    }
}

impl Peer {
    fn wake_writers(&mut self) {
        if let Some(room) = self.room.take() {
            room.notify_waiters();
        }
    }
}

/// The bytes read before the driver is woken to send a window update; each message counts with an
/// overhead. It is also woken once everything has been read.
const UNADVERTISED_BYTES_MAX: usize = 64 << 10;
const MESSAGE_OVERHEAD_BYTES: usize = 512;

/// The limit on unreported ends of connections that a server closed itself. One more drops the
/// oldest, which the caller of `close` knows about anyway.
const NOTICES_MAX: usize = 16_384;

/// A nonzero initial sequence number from the operating system's random source.
// spec: LSP-1.3
pub(crate) fn random_isn() -> Result<SeqNum, BindError> {
    let mut bytes = [0; 4];
    fill_random(&mut bytes)?;
    // Half the range of a 32-bit `int`, so that a peer with 32-bit sequence numbers has room to
    // count up.
    let number = u32::from_le_bytes(bytes) >> 2;
    Ok(SeqNum::new(u64::from(number) + 1))
}

/// An endpoint's seed, from the operating system's random source.
pub(crate) fn random_seed() -> Result<Seed, BindError> {
    let mut bytes = [0; KEY_BYTES];
    fill_random(&mut bytes)?;
    Ok(Seed::new(bytes))
}

fn fill_random(buffer: &mut [u8]) -> Result<(), BindError> {
    let mut filled = 0;
    while filled < buffer.len() {
        let flags = rustix::rand::GetRandomFlags::empty();
        match rustix::rand::getrandom(&mut buffer[filled..], flags) {
            Ok(bytes) => filled += bytes,
            Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(BindError::Randomness(error.into())),
        }
    }
    Ok(())
}
