//! One connection, seen from one side.
//!
//! This file has the state and the timers. The submodules handle incoming messages ([`incoming`]),
//! outgoing ones ([`outgoing`]) and the application's calls ([`serving`]).

mod incoming;
mod outgoing;
mod serving;

use std::collections::VecDeque;

use stdx::Instant;

use crate::acks::AckQueue;
use crate::allowance::Allowance;
use crate::config::{self, ValidConfig};
use crate::epoch::{EpochClock, Tick};
use crate::message::{ConnId, SeqNum};
use crate::receive_window::ReceiveWindow;
use crate::recovery::{Path, Recovery};
use crate::send_window::SendWindow;
use crate::state::{Phase, Trigger};

pub use self::serving::{CloseError, ReadError, WriteError};

/// Which end of a connection this is.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Side {
    /// The end that sent the Connect.
    Client,
    /// The end that received it.
    Server,
}

/// A connection event for the application.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum Event {
    /// The connection is open and has its id. On a server: a client connected.
    Connected,
    /// The server answers our Connects without echoing their sequence number. Either it implements
    /// the course's protocol from before 2021, which has no such number, or it holds an older
    /// connection from our address. In both cases [`Endpoint::connect_unnumbered`](crate::Endpoint)
    /// from another address succeeds; this connection keeps retrying.
    Unnumbered,
    /// The connection has become readable.
    Readable,
    /// The connection has become writable again after [`WriteError::Full`].
    Writable,
    /// Closed locally, with all written messages acknowledged. The connection is removed.
    Closed,
    /// The peer timed out. Messages received in order can still be read; unacknowledged ones may or
    /// may not have arrived.
    Lost,
}

/// A connection's counters.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Stats {
    /// Data messages sent for the first time.
    pub data_sent: u64,
    /// Data messages retransmitted.
    pub data_resent: u64,
    /// Losses detected by adaptive recovery, including probes.
    pub losses: u64,
    /// Data messages received for the first time and accepted.
    pub data_received: u64,
    /// Duplicate Data messages received.
    pub duplicates: u64,
    /// Data messages dropped because the buffer was full or they were too far out of order.
    pub data_dropped: u64,
    /// Messages that name another connection, or are invalid in this phase.
    pub strays: u64,
}

/// One side of a Live Sequence Protocol connection.
///
/// It does no IO and reads no clock. It has four kinds of methods:
///
/// * **inputs**, which take the time: [`on_message`](Self::on_message) and
///   [`on_received_bytes`](Self::on_received_bytes) for network input,
///   [`on_timeout`](Self::on_timeout) for timers;
/// * **commands** of the application: [`write`](Self::write), [`read`](Self::read),
///   [`close`](Self::close);
/// * **outputs**, polled after every input and command until they return `None`:
///   [`poll_transmit`](Self::poll_transmit) for messages to send,
///   [`poll_event`](Self::poll_event) for the application, and then
///   [`poll_timeout`](Self::poll_timeout) for when to call `on_timeout`;
/// * **accessors**.
///
/// An [`Endpoint`](crate::Endpoint) drives it; there is rarely a reason to use it alone.
///
/// ```
/// use bytes::Bytes;
/// use lsp_core::{Config, Connection, Message, SeqNum};
/// use stdx::Instant;
///
/// let config = Config::default().validate()?;
/// let now = Instant::EPOCH;
/// let mut client = Connection::connect(config.clone(), SeqNum::new(7), now);
/// let Some(Message::Connect { isn, .. }) = client.poll_transmit(now) else {
///     panic!("a client speaks first");
/// };
/// let mut server = Connection::accept(config, lsp_core::ConnId::new(1), isn, now);
/// server.on_received_bytes(69);
/// let ack = server.poll_transmit(now).expect("the server answers");
/// client.on_message(now, ack);
/// client.write(Bytes::from_static(b"hello"))?;
/// let data = client.poll_transmit(now).expect("the window is open");
/// server.on_message(now, data);
/// assert_eq!(server.read()?.as_deref(), Some(&b"hello"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// Time is monotonic: each `now` is at least the previous one. After a command, call
/// `poll_transmit`; after every call, `poll_timeout` may have changed.
///
/// It never panics on input from a peer, and its memory is bounded by its
/// [`Config`](crate::Config).
#[derive(Clone, Debug)]
pub struct Connection {
    config: ValidConfig,
    side: Side,
    phase: Phase,
    /// Invariant: zero exactly while a client's connection was never open.
    id: ConnId,
    isn: SeqNum,
    clock: EpochClock,
    send: SendWindow,
    receive: ReceiveWindow,
    acks: AckQueue,
    /// Present in adaptive recovery only.
    recovery: Option<Box<Recovery>>,
    allowance: Allowance,
    due: Due,
    /// When the Connect was sent, unless it was retransmitted.
    connect_sent_at: Option<Instant>,
    /// The number of Data transmissions so far.
    transmissions: u64,
    events: VecDeque<Event>,
    /// Whether a write was refused since the last [`Event::Writable`].
    writer_waits: bool,
    /// The number of epochs that Data has waited for its first acknowledgement, while the peer's
    /// dialect may still be incompatible.
    doubt: Option<u32>,
    stats: Stats,
}

