//! When the Raft thread looks at its clocks, and what it makes of them.

use core::time::Duration;

use raft::TrueTime;
use stdx::Instant;

use crate::clock;
use crate::clock::watch::{ClockWatch, overslept};
use crate::node::bounded_clock::BoundedClock;

/// The clocks are compared at most so often, as each reading costs some of them.
const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// How old the bounds of the true time may be. Meanwhile they widen by the drift allowed: by 50 us
/// with the default of 500 millionths.
const TRUE_TIME_AGE: Duration = Duration::from_millis(100);

/// Alarms are written to the log at most so often.
const REPORT_PAUSE: Duration = Duration::from_secs(60);

/// What is remembered between two looks.
#[derive(Debug, Default)]
pub(crate) struct Clocks {
    watch: Option<ClockWatch>,
    reported: Option<Instant>,
    asked: Option<Instant>,
    /// Whether the true time was known when last asked for.
    sure: Option<bool>,
}

impl Clocks {
    /// Whether nothing measured until now is worth anything. `sleep` is how long this thread wanted
    /// to sleep and how long it did.
    pub(crate) fn look(&mut self, now: Instant, sleep: Option<(Duration, Duration)>) -> bool {
        let mut found = sleep.and_then(|(asked, slept)| overslept(asked, slept));
        let is_due = |watch: &ClockWatch| now.since(watch.looked_at()) >= LOOK_PAUSE;
        if self.watch.as_ref().is_none_or(is_due)
            && let Some(reading) = clock::reading()
        {
            match &mut self.watch {
                Some(watch) => found = watch.look(reading).or(found),
                None => self.watch = Some(ClockWatch::new(reading)),
            }
        }
        let Some(disruption) = found else {
            return false;
        };
        // What was known of the true time was counted on with this clock.
        self.asked = None;
        let quiet = |since: Instant| now.since(since) < REPORT_PAUSE;
        if !self.reported.is_some_and(quiet) {
            self.reported = Some(now);
            tracing::warn!("{disruption}: leases and waits restart");
        }
        true
    }

    /// The true time, with the moment that it is of, if it is time to tell it again.
    pub(crate) fn true_time(
        &mut self,
        now: Instant,
        clock: &dyn BoundedClock,
    ) -> Option<(Instant, Option<TrueTime>)> {
        if self
            .asked
            .is_some_and(|asked| now.since(asked) < TRUE_TIME_AGE)
        {
            return None;
        }
        let before = clock::now();
        let bounds = clock.read();
        let after = clock::now();
        self.asked = Some(after);
        if self.sure != Some(bounds.is_some()) {
            self.sure = Some(bounds.is_some());
            if bounds.is_some() {
                tracing::info!("the system's clock is synchronised and says how wrong it may be");
            } else {
                tracing::warn!(
                    "the system's clock isn't synchronised, or doesn't say how wrong it may be: \
                     reads ask a majority; chrony and ntpd say it"
                );
            }
        }
        // The reading is of some moment between the two.
        let span = u64::try_from(after.since(before).as_nanos()).unwrap_or(u64::MAX);
        let bounds = bounds.map(|bounds| TrueTime {
            latest: bounds.latest.saturating_add(span),
            ..bounds
        });
        Some((after, bounds))
    }
}
