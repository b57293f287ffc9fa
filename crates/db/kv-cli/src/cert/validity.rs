//! The validity period of a certificate.

use std::fmt;
use std::str::FromStr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const DAY_SECONDS: u64 = 24 * 3_600;
/// The Unix time of 9999-12-31, the last day that X.509 can encode.
const LAST_DAY: Duration = Duration::from_hours(2_932_896 * 24);

/// A number of days, or a duration with a unit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Validity(pub(super) Duration);

impl Validity {
    pub(crate) const fn days(days: u64) -> Self {
        Self(Duration::from_secs(days.saturating_mul(DAY_SECONDS)))
    }
}

impl FromStr for Validity {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let days = text.strip_suffix('d').unwrap_or(text).parse();
        // Certificates count whole seconds.
        let other = || stdx::duration::whole_seconds(text).map(Duration::from_secs);
        let validity = days.map(Self::days).or_else(|_| other().map(Self));
        let validity = validity.map_err(|_| "write a number of days, or a duration such as 12h")?;
        match SystemTime::now().checked_add(validity.0) {
            Some(end) if end < UNIX_EPOCH + LAST_DAY => Ok(validity),
            _ => Err("a certificate must expire before 9999-12-31"),
        }
    }
}

impl fmt::Display for Validity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_secs() {
            seconds if seconds.is_multiple_of(DAY_SECONDS) => {
                write!(f, "{} days", seconds / DAY_SECONDS)
            }
            seconds if seconds.is_multiple_of(3_600) => write!(f, "{}h", seconds / 3_600),
            seconds => write!(f, "{seconds}s"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_counts_days() {
        for (text, seconds, shown) in [
            ("0", 0, "0 days"),
            ("30", 2_592_000, "30 days"),
            ("30d", 2_592_000, "30 days"),
            ("12h", 43_200, "12h"),
            ("1500ms", 2, "2s"),
        ] {
            let validity: Validity = text.parse().unwrap();
            assert_eq!(validity.0, Duration::from_secs(seconds));
            assert_eq!(validity.to_string(), shown);
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        let refusal = |text: &str| text.parse::<Validity>().unwrap_err();
        for text in ["", "d", "-1", "1.5", "1y"] {
            assert!(refusal(text).contains("number of days"), "{text}");
        }
        for text in ["4000000", "18446744073709551615", "90000000h"] {
            assert!(refusal(text).contains("9999"), "{text}");
        }
    }
}
