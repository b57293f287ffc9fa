//! Human-readable dates.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

/// A date in milliseconds since 1970, shown as `2026-12-19 21:30:05 UTC`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Date(pub u64);

impl Date {
    /// The system clock's time.
    #[must_use]
    pub fn now() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let millis = now.map_or(0, |since| since.as_millis());
        Self(u64::try_from(millis).unwrap_or(u64::MAX))
    }
}

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        stdx::calendar::timestamp(self.0).strftime("%F %T UTC").fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_399, "2000-02-28 23:59:59 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_798_761_599, "2026-12-31 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(Date(seconds * 1_000).to_string(), text);
        }
    }
}
