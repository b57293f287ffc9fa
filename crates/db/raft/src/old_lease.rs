//! Tracks leases that earlier leaders may still hold, so that a new leader knows how long to wait.
//!
//! Besides the entries in its log, two things constrain a successor:
//!
//! * Under [`LeasePolicy::WaitOut`], a follower records how long its leader may rely on it.
//! * Under [`LeasePolicy::Log`], a candidate announces how long it would serve inherited reads
//!   ([`LeaseClaim::inherit`]), and its voters record that.
//!
//! Both are recorded as one expiry time on the node's own clock, the latest that it was ever told:
//! of three leaders in quick succession, the third must also wait for the first (trap 14 in
//! `TRAPS.md`). Every vote carries the remainder. The majorities of the earlier and the later
//! leader intersect, so some voter reports it. The remainder is sent as a duration and counted from
//! its arrival, so clocks are never compared, and message delay only lengthens the wait.
//!
//! A restart loses the record. Votes then assume the longest lease that the candidate knows,
//! counted from the node's start (trap 11).

mod roles;

use core::time::Duration;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::config::Config;
use crate::limits::LEASE_MAX;
use crate::log::Memberships;
use crate::message::{LeaseClaim, LeaseGrant, TransferTicket};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::{LeaseClock, LeasePolicy};

/// The latest lease expiry that was reported to this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OldLeases {
    until: Instant,
    /// The highest term of any leader or candidate whose lease is recorded here.
    term: Term,
    /// The start of this process, before which all records are lost. `None` for a fresh node.
    started: Option<Instant>,
}

impl OldLeases {
    pub(crate) fn at_start(config: &Config, now: Instant, fresh: bool, term: Term) -> Self {
        let forgets_nothing = fresh || planted!(config, OldLeaseForgotten);
        Self { until: Instant::EPOCH, term, started: (!forgets_nothing).then_some(now) }
    }

    fn note(&mut self, until: Instant, term: Term) {
        self.until = self.until.max(until);
        self.term = self.term.max(term);
    }

    /// The remaining time. `longest` is the longest lease that any member knows of.
    fn remaining(&self, now: Instant, longest: Duration) -> Duration {
        let forgotten =
            self.started.map_or(Duration::ZERO, |started| started.after(longest).since(now));
        self.until.since(now).max(forgotten)
    }

    fn may_have_forgotten(&self, now: Instant, longest: Duration) -> bool {
        self.started.is_some_and(|started| now < started.after(longest))
    }
}

/// The policies that a node's possible leaders may use: the one in effect at the commit index, and
/// all later ones.
pub(crate) struct Policies<'a> {
    memberships: &'a Memberships,
    commit: LogIndex,
    last: LogIndex,
    config: &'a Config,
    id: NodeId,
}

impl Policies<'_> {
    fn iter(&self) -> impl Iterator<Item = LeasePolicy> {
        let before = self.memberships.at(self.commit).lease;
        let after = self.memberships.between(self.commit, self.last);
        core::iter::once(before).chain(after.map(|(_, membership)| membership.lease))
    }

    /// The policy by which a leader may serve reads: safe whichever of these policies a successor
    /// knows.
    pub(crate) fn settled(&self) -> LeasePolicy {
        let newest = self.memberships.current().lease;
        self.iter().fold(newest, LeasePolicy::both)
    }

    /// The longest lease that any member may hold under any of these policies.
    pub(crate) fn longest_lease(&self) -> Duration {
        let longest = self.iter().map(LeasePolicy::longest).max();
        self.own_length(longest.unwrap_or_default())
    }

    /// The lease length that this node assumes: the group's, except with a planted bug.
    fn own_length(&self, length: Duration) -> Duration {
        if planted!(self.config, MixedLeaseLengths) {
            return length / u32::try_from(self.id.get()).unwrap_or(1).max(1);
        }
        length
    }

    /// The expiry of the inherited reads that a leader claimed in its vote requests.
    pub(crate) fn inherited_until(&self, began: Instant, claim: LeaseClaim) -> Instant {
        let LeasePolicy::Log(lease, _) = self.settled() else {
            return Instant::EPOCH;
        };
        if claim.inherit.is_zero() {
            return Instant::EPOCH;
        }
        began.after(lease.shortened(claim.inherit))
    }

    fn leases_in_log(&self) -> bool {
        self.iter().all(|policy| matches!(policy, LeasePolicy::Log(..)))
    }
}

