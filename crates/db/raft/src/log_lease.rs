//! The log lease (Davis, Demirbas and Deng, "`LeaseGuard`: Raft Leases Done Right", 2025), adapted
//! to clocks that need only a bounded drift.
//!
//! A leader may serve reads for the lease length after it *appended* its newest committed entry. A
//! new leader accepts and replicates writes, but commits nothing until every lease that an entry in
//! its log could represent has expired.
//!
//! **Safety.** Let L hold a lease by its own committed entry e, and let N lead a later term.
//! * N's log contains e (leader completeness). N received e, or was started, after L appended it.
//!   So N's [`Node::appended_at`], a reading of N's own clock, is later than that append.
//! * N commits once the full length has passed since then on its clock. L stops once the length,
//!   less the drift of two clocks, has passed on its clock since it appended e. L starts earlier
//!   and counts less, so it stops first.
//! * N therefore commits nothing while L serves, and L's applied state is current.
//!
//! The argument involves no message, vote or remote clock. A leader that is partitioned, or whose
//! disks stall, commits nothing and so renews nothing.
//!
//! **Inherited reads.** N serves these until it may commit. Every acknowledged write is in N's log,
//! either up to N's commit index or in the limbo after it. A read that touches nothing in limbo is
//! correct as long as no other leader M commits. M needs a later vote from one of N's voters, and
//! that voter tells M how long N announced that it would serve (`old_lease.rs`). N serves for that
//! long, counted from when it began requesting votes.
//!
//! **Leadership transfer** needs no wait. The leader stops serving, then tells the target where its
//! log ends. If it remains leader, it takes a lease only from entries appended later. Once one of
//! these commits, a target without it cannot win, and a target with it has a longer log than it was
//! told and waits as usual.

use std::collections::VecDeque;

use stdx::{Instant, LogIndex};

use crate::entry::Payload;
use crate::limits::{LEASE_MARKS_MAX, LEASE_RENEWAL_PART};
use crate::node::Node;
use crate::planted::planted;
use crate::policy::{LeaseClock, LeasePolicy};
use crate::replication::Leader;
use crate::true_time::TrueTime;

/// The times at which a leader appended its entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogLease {
    /// A sample of the entries that are not known to be committed, oldest first.
    marks: VecDeque<Mark>,
    /// The newest committed mark.
    committed: Option<Mark>,
    /// The time of the latest append.
    newest: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    index: LogIndex,
    at: Instant,
    /// A lower bound on the true time of the append.
    true_from: Option<u64>,
}

impl LogLease {
    pub(crate) fn appended(&mut self, index: LogIndex, at: Instant, bounds: Option<TrueTime>) {
        self.newest = at;
        if self.marks.back().is_some_and(|mark| mark.at == at) {
            // Of entries appended at the same instant, the first commits first, so one mark is
            // enough.
            return;
        }
        if self.marks.len() >= LEASE_MARKS_MAX {
            // Drop every other mark: the remaining ones are still valid.
            let mut keep = false;
            self.marks.retain(|_| {
                keep = !keep;
                keep
            });
        }
        self.marks.push_back(Mark { index, at, true_from: bounds.map(|bounds| bounds.earliest) });
    }

    fn commit(&mut self, through: LogIndex) {
        while let Some(mark) = self.marks.pop_front_if(|mark| mark.index <= through) {
            self.committed = Some(mark);
        }
    }

    /// Voids the lease: entries appended so far no longer count toward it.
    pub(crate) fn void(&mut self) {
        self.marks.clear();
        self.committed = None;
    }

    /// The expiry of the lease that the newest committed entry gives this leader.
    pub(crate) fn until(&self, node: &Node, policy: LeasePolicy) -> Instant {
        let (LeasePolicy::Log(lease, clock), Some(mark)) = (policy, self.committed) else {
            return Instant::EPOCH;
        };
        let by_drift = mark.at.after(lease.shortened(lease.duration));
        if clock == LeaseClock::Drift {
            return by_drift;
        }
        mark.true_from
            .and_then(|from| node.true_clock.within(from, lease.duration, node.now))
            .map_or(Instant::EPOCH, |by_interval| by_interval.min(by_drift))
    }
}

impl Leader {
    /// Handles an advance of the commit index, which extends the lease and may settle a policy
    /// change.
    pub(crate) fn log_lease_committed(&mut self, node: &mut Node, through: LogIndex) {
        let (now, from_receipt) = (node.now, planted!(node.config, LeaseFromReceipt));
        self.log_lease.commit(through);
        if from_receipt && let Some(mark) = &mut self.log_lease.committed {
            mark.at = now;
        }
        self.refresh_lease_mode(node);
    }

    /// Appends an entry to renew the lease, if the newest one is old.
    pub(crate) fn renew_log_lease(&mut self, node: &mut Node) {
        let LeasePolicy::Log(lease, _) = node.memberships.current().lease else {
            return;
        };
        let age = node.now.since(self.log_lease.newest);
        let due = age >= lease.duration / LEASE_RENEWAL_PART;
        if due && self.transfer_target().is_none() && !node.disk.stalled {
            self.append_own(node, Payload::Noop);
        }
    }
}

impl Node {
    /// Records that the log grew. Its entries were appended before now, and before the true time
    /// `by` unless that is zero.
    pub(crate) fn note_appended(&mut self, by: u64) {
        self.appended_at = self.now;
        self.appended_by = (by != 0).then_some(by);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_too_many_marks_every_other_one_stays() {
        let mut lease = LogLease::default();
        for nth in 1..=LEASE_MARKS_MAX as u64 + 1 {
            lease.appended(LogIndex::new(nth), Instant::from_nanos(nth), None);
        }
        lease.commit(LogIndex::new(10));
        assert_eq!(lease.committed.unwrap().at.as_nanos(), 9);
    }
}
