//! Outgoing packets: at most one datagram per call, in order of priority.

use core::ops::Range;
use std::net::SocketAddr;

use bytes::Bytes;
use stdx::Instant;

use crate::limits::DATAGRAM_BYTES_BASE;
use crate::message::Message;
use crate::v2::connection::{Connection, Hello};
use crate::v2::frame;
use crate::v2::packet::{self, DATA_OVERHEAD, Offer, TAG_BYTES};
use crate::v2::recovery::{Flight, PIECES_MAX};
use crate::v2::state::State;
use crate::wire;

/// After this many consecutive probe timeouts, packets fall back to the base size, since the path
/// MTU may have shrunk.
const SHORT_AFTER_PROBES: u32 = 2;
/// The size of a packet with a challenge and a response.
pub(super) const PATH_PACKET_BYTES: usize = DATA_OVERHEAD + 18;

/// A packet that is being written.
struct Draft {
    number: u64,
    start: usize,
    body: usize,
    /// The buffer offset at which the frames must end.
    end: usize,
    flight: Flight,
    eliciting: bool,
    speaks: bool,
}

impl Draft {
    /// The space left for frames.
    const fn room(&self, buffer: &[u8]) -> usize {
        self.end.saturating_sub(buffer.len())
    }
}

impl Connection {
    /// Appends the next datagram to a buffer, and returns its destination.
    pub(crate) fn poll_transmit(
        &mut self,
        now: Instant,
        buffer: &mut Vec<u8>,
    ) -> Option<SocketAddr> {
        if self.state.is_over() {
            return send_final_packet(self, now, buffer);
        }
        if let Some(hello) = self.hello.as_deref_mut() {
            let (isn, local, epoch) = (self.isn, self.local, self.config.epoch);
            return greet(hello, now, epoch, isn.get(), local, buffer).then_some(self.remote);
        }
        if let Some(to) = path_packet(self, now, buffer) {
            return Some(to);
        }
        let sent = main_packet(self, now, buffer) || mtu_probe(self, now, buffer);
        sent.then_some(self.remote)
    }

    /// The current size limit of a data packet.
    pub(super) const fn packet_bytes(&self) -> usize {
        if self.recovery.probes() >= SHORT_AFTER_PROBES {
            DATAGRAM_BYTES_BASE
        } else {
            self.mtu.current()
        }
    }
}

/// Begins a packet of at most `bytes` bytes.
fn begin_packet(
    connection: &mut Connection,
    now: Instant,
    bytes: usize,
    buffer: &mut Vec<u8>,
) -> Option<Draft> {
    let number = connection.recovery.next_number();
    let every = connection.config.key_update_packets;
    let (sealer, _) = connection.keys.as_mut()?;
    sealer.prepare(number, every);
    connection.due.ping |= sealer.asks(number, every) && !connection.state.is_over();
    let start = buffer.len();
    packet::put_data_header(buffer, connection.peer, number, sealer.is_odd());
    Some(Draft {
        number,
        start,
        body: buffer.len(),
        end: start + bytes - TAG_BYTES,
        flight: Flight::new(now),
        eliciting: false,
        speaks: true,
    })
}

/// Finishes a packet: encrypts it and records it as sent.
fn finish_packet(
    connection: &mut Connection,
    now: Instant,
    mut draft: Draft,
    buffer: &mut Vec<u8>,
) {
    let (sealer, _) = connection.keys.as_ref().expect("a draft was begun with keys");
    sealer.seal(draft.number, buffer, draft.start, draft.body);
    // A bare heartbeat doesn't count as activity: the next epoch needs another one.
    if draft.speaks {
        connection.clock.speak();
    }
    connection.due.heartbeat = false;
    if draft.eliciting {
        draft.flight.bytes = buffer.len() - draft.start;
        connection.recovery.on_sent(now, draft.flight);
    } else {
        connection.recovery.on_sent_silent();
    }
}

/// Sends the packet that notifies the peer of the connection's end, if one is due.
fn send_final_packet(
    connection: &mut Connection,
    now: Instant,
    buffer: &mut Vec<u8>,
) -> Option<SocketAddr> {
    if !core::mem::take(&mut connection.due.final_packet) {
        return None;
    }
    let draft = begin_packet(connection, now, DATAGRAM_BYTES_BASE, buffer)?;
    connection.received.put(now, draft.room(buffer), buffer);
    if connection.reason == Some(crate::endpoint::EndReason::Violation) {
        frame::put_close(buffer, 1);
    }
    finish_packet(connection, now, draft, buffer);
    connection.recovery.clear();
    Some(connection.remote)
}

/// Sends a path challenge or response. These go to another address than all other packets, so
/// they do not count towards the path's estimates.
// spec: LSP2-7.3
fn path_packet(
    connection: &mut Connection,
    now: Instant,
    buffer: &mut Vec<u8>,
) -> Option<SocketAddr> {
    if let Some((to, word)) = connection.response.take() {
        let draft = begin_packet(connection, now, PATH_PACKET_BYTES, buffer)?;
        frame::put_response(buffer, word);
        finish_packet(connection, now, draft, buffer);
        return Some(to);
    }
    let factor = connection.config.amplification_factor;
    let (to, word) = connection.candidate.as_ref()?.challenge(now, factor)?;
    let draft = begin_packet(connection, now, PATH_PACKET_BYTES, buffer)?;
    frame::put_challenge(buffer, word);
    let start = draft.start;
    finish_packet(connection, now, draft, buffer);
    let timeout = connection.recovery.probe_timeout();
    connection.candidate.as_mut()?.on_challenge_sent(now, buffer.len() - start, timeout);
    Some(to)
}

