//! Pending acknowledgements.
//!
//! The specification answers each Data message with an Ack, duplicates included, since a duplicate
//! means that the first Ack may be lost. With coalescing, one cumulative `CAck` covers several
//! in-order messages, and also repairs lost earlier ones. It is never delayed: everything that
//! arrived before the next `poll_transmit` shares it. A single message gets a plain Ack, because
//! some course implementations mishandle `CAck`.

use std::collections::{BTreeSet, VecDeque};

use crate::config::Acks;
use crate::limits::ACKS_PENDING_MAX;
use crate::message::{ConnId, Message, SeqNum};

/// The pending acknowledgements of one connection.
#[derive(Clone, Debug)]
pub(crate) struct AckQueue {
    acks: Acks,
    /// In the order of arrival; used by [`Acks::Each`].
    each: VecDeque<SeqNum>,
    /// Messages that arrived out of order; used by [`Acks::Coalesced`].
    beyond: BTreeSet<SeqNum>,
    /// Messages that arrived in order; used by [`Acks::Coalesced`].
    in_order: InOrder,
}

/// The in-order messages to acknowledge.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum InOrder {
    Nothing,
    /// A single message, possibly received several times.
    One(SeqNum),
    Several,
}

impl AckQueue {
    pub(crate) const fn new(acks: Acks) -> Self {
        Self { acks, each: VecDeque::new(), beyond: BTreeSet::new(), in_order: InOrder::Nothing }
    }

    /// Queues an acknowledgement. Returns false if the queue is full; the peer then retransmits.
    pub(crate) fn push(&mut self, seq: SeqNum, cumulative: SeqNum) -> bool {
        if self.each.len() + self.beyond.len() >= ACKS_PENDING_MAX {
            return false;
        }
        match self.acks {
            Acks::Each => self.each.push_back(seq),
            Acks::Coalesced if seq <= cumulative => {
                self.in_order = match self.in_order {
                    InOrder::Nothing => InOrder::One(seq),
                    InOrder::One(before) if before == seq => InOrder::One(seq),
                    InOrder::One(_) | InOrder::Several => InOrder::Several,
                }
            }
            Acks::Coalesced => {
                self.beyond.insert(seq);
            }
        }
        true
    }

    /// The next acknowledgement to send.
    // spec: LSP-5.1 LSP-5.3
    pub(crate) fn peek(&self, id: ConnId, cumulative: SeqNum) -> Option<Message> {
        if let Some(&seq) = self.each.front() {
            return Some(Message::Ack { id, seq });
        }
        let covered = self.covered(cumulative);
        match self.in_order {
            InOrder::One(seq) if !covered => Some(Message::Ack { id, seq }),
            InOrder::Nothing if !covered => {
                let seq = *self.beyond.first()?;
                Some(Message::Ack { id, seq })
            }
            InOrder::Nothing | InOrder::One(_) | InOrder::Several => {
                Some(Message::CAck { id, seq: cumulative })
            }
        }
    }

    /// Whether the cumulative acknowledgement now covers a message that arrived out of order.
    fn covered(&self, cumulative: SeqNum) -> bool {
        self.beyond.first().is_some_and(|&seq| seq <= cumulative)
    }

    /// Removes what [`peek`](Self::peek) returned.
    pub(crate) fn pop(&mut self, cumulative: SeqNum) {
        if self.each.pop_front().is_some() {
            return;
        }
        if self.in_order != InOrder::Nothing || self.covered(cumulative) {
            self.in_order = InOrder::Nothing;
            self.beyond = self.beyond.split_off(&cumulative.next());
            return;
        }
        self.beyond.pop_first();
    }

    /// Releases spare capacity, if nothing is pending.
    pub(crate) fn shrink(&mut self) {
        if self.each.is_empty() {
            self.each = VecDeque::new();
        }
    }

    /// Discards all state when the connection ends.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.acks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drain(queue: &mut AckQueue, cumulative: u64) -> Vec<String> {
        let cumulative = SeqNum::new(cumulative);
        let mut sent = Vec::new();
        while let Some(message) = queue.peek(ConnId::new(1), cumulative) {
            queue.pop(cumulative);
            sent.push(format!("{message:?}"));
        }
        sent
    }

    fn push(queue: &mut AckQueue, seq: u64, cumulative: u64) {
        assert!(queue.push(SeqNum::new(seq), SeqNum::new(cumulative)));
    }

    // spec: LSP-5.1
    #[test]
    fn by_default_every_message_has_its_ack() {
        let mut queue = AckQueue::new(Acks::Each);
        push(&mut queue, 2, 2);
        push(&mut queue, 1, 2);
        push(&mut queue, 1, 2);
        assert_eq!(drain(&mut queue, 2), ["Ack c1 s2", "Ack c1 s1", "Ack c1 s1"]);
    }

    // spec: LSP-5.3
    #[test]
    fn coalesced_acks_share_one_message() {
        let mut queue = AckQueue::new(Acks::Coalesced);
        push(&mut queue, 1, 2);
        push(&mut queue, 2, 2);
        push(&mut queue, 4, 2);
        push(&mut queue, 6, 2);
        assert_eq!(drain(&mut queue, 2), ["CAck c1 s2", "Ack c1 s4", "Ack c1 s6"]);
        push(&mut queue, 4, 1);
        push(&mut queue, 7, 1);
        assert_eq!(drain(&mut queue, 5), ["CAck c1 s5", "Ack c1 s7"]);
        // One message beyond a gap, then the one that fills it.
        push(&mut queue, 9, 7);
        push(&mut queue, 8, 9);
        assert_eq!(drain(&mut queue, 9), ["CAck c1 s9"]);
    }

    // spec: LSP-5.3
    #[test]
    fn a_single_message_has_a_plain_ack() {
        let mut queue = AckQueue::new(Acks::Coalesced);
        for seq in 1..4 {
            push(&mut queue, seq, seq);
            assert_eq!(drain(&mut queue, seq), [format!("Ack c1 s{seq}")]);
        }
        // A duplicate, since its first Ack was lost.
        push(&mut queue, 2, 3);
        push(&mut queue, 2, 3);
        assert_eq!(drain(&mut queue, 3), ["Ack c1 s2"]);
    }

    #[test]
    fn a_flood_of_duplicates_is_bounded() {
        let mut queue = AckQueue::new(Acks::Each);
        let taken = (0..2 * ACKS_PENDING_MAX)
            .filter(|_| queue.push(SeqNum::new(1), SeqNum::new(1)))
            .count();
        assert_eq!(taken, ACKS_PENDING_MAX);
    }
}
