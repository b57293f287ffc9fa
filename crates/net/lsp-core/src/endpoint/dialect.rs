//! Checksum negotiation with implementations from before 2021.
//!
//! They compute the checksum in several ways and drop Data whose checksum is not their own, so we
//! reply with the variant that the peer uses. Only connections whose initial sequence number is
//! zero take part; all others keep the standard checksum.

use crate::checksum::{Variant, checksum};
use crate::message::{Message, SeqNum};
use crate::wire::{self, DecodeError};

/// The checksum variant of one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dialect {
    variant: Variant,
    /// While the variant is a guess, each retransmission tries the next one.
    is_guess: bool,
    highest_sent: SeqNum,
}

impl Dialect {
    pub(super) const STANDARD: Self =
        Self { variant: Variant::Standard, is_guess: false, highest_sent: SeqNum::ZERO };
    /// For a client of an old server: it sends Data before it has seen any.
    pub(super) const UNKNOWN: Self = Self { is_guess: true, ..Self::STANDARD };

    /// Decodes a datagram with any checksum variant, and adopts that variant.
    // spec: LSP-2.6
    pub(super) fn decode(&mut self, datagram: &[u8]) -> Result<Message, DecodeError> {
        let (message, found) = wire::decode_unchecked(datagram)?;
        if let (Message::Data { id, seq, payload }, Some(found)) = (&message, found) {
            let fits = |variant: &Variant| variant.checksum(*id, *seq, payload) == found;
            let mut fitting = Variant::ALL.into_iter().filter(fits);
            let Some(first) = fitting.next() else {
                let expected = checksum(*id, *seq, payload);
                return Err(DecodeError::Checksum { found, expected });
            };
            // A short message has no carries, so two variants can fit it.
            let is_ambiguous = fitting.next().is_some();
            if !fits(&self.variant) {
                (self.variant, self.is_guess) = (first, true);
            }
            self.is_guess &= is_ambiguous;
        }
        Ok(message)
    }

    // spec: LSP-2.6
    pub(super) fn encode(&mut self, message: &Message, buffer: &mut Vec<u8>) {
        if let Message::Data { seq, .. } = message {
            if self.is_guess && *seq <= self.highest_sent {
                self.variant = match self.variant {
                    Variant::Standard => Variant::Uncomplemented,
                    Variant::Uncomplemented => Variant::Truncated,
                    Variant::Truncated => Variant::Standard,
                };
            }
            self.highest_sent = self.highest_sent.max(*seq);
        }
        wire::encode_as(message, self.variant, buffer);
    }
}
