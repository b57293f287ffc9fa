//! Progress of a group's outgoing slot migrations.
//!
//! The leader counts in a [`Journey`] and stores the resulting [`Progress`], so that every node can
//! report it.

use core::time::Duration;
use std::collections::VecDeque;

use bytes::{Buf, BufMut, BytesMut};
use kv_core::{DecodeError, SlotSet};
use stdx::Instant;

use crate::configuration::{Configuration, Handover};

const VERSION: u8 = 1;

/// The rate is that of the last so many seconds: what else is done on the way changes.
const WINDOW: Duration = Duration::from_secs(10);

/// What arrives sooner after a report belongs to it, so that there are few.
const REPORT_PERIOD: Duration = Duration::from_millis(100);

/// What went from a group to others since a configuration was made, and what will. Bytes are those of keys and values.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// The number of the configuration.
    pub number: u64,
    /// When the first slots set out, in milliseconds since 1970.
    pub began_ms: u64,
    /// When this was so.
    pub told_ms: u64,
    /// Slots that belong to others now.
    pub slots: u64,
    /// Bytes that went with them.
    pub bytes: u64,
    /// Bytes that others have of slots that are on their way.
    pub copied: u64,
    /// About how many bytes will follow.
    pub left: u64,
    /// Bytes that are copied in a second, lately.
    pub rate: u64,
    /// For how long nobody served a slot, at most, in microseconds: writes to it waited.
    pub waited_us: u64,
}

impl Progress {
    /// Nothing has gone yet.
    #[must_use]
    pub fn new(number: u64, began_ms: u64) -> Self {
        Self {
            number,
            began_ms,
            ..Self::default()
        }
    }

    /// About how long the rest will take; `None` if nothing moves.
    #[must_use]
    pub fn time_left(&self) -> Option<Duration> {
        match (self.left, self.rate) {
            (0, _) => Some(Duration::ZERO),
            (_, 0) => None,
            (left, rate) => Some(Duration::from_millis(left.saturating_mul(1_000) / rate)),
        }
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

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    ///
    /// When the bytes are something else.
    pub fn decode(mut input: &[u8]) -> Result<Self, DecodeError> {
        let what = "a progress";
        let truncated = |_| DecodeError::Truncated { what };
        let version = input.try_get_u8().map_err(truncated)?;
        if version != VERSION {
            return Err(DecodeError::Unknown {
                what: "version of a progress",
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

/// What the leader of a group counts while it hands slots over, one hand-over after the other.
#[derive(Clone, Debug, Default)]
pub struct Journey {
    /// The present hand-over, and its slots.
    handover: u64,
    slots: SlotSet,
    /// What had gone when it began.
    before: Progress,
    /// About how many bytes its slots have, and those that follow.
    here: u64,
    after: u64,
    copied: u64,
    waited: Duration,
    pace: Pace,
}

impl Journey {
    /// Begins to count for a hand-over, unless it does already. `before` was written last, and `data_bytes` is what the
    /// group has.
    pub fn begin(
        &mut self,
        now: Instant,
        before: Progress,
        configuration: &Configuration,
        handover: &Handover,
        data_bytes: u64,
    ) {
        if (self.handover, &self.slots) == (handover.id, &handover.slots) {
            return;
        }
        let has = configuration.held_by(handover.from).len() as u64;
        let share = |slots: u64| data_bytes.saturating_mul(slots) / has.max(1);
        let leaving = configuration.leaving();
        let leaving = leaving.get(&handover.from).copied().unwrap_or(0);
        self.handover = handover.id;
        self.slots = handover.slots.clone();
        self.before = before;
        let slots = handover.slots.len() as u64;
        self.here = share(slots);
        self.after = share(leaving.saturating_sub(slots));
        // What passes has been copied, by whoever led before.
        self.copied = if handover.passes { self.here } else { 0 };
        self.waited = Duration::ZERO;
        if before.slots == 0 {
            // What went earlier went elsewhere, or in vain.
            self.pace = Pace::default();
        }
        self.pace.note(now, 0);
    }

    /// The other group has got so many bytes.
    pub fn copied(&mut self, now: Instant, bytes: u64) {
        self.copied += bytes;
        self.pace.note(now, bytes);
    }

    /// Nobody served the slots for so long.
    pub fn waited(&mut self, pause: Duration) {
        self.waited = pause;
    }

    /// How far it is, at a date, for the configuration with a number.
    #[must_use]
    pub fn progress(&self, now: Instant, number: u64, date_ms: u64) -> Progress {
        let before = match self.before.number == number {
            true => self.before,
            // Somebody wants something else since.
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

    /// How far it is when the slots belong to the other group.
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

/// What was copied when.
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
        let span_ms = u64::try_from(now.since(*since).as_millis()).unwrap_or(u64::MAX);
        let bytes = self.total - before;
        bytes.saturating_mul(1_000) / span_ms.max(1)
    }
}
