//! The hub's output queues: log records, updates for its actors, and packets for its peers.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::change::Change;
use crate::codec::Record;
use crate::message::Down;
use crate::region::peer::Arrival;
use crate::share::Share;
use crate::vector::Vector;

/// The records that are not durable yet, numbered by their tickets.
#[derive(Debug, Default)]
pub(super) struct LogQueue {
    last_ticket: u64,
    /// The records that the shell has not polled.
    unsent: VecDeque<(u64, Record)>,
    pending: VecDeque<(u64, Effects)>,
}

/// What a record changes once it is durable.
#[derive(Debug, Default)]
pub(super) struct Effects {
    pub(super) changes: Vec<Change>,
    pub(super) repairs: Vec<Change>,
    pub(super) known: Vector,
    /// The packet that it came with.
    pub(super) packet: Option<Arrival>,
}

/// One of the two connections to another region. A packet must not wait for the other lane.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Lane {
    /// Every packet, in order.
    Main,
    /// A copy of each packet's header, while payloads hold up the main lane.
    Express,
}

/// The messages that the shell has not polled, and their totals.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) updates: VecDeque<(usize, Down, Share)>,
    pub(super) packets: VecDeque<(Box<str>, Lane, Bytes)>,
    /// Bytes of changes sent to the region's own actors.
    pub(super) update_bytes: u64,
    /// Packets sent to members, and their bytes.
    pub(super) packet_count: u64,
    pub(super) packet_bytes: u64,
}

impl LogQueue {
    /// Queues a record. Returns false if there is nothing to log and no earlier record to wait for,
    /// so that it counts as durable at once.
    pub(super) fn push(&mut self, effects: Effects) -> bool {
        let record = Record {
            changes: effects.changes.clone(),
            repairs: effects.repairs.clone(),
            known: effects.known.clone(),
            ..Record::default()
        };
        let must_wait = !(record.is_empty() && self.is_idle());
        self.last_ticket += 1;
        self.pending.push_back((self.last_ticket, effects));
        self.unsent.extend(must_wait.then_some((self.last_ticket, record)));
        must_wait
    }

    /// Queues a record that has taken effect already.
    pub(super) fn push_applied(&mut self, record: Record) {
        self.last_ticket += 1;
        self.unsent.push_back((self.last_ticket, record));
    }

    pub(super) fn poll(&mut self) -> Option<(u64, Record)> {
        self.unsent.pop_front()
    }

    /// Removes the oldest record, if a ticket covers it.
    pub(super) fn pop_durable(&mut self, ticket: u64) -> Option<Effects> {
        Some(self.pending.pop_front_if(|(first, _)| *first <= ticket)?.1)
    }

    /// Whether every record has taken effect.
    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether a record up to this ticket has yet to take effect.
    pub(super) fn awaits(&self, ticket: u64) -> bool {
        self.pending.front().is_some_and(|(first, _)| *first <= ticket)
    }

    pub(super) const fn last_ticket(&self) -> u64 {
        self.last_ticket
    }

    /// The packets that wait for the disk.
    pub(super) fn arrivals(&self) -> impl Iterator<Item = &Arrival> {
        self.pending.iter().filter_map(|(_, effects)| effects.packet.as_ref())
    }
}

impl Outbox {
    /// Queues a packet for a member.
    pub(super) fn send(&mut self, address: Box<str>, lane: Lane, packet: Bytes) {
        self.packet_count += 1;
        self.packet_bytes += packet.len() as u64;
        self.packets.push_back((address, lane, packet));
    }
}
