//! Progress of a group's outgoing slot migrations.
//!
//! The leader counts in a [`MigrationCounters`] and stores the resulting [`Progress`], so that every node can
//! report it.

use core::time::Duration;
use std::collections::VecDeque;

use bytes::{Buf, BufMut, BytesMut};
use kv_core::{DecodeError, SlotSet};
use stdx::Instant;

use crate::configuration::{Configuration, SlotMigration};

const VERSION: u8 = 1;

/// The rate is averaged over this window, because the competing load varies.
const WINDOW: Duration = Duration::from_secs(10);

/// Reports within this period are merged into one sample.
const REPORT_PERIOD: Duration = Duration::from_millis(100);

/// Below this size, the copy time is not worth estimating.
const FEW_BYTES: u64 = 1 << 20;

/// A group's outgoing migrations since a configuration was made. Bytes count keys and values.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// The configuration number.
    pub number: u64,
    /// The start of the first migration, in Unix milliseconds.
    pub began_ms: u64,
    /// The time of this report, in Unix milliseconds.
    pub told_ms: u64,
    /// Slots whose migration has completed.
    pub slots: u64,
    /// The bytes of those slots.
    pub bytes: u64,
    /// Bytes copied so far in the current migration.
    pub copied: u64,
    /// An estimate of the bytes left to copy.
    pub left: u64,
    /// The recent copy rate, in bytes per second.
    pub rate: u64,
    /// The longest time for which a slot was unavailable, in microseconds. Writes to it waited.
    pub waited_us: u64,
}

impl Progress {
    /// Progress before the first migration.
    #[must_use]
    pub fn new(number: u64, began_ms: u64) -> Self {
        Self { number, began_ms, ..Self::default() }
    }

    /// An estimate of the remaining time; `None` if nothing is being copied.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        match (self.left, self.rate) {
            (0, _) => Some(Duration::ZERO),
            (_, 0) => None,
            (left, rate) => Some(Duration::from_millis(left.saturating_mul(1_000) / rate)),
        }
    }

    /// The same when `slots_left` have yet to move. Nearly empty slots are estimated by their
    /// number, because a migration takes several commits whatever its size.
    #[must_use]
    pub fn time_left_for(&self, slots_left: u64) -> Option<Duration> {
        let has_data = self.left > 0 && self.bytes + self.copied + self.left >= FEW_BYTES;
        if has_data || slots_left == 0 {
            return self.time_left();
        }
        let took_ms = self.told_ms.saturating_sub(self.began_ms);
        let left_ms = took_ms.saturating_mul(slots_left).checked_div(self.slots)?;
        Some(Duration::from_millis(left_ms))
    }

    /// Appends the binary form: version u8 | the fields in their order, each u64.
    pub fn encode(&self, buf: &mut BytesMut) {
        buf.put_u8(VERSION);
        for field in [
            self.number,
            self.began_ms,
            self.told_ms,
            self.slots,
            self.bytes,
            self.copied,
            self.left,
            self.rate,
            self.waited_us,
        ] {
            buf.put_u64_le(field);
        }
    }

    /// Decodes the output of [`Self::encode`].
    ///
    /// # Errors
    ///
    /// When the input is malformed.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let what = "a migration progress report";
        let truncated = |_| DecodeError::Truncated { what };
        let version = input.try_get_u8().map_err(truncated)?;
        if version != VERSION {
            return Err(DecodeError::Unknown {
                what: "version of a migration progress report",
                value: u64::from(version),
            });
        }
        let mut take = || input.try_get_u64_le().map_err(truncated);
        Ok(Self {
            number: take()?,
            began_ms: take()?,
            told_ms: take()?,
            slots: take()?,
            bytes: take()?,
            copied: take()?,
            left: take()?,
            rate: take()?,
            waited_us: take()?,
        })
    }
}

/// A leader's progress counters over consecutive migrations.
#[derive(Clone, Debug, Default)]
pub struct MigrationCounters {
    /// The current migration, and its number of slots.
    handover: u64,
    slots: SlotSet,
    /// The progress at its start.
    before: Progress,
    /// Estimated bytes of its slots, and of those that follow.
    here: u64,
    after: u64,
    copied: u64,
    waited: Duration,
    pace: Pace,
}

