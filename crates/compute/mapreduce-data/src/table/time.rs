//! Dates and times as ISO 8601 text. The Parquet library's formatting panics on very distant dates.

use crate::table::Type;
use crate::table::digits::{write_digits, write_integer};

const DAY_SECONDS: i64 = 86_400;
const SECOND_NANOS: i64 = 1_000_000_000;
const DAY_NANOS: i64 = DAY_SECONDS * SECOND_NANOS;

/// The days from 1970 to the years 0 and 10000. Between them, text sorts as time does.
const PLAIN_DAYS: core::ops::Range<i64> = -719_528..2_932_897;

/// What a stored date or time counts. The numbers are the decimals of the seconds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Unit {
    /// Since 1970.
    Day,
    /// Since midnight.
    Time(u8),
    /// Since 1970, without a time zone and in UTC.
    Local(u8),
    Utc(u8),
}

impl Unit {
    #[cfg_attr(not(feature = "parquet"), expect(dead_code, reason = "only Parquet stores counts"))]
    pub(crate) fn of(data_type: &Type) -> Option<Self> {
        Some(match *data_type {
            Type::Date => Self::Day,
            Type::Time { digits } => Self::Time(digits.try_into().ok()?),
            Type::Timestamp { digits, is_utc: false } => Self::Local(digits.try_into().ok()?),
            Type::Timestamp { digits, is_utc: true } => Self::Utc(digits.try_into().ok()?),
            _ => return None,
        })
    }

    /// The day, and the nanoseconds in it.
    #[inline]
    const fn split(self, count: i64) -> (i64, i64) {
        // Division by a constant is several times as fast.
        const fn by<const NANOS: i64>(count: i64) -> (i64, i64) {
            (count.div_euclid(DAY_NANOS / NANOS), count.rem_euclid(DAY_NANOS / NANOS) * NANOS)
        }
        match self {
            Self::Day => (count, 0),
            Self::Time(3) | Self::Local(3) | Self::Utc(3) => by::<1_000_000>(count),
            Self::Time(6) | Self::Local(6) | Self::Utc(6) => by::<1_000>(count),
            _ => by::<1>(count),
        }
    }

    /// Whether the texts of such counts sort as the counts do.
    #[inline]
    pub(crate) fn is_plain(self, count: i64) -> bool {
        let (day, _) = self.split(count);
        if matches!(self, Self::Time(_)) { day == 0 } else { PLAIN_DAYS.contains(&day) }
    }

    /// Appends the canonical spelling of a count.
    pub(crate) fn write(self, count: i64, out: &mut Vec<u8>) {
        let (day, nanos) = self.split(count);
        match self {
            Self::Day => write_date(day, out),
            // Some databases end a day with 24:00.
            Self::Time(digits) if matches!(day, 0 | 1) => {
                write_time(day * DAY_NANOS + nanos, digits.into(), out);
            }
            Self::Time(_) => write_integer(count, out),
            Self::Local(digits) | Self::Utc(digits) => {
                Moment { day, nanos, has_zone: false }.write(digits.into(), out);
                if matches!(self, Self::Utc(_)) {
                    out.extend_from_slice(b" +00:00");
                }
            }
        }
    }
}

/// A parsed date or timestamp.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Counted from 1970.
    day: i64,
    /// Counted from midnight.
    nanos: i64,
    /// Whether the text had a time zone. The other fields are then in UTC.
    pub(crate) has_zone: bool,
}

impl Moment {
    /// Accepts a date, then optionally `T` or a space, a time, and `Z`, `UTC` or an offset.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut text = Cursor(text.trim_ascii());
        let day = text.date()?;
        if text.0.is_empty() {
            return Some(Self { day, nanos: 0, has_zone: false });
        }
        text.take(b"T ")?;
        let nanos = text.time()?;
        let has_zone = !text.0.is_empty();
        let nanos = nanos - if has_zone { text.offset()? * SECOND_NANOS } else { 0 };
        let (day, nanos) = (day + nanos.div_euclid(DAY_NANOS), nanos.rem_euclid(DAY_NANOS));
        Some(Self { day, nanos, has_zone })
    }

    /// The day, if the moment is its midnight.
    pub(crate) fn as_day(self) -> Option<i64> {
        (self.nanos == 0).then_some(self.day)
    }

    /// The nanoseconds since 1970.
    #[cfg(feature = "parquet")]
    pub(crate) fn as_nanos(self) -> i128 {
        i128::from(self.day) * i128::from(DAY_NANOS) + i128::from(self.nanos)
    }

    /// Appends the date and, as [`write_time`] does, the time.
    pub(crate) fn write(self, digits: u32, out: &mut Vec<u8>) {
        write_date(self.day, out);
        out.push(b' ');
        write_time(self.nanos, digits, out);
    }
}

/// The nanoseconds since midnight of a time of day.
pub(crate) fn parse_time(text: &[u8]) -> Option<i64> {
    let mut text = Cursor(text.trim_ascii());
    text.time().filter(|_| text.0.is_empty())
}

/// Appends a time of day with `digits` decimals, or with more if they are not zero.
pub(crate) fn write_time(nanos: i64, digits: u32, out: &mut Vec<u8>) {
    let second = (nanos / SECOND_NANOS).unsigned_abs();
    for (part, mark) in [(second / 3_600, b':'), (second / 60 % 60, b':'), (second % 60, b'.')] {
        write_digits(part, 2, out);
        out.push(mark);
    }
    let shortest = out.len() + digits as usize;
    write_digits((nanos % SECOND_NANOS).unsigned_abs(), 9, out);
    while out.len() > shortest && out.last() == Some(&b'0') {
        out.pop();
    }
}

