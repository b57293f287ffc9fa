//! How a leader holds its lease, and when other roles refuse votes.

use core::time::Duration;

use stdx::Instant;

use super::permits;
use crate::event::Event;
use crate::message::{LeaseGrant, TransferTicket};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::{LeaseClock, LeasePolicy};
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;
use crate::true_time::TrueTime;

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
