//! Durations as users write them: `500ms`, `2s`, `1.5m`, `1h`.
//!
//! Some flags also take a bare number in a unit of their own. Each has a parser here.

use core::time::Duration;

use jiff::SignedDuration;

/// Parses a duration, which must have a unit.
///
/// # Errors
///
/// A message with examples, if the text is not a duration.
pub fn parse(text: &str) -> Result<Duration, String> {
    let parsed = text.trim().parse::<SignedDuration>().ok().and_then(|it| it.try_into().ok());
    parsed.ok_or_else(|| format!("not a duration: {text:?} (write 500ms, 2s, 10m or 1h)"))
}

/// Parses a duration or a bare number of seconds. The caller checks the range of a bare number.
///
/// # Errors
///
/// As [`parse`].
pub fn seconds(text: &str) -> Result<f64, String> {
    text.parse().or_else(|_| parse(text).map(|it| it.as_secs_f64()))
}

/// Parses a duration, rounded up to whole seconds, or a bare number of seconds.
///
/// # Errors
///
/// As [`parse`].
pub fn whole_seconds(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| millis(text).map(|it| it.div_ceil(1_000)))
}

/// Parses a duration, rounded up to whole milliseconds, or a bare number of milliseconds.
///
/// # Errors
///
/// As [`parse`].
pub fn millis(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| {
        let millis = parse(text)?.as_nanos().div_ceil(1_000_000);
        Ok(u64::try_from(millis).unwrap_or(u64::MAX))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_has_the_unit_of_its_flag() {
        assert_eq!(seconds("1.5"), Ok(1.5));
        assert_eq!(seconds("500ms"), Ok(0.5));
        assert_eq!(whole_seconds("7"), Ok(7));
        assert_eq!(whole_seconds("1500ms"), Ok(2));
        assert_eq!(millis("20"), Ok(20));
        assert_eq!(millis("0.1s"), Ok(100));
        assert_eq!(millis("1h"), Ok(3_600_000));
    }

    #[test]
    fn anything_else_is_refused_with_examples() {
        for text in ["", "s", "5", "-1s", "2 weeks", "NaNs", "1e99h"] {
            assert!(parse(text).unwrap_err().contains("500ms"), "{text}");
        }
        assert!(whole_seconds("1.5").is_err());
    }
}