/// Sends an ordinary packet: acknowledgements, data and piggybacked control frames.
// spec: LSP2-5.3 LSP2-4.2
fn main_packet(connection: &mut Connection, now: Instant, buffer: &mut Vec<u8>) -> bool {
    let bytes = connection.packet_bytes();
    let wants_data = connection.send.wants();
    if !wants_data {
        connection.recovery.on_idle();
    }
    let data = wants_data && connection.recovery.permits(now, bytes);
    let limit = connection.due.limit || connection.receive.wants_limit();
    let small = limit || connection.due.close || connection.due.ping;
    let ack = connection.received.is_due(now);
    if !(data || small || ack || connection.due.heartbeat) {
        return false;
    }
    let Some(mut draft) = begin_packet(connection, now, bytes, buffer) else {
        return false;
    };
    if ack || connection.received.has_news() {
        connection.received.put(now, draft.room(buffer), buffer);
    }
    put_small(connection, limit, &mut draft, buffer);
    if data {
        put_pieces(connection, &mut draft, buffer);
    }
    if connection.due.ping && !draft.eliciting {
        frame::put_ping(buffer);
        draft.eliciting = true;
    }
    connection.due.ping = false;
    if buffer.len() == draft.body {
        // A bare heartbeat.
        buffer.push(0);
        draft.speaks = false;
    }
    finish_packet(connection, now, draft, buffer);
    true
}

fn put_small(connection: &mut Connection, limit: bool, draft: &mut Draft, buffer: &mut Vec<u8>) {
    if limit {
        connection.due.limit = false;
        frame::put_limit(buffer, connection.receive.tell_limit());
        draft.flight.limit = true;
        draft.eliciting = true;
    }
    if connection.due.close {
        connection.due.close = false;
        connection.closes += 1;
        frame::put_close(buffer, 0);
        draft.flight.close = true;
        draft.eliciting = true;
    }
}

/// Fills a packet with stream data.
fn put_pieces(connection: &mut Connection, draft: &mut Draft, buffer: &mut Vec<u8>) {
    let mut fresh = false;
    for place in 0..PIECES_MAX {
        let Some((range, first_time)) = next_piece(connection, draft.room(buffer)) else {
            break;
        };
        let length = usize::try_from(range.end - range.start).expect("less than a packet");
        let with_length = frame::stream_head(range.start, Some(length)) + length;
        let to_end = with_length >= draft.room(buffer);
        frame::put_stream_head(buffer, range.start, (!to_end).then_some(length));
        connection.send.copy(&range, buffer);
        connection.send.on_sent(range.clone());
        draft.flight.pieces[place] = range;
        draft.eliciting = true;
        fresh |= first_time;
        if to_end {
            break;
        }
    }
    if draft.eliciting {
        connection.stats.data_sent += u64::from(fresh);
        connection.stats.data_resent += u64::from(!fresh);
    }
}

/// The next stream range that fits the packet together with its frame header.
fn next_piece(connection: &Connection, room: usize) -> Option<(Range<u64>, bool)> {
    let repeat = connection.config.repeat_bytes_max;
    let whole = frame::stream_head(u64::MAX >> 2, None);
    let (range, _) = connection.send.next(room.saturating_sub(whole), repeat)?;
    let head = frame::stream_head(range.start, None);
    let room = room.saturating_sub(head);
    let (longer, news) = connection.send.next(room, repeat)?;
    // With more room the range may start elsewhere; then keep the first one.
    if longer.start == range.start { Some((longer, news)) } else { Some((range, news)) }
}

/// Sends a path MTU probe.
// spec: LSP2-9.2
fn mtu_probe(connection: &mut Connection, now: Instant, buffer: &mut Vec<u8>) -> bool {
    if connection.state != State::Open {
        return false;
    }
    let Some(bytes) = connection.mtu.probe(now) else {
        return false;
    };
    if !connection.recovery.permits(now, bytes) {
        return false;
    }
    let Some(mut draft) = begin_packet(connection, now, bytes, buffer) else {
        return false;
    };
    frame::put_ping(buffer);
    buffer.resize(draft.end, 0);
    draft.eliciting = true;
    draft.flight.probe = true;
    connection.mtu.on_probe_sent(bytes);
    finish_packet(connection, now, draft, buffer);
    true
}

/// Appends a handshake datagram, if one is due. Returns whether it did.
fn greet(
    hello: &mut Hello,
    now: Instant,
    epoch: core::time::Duration,
    isn: u64,
    local: packet::PathId,
    buffer: &mut Vec<u8>,
) -> bool {
    match hello {
        Hello::Server { accept, due } => {
            if core::mem::take(due) {
                buffer.extend_from_slice(accept);
                return true;
            }
            false
        }
        Hello::Client { message, cookie, next_at, wait, sent_at, sent, .. } => {
            if *next_at > now {
                return false;
            }
            *sent += 1;
            *sent_at = (*sent == 1).then_some(now);
            *next_at = now.after(*wait);
            *wait = (*wait * 2).min(epoch);
            let offer = Offer { client: local, cookie, message };
            let connect = Message::Connect {
                isn: crate::message::SeqNum::new(isn),
                offer: Bytes::from(offer.encode()),
            };
            wire::encode(&connect, buffer);
            true
        }
    }
}
