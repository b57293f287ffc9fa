//! Leader leases based on followers' promises not to vote.
//!
//! A follower that hears its leader promises not to vote for another node for a fixed duration from
//! receipt (thesis, section 6.4.1). The leader counts a slightly shorter duration from when it
//! *sent* the message, so its lease always ends before the promises do. While a quorum's promises
//! last, no other node can be elected or acknowledge a write, so the leader's applied state is
//! current.
//!
//! Hazards and their handling (trap numbers refer to `TRAPS.md`):
//! * Clock drift: both durations are shortened by the allowed drift.
//! * Different configurations (trap 15): the follower's reply carries the duration of its promise.
//! * A crash loses the promise (trap 11): after starting, a node refuses all votes for as long as
//!   it could have promised.
//! * Leadership transfer (trap 13): a transfer overrides promises, so the lease is void before
//!   `TimeoutNow` is sent. If the transfer fails, heartbeats revoke the ticket, and only promises
//!   from nodes that have seen the revocation count.
//!
//! This is [`crate::LeasePolicy::Promised`]. Followers keep the promise under every policy,
//! because it also protects a healthy leader from disruption. [`crate::LeasePolicy::WaitOut`]
//! counts the same heartbeat rounds, but relies on followers *recording* the lease
//! (`old_lease.rs`) rather than refusing votes. [`crate::LeasePolicy::Log`] counts entries
//! (`log_lease.rs`).

mod roles;

use core::time::Duration;

use stdx::{Instant, Term};

use crate::config::Config;
use crate::message::TransferTicket;
use crate::node::Node;
use crate::planted::planted;

/// A follower's promise not to vote for another node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Promise {
    /// No votes are granted before this time.
    until: Instant,
    /// No votes are granted before this time, even with a ticket: it covers promises made before a
    /// restart.
    restart_until: Instant,
    /// The term of the leader that holds the promise.
    term: Term,
    /// That leader's tickets up to this number are void.
    revoked: u32,
}

impl Promise {
    /// The state at startup. A fresh node has made no promises.
    pub(crate) fn at_start(config: &Config, now: Instant, fresh: bool) -> Self {
        let until = if fresh || planted!(config, VoteRightAfterRestart) {
            Instant::EPOCH
        } else {
            now.after(config.election_timeout_min)
        };
        Self { until, restart_until: until, term: Term::ZERO, revoked: 0 }
    }

    /// Renews the promise on a message from the leader of `term`. Ticket numbers restart with each
    /// leader.
    pub(crate) fn renew(&mut self, now: Instant, span: Duration, term: Term, revoked: u32) {
        self.until = self.until.max(now.after(span));
        if term > self.term {
            self.term = term;
            self.revoked = 0;
        }
        self.revoked = self.revoked.max(revoked);
    }

    /// Restarts the promises, because the elapsed time is no longer known.
    fn restart_wait(&mut self, now: Instant, span: Duration) {
        if self.until > Instant::EPOCH {
            self.until = now.after(span);
        }
        if self.restart_until > Instant::EPOCH {
            self.restart_until = now.after(span);
        }
    }

    /// Whether a transfer ticket is unrevoked, as far as this node knows.
    pub(crate) fn permits(&self, ticket: TransferTicket) -> bool {
        permits(ticket, self.term, self.revoked)
    }
}

impl Node {
    /// The duration for which this node promises not to vote after hearing from its leader.
    pub(crate) const fn promise_span(&self) -> Duration {
        self.config.election_timeout_min
    }
}

/// A later leader's ticket is valid too: it was elected only after the lease of the promised leader
/// had ended.
fn permits(ticket: TransferTicket, term: Term, revoked: u32) -> bool {
    ticket.term > term || (ticket.term == term && ticket.number > revoked)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_heartbeat_brings_no_ticket_back_and_a_leap_begins_the_wait_of_a_start_again() {
        let (span, term) = (Duration::from_secs(1), Term::new(2));
        let mut promise = Promise::at_start(&Config::default(), Instant::EPOCH, false);
        promise.renew(Instant::EPOCH, span, term, 3);
        promise.renew(Instant::EPOCH, span, term, 2);
        assert_eq!(promise.revoked, 3);
        let later = Instant::EPOCH.after(9 * span);
        promise.restart_wait(later, span);
        assert_eq!(promise.restart_until, later.after(span));
    }
}
