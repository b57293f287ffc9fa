//! The Raft thread's periodic clock checks: disruptions, and the bounds on the true time.

use core::time::Duration;

use raft::TrueTime;
use stdx::Instant;

use crate::clock;
use crate::clock::bounded::BoundedClock;
use crate::clock::watch::{ClockWatch, overslept};

/// The minimum interval between clock comparisons, each of which costs several clock reads.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum age of the bounds on the true time. They widen by the allowed drift meanwhile: by 50
/// us with the default of 500 ppm.
const TRUE_TIME_AGE: Duration = Duration::from_millis(100);

/// The minimum interval between logged warnings.
const REPORT_PAUSE: Duration = Duration::from_secs(60);

/// The state kept between checks.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    watch: Option<ClockWatch>,
    reported: Option<Instant>,
    asked: Option<Instant>,
    /// Whether the true time was known at the last query.
    sure: Option<bool>,
}

impl Clocks {
    /// Returns true if a clock disruption has invalidated all measurements so far. `sleep` holds
    /// the requested and the actual duration of this thread's sleep.
    pub(crate) fn check(&mut self, now: Instant, sleep: Option<(Duration, Duration)>) -> bool {
        let mut found = sleep.and_then(|(asked, slept)| overslept(asked, slept));
        let is_due = |watch: &ClockWatch| now.since(watch.checked_at()) >= CHECK_INTERVAL;
        if self.watch.as_ref().is_none_or(is_due)
            && let Some(reading) = clock::reading()
        {
            match &mut self.watch {
                Some(watch) => found = watch.check(reading).or(found),
                None => self.watch = Some(ClockWatch::new(reading)),
            }
        }
        let Some(disruption) = found else {
            return false;
        };
        // The true-time bounds were extrapolated with the disrupted clock.
        self.asked = None;
        let quiet = |since: Instant| now.since(since) < REPORT_PAUSE;
        if !self.reported.is_some_and(quiet) {
            self.reported = Some(now);
            tracing::warn!("{disruption}: leases and waits restart");
        }
        true
    }

    /// The bounds on the true time and the instant they refer to, if a refresh is due.
    pub(crate) fn true_time(
        &mut self,
        now: Instant,
        clock: &dyn BoundedClock,
    ) -> Option<(Instant, Option<TrueTime>)> {
        if self.asked.is_some_and(|asked| now.since(asked) < TRUE_TIME_AGE) {
            return None;
        }
        let before = clock::now();
        let bounds = clock.read();
        let after = clock::now();
        self.asked = Some(after);
        if self.sure != Some(bounds.is_some()) {
            self.sure = Some(bounds.is_some());
            if bounds.is_some() {
                tracing::info!("the system's clock is synchronised and reports an error bound");
            } else {
                tracing::warn!(
                    "the system's clock isn't synchronised, or reports no error bound: reads fall \
                     back to a quorum; chrony and ntpd provide the bound"
                );
            }
        }
        // The reading was taken at some point between the two instants.
        let span = u64::try_from(after.since(before).as_nanos()).unwrap_or(u64::MAX);
        let bounds =
            bounds.map(|bounds| TrueTime { latest: bounds.latest.saturating_add(span), ..bounds });
        Some((after, bounds))
    }
}
