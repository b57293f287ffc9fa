//! Connection migration, with path validation.
//!
//! A client's address changes when it changes networks, or after a NAT rebinding. The server then
//! sees an authentic packet from another address. It may come from the client, or from an attacker
//! whose copy arrived first. So the server keeps sending to the old address and sends a challenge
//! to the new one; when the response comes from there, it migrates. Until then it sends the new
//! address at most three times the bytes received from it.

use core::time::Duration;
use std::net::SocketAddr;

use stdx::Instant;

use crate::keys::Random;
use crate::v2::connection::outgoing::PATH_PACKET_BYTES;
use crate::v2::connection::{Connection, Retransmits};

/// The number of challenges before path validation fails.
const CHALLENGES_MAX: u32 = 4;

/// A new peer address that is being validated.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) address: SocketAddr,
    pub(super) word: u64,
    /// Challenges sent.
    pub(super) sent: u32,
    next_at: Instant,
    /// Bytes received from and sent to this address.
    received: usize,
    spent: usize,
}

impl Candidate {
    pub(super) const fn next_at(&self) -> Instant {
        self.next_at
    }

    /// The challenge to send now, if one is due and may be sent.
    pub(super) fn challenge(&self, now: Instant, factor: u32) -> Option<(SocketAddr, u64)> {
        (self.next_at <= now && self.affords(factor)).then_some((self.address, self.word))
    }

    pub(super) fn on_challenge_sent(&mut self, now: Instant, bytes: usize, timeout: Duration) {
        self.spent += bytes;
        self.sent += 1;
        self.next_at = now.after(timeout.max(Duration::from_millis(10)));
    }

    /// Whether the anti-amplification limit allows another challenge.
    const fn affords(&self, factor: u32) -> bool {
        let most = self.received.saturating_mul(factor as usize);
        factor == 0 || self.spent + PATH_PACKET_BYTES <= most
    }
}

impl Connection {
    /// Records an authenticated packet, the newest so far, from another address.
    // spec: LSP2-7.3
    pub(super) fn on_elsewhere(
        &mut self,
        now: Instant,
        from: SocketAddr,
        bytes: usize,
        random: &mut Random,
    ) {
        if let Some(candidate) = &mut self.candidate
            && candidate.address == from
        {
            candidate.received += bytes;
            return;
        }
        self.candidate = Some(Box::new(Candidate {
            address: from,
            word: random.word(),
            sent: 0,
            next_at: now,
            received: bytes,
            spent: 0,
        }));
    }

    /// Abandons a candidate that does not respond, or whose anti-amplification budget is exhausted.
    pub(super) fn expire_candidate(&mut self, now: Instant) {
        let Some(candidate) = &mut self.candidate else {
            return;
        };
        if candidate.next_at > now {
            return;
        }
        let factor = self.config.amplification_factor;
        if candidate.sent >= CHALLENGES_MAX || !candidate.affords(factor) {
            self.candidate = None;
        }
    }

    /// Handles the response to a challenge.
    // spec: LSP2-7.3
    pub(super) fn on_response(&mut self, now: Instant, from: SocketAddr, word: u64) {
        let Some(candidate) = &self.candidate else {
            return;
        };
        if candidate.word != word || candidate.address != from {
            return;
        }
        let same_host = from.ip() == self.remote.ip();
        self.remote = from;
        self.candidate = None;
        if same_host {
            // NAT rebinding: only the port changed, not the path. Packets sent to the old port are
            // probably lost.
            self.recovery.on_reachable();
            return;
        }
        let mut retransmits = Retransmits::default();
        let (send, mtu) = (&mut self.send, &mut self.mtu);
        let initial = self.config.initial_rtt;
        self.recovery.restart(now, initial, |flight| {
            retransmits.lose(now, flight, send, mtu);
        });
        self.mtu.restart(now);
        self.reschedule(retransmits);
    }
}
