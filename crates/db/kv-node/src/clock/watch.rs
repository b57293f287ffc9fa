//! Detects disruptions of the clock that leases are measured with.
//!
//! [`clock::now`] advances while the process is stopped or the machine is suspended, so leases
//! expire correctly then. But no single clock reveals a virtual machine that was frozen with its
//! clocks, a manual clock change, or excessive slewing. So four symptoms are checked, each with a
//! limit far above what a healthy machine shows under any load:
//!
//! | symptom | limit | on a healthy machine |
//! | --- | --- | --- |
//! | the wall clock stepped relative to the clock | 10 ms | less than 0.1 ms: both are slewed alike |
//! | the clock jumped relative to the oscillator | 50 ms and an eighth | a tenth at most, while slewed |
//! | the same over ten seconds | 0.2 % | 0.1 % at most with ntpd, usually less with chrony |
//! | a sleep overran | 1 s | a few ms; tens of ms with many more threads than CPUs |
//!
//! A false alarm costs a round trip without a lease, and an undetected jump may cost a stale read.
//! The third check fires at most every ten seconds, so that a clock that stays wrong does not
//! prevent elections.
//!
//! [`clock::now`]: crate::clock::now

use core::fmt;
use core::time::Duration;

use stdx::Instant;

/// Simultaneous readings of all clocks, in nanoseconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Reading {
    /// The lease clock: time since boot, including suspend.
    pub(crate) now: Instant,
    /// The raw oscillator: uncorrected, and excluding suspend.
    pub(crate) raw: u64,
    /// The wall clock.
    pub(crate) wall: u64,
}

/// A detected clock disruption.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Disruption {
    /// The wall clock was set, or corrected after the machine was frozen.
    WallSet { by: Duration },
    /// The machine was suspended, or its clock jumped.
    Leapt { by: Duration },
    /// The clock is slewed too fast.
    WrongRate { ppm: u64 },
    /// This process was paused.
    Paused { by: Duration },
}

impl fmt::Display for Disruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::WallSet { by } => write!(f, "the wall clock was stepped by {by:?}"),
            Self::Leapt { by } => {
                write!(f, "the clock jumped by {by:?}, or the machine was suspended")
            }
            Self::WrongRate { ppm } => write!(
                f,
                "the clock is slewed at {ppm} ppm, which exceeds the drift that leases tolerate"
            ),
            Self::Paused { by } => write!(f, "this process was paused for {by:?}"),
        }
    }
}

const WALL_STEP_MAX: Duration = Duration::from_millis(10);
const LEAP_MAX: Duration = Duration::from_millis(50);
const LEAP_PART: u64 = 8;
const RATE_WINDOW: Duration = Duration::from_secs(10);
const RATE_PPM_MAX: u64 = 2_000;
const OVERSLEPT_MAX: Duration = Duration::from_secs(1);

/// Compares each reading with those before it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockWatch {
    last: Reading,
    /// The start of the current window for the rate check.
    window: Reading,
}

impl ClockWatch {
    pub(crate) const fn new(reading: Reading) -> Self {
        Self { last: reading, window: reading }
    }

    /// The time of the last check.
    pub(crate) const fn checked_at(&self) -> Instant {
        self.last.now
    }

    /// Checks a new reading.
    pub(crate) fn check(&mut self, reading: Reading) -> Option<Disruption> {
        let last = core::mem::replace(&mut self.last, reading);
        let found = compare(last, reading);
        if found.is_some() {
            // Restart the rate window, so that this disruption is not counted as drift too.
            self.window = reading;
            return found;
        }
        let passed = reading.now.since(self.window.now);
        if passed < RATE_WINDOW {
            return None;
        }
        let window = core::mem::replace(&mut self.window, reading);
        let (by_clock, by_raw) = advanced(window, reading);
        let ppm = by_clock.abs_diff(by_raw) * 1_000_000 / by_raw.max(1);
        (ppm > RATE_PPM_MAX).then_some(Disruption::WrongRate { ppm })
    }
}

/// Detects a sleep that overran by more than CPU load explains.
pub(crate) fn overslept(asked: Duration, slept: Duration) -> Option<Disruption> {
    let by = slept.saturating_sub(asked);
    (by > OVERSLEPT_MAX).then_some(Disruption::Paused { by })
}