impl MigrationCounters {
    /// Starts counting for a migration, unless it is the current one. `before` is the last stored
    /// progress, and `data_bytes` the group's size.
    pub fn begin(
        &mut self,
        now: Instant,
        before: Progress,
        configuration: &Configuration,
        handover: &SlotMigration,
        data_bytes: u64,
    ) {
        if (self.handover, &self.slots) == (handover.id, &handover.slots) {
            return;
        }
        let leaving = configuration.leaving();
        let leaving = leaving.get(&handover.from).copied().unwrap_or(0);
        // Once slots have left, the group's size includes their records until those are dropped.
        let (bytes, of_slots) = match before.left.saturating_add(before.copied) {
            0 => (data_bytes, configuration.held_by(handover.from).len() as u64),
            estimated => (estimated, leaving),
        };
        let share = |slots: u64| bytes.saturating_mul(slots) / of_slots.max(1);
        self.handover = handover.id;
        self.slots = handover.slots.clone();
        self.before = before;
        let slots = handover.slots.len() as u64;
        self.here = share(slots);
        self.after = share(leaving.saturating_sub(slots));
        // An earlier leader has already copied the slots of a passing migration.
        self.copied = if handover.passes { self.here } else { 0 };
        self.waited = Duration::ZERO;
        if before.slots == 0 {
            // Earlier samples belong to another target, or to an aborted attempt.
            self.pace = Pace::default();
        }
        self.pace.note(now, 0);
    }

    /// Records that the target has received this many bytes.
    pub fn copied(&mut self, now: Instant, bytes: u64) {
        self.copied += bytes;
        self.pace.note(now, bytes);
    }

    /// Records how long the slots were unavailable.
    pub fn waited(&mut self, pause: Duration) {
        self.waited = pause;
    }

    /// The progress at a given date, for configuration `number`.
    #[must_use]
    pub fn progress(&self, now: Instant, number: u64, date_ms: u64) -> Progress {
        let before = match self.before.number == number {
            true => self.before,
            // The assignment has changed since.
            false => Progress::new(number, date_ms),
        };
        Progress {
            told_ms: date_ms,
            copied: self.copied,
            left: self.here.saturating_sub(self.copied) + self.after,
            rate: self.pace.rate(now),
            ..before
        }
    }

    /// The progress once the target owns the slots.
    #[must_use]
    pub fn arrived(&self, now: Instant, number: u64, date_ms: u64) -> Progress {
        let progress = self.progress(now, number, date_ms);
        let waited_us = u64::try_from(self.waited.as_micros()).unwrap_or(u64::MAX);
        Progress {
            slots: progress.slots + self.slots.len() as u64,
            bytes: progress.bytes + self.copied,
            copied: 0,
            left: self.after,
            waited_us: progress.waited_us.max(waited_us),
            ..progress
        }
    }
}

/// Recent samples of the bytes copied.
#[derive(Clone, Debug, Default)]
struct Pace {
    reports: VecDeque<(Instant, u64)>,
    total: u64,
}

impl Pace {
    fn note(&mut self, now: Instant, bytes: u64) {
        self.total += bytes;
        let last = self.reports.back();
        if last.is_none_or(|(at, _)| now.since(*at) >= REPORT_PERIOD) {
            self.reports.push_back((now, self.total));
        }
        while self.reports.len() > 1 && now.since(self.reports[0].0) > WINDOW {
            self.reports.pop_front();
        }
    }

    fn rate(&self, now: Instant) -> u64 {
        let mut reports = self.reports.iter();
        let first = reports.find(|(at, _)| now.since(*at) <= WINDOW);
        let Some((since, before)) = first.or_else(|| self.reports.back()) else {
            return 0;
        };
        let elapsed_ms = u64::try_from(now.since(*since).as_millis()).unwrap_or(u64::MAX);
        let bytes = self.total - before;
        bytes.saturating_mul(1_000) / elapsed_ms.max(1)
    }
}
