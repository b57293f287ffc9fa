//! One connection of version 2, seen from one side.
//!
//! This file has the state and the timers. The submodules handle incoming packets ([`incoming`]),
//! outgoing ones ([`outgoing`]), the application's calls ([`serving`]) and [`migration`].

mod incoming;
mod migration;
mod outgoing;
mod serving;
#[cfg(test)]
mod transitions;

use core::time::Duration;
use std::collections::VecDeque;
use std::net::SocketAddr;

use stdx::Instant;

use crate::config::ValidConfig;
use crate::connection::{Event, Side, Stats};
use crate::endpoint::EndReason;
use crate::epoch::{EpochClock, Tick};
use crate::message::{ConnId, SeqNum};
use crate::recovery::Path;
use crate::v2::acks::Received;
use crate::v2::connection::migration::Candidate;
use crate::v2::crypto::{Opener, Sealer};
use crate::v2::mtu::MtuSearch;
use crate::v2::noise::Initiator;
use crate::v2::packet::{PROOF_BYTES, Params, PathId};
use crate::v2::receive_stream::ReceiveStream;
use crate::v2::recovery::{Flight, Recovery};
use crate::v2::send_stream::SendStream;
use crate::v2::state::{State, Trigger};

pub(crate) use self::incoming::{Arrived, accept};

/// The limit on transmissions of a close frame.
const CLOSES_MAX: u32 = 4;
/// The limit on Retry packets that a client follows; a server sends one.
const RETRIES_MAX: u32 = 4;

/// The state of a handshake in progress.
#[derive(Debug)]
enum Hello {
    /// The client's state.
    Client {
        initiator: Initiator,
        /// The handshake's first message.
        message: Vec<u8>,
        cookie: Vec<u8>,
        retries: u32,
        /// The time of the next Connect, and the timeout after it.
        next_at: Instant,
        wait: Duration,
        /// When it was sent, unless it was retransmitted.
        sent_at: Option<Instant>,
        sent: u32,
    },
    /// The server's Accept, which is sent for each Connect that arrives.
    Server { accept: Vec<u8>, due: bool },
}

/// Pending frames other than data. Each flag causes one transmission.
#[expect(clippy::struct_excessive_bools, reason = "five flags, each on its own")]
#[derive(Clone, Copy, Debug, Default)]
struct Due {
    ping: bool,
    heartbeat: bool,
    limit: bool,
    close: bool,
    /// A final packet that notifies the peer of the connection's end.
    final_packet: bool,
}

/// One side of a version 2 connection.
#[derive(Debug)]
pub(crate) struct Connection {
    config: ValidConfig,
    side: Side,
    state: State,
    /// Zero until a client knows it.
    id: ConnId,
    isn: SeqNum,
    remote: SocketAddr,
    /// The local path id, and the peer's (zero until known).
    local: PathId,
    peer: PathId,
    clock: EpochClock,
    hello: Option<Box<Hello>>,
    keys: Option<(Sealer, Opener)>,
    send: SendStream,
    receive: ReceiveStream,
    received: Received,
    recovery: Recovery,
    mtu: MtuSearch,
    /// The longest message that may be written.
    message_bytes_max: usize,
    /// The token that authenticates the server's reset.
    reset_proof: Option<[u8; PROOF_BYTES]>,
    /// A new peer address that is being validated.
    candidate: Option<Box<Candidate>>,
    /// A pending response to a path challenge, and its destination.
    response: Option<(SocketAddr, u64)>,
    due: Due,
    closes: u32,
    events: VecDeque<Event>,
    writer_waits: bool,
    reason: Option<EndReason>,
    stats: Stats,
}

impl Connection {
    #[expect(clippy::too_many_arguments, reason = "the two sides have no more in common")]
    fn new(
        config: ValidConfig,
        side: Side,
        state: State,
        id: ConnId,
        isn: SeqNum,
        remote: SocketAddr,
        local: PathId,
        now: Instant,
    ) -> Self {
        let window = config.receive_bytes_max as u64;
        Self {
            side,
            state,
            id,
            isn,
            remote,
            local,
            peer: 0,
            clock: EpochClock::start(now, config.epoch),
            hello: None,
            keys: None,
            send: SendStream::new(),
            receive: ReceiveStream::new(window, config.message_bytes_max as u64),
            received: Received::new(now),
            recovery: Recovery::new(now, config.initial_rtt, config.epoch),
            mtu: MtuSearch::new(now, crate::limits::DATAGRAM_BYTES_BASE),
            message_bytes_max: config.message_bytes_max,
            reset_proof: None,
            candidate: None,
            response: None,
            due: Due::default(),
            closes: 0,
            events: VecDeque::new(),
            writer_waits: false,
            reason: None,
            stats: Stats::default(),
            config,
        }
    }