/// Pending messages other than Data and Acks. Each flag causes one transmission.
#[derive(Clone, Copy, Debug, Default)]
struct Due {
    connect: bool,
    connect_ack: bool,
    heartbeat: bool,
}

impl Connection {
    /// Creates the client side of a connection whose data starts after `isn`.
    ///
    /// Choose a random, nonzero `isn`: with zero, the acknowledgement of the Connect is
    /// indistinguishable from a heartbeat of an earlier connection from the same port.
    // spec: LSP-1.3 LSP-3.3
    #[must_use]
    pub fn connect(config: ValidConfig, isn: SeqNum, now: Instant) -> Self {
        let mut connection = Self::new(config, Side::Client, ConnId::ZERO, isn, now);
        connection.due.connect = true;
        connection
    }

    /// Creates the client side for a server from before 2021, without an initial sequence number.
    ///
    /// If such a server acknowledges no Data within the epoch limit, its dialect is incompatible
    /// and the connection is lost.
    // spec: LSP-3.6
    #[must_use]
    pub fn connect_unnumbered(config: ValidConfig, now: Instant) -> Self {
        let mut connection = Self::connect(config, SeqNum::ZERO, now);
        connection.doubt = Some(0);
        connection
    }

    /// Creates the server side in response to a Connect.
    ///
    /// # Panics
    ///
    /// If `id` is zero, which is not a valid connection id.
    // spec: LSP-3.4
    #[must_use]
    pub fn accept(config: ValidConfig, id: ConnId, isn: SeqNum, now: Instant) -> Self {
        assert!(id != ConnId::ZERO, "zero is no connection's id");
        let mut connection = Self::new(config, Side::Server, id, isn, now);
        connection.phase = Phase::Open;
        connection.due.connect_ack = true;
        connection.events.push_back(Event::Connected);
        connection
    }

    fn new(config: ValidConfig, side: Side, id: ConnId, isn: SeqNum, now: Instant) -> Self {
        let recovery = match config.recovery {
            config::Recovery::Epochs => None,
            config::Recovery::Adaptive => Some(Box::new(Recovery::new(now, &config))),
        };
        // Peers without an initial sequence number don't support `CAck` either.
        let acks = if isn == SeqNum::ZERO { config::Acks::Each } else { config.acks };
        let allowance = match side {
            Side::Client => Allowance::unlimited(),
            Side::Server => Allowance::times(config.amplification_factor),
        };
        Self {
            side,
            phase: Phase::Connecting,
            id,
            isn,
            clock: EpochClock::start(now, config.epoch),
            send: SendWindow::new(isn.next()),
            receive: ReceiveWindow::new(isn.next()),
            acks: AckQueue::new(acks),
            recovery,
            allowance,
            due: Due::default(),
            connect_sent_at: None,
            transmissions: 0,
            events: VecDeque::new(),
            writer_waits: false,
            doubt: None,
            stats: Stats::default(),
            config,
        }
    }

    /// Fires the timers that are due. Calling it early, or twice, does nothing.
    // spec: LSP-6.1
    pub fn on_timeout(&mut self, now: Instant) {
        if self.phase.is_over() {
            return;
        }
        if let Some(tick) = self.clock.tick(now, self.config.epoch) {
            self.on_epoch(tick);
        }
        if let Some(recovery) = &mut self.recovery {
            self.stats.losses += recovery.on_timeout(now, &mut self.send);
        }
    }

    // spec: LSP-6.2 LSP-6.3 LSP-6.4 LSP-3.3
    fn on_epoch(&mut self, tick: Tick) {
        if tick.silent >= self.config.epoch_limit {
            self.shift(Trigger::SilenceLimit);
            return;
        }
        if self.phase == Phase::Connecting {
            self.due.connect = true;
            return;
        }
        if let Some(epochs) = &mut self.doubt
            && self.send.unacked() > 0
        {
            *epochs += 1;
            if self.is_misunderstood() {
                self.shift(Trigger::SilenceLimit);
                return;
            }
        }
        let resends = match self.recovery {
            None => self.send.on_epoch(self.config.max_backoff_interval),
            Some(_) => false,
        };
        if !resends && !tick.has_sent {
            self.due.heartbeat = true;
            self.shrink();
        }
    }

