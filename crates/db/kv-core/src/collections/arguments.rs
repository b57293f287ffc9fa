//! Indexes, counts and options that the commands of several types share.

use core::ops::{Range, RangeInclusive};

use super::{Args, Direction, Failure, integer, is};
use crate::number::parse_i64;

/// The arguments of `LMPOP` and `ZMPOP`.
pub(super) struct MultiPop<'a> {
    pub(super) keys: &'a Args<'a>,
    pub(super) end: Direction,
    pub(super) count: u64,
}

impl<'a> MultiPop<'a> {
    /// `ends` are the words for the first and the last end.
    pub(super) fn parse(args: &'a Args<'a>, ends: [&str; 2]) -> Result<Self, Failure> {
        let count = key_count(args[1])?;
        let Some((keys, [word, options @ ..])) = args[2..].split_at_checked(count) else {
            return Err(Failure::SYNTAX);
        };
        let end = end(word, ends)?;
        let count = match options {
            [] => 1,
            [option, count, rest @ ..] if is(option, "COUNT") => {
                let count = at_least(1, count, "ERR count should be greater than 0")?;
                rest.is_empty().then_some(count).ok_or(Failure::SYNTAX)?
            }
            _ => return Err(Failure::SYNTAX),
        };
        Ok(Self { keys, end, count })
    }
}

/// Parses the name of an end, as the direction of a scan that starts there.
pub(super) fn end(word: &[u8], [first, last]: [&str; 2]) -> Result<Direction, Failure> {
    if is(word, first) {
        Ok(Direction::Forward)
    } else if is(word, last) {
        Ok(Direction::Backward)
    } else {
        Err(Failure::SYNTAX)
    }
}

/// Parses an integer with a lower bound. Any other argument gets the error `refusal`.
pub(super) fn at_least(min: u64, text: &[u8], refusal: &'static str) -> Result<u64, Failure> {
    let number = parse_i64(text).and_then(|number| u64::try_from(number).ok());
    number.filter(|it| *it >= min).ok_or_else(|| Failure::fixed(refusal))
}

pub(super) fn non_negative(text: &[u8]) -> Result<u64, Failure> {
    at_least(0, text, "ERR value is out of range, must be positive")
}

pub(super) fn key_count(text: &[u8]) -> Result<usize, Failure> {
    let count = at_least(1, text, "ERR numkeys should be greater than 0")?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

/// Parses an integer whose sign selects a mode, and which Redis therefore must be able to negate.
pub(super) fn negatable(text: &[u8]) -> Result<i64, Failure> {
    match integer(text)? {
        i64::MIN => Err(Failure::fixed(
            "ERR value is out of range, value must between -9223372036854775807 and \
             9223372036854775807",
        )),
        number => Ok(number),
    }
}

/// Parses the first and the last index of a range.
pub(super) fn indexes(first: &[u8], last: &[u8]) -> Result<RangeInclusive<i64>, Failure> {
    Ok(integer(first)?..=integer(last)?)
}

/// The ranks that indexes select among `len` elements. A negative index counts from the end.
pub(super) fn ranks_of(indexes: &RangeInclusive<i64>, len: u64) -> Range<u64> {
    let (first, last) = (*indexes.start(), *indexes.end());
    let start = u64::try_from(first).unwrap_or_else(|_| len.saturating_add_signed(first));
    let end = match u64::try_from(last) {
        Ok(last) => len.min(last + 1),
        Err(_) => (len + 1).saturating_add_signed(last),
    };
    start.min(end)..end
}

/// The part of `ranks` that a scan visits if it skips `skip` elements and takes `take`.
pub(super) fn window(ranks: Range<u64>, direction: Direction, skip: u64, take: u64) -> Range<u64> {
    let len = ranks.end.saturating_sub(ranks.start);
    let skip = skip.min(len);
    let take = take.min(len - skip);
    let start = match direction {
        Direction::Forward => ranks.start + skip,
        Direction::Backward => ranks.start + len - skip - take,
    };
    start..start + take
}
