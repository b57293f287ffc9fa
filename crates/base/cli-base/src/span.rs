//! A duration as a flag value and in the configuration file.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A duration: `2s`, `500ms`, `1.5s`, `10m`, `1h`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Span(pub Duration);

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        stdx::duration::parse(text).map(Self)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millis = self.0.as_millis();
        if millis > 0 && millis.is_multiple_of(1_000) {
            write!(f, "{}s", millis / 1_000)
        } else {
            write!(f, "{millis}ms")
        }
    }
}

/// Parses a duration, rounded up to whole seconds, or a bare number of seconds.
///
/// # Errors
///
/// If the text is not a duration, or the duration is too long.
pub fn seconds(text: &str) -> Result<u32, String> {
    u32::try_from(stdx::duration::whole_seconds(text)?).map_err(|_| "too long".to_owned())
}

/// As [`seconds`], but refuses zero.
///
/// # Errors
///
/// As [`seconds`], and for zero.
pub fn positive_seconds(text: &str) -> Result<u32, String> {
    let seconds = Some(seconds(text)?).filter(|seconds| *seconds > 0);
    seconds.ok_or_else(|| "must be at least 1s".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_has_a_unit_and_is_shown_as_it_is_written() {
        for (text, millis, shown) in [
            ("2s", 2_000, "2s"),
            ("500ms", 500, "500ms"),
            ("1.5s", 1_500, "1500ms"),
            ("0s", 0, "0ms"),
            ("10m", 600_000, "600s"),
            ("1.5h", 5_400_000, "5400s"),
        ] {
            let span: Span = text.parse().unwrap();
            assert_eq!(span.0, Duration::from_millis(millis));
            assert_eq!(span.to_string(), shown);
        }
        for text in ["", "2", "s", "-1s", "m", "2d", "NaNs", "1e30s"] {
            assert!(text.parse::<Span>().is_err(), "{text:?}");
        }
    }
}