/// Appends a day, counted from 1970, in the Gregorian calendar. Years of more than four digits have
/// a sign, as in ISO 8601.
pub(crate) fn write_date(day: i64, out: &mut Vec<u8>) {
    let (year, month, day) = stdx::calendar::date_of_day(day);
    let two = |number: u32| [b'0' + (number / 10 % 10) as u8, b'0' + (number % 10) as u8];
    match u32::try_from(year) {
        Ok(year @ ..=9_999) => {
            let ([a, b], [c, d]) = (two(year / 100), two(year));
            out.extend_from_slice(&[a, b, c, d]);
        }
        _ => out.extend_from_slice(format!("{year:+05}").as_bytes()),
    }
    let ([a, b], [c, d]) = (two(month), two(day));
    out.extend_from_slice(&[b'-', a, b, b'-', c, d]);
}

/// The text that has not been parsed yet.
struct Cursor<'a>(&'a [u8]);

impl Cursor<'_> {
    /// Consumes the next byte if it is one of these.
    fn take(&mut self, wanted: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| wanted.contains(first))?;
        self.0 = rest;
        Some(*first)
    }

    /// Consumes between `least` and `most` digits.
    fn number(&mut self, least: usize, most: usize) -> Option<i64> {
        let count = self.0.iter().take(most).take_while(|byte| byte.is_ascii_digit()).count();
        let digits = self.0.split_off(..count).filter(|_| count >= least)?;
        Some(digits.iter().fold(0, |all, digit| all * 10 + i64::from(digit - b'0')))
    }

    fn date(&mut self) -> Option<i64> {
        let sign = self.take(b"+-");
        let year = self.number(4, if sign.is_some() { 9 } else { 4 })?;
        let year = if sign == Some(b'-') { -year } else { year };
        let mark = self.take(b"-/")?;
        let month = self.number(1, 2)?;
        self.take(&[mark])?;
        let day = self.number(1, 2)?;
        // Years that begin in March have their leap day at the end.
        let years = year - i64::from(month < 3);
        let leap_days = years.div_euclid(4) - years.div_euclid(100) + years.div_euclid(400);
        let found = 365 * years + leap_days + (153 * ((month + 9) % 12) + 2) / 5 + day - 719_469;
        let back = stdx::calendar::date_of_day(found);
        ((back.0, i64::from(back.1), i64::from(back.2)) == (year, month, day)).then_some(found)
    }

    fn time(&mut self) -> Option<i64> {
        let hour = self.number(1, 2).filter(|hour| *hour < 24)?;
        self.take(b":")?;
        let minute = self.number(2, 2).filter(|minute| *minute < 60)?;
        let (mut second, mut nanos) = (0, 0);
        if self.take(b":").is_some() {
            second = self.number(2, 2).filter(|second| *second < 60)?;
            if self.take(b".").is_some() {
                let before = self.0.len();
                nanos = self.number(1, 9)?;
                nanos *= 10_i64.pow(9 - u32::try_from(before - self.0.len()).ok()?);
            }
        }
        Some(((hour * 60 + minute) * 60 + second) * SECOND_NANOS + nanos)
    }

    /// The seconds east of UTC. Nothing may follow them.
    fn offset(&mut self) -> Option<i64> {
        self.0 = self.0.trim_ascii_start();
        if matches!(self.0, b"Z" | b"UTC") {
            return Some(0);
        }
        let sign = if self.take(b"+-")? == b'-' { -1 } else { 1 };
        let hours = self.number(2, 2).filter(|hours| *hours < 24)?;
        let has_minutes = self.take(b":").is_some() || !self.0.is_empty();
        let minutes = if has_minutes { self.number(2, 2).filter(|it| *it < 60)? } else { 0 };
        self.0.is_empty().then_some(sign * (hours * 60 + minutes) * 60)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(unit: Unit, count: i64) -> String {
        let mut text = Vec::new();
        unit.write(count, &mut text);
        String::from_utf8(text).unwrap()
    }

    #[test]
    fn counts_are_spelled_in_their_precision_and_never_end() {
        for (unit, count, expected) in [
            (Unit::Local(6), -1, "1969-12-31 23:59:59.999999"),
            (Unit::Utc(3), 9_089_380_393_200_000, "+290000-12-30 23:00:00.000 +00:00"),
            (Unit::Utc(3), -9_357_363_680_509_551, "-294554-12-13 14:58:10.449 +00:00"),
            (Unit::Local(9), i64::MAX, "2262-04-11 23:47:16.854775807"),
            (Unit::Time(3), 86_400_000, "24:00:00.000"),
            (Unit::Day, i32::MAX.into(), "+5881580-07-11"),
            (Unit::Day, PLAIN_DAYS.start, "0000-01-01"),
            (Unit::Day, PLAIN_DAYS.end - 1, "9999-12-31"),
        ] {
            assert_eq!(text(unit, count), expected);
        }
    }

    #[test]
    fn every_date_reads_back() {
        for day in (-1_000_000..4_000_000).step_by(211).chain([i32::MIN, i32::MAX].map(i64::from)) {
            let mut text = Vec::new();
            write_date(day, &mut text);
            assert_eq!(Moment::parse(&text).and_then(Moment::as_day), Some(day));
        }
    }
}
