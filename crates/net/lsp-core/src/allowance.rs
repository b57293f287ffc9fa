//! The anti-amplification limit for an address that is not validated yet.
//!
//! An attacker can send a Connect with a forged source address, and one small datagram would then
//! send a victim epochs of retransmissions. So until the address echoes something that we sent
//! there, it gets at most a multiple of the bytes received from it (RFC 9000, section 8.1).
//!
//! Validation is weak in version 1: connection ids count from 1, so a forger can guess one. Version
//! 2 uses a cookie.

/// The send budget for one address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    received: u64,
    sent: u64,
    factor: u32,
    proven: bool,
}

impl Allowance {
    /// No limit, for a connection that we initiated.
    pub(crate) const fn unlimited() -> Self {
        Self { received: 0, sent: 0, factor: 0, proven: true }
    }

    /// At most `factor` times what is received; no limit if that is zero.
    pub(crate) const fn times(factor: u32) -> Self {
        Self { received: 0, sent: 0, factor, proven: factor == 0 }
    }

    pub(crate) const fn on_received(&mut self, bytes: usize) {
        self.received = self.received.saturating_add(bytes as u64);
    }

    pub(crate) const fn on_sent(&mut self, bytes: usize) {
        self.sent = self.sent.saturating_add(bytes as u64);
    }

    /// Marks the address as validated.
    pub(crate) const fn prove(&mut self) {
        self.proven = true;
    }

    pub(crate) const fn is_proven(&self) -> bool {
        self.proven
    }

    /// Whether a datagram of this length may be sent.
    // spec: LSP-8.3
    pub(crate) const fn permits(&self, bytes: usize) -> bool {
        let limit = self.received.saturating_mul(self.factor as u64);
        self.proven || self.sent.saturating_add(bytes as u64) <= limit
    }
}
