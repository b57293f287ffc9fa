//! Incoming messages: one handler for each kind.
//!
//! Every handler checks in the same order that the message is for this connection, valid in this
//! phase, and not a duplicate. One that fails is counted and dropped; the protocol has no negative
//! acknowledgement.

use bytes::Bytes;
use stdx::Instant;

use crate::connection::{Connection, Event, Side};
use crate::message::{ConnId, Message, SeqNum};
use crate::receive_window::Arrival;
use crate::state::{Phase, Trigger};

impl Connection {
    /// Counts the bytes of a datagram from the peer's address, valid or not. Call it before
    /// [`on_message`](Self::on_message).
    // spec: LSP-8.3
    pub const fn on_received_bytes(&mut self, bytes: usize) {
        self.allowance.on_received(bytes);
    }

    /// Handles a message from the peer's address.
    pub fn on_message(&mut self, now: Instant, message: Message) {
        if self.phase.is_over() {
            return;
        }
        match message {
            Message::Connect { isn, .. } => self.on_connect(isn),
            Message::Data { id, seq, payload } => self.on_data(id, seq, payload),
            Message::Ack { id, seq } if self.phase == Phase::Connecting => {
                self.on_connect_ack(now, id, seq);
            }
            Message::Ack { id, seq } => self.on_ack(now, id, seq),
            Message::CAck { id, seq } => self.on_cack(now, id, seq),
        }
        if self.phase == Phase::Draining && self.send.is_empty() {
            self.shift(Trigger::Drained);
        }
    }

    /// Handles a repeated Connect: our acknowledgement was lost.
    ///
    /// One with a different initial number is from a new process on the same port. It must wait
    /// until this connection is lost, or a forged Connect could end it.
    // spec: LSP-3.5
    fn on_connect(&mut self, isn: SeqNum) {
        if self.side == Side::Client || isn != self.isn {
            self.stats.strays += 1;
            return;
        }
        self.clock.hear();
        self.due.connect_ack = true;
    }

    // spec: LSP-3.3
    fn on_connect_ack(&mut self, now: Instant, id: ConnId, seq: SeqNum) {
        // A server that still holds an older connection from this port sends only its heartbeats.
        // It is alive, so keep retrying. Those heartbeats look like the reply of a server without
        // initial sequence numbers.
        self.clock.hear();
        if id == ConnId::ZERO || seq != self.isn {
            self.stats.strays += 1;
            if id != ConnId::ZERO && seq == SeqNum::ZERO {
                self.events.push_back(Event::Unnumbered);
            }
            return;
        }
        self.id = id;
        self.due.connect = false;
        if let Some(recovery) = &mut self.recovery {
            if let Some(sent_at) = self.connect_sent_at {
                recovery.on_handshake(now.since(sent_at));
            }
            // Prove our address to the server at once, to lift its anti-amplification limit.
            self.due.heartbeat = true;
        }
        self.shift(Trigger::Acknowledged);
    }

    /// Whether a message belongs to this connection. If so, it counts as a sign of liveness.
    fn hears(&mut self, id: ConnId) -> bool {
        if id != self.id || self.phase == Phase::Connecting {
            self.stats.strays += 1;
            return false;
        }
        self.clock.hear();
        true
    }

    // spec: LSP-3.1 LSP-5.1
    fn on_data(&mut self, id: ConnId, seq: SeqNum, payload: Bytes) {
        if !self.hears(id) {
            return;
        }
        let readable = self.receive.is_readable();
        match self.receive.on_data(seq, payload, &self.config) {
            Arrival::Kept => {
                self.stats.data_received += 1;
                self.allowance.prove();
                self.acknowledge(seq);
            }
            Arrival::Withheld => {
                self.stats.data_received += 1;
                self.allowance.prove();
            }
            Arrival::StillWithheld => self.stats.duplicates += 1,
            // The Connect's sequence number is covered by the Connect's own Ack.
            Arrival::Duplicate if seq > self.isn => {
                self.stats.duplicates += 1;
                self.acknowledge(seq);
            }
            Arrival::Duplicate | Arrival::Beyond => self.stats.data_dropped += 1,
        }
        if !readable && self.receive.is_readable() {
            self.events.push_back(Event::Readable);
        }
    }

    pub(super) fn acknowledge(&mut self, seq: SeqNum) {
        let cumulative = self.receive.cumulative();
        if !self.acks.push(seq, cumulative) {
            self.stats.data_dropped += 1;
        }
    }

    // spec: LSP-5.1 LSP-6.3
    fn on_ack(&mut self, now: Instant, id: ConnId, seq: SeqNum) {
        if !self.hears(id) {
            return;
        }
        // A heartbeat or a data Ack: both echo the ID that we sent to this address, which validates
        // it.
        self.allowance.prove();
        if seq <= self.isn {
            return;
        }
        let Some(sent) = self.send.on_ack(seq) else {
            self.on_ack_again(seq);
            return;
        };
        if let Some(recovery) = &mut self.recovery {
            recovery.on_acked(now, &sent);
        }
        self.after_acks(now);
    }

    /// Handles a duplicate Ack. If the message was sent, it had a spurious retransmission.
    fn on_ack_again(&mut self, seq: SeqNum) {
        let (first, span) = self.send.span();
        let was_sent = seq < first.plus(span as u64);
        if let Some(recovery) = &mut self.recovery
            && was_sent
        {
            recovery.on_needless();
        }
    }

    // spec: LSP-5.2
    fn on_cack(&mut self, now: Instant, id: ConnId, seq: SeqNum) {
        if !self.hears(id) {
            return;
        }
        self.allowance.prove();
        if seq <= self.isn {
            return;
        }
        let recovery = &mut self.recovery;
        self.send.on_cack(seq, |sent| {
            if let Some(recovery) = recovery {
                recovery.on_acked(now, &sent);
            }
        });
        self.after_acks(now);
    }

    /// Runs loss detection and unblocks the writer after new acknowledgements.
    fn after_acks(&mut self, now: Instant) {
        self.doubt = None;
        if let Some(recovery) = &mut self.recovery {
            recovery.on_answer(now);
            self.stats.losses += recovery.detect_losses(now, &mut self.send);
        }
        if self.writer_waits
            && self.phase == Phase::Open
            && self.send.len() <= self.config.send_messages_max / 2
            && self.send.bytes() <= self.config.send_bytes_max / 2
        {
            self.writer_waits = false;
            self.events.push_back(Event::Writable);
        }
    }
}
