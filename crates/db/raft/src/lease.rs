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
use crate::planted::planted;
use crate::policy::{LeaseClock, LeasePolicy};
use crate::raft::{Raft, Role};
use crate::replication::Leader;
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
}

impl Raft {
    /// Whether a promise forbids voting now, given the candidate's transfer ticket, if any.
    pub(crate) fn refuses_votes(&self, ticket: Option<TransferTicket>) -> bool {
        if self.now < self.promise.restart_until {
            return true;
        }
        let (alive, term, revoked) = match &self.role {
            Role::Leader(leader) => (true, self.hard_state.term, leader.tickets_revoked()),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {
                let promise = &self.promise;
                let is_bound = self.now < promise.until || self.is_quiesced();
                (is_bound, promise.term, promise.revoked)
            }
        };
        alive && !ticket.is_some_and(|ticket| permits(ticket, term, revoked))
    }

    /// Whether a transfer ticket is unrevoked, as far as this node knows.
    pub(crate) fn permits(&self, ticket: TransferTicket) -> bool {
        permits(ticket, self.promise.term, self.promise.revoked)
    }

    /// The duration for which this node promises not to vote after hearing from its leader.
    pub(crate) const fn promise_span(&self) -> Duration {
        self.config.election_timeout_min
    }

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
            && self.serving_floor().is_some_and(|floor| self.applied >= floor)
    }
}

/// A later leader's ticket is valid too: it was elected only after the lease of the promised leader
/// had ended.
fn permits(ticket: TransferTicket, term: Term, revoked: u32) -> bool {
    ticket.term > term || (ticket.term == term && ticket.number > revoked)
}

impl Raft {
    /// The lease duration that a heartbeat reply grants, from when the round was sent; `None` if it
    /// grants none.
    pub(crate) fn granted_span(&self, promise: Duration) -> Option<Duration> {
        match self.settled_policy() {
            LeasePolicy::Promised => {
                let lease = self.config.lease?;
                Some(lease.duration.min(lease.shortened(promise)))
            }
            LeasePolicy::WaitOut(lease) if self.leading()?.granting => {
                Some(lease.shortened(lease.duration))
            }
            LeasePolicy::Off | LeasePolicy::WaitOut(_) | LeasePolicy::Log(..) => None,
        }
    }

    /// The lease information for a leader's messages.
    pub(crate) fn lease_grant(&self) -> LeaseGrant {
        let Some(leader) = self.leading() else {
            return LeaseGrant::default();
        };
        let duration = match self.settled_policy() {
            LeasePolicy::WaitOut(lease) if leader.granting => lease.duration,
            _ => Duration::ZERO,
        };
        let interval =
            matches!(self.memberships.current().lease, LeasePolicy::Log(_, LeaseClock::Interval));
        LeaseGrant { duration, appended_by: self.appended_by.filter(|_| interval).unwrap_or(0) }
    }

    /// Starts or stops including lease grants in messages. Starting begins a new round, so that all
    /// messages of that round carry the grant.
    pub(crate) fn refresh_grants(&mut self) {
        let waits_out = matches!(self.settled_policy(), LeasePolicy::WaitOut(_));
        let (now, config) = (self.now, &self.config);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let grants =
            waits_out && now >= leader.commit_from && !leader.transfers.blocks_lease(config);
        if grants == leader.granting {
            return;
        }
        leader.granting = grants;
        if grants {
            let round = leader.rounds.start_next(now);
            leader.lease_from = leader.lease_from.max(round);
            leader.dirty = true;
            for peer in &mut leader.peers {
                peer.heartbeat_due = true;
            }
        }
        self.refresh_lease();
    }

    /// Updates the lease after the policy has changed or become safe to rely on.
    pub(crate) fn refresh_lease_mode(&mut self) {
        self.refresh_grants();
        self.refresh_lease();
    }

    /// Recomputes the expiry of this leader's lease.
    pub(crate) fn refresh_lease(&mut self) {
        let policy = self.settled_policy();
        let until = self.log_lease_until(policy);
        let (promised, config) = (self.config.lease.is_some(), &self.config);
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let before = leader.lease_until;
        let by_rounds = match policy {
            LeasePolicy::Promised => promised,
            LeasePolicy::WaitOut(_) => leader.granting,
            LeasePolicy::Off | LeasePolicy::Log(..) => false,
        };
        if leader.transfers.blocks_lease(config) {
            leader.lease_until = Instant::EPOCH;
        } else if by_rounds {
            let until = leader.quorum(config, u64::MAX, |peer| peer.lease_end.as_nanos());
            leader.lease_until = Instant::from_nanos(until);
        } else {
            for peer in &mut leader.peers {
                peer.lease_end = Instant::EPOCH;
            }
            leader.lease_until = until;
        }
        let after = leader.lease_until;
        if (before == Instant::EPOCH) != (after == Instant::EPOCH) {
            let until = (after > Instant::EPOCH).then_some(after);
            self.emit(Event::LeaseChanged { until });
        }
    }

    /// Ends the wait for old leases, if they have expired.
    pub(crate) fn end_lease_wait(&mut self) {
        let now = self.now;
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        if leader.commit_from == Instant::EPOCH || now < leader.commit_from {
            return;
        }
        leader.commit_from = Instant::EPOCH;
        self.refresh_grants();
        self.advance_commit();
    }

    /// Whether a lease that heartbeats should have renewed has ended.
    pub(crate) fn lost_granted_lease(&self) -> bool {
        self.leading().is_some_and(|leader| {
            leader.granting && leader.lease_until > Instant::EPOCH && self.now >= leader.lease_until
        })
    }

    /// When this new leader may commit, if it has to wait for an earlier one's lease.
    #[must_use]
    pub fn commits_from(&self) -> Option<Instant> {
        let leader = self.leading()?;
        (leader.commit_from > self.now).then_some(leader.commit_from)
    }

    /// The group's lease policy: the newest one in the log.
    #[must_use]
    pub fn lease_policy(&self) -> LeasePolicy {
        self.memberships.current().lease
    }

    /// Reports that this node's clock jumped, paused or was replaced, which invalidates all earlier
    /// readings. Call it before any later input.
    ///
    /// The lease is dropped and regained in the normal way. Any wait for old leases restarts.
    pub fn on_clock_disrupted(&mut self, now: Instant) {
        self.stir(now);
        if planted!(self.config, ClockJumpUnnoticed) {
            return;
        }
        self.forget_old_times();
        self.read_leases.release();
        self.promise.restart_wait(self.now, self.promise_span());
        let until = self.now.after(self.longest_lease());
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
        let round = leader.rounds.start_next(now);
        leader.lease_from = leader.lease_from.max(round);
        leader.granting = false;
        leader.dirty = true;
        for peer in &mut leader.peers {
            peer.heartbeat_due = true;
        }
        self.emit(Event::LeaseChanged { until: None });
        self.refresh_grants();
    }

    /// The driver's bounds on the true time; `None` if its clock is unsynchronised. Used only with
    /// [`LeaseClock::Interval`].
    pub fn on_true_time(&mut self, now: Instant, reading: Option<TrueTime>) {
        self.now = self.now.max(now);
        let lease = self.memberships.current().lease.lease();
        let drift_ppm = lease.unwrap_or_default().drift_ppm;
        self.true_clock.set(self.now, reading, drift_ppm);
        self.refresh_lease();
    }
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
