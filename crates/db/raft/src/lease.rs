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
//! This is [`LeasePolicy::Promised`]. Followers keep the promise under every policy, because it
//! also protects a healthy leader from disruption. [`LeasePolicy::WaitOut`] counts the same
//! heartbeat rounds, but relies on followers *recording* the lease (`old_lease.rs`) rather than
//! refusing votes. [`LeasePolicy::Log`] counts entries (`log_lease.rs`).

use core::time::Duration;

use stdx::{Instant, Term};

use crate::config::Config;
use crate::event::Event;
use crate::message::{LeaseGrant, TransferTicket};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::{LeaseClock, LeasePolicy};
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;
use crate::true_time::TrueTime;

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

impl Raft {
    /// The expiry of this leader's lease; `None` without one.
    ///
    /// It may be in the past. Compare it with the clock *after* reading the state machine, or while
    /// blocking its updates (trap 12 in `TRAPS.md`).
    #[must_use]
    pub fn lease_until(&self) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else {
            return None;
        };
        (leader.lease_until > Instant::EPOCH).then_some(leader.lease_until)
    }

    /// Whether a linearizable read may be served at `now` from the locally applied state.
    #[must_use]
    pub fn readable_now(&self, now: Instant) -> bool {
        self.lease_until().is_some_and(|until| now < until)
            && !self.withholds_reads()
            && self.read_floor().is_some_and(|floor| self.node.applied >= floor)
    }

    /// When this new leader may commit, if it has to wait for an earlier one's lease.
    #[must_use]
    pub fn commits_from(&self) -> Option<Instant> {
        let leader = self.role.leading()?;
        (leader.commit_from > self.node.now).then_some(leader.commit_from)
    }

    /// The group's lease policy: the newest one in the log.
    #[must_use]
    pub fn lease_policy(&self) -> LeasePolicy {
        self.node.memberships.current().lease
    }

    /// Reports that this node's clock jumped, paused or was replaced, which invalidates all earlier
    /// readings. Call it before any later input.
    ///
    /// The lease is dropped and regained in the normal way. Any wait for old leases restarts.
    pub fn on_clock_disrupted(&mut self, now: Instant) {
        self.stir(now);
        if planted!(self.node.config, ClockJumpUnnoticed) {
            return;
        }
        self.node.forget_old_times();
        self.node.read_leases.release();
        self.node.promise.restart_wait(self.node.now, self.node.promise_span());
        let until = self.node.now.after(self.node.policies().longest_lease());
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.commit_from > Instant::EPOCH {
            leader.commit_from = leader.commit_from.max(until);
        }
        leader.holders.extend_to(until);
        leader.void_lease();
        leader.inherit_until = Instant::EPOCH;
        // Only rounds sent from now on count.
        let round = leader.start_round(now);
        leader.lease_from = leader.lease_from.max(round);
        leader.granting = false;
        self.node.emit(Event::LeaseChanged { until: None });
        leader.refresh_grants(&mut self.node);
    }

    /// The driver's bounds on the true time; `None` if its clock is unsynchronised. Used only with
    /// [`LeaseClock::Interval`].
    pub fn on_true_time(&mut self, now: Instant, reading: Option<TrueTime>) {
        self.node.advance_clock(now);
        let lease = self.node.memberships.current().lease.lease();
        let drift_ppm = lease.unwrap_or_default().drift_ppm;
        self.node.true_clock.set(self.node.now, reading, drift_ppm);
        if let Role::Leader(leader) = &mut self.role {
            leader.refresh_lease(&mut self.node);
        }
    }
}

impl Role {
    /// Whether a promise forbids voting now, given the candidate's transfer ticket, if any.
    pub(crate) fn refuses_votes(&self, node: &Node, ticket: Option<TransferTicket>) -> bool {
        if node.now < node.promise.restart_until {
            return true;
        }
        let (alive, term, revoked) = match self {
            Self::Leader(leader) => (true, node.hard_state.term, leader.tickets_revoked()),
            Self::Follower(_) | Self::PreCandidate(_) | Self::Candidate(_) => {
                let promise = &node.promise;
                let is_bound = node.now < promise.until || self.is_quiesced(node);
                (is_bound, promise.term, promise.revoked)
            }
        };
        alive && !ticket.is_some_and(|ticket| permits(ticket, term, revoked))
    }

