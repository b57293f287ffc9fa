//! The times of restore points, as users read and write them.

use std::fmt;

use stdx::calendar::date_of_day;

const DAY_MS: u64 = 86_400_000;

/// Milliseconds since 1970, displayed as `2027-01-02T10:46:28.123Z`.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Parses RFC 3339, also with ` UTC` as its zone, or `@` and Unix time. The zone is required:
    /// a wrong guess would restore the wrong hour.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if let Some(seconds) = text.strip_prefix('@') {
            return millis(seconds).map(Self);
        }
        let (date, rest) = text.split_once(['T', ' '])?;
        let (time, zone) = rest.split_at(rest.find(['Z', ' ', '+', '-'])?);
        let ahead_ms = match zone.trim_start().split_at_checked(1)? {
            ("Z", "") | ("U", "TC") => 0,
            ("+", offset) => time_of_day(offset)?.cast_signed(),
            ("-", offset) => -time_of_day(offset)?.cast_signed(),
            _ => return None,
        };
        (day_of(date)? * DAY_MS + time_of_day(time)?).checked_add_signed(-ahead_ms).map(Self)
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (year, month, day) = date_of_day((self.0 / DAY_MS).cast_signed());
        let (time, millis) = (self.0 % DAY_MS / 1_000, self.0 % 1_000);
        let (hours, minutes, seconds) = (time / 3_600, time / 60 % 60, time % 60);
        write!(f, "{year}-{month:02}-{day:02}T{hours:02}:{minutes:02}:{seconds:02}.{millis:03}Z")
    }
}

/// The days from 1970 to `YYYY-MM-DD`.
fn day_of(text: &str) -> Option<u64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let year: u16 = year.parse().ok()?;
    let date: (i64, u32, u32) = (year.into(), month.parse().ok()?, day.parse().ok()?);
    let years = u64::from(year.checked_sub(1970)?);
    (365 * years..366 * (years + 1)).find(|day| date_of_day(day.cast_signed()) == date)
}

/// The milliseconds of `HH:MM` or `HH:MM:SS`, which may have a fraction.
fn time_of_day(text: &str) -> Option<u64> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let (hours, minutes): (u64, u64) = (hours.parse().ok()?, minutes.parse().ok()?);
    let millis = millis(seconds)?;
    (hours < 24 && minutes < 60 && millis < 60_000)
        .then(|| (hours * 60 + minutes) * 60_000 + millis)
}

/// Decimal seconds, rounded down to milliseconds.
fn millis(text: &str) -> Option<u64> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    let is_decimal = !whole.is_empty() && fraction.bytes().all(|it| it.is_ascii_digit());
    format!("{whole}{fraction:0<3.3}").parse().ok().filter(|_| is_decimal)
}