    /// This end's transport parameters.
    fn promises(config: &ValidConfig) -> Params {
        let micros = u64::try_from(config.ack_delay_max.as_micros()).unwrap_or(u64::MAX);
        Params {
            window: config.receive_bytes_max as u64,
            message_bytes_max: config.message_bytes_max as u64,
            ack_delay_micros: micros,
            datagram_bytes_max: config.datagram_bytes_max as u64,
            server: None,
        }
    }

    /// Applies the peer's transport parameters.
    // spec: LSP2-3.4
    fn take_promises(&mut self, now: Instant, params: &Params) {
        let small = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
        self.send.allow(params.window);
        self.message_bytes_max = self.message_bytes_max.min(small(params.message_bytes_max));
        let delay = Duration::from_micros(params.ack_delay_micros).min(self.config.epoch);
        self.recovery.set_ack_delay(delay);
        let ceiling = small(params.datagram_bytes_max)
            .min(self.config.datagram_bytes_max)
            .max(crate::limits::DATAGRAM_BYTES_BASE);
        self.mtu = MtuSearch::new(now, ceiling);
    }

    /// Fires the timers that are due. Calling it early, or twice, does nothing.
    pub(crate) fn on_timeout(&mut self, now: Instant) {
        if self.state.is_over() {
            return;
        }
        if let Some(tick) = self.clock.tick(now, self.config.epoch) {
            self.on_epoch(now, tick);
        }
        if self.state.is_over() {
            return;
        }
        let mut retransmits = Retransmits::default();
        let (send, mtu) = (&mut self.send, &mut self.mtu);
        self.stats.losses +=
            self.recovery.on_timeout(now, |flight| retransmits.lose(now, flight, send, mtu));
        self.reschedule(retransmits);
        self.expire_candidate(now);
    }

    // spec: LSP2-8.4 LSP2-8.5
    fn on_epoch(&mut self, now: Instant, tick: Tick) {
        if tick.silent >= self.config.epoch_limit {
            self.finish(Trigger::SilenceLimit, EndReason::Silent);
            return;
        }
        if !tick.has_sent {
            self.due.heartbeat = true;
            self.shrink(now);
        }
    }

    /// Releases spare capacity, so that an idle connection stays small.
    fn shrink(&mut self, now: Instant) {
        self.send.shrink();
        self.receive.shrink();
        self.received.shrink();
        self.recovery.shrink(now);
        if self.events.is_empty() {
            self.events = VecDeque::new();
        }
    }

    /// Reschedules the control frames of lost packets.
    fn reschedule(&mut self, retransmits: Retransmits) {
        self.due.limit |= retransmits.limit;
        if retransmits.close && self.state == State::Closing {
            if self.closes >= CLOSES_MAX {
                self.shift(Trigger::PeerNotified);
            } else {
                self.due.close = true;
            }
        }
        if retransmits.nothing_else {
            self.due.ping = true;
        }
    }

    /// Ends the connection for a reason.
    fn finish(&mut self, trigger: Trigger, reason: EndReason) {
        if self.state.is_over() {
            return;
        }
        self.reason.get_or_insert(reason);
        self.shift(trigger);
    }

    /// Applies the transition table. No other code assigns the state.
    fn shift(&mut self, trigger: Trigger) {
        let Some(next) = self.state.next(trigger) else {
            return;
        };
        let known = self.state != State::Accepting;
        self.state = next;
        match next {
            State::Connecting | State::Accepting | State::Draining => {}
            State::Open => self.events.push_back(Event::Connected),
            State::Closing => self.due.close = true,
            State::Closed => self.end(known.then_some(Event::Closed)),
            State::Lost => self.end(Some(Event::Lost)),
        }
    }

    /// Discards the state that an ended connection no longer needs.
    // spec: LSP2-7.6
    fn end(&mut self, event: Option<Event>) {
        self.send.clear();
        self.recovery.clear();
        if self.state == State::Closed {
            self.receive.discard();
        } else {
            self.receive.drop_early();
        }
        self.hello = None;
        self.candidate = None;
        self.response = None;
        self.due = Due { final_packet: self.due.final_packet, ..Due::default() };
        self.events.extend(event);
    }

