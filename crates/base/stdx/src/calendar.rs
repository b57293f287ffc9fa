//! The proleptic Gregorian calendar. The dates of tables exceed `jiff`'s years, which end at 9999.

use jiff::Timestamp;

/// The calendar repeats after this many days: 400 years.
const CYCLE_DAYS: i64 = 146_097;

/// The instant this many milliseconds after 1970, or the last one that can be displayed.
#[must_use]
pub fn timestamp(millis: u64) -> Timestamp {
    let instant = i64::try_from(millis).ok().and_then(|it| Timestamp::from_millisecond(it).ok());
    instant.unwrap_or(Timestamp::MAX)
}

/// The year, month and day of a day counted from 1970-01-01 (Hinnant's `civil_from_days`).
#[inline]
#[must_use]
#[expect(clippy::missing_panics_doc, reason = "a remainder is within its cycle")]
pub fn date_of_day(day: i64) -> (i64, u32, u32) {
    // Years that begin in March have their leap day at the end.
    let day = day.saturating_add(719_468);
    let cycle = day.div_euclid(CYCLE_DAYS);
    // Unsigned 32-bit division is the fastest.
    let day = u32::try_from(day.rem_euclid(CYCLE_DAYS)).expect("it is within a cycle");
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    let day = day - (153 * month + 2) / 5 + 1;
    let next = u32::from(month >= 10);
    let year = 400 * cycle + i64::from(year + next);
    (year, month + 3 - 12 * next, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leap_days_and_dates_before_1970() {
        for (day, date) in [
            (0, (1970, 1, 1)),
            (-1, (1969, 12, 31)),
            (11_016, (2000, 2, 29)),
            (47_541, (2100, 3, 1)),
            (-719_528, (0, 1, 1)),
        ] {
            assert_eq!(date_of_day(day), date);
        }
    }
}