    /// Releases spare capacity, so that an idle connection stays small.
    fn shrink(&mut self) {
        if self.send.is_empty() {
            self.send.shrink();
        }
        self.receive.shrink();
        self.acks.shrink();
        if self.events.is_empty() {
            self.events = VecDeque::new();
        }
    }

    /// Applies the transition table. No other code assigns the phase.
    fn shift(&mut self, trigger: Trigger) {
        let Some(next) = self.phase.next(trigger) else {
            return;
        };
        self.phase = next;
        match next {
            Phase::Connecting | Phase::Draining => {}
            Phase::Open => self.events.push_back(Event::Connected),
            Phase::Closed => self.end(Event::Closed),
            Phase::Lost => self.end(Event::Lost),
        }
    }

    /// Discards the state that an ended connection no longer needs.
    // spec: LSP-7.4
    fn end(&mut self, event: Event) {
        self.send.clear();
        self.acks.clear();
        self.receive.drop_early();
        if event == Event::Closed {
            self.receive.discard();
        }
        self.recovery = None;
        self.due = Due::default();
        self.events.push_back(event);
    }

    /// When to call [`on_timeout`](Self::on_timeout) or [`poll_transmit`](Self::poll_transmit)
    /// next; `None` once the connection has ended.
    #[must_use]
    pub fn poll_timeout(&self, now: Instant) -> Option<Instant> {
        if self.phase.is_over() {
            return None;
        }
        let mut next = self.clock.next();
        if let Some(recovery) = &self.recovery {
            if let Some(at) = recovery.poll_timeout() {
                next = next.min(at);
            }
            if let Some(at) = self.paced_until(recovery, now) {
                next = next.min(at);
            }
        }
        Some(next)
    }

    /// The next event for the application.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    /// Which end this is.
    #[must_use]
    pub const fn side(&self) -> Side {
        self.side
    }

    /// The connection's lifecycle phase.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// The connection's id; zero before a client knows it.
    #[must_use]
    pub const fn id(&self) -> ConnId {
        self.id
    }

    /// The initial sequence number.
    #[must_use]
    pub const fn isn(&self) -> SeqNum {
        self.isn
    }

    /// The connection's counters.
    #[must_use]
    pub const fn stats(&self) -> Stats {
        self.stats
    }

    /// Round-trip and bandwidth estimates; `None` unless recovery is adaptive.
    #[must_use]
    pub fn path(&self) -> Option<Path> {
        self.recovery.as_ref().map(|recovery| recovery.path())
    }

    /// Whether the peer's address is validated.
    #[must_use]
    pub const fn is_proven(&self) -> bool {
        self.allowance.is_proven()
    }

    /// Whether the peer is alive but has acknowledged nothing for so long that its dialect must be
    /// incompatible.
    #[must_use]
    pub fn is_misunderstood(&self) -> bool {
        self.doubt.is_some_and(|epochs| epochs > self.config.epoch_limit)
    }

    /// Bytes received and not read.
    #[must_use]
    pub const fn received_bytes(&self) -> usize {
        self.receive.bytes()
    }

    /// Messages written and not acknowledged.
    #[must_use]
    pub fn unsent_or_unacked(&self) -> usize {
        self.send.len()
    }

    /// Messages written from the first unacknowledged one on.
    pub(crate) fn pending(&self) -> usize {
        self.send.span().1 + self.send.len() - self.send.unacked()
    }

    /// Messages sent and not acknowledged.
    #[must_use]
    pub const fn unacked(&self) -> usize {
        self.send.unacked()
    }

    /// The oldest unacknowledged sequence number, and the number of messages sent from it on.
    #[must_use]
    pub fn window(&self) -> (SeqNum, usize) {
        self.send.span()
    }

    /// Whether an Ack is withheld because the application doesn't read.
    #[must_use]
    pub const fn is_withholding(&self) -> bool {
        self.receive.is_withholding()
    }

    /// Checks the invariants; tests call it after every input.
    ///
    /// # Panics
    ///
    /// If one is violated, which is a bug.
    pub fn check_invariants(&self) {
        self.send.check_invariants();
        self.receive.check_invariants();
        let (_, span) = self.send.span();
        assert!(span <= self.config.window_size, "the window bounds what is sent");
        assert!(
            self.send.unacked() <= self.config.max_unacked_messages,
            "the limit of unacknowledged messages holds"
        );
        if let Some(recovery) = &self.recovery {
            recovery.check_invariants(&self.send);
        }
        if self.phase == Phase::Draining {
            assert!(!self.send.is_empty(), "a drained connection is closed");
        }
        if self.phase.is_over() {
            assert!(self.send.is_empty(), "what is over sends nothing");
        }
    }
}