/// By how much the clock and the oscillator advanced, in nanoseconds.
fn advanced(from: Reading, to: Reading) -> (u64, u64) {
    let by_clock = to.now.as_nanos().saturating_sub(from.now.as_nanos());
    (by_clock, to.raw.saturating_sub(from.raw))
}

fn compare(last: Reading, reading: Reading) -> Option<Disruption> {
    let (by_clock, by_raw) = advanced(last, reading);
    let leap = by_clock.abs_diff(by_raw);
    if leap > nanos(LEAP_MAX) + by_raw / LEAP_PART {
        let by = Duration::from_nanos(leap);
        return Some(Disruption::Leapt { by });
    }
    // The wall clock may have gone backwards.
    let expected = last.wall.saturating_add(by_clock);
    let by = Duration::from_nanos(reading.wall.abs_diff(expected));
    (by > WALL_STEP_MAX).then_some(Disruption::WallSet { by })
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Checks every 100 ms for `millis` ms, with a clock that drifts by `ppm`.
    fn run(watch: &mut ClockWatch, millis: u64, ppm: u64) -> Vec<Disruption> {
        let mut found = Vec::new();
        for _ in 0..millis / 100 {
            let by_clock = 100 * MS + 100 * ppm;
            found.extend(watch.check(later(watch.last, 100 * MS, by_clock, by_clock)));
        }
        found
    }

    fn later(last: Reading, raw: u64, now: u64, wall: u64) -> Reading {
        Reading {
            now: Instant::from_nanos(last.now.as_nanos() + now),
            raw: last.raw + raw,
            wall: last.wall + wall,
        }
    }

    fn watch() -> ClockWatch {
        ClockWatch::new(Reading {
            now: Instant::from_nanos(5_000 * MS),
            raw: 4_000 * MS,
            wall: 1_700_000_000_000 * MS,
        })
    }

    #[test]
    fn a_clock_that_is_slewed_as_usual_is_trusted() {
        let mut watch = watch();
        assert_eq!(run(&mut watch, 60_000, 1_000), []);
        // A long gap between checks is not a disruption.
        let reading = later(watch.last, 3_600_000 * MS, 3_600_100 * MS, 3_600_100 * MS);
        assert_eq!(watch.check(reading), None);
    }

    #[test]
    fn a_clock_that_is_wrong_for_long_is_reported_every_ten_seconds() {
        let found = run(&mut watch(), 60_000, 80_000);
        assert!((5..=6).contains(&found.len()), "{found:?}");
        assert!(matches!(found[0], Disruption::WrongRate { ppm } if ppm.abs_diff(80_000) < 100));
    }

    #[test]
    fn a_step_of_the_time_of_day_is_noticed_in_both_directions() {
        let mut watch = watch();
        let forwards = later(watch.last, 10 * MS, 10 * MS, 21 * MS);
        let by = Duration::from_millis(11);
        assert_eq!(watch.check(forwards), Some(Disruption::WallSet { by }));
        let mut backwards = later(watch.last, 10 * MS, 10 * MS, 0);
        backwards.wall -= MS;
        assert_eq!(watch.check(backwards), Some(Disruption::WallSet { by }));
        assert_eq!(run(&mut watch, 20_000, 0), [], "it was told once");
    }

    #[test]
    fn a_machine_that_slept_is_noticed_at_once() {
        let mut watch = watch();
        let woken = later(watch.last, 10 * MS, 5_010 * MS, 5_010 * MS);
        let by = Duration::from_secs(5);
        assert_eq!(watch.check(woken), Some(Disruption::Leapt { by }));
        assert_eq!(run(&mut watch, 20_000, 0), []);
    }

    #[test]
    fn only_a_sleep_that_no_load_explains_counts_as_a_pause() {
        let asked = Duration::from_millis(100);
        assert_eq!(overslept(asked, Duration::from_millis(1_000)), None);
        assert_eq!(overslept(asked, Duration::ZERO), None);
        let by = Duration::from_millis(1_900);
        let found = overslept(asked, Duration::from_secs(2));
        assert_eq!(found, Some(Disruption::Paused { by }));
    }
}
