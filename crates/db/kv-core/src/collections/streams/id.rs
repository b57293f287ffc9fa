//! The ids of stream entries, and their forms in arguments.

use std::ops::RangeInclusive;

use resp::{U64_DIGITS_MAX, format_u64};

use crate::collections::{Failure, Output};

const INVALID: Failure =
    Failure::fixed("ERR Invalid stream ID specified as stream command argument");

/// The longest text that Redis parses as an id.
const TEXT_BYTES_MAX: usize = 127;

/// Milliseconds and a sequence number. Ids and their [`Id::bytes`] have the same order.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Id {
    pub(super) ms: u64,
    pub(super) sequence: u64,
}

impl Id {
    pub(super) const MIN: Self = Self::new(0, 0);
    pub(super) const MAX: Self = Self::new(u64::MAX, u64::MAX);

    pub(super) const fn new(ms: u64, sequence: u64) -> Self {
        Self { ms, sequence }
    }

    /// Parses `ms-sequence`, or `ms` with sequence 0.
    pub(super) fn parse(text: &[u8]) -> Result<Self, Failure> {
        Self::parse_with(text, 0)
    }

    /// As [`Self::parse`], but also accepts `-` and `+`.
    pub(super) fn parse_bound(text: &[u8], default_sequence: u64) -> Result<Self, Failure> {
        match text {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse_with(text, default_sequence),
        }
    }

    /// Parses the start of a range, which `(` makes exclusive.
    pub(super) fn parse_start(text: &[u8]) -> Result<Self, Failure> {
        let Some(excluded) = text.strip_prefix(b"(") else {
            return Self::parse_bound(text, 0);
        };
        let next = Self::parse(excluded)?.next();
        next.ok_or(Failure::fixed("ERR invalid start ID for the interval"))
    }

    pub(super) fn parse_range(start: &[u8], end: &[u8]) -> Result<RangeInclusive<Self>, Failure> {
        let start = Self::parse_start(start)?;
        let Some(excluded) = end.strip_prefix(b"(") else {
            return Ok(start..=Self::parse_bound(end, u64::MAX)?);
        };
        let end = Self::parse_with(excluded, u64::MAX)?.previous();
        Ok(start..=end.ok_or(Failure::fixed("ERR invalid end ID for the interval"))?)
    }

    /// Parses `ms-*`. `None` for any other text.
    pub(super) fn parse_ms_only(text: &[u8]) -> Option<u64> {
        number(text.strip_suffix(b"-*")?)
    }

    fn parse_with(text: &[u8], default_sequence: u64) -> Result<Self, Failure> {
        let mut parts = text.splitn(2, |&byte| byte == b'-').map(number);
        match (parts.next(), parts.next().unwrap_or(Some(default_sequence))) {
            (Some(Some(ms)), Some(sequence)) if text.len() <= TEXT_BYTES_MAX => {
                Ok(Self::new(ms, sequence))
            }
            _ => Err(INVALID),
        }
    }

    pub(super) fn next(self) -> Option<Self> {
        match self.sequence.checked_add(1) {
            Some(sequence) => Some(Self::new(self.ms, sequence)),
            None => Some(Self::new(self.ms.checked_add(1)?, 0)),
        }
    }

    fn previous(self) -> Option<Self> {
        match self.sequence.checked_sub(1) {
            Some(sequence) => Some(Self::new(self.ms, sequence)),
            None => Some(Self::new(self.ms.checked_sub(1)?, u64::MAX)),
        }
    }

    pub(super) fn bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.sequence)).to_be_bytes()
    }

    /// The id at the end of a stored key.
    pub(super) fn ending(key: &[u8]) -> Result<Self, Failure> {
        let (rest, sequence) = key.split_last_chunk().ok_or(Failure::CORRUPT)?;
        let ms = rest.last_chunk().ok_or(Failure::CORRUPT)?;
        Ok(Self::new(u64::from_be_bytes(*ms), u64::from_be_bytes(*sequence)))
    }

    pub(super) fn write(self, out: &mut Output) {
        // Digits are written from the back.
        let (mut text, mut start) = ([b'-'; 2 * U64_DIGITS_MAX + 2], 2 * U64_DIGITS_MAX + 2);
        for number in [self.sequence, self.ms] {
            let room = text[..start].last_chunk_mut();
            start -= format_u64(number, room.expect("there is room for both")).len() + 1;
        }
        out.bulk(&text[start + 1..]);
    }
}

fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok()
}