    /// Ends the wait for old leases, if they have expired.
    pub(crate) fn end_lease_wait(&mut self, node: &mut Node) {
        let now = node.now;
        let Self::Leader(leader) = self else {
            return;
        };
        if leader.commit_from == Instant::EPOCH || now < leader.commit_from {
            return;
        }
        leader.commit_from = Instant::EPOCH;
        leader.refresh_grants(node);
        self.advance_commit(node);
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

impl Leader {
    /// Gives up the lease immediately: the promises and entries so far no longer count toward it.
    pub(crate) fn void_lease(&mut self) {
        for peer in &mut self.peers {
            peer.lease_end = Instant::EPOCH;
        }
        self.log_lease.void();
        self.lease_until = Instant::EPOCH;
    }

    /// The lease duration that a heartbeat reply grants, from when the round was sent; `None` if it
    /// grants none.
    pub(crate) fn granted_span(&self, node: &Node, promise: Duration) -> Option<Duration> {
        match node.policies().settled() {
            LeasePolicy::Promised => {
                let lease = node.config.lease?;
                Some(lease.duration.min(lease.shortened(promise)))
            }
            LeasePolicy::WaitOut(lease) if self.granting => Some(lease.shortened(lease.duration)),
            LeasePolicy::Off | LeasePolicy::WaitOut(_) | LeasePolicy::Log(..) => None,
        }
    }

    /// The lease information for a leader's messages.
    pub(crate) fn lease_grant(&self, node: &Node) -> LeaseGrant {
        let duration = match node.policies().settled() {
            LeasePolicy::WaitOut(lease) if self.granting => lease.duration,
            _ => Duration::ZERO,
        };
        let interval =
            matches!(node.memberships.current().lease, LeasePolicy::Log(_, LeaseClock::Interval));
        LeaseGrant { duration, appended_by: node.appended_by.filter(|_| interval).unwrap_or(0) }
    }

    /// Starts or stops including lease grants in messages. Starting begins a new round, so that all
    /// messages of that round carry the grant.
    pub(crate) fn refresh_grants(&mut self, node: &mut Node) {
        let waits_out = matches!(node.policies().settled(), LeasePolicy::WaitOut(_));
        let (now, config) = (node.now, &node.config);
        let grants = waits_out && now >= self.commit_from && !self.transfers.blocks_lease(config);
        if grants == self.granting {
            return;
        }
        self.granting = grants;
        if grants {
            let round = self.start_round(now);
            self.lease_from = self.lease_from.max(round);
        }
        self.refresh_lease(node);
    }

    /// Updates the lease after the policy has changed or become safe to rely on.
    pub(crate) fn refresh_lease_mode(&mut self, node: &mut Node) {
        self.refresh_grants(node);
        self.refresh_lease(node);
    }

    /// Recomputes the expiry of this leader's lease.
    pub(crate) fn refresh_lease(&mut self, node: &mut Node) {
        let policy = node.policies().settled();
        let until = self.log_lease.until(node, policy);
        let (promised, config) = (node.config.lease.is_some(), &node.config);
        let before = self.lease_until;
        let by_rounds = match policy {
            LeasePolicy::Promised => promised,
            LeasePolicy::WaitOut(_) => self.granting,
            LeasePolicy::Off | LeasePolicy::Log(..) => false,
        };
        if self.transfers.blocks_lease(config) {
            self.lease_until = Instant::EPOCH;
        } else if by_rounds {
            let until = self.quorum(config, u64::MAX, |peer| peer.lease_end.as_nanos());
            self.lease_until = Instant::from_nanos(until);
        } else {
            for peer in &mut self.peers {
                peer.lease_end = Instant::EPOCH;
            }
            self.lease_until = until;
        }
        let after = self.lease_until;
        if (before == Instant::EPOCH) != (after == Instant::EPOCH) {
            let until = (after > Instant::EPOCH).then_some(after);
            node.emit(Event::LeaseChanged { until });
        }
    }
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
