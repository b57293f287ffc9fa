//! The leader advances cluster time, to expire keys and to correct its offset to wall-clock time.

use core::time::Duration;

use kv_core::timekeeper::REPORT_PERIOD;
use stdx::Instant;

use super::Group;
use crate::host::{Host, Notice};

/// The least time between two proposals of a tick.
const TICK_PAUSE: Duration = Duration::from_millis(5);

impl<H: Host> Group<H> {
    /// Proposes a tick if a key is due to expire and no other entry advances the time.
    pub(super) fn propose_tick(&mut self, now: Instant) {
        let ticking = self.tick.is_some_and(|index| self.raft.applied() < index);
        if !self.keeps_time || self.transferring || ticking || now < self.tick_not_before {
            return;
        }
        let now_ms = self.host.now_ms();
        if now < self.paused_until || self.expiry.is_none_or(|expiry| expiry > now_ms) {
            return;
        }
        // Groups with a backlog take turns, or a write would wait for the sweeps of all of them.
        if self.tick.take().is_some() && self.expiry <= Some(self.host.applied_time().now_ms()) {
            self.tick_not_before = self.host.reserve_sweep(now, TICK_PAUSE);
            if now < self.tick_not_before {
                return;
            }
        }
        let payload = self.tick_payload().freeze();
        self.tick_not_before = now.after(TICK_PAUSE);
        // A refusal is fine: expiry waits for the next proposal or check.
        self.tick = self.raft.propose(now, payload).ok().map(|proposed| proposed.index);
    }

    /// The time at which [`Self::propose_tick`] is due.
    pub(super) fn next_tick(&self, now: Instant) -> Option<Instant> {
        let expiry = self.expiry.filter(|_| self.keeps_time && !self.transferring)?;
        if self.tick.is_some_and(|index| self.raft.applied() < index) {
            return None;
        }
        let due = self.host.when(now, expiry);
        Some(due.max(self.tick_not_before).max(self.paused_until))
    }

    /// On the leader, drives cluster time and corrects its calendar. Returns whether it did
    /// anything.
    pub(super) fn keep_time(&mut self, now: Instant) -> bool {
        if !self.is_leader() || self.transferring {
            return false;
        }
        let knows_all = self.has_applied_floor();
        let voters = &self.raft.membership().voters;
        let begins = !self.keeps_time && (knows_all || self.host.is_in_step());
        if begins {
            let applied = self.host.applied_time();
            self.host.lead_time(voters, applied);
            self.keeps_time = true;
        }
        if !self.keeps_time || now < self.calendar_due {
            return begins;
        }
        self.calendar_due = now.after(REPORT_PERIOD);
        if !knows_all {
            return begins;
        }
        let applied = self.host.applied_time();
        let Some(ahead_ms) = self.host.correction(self.raft.membership(), applied) else {
            return begins;
        };
        let change_ms = ahead_ms.saturating_sub(applied.calendar_ahead_ms());
        self.host.notice(Notice::CalendarWrong { ahead_ms: change_ms.saturating_neg() });
        let payload = self.begin_payload(0, Some(ahead_ms));
        // If it is refused, the next check tries again.
        self.raft.propose(now, payload.freeze()).is_ok() || begins
    }

    /// Stops withholding reads once none can see a key that expired while the node was down.
    /// Returns whether it did.
    pub(super) fn resume_reads(&mut self) -> bool {
        // A leader that is still replaying its log does not know all deadlines.
        let is_replaying = || self.is_leader() && !self.has_applied_floor();
        if !self.raft.withholds_reads() || !self.host.is_in_step() || is_replaying() {
            return false;
        }
        let resumed_ms = *self.resumed_ms.get_or_insert_with(|| self.host.now_ms());
        let is_due = self.expiry.is_some_and(|expiry| expiry <= resumed_ms);
        if is_due && self.host.applied_time().now_ms() < resumed_ms {
            return false;
        }
        self.raft.withhold_reads(false);
        true
    }

    /// Whether this node leads, and has applied all that earlier leaders may have committed.
    pub(super) fn has_applied_floor(&self) -> bool {
        let floor = self.raft.read_floor();
        floor.is_some_and(|floor| self.raft.applied() >= floor)
    }

    /// The time at which [`Self::keep_time`] is due.
    pub(super) fn next_calendar_check(&self) -> Option<Instant> {
        (self.keeps_time && !self.transferring && !self.raft.is_quiesced())
            .then_some(self.calendar_due)
    }
}
