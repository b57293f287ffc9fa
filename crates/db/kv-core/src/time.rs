//! Cluster time: a monotonic count for all expiry, and a calendar that maps it to dates.
//!
//! Both are replicated. They change only through log entries, so nodes that have applied the same
//! entries agree on them.
//!
//! * The **count** ([`ClusterTime::now_ms`]) measures durations. The leader advances it by a
//!   monotonic clock, never by the wall clock. Deadlines are values of the count.
//! * The **calendar** maps the count to a date. It follows the wall clocks of a majority of nodes,
//!   and is used only for dates that users supply or see.
//!
//! # Implementing expiry
//!
//! Store `time.now_ms() + span_ms` as the deadline; it has passed once `time.now_ms()` reaches it.
//! This guarantees:
//!
//! * While nodes run, wall-clock steps and errors do not affect the deadline, whichever node leads.
//!   It passes after the duration plus one commit latency. A leader change may add one message
//!   delay, and never shortens it.
//! * The wall clock is used only for periods in which all nodes that know the count were down. The
//!   count then advances by as much as a majority's clocks agree on, within
//!   [`CALENDAR_ERROR_MS`](crate::timekeeper::CALENDAR_ERROR_MS).
//! * Expiry is final, because the count never decreases.

use crate::value::Meta;

/// The replicated time.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ClusterTime {
    now_ms: u64,
    calendar_ahead_ms: i64,
}

/// A log entry's timestamp.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Stamp {
    /// The count when the leader made the entry.
    pub now_ms: u64,
    /// The new offset of the calendar (calendar minus count), if it changes.
    pub calendar_ahead_ms: Option<i64>,
}

impl ClusterTime {
    /// The time at a count whose date is `calendar_ahead_ms` later than the count itself.
    #[must_use]
    pub const fn new(now_ms: u64, calendar_ahead_ms: i64) -> Self {
        Self { now_ms, calendar_ahead_ms }
    }

    /// The count, in milliseconds. It never runs backwards.
    #[must_use]
    pub const fn now_ms(self) -> u64 {
        self.now_ms
    }

    /// The calendar minus the count.
    #[must_use]
    pub const fn calendar_ahead_ms(self) -> i64 {
        self.calendar_ahead_ms
    }

    /// The date of a count, in milliseconds since 1970.
    #[must_use]
    pub const fn date_of(self, count_ms: u64) -> u64 {
        count_ms.saturating_add_signed(self.calendar_ahead_ms)
    }

    /// When a record expires, in milliseconds since 1970; 0 means never.
    #[must_use]
    pub const fn expiry_date_ms(self, meta: Meta) -> u64 {
        match meta.expires_ms {
            0 => 0,
            deadline => self.date_of(deadline),
        }
    }

    /// The count at a date; below zero if that was before the count began.
    #[must_use]
    pub const fn count_at(self, date_ms: i64) -> i64 {
        date_ms.saturating_sub(self.calendar_ahead_ms)
    }

    /// Converts a deadline to this clock from `other`, which the same slot had a moment before or
    /// after. 0 still means never.
    ///
    /// The calendars differ after a correction, which keeps the count running and must not move a
    /// deadline, or after a migration, which keeps the date running. The smaller step tells which,
    /// so a wrong guess errs by at most twice the time between the two clocks.
    pub(crate) fn adopt(self, deadline_ms: u64, other: Self) -> u64 {
        let count_step_ms = self.now_ms.abs_diff(other.now_ms);
        let date_step_ms = self.date_of(self.now_ms).abs_diff(other.date_of(other.now_ms));
        if deadline_ms == 0 || count_step_ms <= date_step_ms {
            return deadline_ms;
        }
        let shift_ms = other.calendar_ahead_ms.saturating_sub(self.calendar_ahead_ms);
        deadline_ms.saturating_add_signed(shift_ms).max(1)
    }

    /// Advances to an entry's timestamp.
    pub(crate) fn advance(&mut self, stamp: Stamp) {
        self.now_ms = self.now_ms.max(stamp.now_ms);
        if let Some(ahead_ms) = stamp.calendar_ahead_ms {
            self.calendar_ahead_ms = ahead_ms;
        }
    }
}
