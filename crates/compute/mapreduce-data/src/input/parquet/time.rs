//! Dates and times as text. The library's own formatting panics on very distant dates.

const DAY_SECONDS: i64 = 86_400;

/// A timestamp without a time zone, counted from 1970 in units of 10^-`digits` seconds.
pub(super) fn timestamp(value: i64, digits: u32) -> String {
    let day = DAY_SECONDS * 10_i64.pow(digits);
    let time = time_of_day(value.rem_euclid(day), digits);
    format!("{} {time}", date(value.div_euclid(day)))
}

/// A time counted from midnight in units of 10^-`digits` seconds.
pub(super) fn time_of_day(value: i64, digits: u32) -> String {
    let parts = 10_i64.pow(digits);
    let (second, part) = (value.div_euclid(parts), value.rem_euclid(parts));
    let (hour, minute, second) = (second / 3_600, second / 60 % 60, second % 60);
    let digits = digits as usize;
    format!("{hour:02}:{minute:02}:{second:02}.{part:0digits$}")
}

/// A day, counted from 1970, in the Gregorian calendar. Years of more than four digits have a sign, as
/// in ISO 8601.
pub(super) fn date(day: i64) -> String {
    let mut text = Vec::new();
    write_date(day, &mut text);
    String::from_utf8(text).expect("a date is ASCII")
}

/// Appends [`date`].
pub(super) fn write_date(day: i64, out: &mut Vec<u8>) {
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
