//! The configuration of the pool.

use core::time::Duration;

use thiserror::Error;

#[cfg(feature = "planted")]
use crate::planted::PlantedBug;

/// A pool's configuration.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The target duration of one range. Longer ranges save messages; shorter ones let a small job
    /// start sooner, because a running range is not preempted. Together with the queued ranges it
    /// should be well above a round trip.
    pub range_span: Duration,
    /// The minimum duration of a range, however little is left of a job.
    pub range_span_min: Duration,
    /// The size of the first range for a worker that reported no speed.
    pub first_range_nonces: u64,
    /// The ageing factor: the seconds of work by which a job must be smaller, per second that it
    /// arrived later, to be served first. Zero is pure shortest-remaining-work-first, which can
    /// starve a large job; one is nearly first come, first served. A one-minute job that has waited
    /// for 60 s / `ageing` precedes all later arrivals.
    pub ageing: f64,
    /// A range is hedged on an idle worker once it has taken this many times as long as expected.
    pub hedge_after: f64,
    /// The minimum delay before a range is hedged.
    pub hedge_span_min: Duration,
    /// The server spot-checks one result in this many, besides those of unproven workers. Zero
    /// checks only those; one checks all.
    pub check_one_in: u32,
    /// A worker is proven once a result of at least this many nonces passes its check. A smaller
    /// range proves little: a worker that hashes only one nonce would pass.
    pub proof_nonces: u64,
    /// Ranges of up to this many nonces are checked in full: a sample would prove little, and
    /// 65,536 take a millisecond.
    pub check_whole_nonces: u64,
    /// The limit on nonces hashed by one check.
    pub check_nonces_max: u64,
    /// How long a job with a key is kept after it finished or its client disconnected.
    pub retention: Duration,
    /// The minimum interval between saves of a job's progress.
    pub save_interval: Duration,
    /// The interval between progress reports to a client.
    pub progress_interval: Duration,
    /// The limit on jobs, including finished ones that await their clients.
    pub jobs_max: usize,
    /// The limit on unfinished jobs per client.
    pub client_jobs_max: usize,
    /// The limit on workers.
    pub workers_max: usize,
    /// A planted bug, for testing the checkers.
    #[cfg(feature = "planted")]
    pub planted: Option<PlantedBug>,
}

/// An invalid configuration.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("{0}")]
pub struct ConfigError(&'static str);

impl Default for Config {
    fn default() -> Self {
        Self {
            range_span: Duration::from_millis(600),
            range_span_min: Duration::from_millis(20),
            first_range_nonces: 10_000,
            ageing: 0.02,
            hedge_after: 2.0,
            hedge_span_min: Duration::from_millis(500),
            check_one_in: 16,
            proof_nonces: 1_000,
            check_whole_nonces: 1 << 16,
            check_nonces_max: 4_000_000,
            retention: Duration::from_mins(10),
            save_interval: Duration::from_secs(1),
            progress_interval: Duration::from_millis(500),
            jobs_max: 1_000,
            client_jobs_max: 64,
            workers_max: 1_000,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    ///
    /// [`ConfigError`] names the violated rule.
    pub fn validate(self) -> Result<Self, ConfigError> {
        let rules = [
            (!self.range_span_min.is_zero(), "range_span_min must not be zero"),
            (self.range_span_min <= self.range_span, "range_span must be at least range_span_min"),
            (self.first_range_nonces > 0, "first_range_nonces must not be zero"),
            (
                self.ageing.is_finite() && self.ageing >= 0.0,
                "ageing must be a number and not negative",
            ),
            (
                self.hedge_after.is_finite() && self.hedge_after >= 1.0,
                "hedge_after must be at least 1",
            ),
            (self.check_nonces_max > 0, "check_nonces_max must not be zero"),
            (
                !self.save_interval.is_zero() && !self.progress_interval.is_zero(),
                "intervals must not be zero",
            ),
            (
                self.jobs_max > 0 && self.client_jobs_max > 0 && self.workers_max > 0,
                "a pool needs room for a job and a worker",
            ),
        ];
        match rules.into_iter().find(|(holds, _)| !holds) {
            Some((_, rule)) => Err(ConfigError(rule)),
            None => Ok(self),
        }
    }
}
