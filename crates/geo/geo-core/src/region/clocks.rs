//! The write clock, from which a region counts relative expiries and stamps writes.
//!
//! Reads use the system clock. The write clock is the system clock or, if that is later, the lower
//! median of the reachable peers' system clocks and its own previous value, all advanced by the
//! monotonic clock. A step back of the system clock does not move it, and a step forward does, since
//! that may be a suspension. So neither makes a deadline early.
//!
//! Packets carry an echo, which yields each peer's offset.

use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::moment::{AHEAD_MAX_MS, Correction, Moment, STEP_MS, base_of, signed};
use crate::region::peer::Peer;
use crate::stamp::Time;

/// A smaller offset is not worth following.
const TOLERANCE_MS: i64 = 250;

/// The number of samples kept. The one with the shortest round trip counts.
const SAMPLES: usize = 8;

/// A sample with a longer round trip is too inexact for the write clock.
const TRIP_MS_MAX: u64 = 4_000;

/// A region's write clock.
#[derive(Debug)]
pub(super) struct Clocks {
    /// How far it was ahead of the system clock at the last tick.
    correction_ms: i64,
    /// The system clock less the monotonic clock at the last tick, and when that last stepped.
    base_ms: i64,
    set_at: Instant,
    /// A peer's clock has been measured. Until then the write clock follows every step.
    has_previous: bool,
    /// The latest stamp of the data.
    latest: Time,
}

/// Measurements of a peer's clocks.
#[derive(Debug, Default)]
pub(super) struct OffsetSamples {
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    trip_ms: u64,
    /// How far its wall clock is ahead.
    ahead_ms: i64,
}

impl Clocks {
    pub(super) fn new(moment: Moment) -> Self {
        Self {
            correction_ms: 0,
            base_ms: base_of(moment),
            set_at: Instant::EPOCH,
            has_previous: false,
            latest: Time::ZERO,
        }
    }

    pub(super) fn see(&mut self, time: Time) {
        self.latest = self.latest.max(time);
    }

    pub(super) const fn latest(&self) -> Time {
        self.latest
    }

    pub(super) fn correction(&self) -> Correction {
        Correction { ms: self.correction_ms, base_ms: self.has_previous.then_some(self.base_ms) }
    }

    /// The write clock, in milliseconds since 1970.
    pub(super) fn reference_ms(&self, moment: Moment) -> u64 {
        moment.wall_ms.saturating_add_signed(self.correction().at(moment))
    }

    /// Whether the wall clock has run without a step since it showed `wall_ms`.
    pub(super) fn is_continuous(&self, moment: Moment, wall_ms: u64) -> bool {
        let since_step = moment.now.since(self.set_at).as_millis();
        let elapsed = moment.wall_ms.saturating_sub(wall_ms);
        (base_of(moment) - self.base_ms).abs() <= STEP_MS && u128::from(elapsed) <= since_step
    }

    pub(super) fn on_tick(&mut self, moment: Moment, peers: &mut BTreeMap<Box<str>, Peer>) {
        self.correction_ms = self.correction().at(moment);
        let before = core::mem::replace(&mut self.base_ms, base_of(moment));
        if (self.base_ms - before).abs() > STEP_MS {
            self.set_at = moment.now;
            return peers.values_mut().for_each(|peer| peer.offsets = OffsetSamples::default());
        }
        let mut readings: Vec<i64> =
            peers.values().filter_map(|peer| peer.least_ahead_ms(moment.now)).collect();
        if readings.is_empty() {
            return;
        }
        readings.extend(self.has_previous.then_some(self.correction_ms));
        readings.sort_unstable();
        let median = readings[(readings.len() - 1) / 2];
        self.correction_ms = if median < TOLERANCE_MS { 0 } else { median };
        self.has_previous = true;
    }

    /// See [`Region::confirm_clock`](crate::Region::confirm_clock).
    pub(super) fn confirm(
        &mut self,
        moment: Moment,
        peers: &mut BTreeMap<Box<str>, Peer>,
    ) -> Result<i64, &'static str> {
        self.on_tick(moment, peers);
        let before_ms = core::mem::take(&mut self.correction_ms);
        self.on_tick(moment, peers);
        if is_far(self.correction_ms) {
            return Err(
                "a majority of the regions' clocks agrees on another time: set those first",
            );
        }
        Ok(self.correction_ms - before_ms)
    }
}

/// Whether two clocks that differ by this much cannot both be right.
pub(super) const fn is_far(offset_ms: i64) -> bool {
    offset_ms.unsigned_abs() > AHEAD_MAX_MS
}

impl Peer {
    /// A lower bound on the lead of its clock, so that network delay never advances the write clock.
    fn least_ahead_ms(&self, now: Instant) -> Option<i64> {
        let best =
            self.offsets.best().filter(|it| self.is_reachable(now) && it.trip_ms <= TRIP_MS_MAX)?;
        Some(best.ahead_ms.saturating_sub(signed(best.trip_ms / 2)))
    }
}

impl OffsetSamples {
    /// Adds a sample. `theirs` is the peer's wall clock when it sent the packet. `echo` is ours in
    /// the last packet that it had received, and the time since then.
    pub(super) fn measure(&mut self, moment: Moment, theirs: u64, (left, lay): (u64, u64)) {
        let trip = moment.wall_ms.checked_sub(left).and_then(|all| all.checked_sub(lay));
        // The clock was set in between.
        let Some(trip_ms) = trip.filter(|trip| *trip < 60_000) else {
            self.samples.clear();
            return;
        };
        let ahead_ms = signed(theirs).saturating_add(signed(trip_ms / 2)) - signed(moment.wall_ms);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        // A step of its clock invalidates the earlier samples.
        let has_stepped =
            |before: &Sample| before.ahead_ms.abs_diff(ahead_ms) > STEP_MS.unsigned_abs() + trip_ms;
        if self.samples.back().is_some_and(has_stepped) {
            self.samples.clear();
        }
        self.samples.push_back(Sample { trip_ms, ahead_ms });
    }

    /// How far the peer's wall clock is ahead. A long round trip may have been spent in one
    /// direction, so it yields the smallest offset that is possible.
    pub(super) fn ahead_ms(&self) -> Option<i64> {
        let Sample { trip_ms, ahead_ms } = *self.best()?;
        let error_ms = if trip_ms > TRIP_MS_MAX { signed(trip_ms / 2) } else { 0 };
        Some(ahead_ms - ahead_ms.clamp(-error_ms, error_ms))
    }

    fn best(&self) -> Option<&Sample> {
        self.samples.iter().min_by_key(|it| (it.trip_ms, it.ahead_ms))
    }
}