    /// When to call [`on_timeout`](Self::on_timeout) or `poll_transmit` next; `None` once the
    /// connection has ended.
    pub(crate) fn poll_timeout(&mut self, now: Instant) -> Option<Instant> {
        if self.state.is_over() {
            return None;
        }
        let hello = match self.hello.as_deref() {
            Some(&Hello::Client { next_at, .. }) => Some(next_at),
            Some(Hello::Server { .. }) | None => None,
        };
        let paced = if self.send.wants() {
            self.recovery.paced_until(now, self.packet_bytes())
        } else {
            None
        };
        let probe = match self.state {
            State::Open => self.mtu.next_at().filter(|&at| at > now),
            _ => None,
        };
        let others = [
            hello,
            self.received.due(),
            self.recovery.poll_timeout(),
            paced,
            probe,
            self.candidate.as_deref().map(Candidate::next_at),
        ];
        let next = self.clock.next();
        Some(others.into_iter().flatten().fold(next, Instant::min))
    }

    pub(crate) fn poll_event(&mut self) -> Option<Event> {
        self.events.pop_front()
    }

    pub(crate) const fn state(&self) -> State {
        self.state
    }

    pub(crate) const fn id(&self) -> ConnId {
        self.id
    }

    pub(crate) const fn isn(&self) -> SeqNum {
        self.isn
    }

    pub(crate) const fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// The local path id.
    pub(crate) const fn local(&self) -> PathId {
        self.local
    }

    pub(crate) const fn reason(&self) -> Option<EndReason> {
        self.reason
    }

    pub(crate) const fn stats(&self) -> Stats {
        self.stats
    }

    pub(crate) fn path(&self) -> Path {
        self.recovery.path()
    }

    /// The largest datagram that the path is known to carry.
    pub(crate) const fn datagram_bytes(&self) -> usize {
        self.mtu.current()
    }

    /// The number of updates of the sending key.
    pub(crate) fn key_generation(&self) -> u64 {
        self.keys.as_ref().map_or(0, |(sealer, _)| sealer.generation())
    }

    /// Bytes received and not read.
    pub(crate) fn received_bytes(&self) -> usize {
        self.receive.bytes()
    }

    /// Messages written from the first unacknowledged one on.
    pub(crate) fn pending(&self) -> usize {
        self.send.messages()
    }

    /// Whether the connection has ended but its final packet is still to be sent.
    pub(crate) const fn has_final_packet(&self) -> bool {
        self.due.final_packet
    }

    /// Checks the invariants; tests call it after every input.
    pub(crate) fn check_invariants(&self) {
        self.send.check_invariants();
        self.receive.check_invariants();
        self.received.check_invariants();
        self.recovery.check_invariants();
        if self.state == State::Draining {
            assert!(!self.send.is_empty(), "a drained connection says goodbye");
        }
        if self.state.is_over() {
            assert!(self.send.is_empty(), "what is over sends nothing");
        }
        let greets = matches!(self.state, State::Connecting | State::Accepting);
        assert_eq!(greets, self.hello.is_some(), "a handshake while it lasts");
        assert!(greets || self.keys.is_some() || self.state.is_over());
    }
}

/// The control frames to resend, accumulated over several lost packets.
#[derive(Clone, Copy, Debug, Default)]
struct Retransmits {
    limit: bool,
    close: bool,
    /// A lost packet carried no retransmittable frame.
    nothing_else: bool,
}

impl Retransmits {
    fn lose(&mut self, now: Instant, flight: &Flight, send: &mut SendStream, mtu: &mut MtuSearch) {
        if flight.probe {
            mtu.on_probe_lost(now, flight.bytes);
            return;
        }
        mtu.on_lost(now, flight.at, flight.bytes);
        let mut empty = true;
        for piece in &flight.pieces {
            if !piece.is_empty() {
                empty = false;
                send.on_lost(piece.clone());
            }
        }
        self.limit |= flight.limit;
        self.close |= flight.close;
        self.nothing_else |= empty && !flight.limit && !flight.close;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An idle connection costs only this struct and its entries in the endpoint's maps: all its
    /// queues release their memory (`shrink`).
    #[test]
    fn a_connection_is_small() {
        let bytes = size_of::<Connection>();
        assert!(bytes <= 2_048, "{bytes} bytes");
    }
}
