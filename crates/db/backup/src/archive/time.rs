//! The times of restore points, as users read and write them.

use std::fmt;

use jiff::SignedDuration;

/// Milliseconds since 1970, displayed as `2027-01-02T10:46:28.123Z`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Parses RFC 3339, also with ` UTC` as its zone, or `@` and Unix time. The zone is required:
    /// a wrong guess would restore the wrong hour.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let instant = match text.strip_prefix('@') {
            Some(seconds) => {
                let since = format!("PT{seconds}S").parse::<SignedDuration>().ok()?;
                jiff::Timestamp::from_duration(since)
            }
            None => text.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-").parse(),
        };
        u64::try_from(instant.ok()?.as_millisecond()).ok().map(Self)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.3}", stdx::calendar::timestamp(self.0))
    }
}
