//! A worker's speed estimate and its queue of ranges.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use miner_kernels::{Best, Puzzle};
use stdx::Instant;

use crate::config::Config;
use crate::limits::SPEED_MAX;
use crate::message::Takes;
use crate::nonces::Nonces;
use crate::pool::{JobId, RangeId, WorkerId};

/// A range assigned to a worker.
#[derive(Clone, Debug)]
pub(crate) struct Range {
    pub(crate) worker: WorkerId,
    /// The data to hash, as sent to the worker and in its prepared form.
    pub(crate) message: Arc<str>,
    pub(crate) puzzle: Arc<Puzzle>,
    pub(crate) nonces: Nonces,
    /// Its cost, in message hashes.
    pub(crate) hashes: u128,
    /// The job and its chunk; `None` if the range is no longer needed, but an original worker,
    /// which does not support cancellation, will still answer it.
    pub(crate) work: Option<(JobId, u64)>,
    pub(crate) assigned: Instant,
}

impl Range {
    /// Whether a result's nonce is in this range and has the claimed hash.
    pub(crate) fn explains(&self, best: Best) -> bool {
        self.nonces.contains(best.nonce) && self.puzzle.hash(best.nonce) == best.hash
    }
}

/// A worker.
#[derive(Clone, Debug)]
pub(crate) struct Worker {
    /// Whether it is a Kontiki worker, which supports range ids and cancellation.
    pub(crate) extended: bool,
    pub(crate) takes: Takes,
    /// Message hashes per second.
    pub(crate) speed: Option<f64>,
    /// Its assigned ranges, in execution order.
    pub(crate) queue: VecDeque<RangeId>,
    /// When it was last idle or finished a range.
    pub(crate) last_result: Instant,
    /// The start of a stretch of uninterrupted work, and the hashes done since.
    window: (Instant, u128),
    /// Whether a check of one of its larger results has passed. Until then all are checked.
    pub(crate) is_proven: bool,
    /// Whether it took much longer than expected and has sent no result since, so it should not be
    /// waited for.
    pub(crate) is_suspect: bool,
}

impl Worker {
    pub(crate) fn new(now: Instant, speed: Option<f64>, takes: Takes) -> Self {
        Self {
            extended: speed.is_some(),
            // The original protocol cannot express a header job.
            takes: speed.map_or(Takes::Messages, |_| takes),
            speed: speed
                .map(|speed| if speed.is_finite() { speed } else { 1.0 }.clamp(1.0, SPEED_MAX)),
            queue: VecDeque::new(),
            last_result: now,
            window: (now, 0),
            is_proven: false,
            is_suspect: false,
        }
    }

    /// Hashes per second, or a guess before the first result.
    pub(crate) fn speed_or(&self, config: &Config) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "a guess")]
        let guess = config.first_range_nonces as f64;
        self.speed.unwrap_or(guess)
    }

    /// Restarts the speed measurement, when it starts working or its running range is revoked.
    pub(crate) const fn begin(&mut self, now: Instant) {
        self.last_result = now;
        self.window = (now, 0);
    }

    /// Caps the speed estimate, given that `hashes` were not finished within `seconds`.
    pub(crate) fn did_less_than(&mut self, hashes: u128, seconds: f64) {
        if seconds > 0.0 {
            let at_most = (as_number(hashes) / seconds).max(1.0);
            self.speed = self.speed.map(|speed| speed.min(at_most));
        }
    }

    /// Updates the speed estimate from a result.
    ///
    /// The interval between two results is unreliable: results that arrive together would suggest
    /// an infinite speed. They are therefore summed over a window. The time from assignment to
    /// result also gives a lower bound, which lets a worker that was late once, and gets only small
    /// ranges, recover its estimate.
    pub(crate) fn learn(&mut self, now: Instant, config: &Config, range: &Range) {
        let hashes = range.hashes;
        let whole = now.since(range.assigned).as_secs_f64();
        if let Some(speed) = self.speed.filter(|_| whole > 0.0) {
            let at_least = (as_number(hashes) / whole).min(SPEED_MAX);
            self.speed = Some(speed.max(at_least));
        }
        self.last_result = now;
        self.is_suspect = false;
        let (start, before) = self.window;
        let done = before + hashes;
        self.window.1 = done;
        let elapsed = now.since(start);
        let is_long = elapsed >= config.range_span / 4;
        if elapsed.is_zero() || !(is_long || self.speed.is_none()) {
            return;
        }
        let sample = (as_number(done) / elapsed.as_secs_f64()).clamp(1.0, SPEED_MAX);
        self.speed = Some(self.speed.map_or(sample, |speed| f64::midpoint(speed, sample)));
        self.window = (now, 0);
    }

    /// Whether an original worker, whose results have no range id, holds a range of this message
    /// that overlaps these nonces. A result would then be ambiguous.
    pub(super) fn confuses(
        &self,
        ranges: &BTreeMap<RangeId, Range>,
        message: &str,
        nonces: impl Iterator<Item = Nonces>,
    ) -> bool {
        if self.extended || self.queue.is_empty() {
            return false;
        }
        let held = self.queue.iter().map(|range| &ranges[range]);
        let same: Vec<Nonces> =
            held.filter(|range| *range.message == *message).map(|range| range.nonces).collect();
        let mut nonces = nonces;
        nonces.any(|new| same.iter().any(|held| held.meets(new)))
    }

    /// When a worker started its first queued range.
    pub(super) fn started(&self, ranges: &BTreeMap<RangeId, Range>) -> Option<Instant> {
        let front = self.queue.front()?;
        Some(ranges[front].assigned.max(self.last_result))
    }

    pub(super) fn seconds_at_it(&self, now: Instant, ranges: &BTreeMap<RangeId, Range>) -> f64 {
        let started = self.started(ranges);
        started.map_or(0.0, |started| now.since(started).as_secs_f64())
    }
}

/// Converts a count to `f64`.
#[expect(clippy::cast_precision_loss, reason = "for estimates")]
pub(crate) fn as_number(count: u128) -> f64 {
    count as f64
}

/// How many hashes a worker of a given speed does in a given time: at least one.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a conversion from a float saturates"
)]
pub(crate) fn hashes_in(speed: f64, seconds: f64) -> u128 {
    ((speed * seconds) as u128).max(1)
}