impl Node {
    pub(crate) const fn policies(&self) -> Policies<'_> {
        let (config, memberships, last) = (&self.config, &self.memberships, self.log.last_index());
        Policies { memberships, commit: self.commit, last, config, id: self.id }
    }

    /// Records a leader's lease grant.
    pub(crate) fn note_grant(&mut self, term: Term, grant: LeaseGrant) {
        if planted!(self.config, OldLeaseOneDeep) && term > self.old.term {
            self.old.until = Instant::EPOCH;
            self.old.term = term;
        }
        if !grant.duration.is_zero() {
            let until = self.now.after(self.policies().own_length(grant.duration).min(LEASE_MAX));
            self.old.note(until, term);
        }
    }

    /// The remaining time of old leases, to report in a vote. The candidate's own claim is recorded
    /// afterwards.
    pub(crate) fn vote_lease(
        &mut self,
        term: Term,
        claim: LeaseClaim,
        ticket: Option<TransferTicket>,
    ) -> Duration {
        let remaining = self.old_lease(claim.longest.min(LEASE_MAX), ticket);
        if !claim.inherit.is_zero() {
            let until = self.now.after(claim.inherit.min(LEASE_MAX));
            self.old.note(until, term);
        }
        remaining
    }

    /// The remaining time of old leases, as far as this node knows.
    fn old_lease(&self, longest: Duration, ticket: Option<TransferTicket>) -> Duration {
        let policies = self.policies();
        let longest = policies.own_length(longest).max(policies.longest_lease());
        let void = ticket.is_some_and(|ticket| {
            // Any lease that this node has recorded or forgotten belongs to the leader that
            // released its lease, or to an earlier one, whose lease that leader waited out.
            ticket.void
                && ticket.term >= self.old.term
                && self.promise.permits(ticket)
                // A restart also forgets which tickets were revoked. With log leases that is
                // harmless: a revoked ticket names a log end that can no longer win an election.
                && (!self.old.may_have_forgotten(self.now, longest) || policies.leases_in_log())
        });
        if void {
            return Duration::ZERO;
        }
        self.old.remaining(self.now, longest)
    }

    /// A candidate's lease claim. Call it when the campaign begins.
    pub(crate) fn lease_claim(&self, void: bool) -> LeaseClaim {
        let longest = self.policies().longest_lease();
        let LeasePolicy::Log(lease, _) = self.policies().settled() else {
            return LeaseClaim { longest, inherit: Duration::ZERO };
        };
        // This node's longest possible wait; no later leader waits longer.
        let own = self.old.remaining(self.now, longest);
        let wait = self.log_lease_end().since(self.now).max(own);
        let inherit = if void { Duration::ZERO } else { wait.min(lease.duration) };
        LeaseClaim { longest, inherit }
    }

    /// The time by which all leases based on this log's entries have expired. Each entry was
    /// appended by its leader before it arrived here.
    fn log_lease_end(&self) -> Instant {
        let mut longest = Duration::ZERO;
        let mut bounded = true;
        for policy in self.policies().iter() {
            if let LeasePolicy::Log(lease, clock) = policy {
                longest = longest.max(self.policies().own_length(lease.duration));
                bounded &= clock == LeaseClock::Interval;
            } else if !matches!(policy, LeasePolicy::Promised | LeasePolicy::Off) {
                bounded = false;
            }
        }
        if longest.is_zero() {
            return Instant::EPOCH;
        }
        let by_drift = self.appended_at.after(longest);
        if !bounded {
            return by_drift;
        }
        // Both clocks give an upper bound on every member's lease, so use the earlier one.
        self.appended_by
            .and_then(|by| self.true_clock.passes(by, longest, self.now))
            .map_or(by_drift, |by_interval| by_drift.min(by_interval))
    }

    /// Discards all earlier clock readings, and assumes that any lease of another node starts now.
    pub(crate) fn forget_old_times(&mut self) {
        let longest = self.policies().longest_lease();
        let until = self.now.after(longest);
        self.old.until = self.old.until.max(until);
        if self.old.started.is_some() {
            self.old.started = Some(self.now);
        }
        self.appended_at = self.now;
        self.appended_by = None;
    }
}
