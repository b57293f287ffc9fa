//! The compact, checksummed binary encoding of changes and version vectors.
//!
//! Numbers are LEB128. Timestamps in one message are delta-encoded, and their origins are indexes
//! into a preceding list.

use bytes::Bytes;
use thiserror::Error;

use crate::change::{Change, Entry, KEY_BYTES_MAX, Key, Space, VALUE_BYTES_MAX};
use crate::family::GENERATION_BYTES;
use crate::old_data::Shift;
use crate::stamp::{Origin, Stamp, Time};
use crate::vector::Vector;

/// A decoding error.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("malformed at {place}")]
pub struct Malformed {
    /// The field that was being read.
    pub place: &'static str,
}

/// An encoder.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    out: Vec<u8>,
}

/// A decoder over the unread rest of a message.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
}

/// The size of a frame's header: its version and the checksum of the rest.
pub(crate) const HEAD_BYTES: usize = 5;

impl Writer {
    /// Starts a frame with a version.
    pub(crate) fn framed(version: u8) -> Self {
        Self { out: vec![version, 0, 0, 0, 0] }
    }

    /// The message with its checksum.
    pub(crate) fn finish(mut self) -> Bytes {
        let checksum = crc32c::crc32c(&self.out[HEAD_BYTES..]);
        self.out[1..HEAD_BYTES].copy_from_slice(&checksum.to_le_bytes());
        self.out.into()
    }

    pub(crate) fn number(&mut self, number: u64) {
        stdx::leb128::write(number, |byte| self.out.push(byte));
    }

    /// A signed number in zigzag encoding.
    fn signed(&mut self, number: i64) {
        self.number((number.cast_unsigned() << 1) ^ (number >> 63).cast_unsigned());
    }

    pub(crate) fn fixed(&mut self, number: u64) {
        self.out.extend_from_slice(&number.to_le_bytes());
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.out.extend_from_slice(bytes);
    }

    /// Bytes without their length.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// The bytes, without version and checksum.
    pub(crate) fn into_bytes(self) -> Bytes {
        self.out.into()
    }

    pub(crate) fn stamp(&mut self, stamp: Stamp) {
        self.fixed(stamp.time.raw());
        self.fixed(stamp.origin.raw());
    }

    pub(crate) fn vector(&mut self, vector: &Vector) {
        self.number(vector.iter().len() as u64);
        for (origin, time) in vector.iter() {
            self.fixed(origin.raw());
            self.number(time.raw());
        }
    }

    pub(crate) fn changes<'a>(&mut self, changes: impl IntoIterator<Item = &'a Change> + Clone) {
        let (mut origins, mut count, mut bytes) = (Vec::<Origin>::new(), 0, 0);
        let place = |origins: &[Origin], origin| origins.iter().rposition(|known| *known == origin);
        for row in changes.clone().into_iter().map(Change::row) {
            (count, bytes) = (count + 1, bytes + row.bytes());
            if place(&origins, row.stamp.origin).is_none() {
                origins.push(row.stamp.origin);
            }
        }
        self.out.reserve(bytes);
        self.number(count);
        self.number(origins.len() as u64);
        for origin in &origins {
            self.fixed(origin.raw());
        }
        let mut last = 0_u64;
        for change in changes {
            let row = change.row();
            let flags = (row.space.number() as u64) << 1 | u64::from(row.value.is_none());
            self.number(flags);
            let time = row.stamp.time.raw();
            self.signed(time.wrapping_sub(last).cast_signed());
            last = time;
            self.number(place(&origins, row.stamp.origin).unwrap_or_default() as u64);
            // 0: nothing was seen.
            let age = match row.seen.raw() {
                0 => 0,
                seen => time.saturating_sub(seen) + 1,
            };
            self.number(age);
            self.bytes(row.name);
            if let Some(value) = row.value {
                self.bytes(value);
            }
        }
    }

    fn shift(&mut self, shift: &Shift) {
        self.fixed(shift.from.raw());
        self.number(shift.by_ms);
        self.fixed(shift.resume.raw());
        self.number(shift.writers.len() as u64);
        for (old, new) in &shift.writers {
            self.fixed(old.raw());
            self.fixed(new.raw());
        }
    }
}

impl<'a> Reader<'a> {
    /// Checks version and checksum.
    pub(crate) fn framed(bytes: &'a [u8], version: u8) -> Result<Self, Malformed> {
        let wrong = |place| Malformed { place };
        let (head, rest) = bytes.split_at_checked(HEAD_BYTES).ok_or_else(|| wrong("the head"))?;
        if head[0] != version {
            return Err(wrong("the version"));
        }
        if head[1..] != crc32c::crc32c(rest).to_le_bytes() {
            return Err(wrong("the checksum"));
        }
        Ok(Self { rest })
    }

    /// Bytes without version and checksum.
    pub(crate) const fn plain(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    pub(crate) fn end(&self) -> Result<(), Malformed> {
        if self.rest.is_empty() { Ok(()) } else { Err(Malformed { place: "the end" }) }
    }

    pub(crate) const fn rest(&self) -> &'a [u8] {
        self.rest
    }

    pub(crate) fn take(
        &mut self,
        count: usize,
        place: &'static str,
    ) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.rest.split_at_checked(count).ok_or(Malformed { place })?;
        self.rest = rest;
        Ok(taken)
    }

    pub(crate) fn number(&mut self, place: &'static str) -> Result<u64, Malformed> {
        let (number, rest) = stdx::leb128::split(self.rest).map_err(|_| Malformed { place })?;
        self.rest = rest;
        Ok(number)
    }

    pub(crate) fn signed(&mut self, place: &'static str) -> Result<i64, Malformed> {
        let number = self.number(place)?;
        Ok((number >> 1).cast_signed() ^ -(number & 1).cast_signed())
    }

    /// An element count. Each element takes at least one byte, which bounds it.
    pub(crate) fn count(&mut self, place: &'static str) -> Result<usize, Malformed> {
        let count = usize::try_from(self.number(place)?).unwrap_or(usize::MAX);
        if count > self.rest.len() {
            return Err(Malformed { place });
        }
        Ok(count)
    }

    pub(crate) fn fixed(&mut self, place: &'static str) -> Result<u64, Malformed> {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(self.take(8, place)?);
        Ok(u64::from_le_bytes(bytes))
    }

    /// A copy, so that a short value doesn't keep a long message in memory.
    pub(crate) fn bytes(&mut self, max: usize, place: &'static str) -> Result<Bytes, Malformed> {
        let count = self.count(place)?;
        if count > max {
            return Err(Malformed { place });
        }
        Ok(Bytes::copy_from_slice(self.take(count, place)?))
    }

    pub(crate) fn text(&mut self, max: usize, place: &'static str) -> Result<Box<str>, Malformed> {
        let bytes = self.bytes(max, place)?;
        let text = core::str::from_utf8(&bytes).map_err(|_| Malformed { place })?;
        Ok(text.into())
    }

    pub(crate) fn stamp(&mut self, place: &'static str) -> Result<Stamp, Malformed> {
        Ok(Stamp {
            time: Time::from_raw(self.fixed(place)?),
            origin: Origin::from_raw(self.fixed(place)?),
        })
    }

    pub(crate) fn vector(&mut self) -> Result<Vector, Malformed> {
        let place = "a vector";
        let count = self.count(place)?;
        let pair = |_| {
            let origin = Origin::from_raw(self.fixed(place)?);
            Ok((origin, Time::from_raw(self.number(place)?)))
        };
        (0..count).map(pair).collect()
    }

    pub(crate) fn changes(&mut self) -> Result<Vec<Change>, Malformed> {
        let count = self.count("the changes")?;
        let origins = self.count("the origins")?;
        let origin = |_| self.fixed("an origin").map(Origin::from_raw);
        let origins: Vec<Origin> = (0..origins).map(origin).collect::<Result<_, _>>()?;
        let mut last = 0_u64;
        // No preallocation: a decoded change is larger than its encoding, and the count is
        // untrusted.
        let mut changes = Vec::new();
        for _ in 0..count {
            changes.push(self.change(&origins, &mut last)?);
        }
        Ok(changes)
    }

    fn change(&mut self, origins: &[Origin], last: &mut u64) -> Result<Change, Malformed> {
        let wrong = |place| Malformed { place };
        let flags = self.number("a change's kind")?;
        let space = usize::try_from(flags >> 1).ok();
        let space = space.and_then(|number| Space::ALL.get(number));
        let space = *space.ok_or_else(|| wrong("a change's kind"))?;
        let time = last.wrapping_add_signed(self.signed("a time")?);
        *last = time;
        let origin = usize::try_from(self.number("a writer")?).ok();
        let origin = origin.and_then(|place| origins.get(place));
        let origin = *origin.ok_or_else(|| wrong("a writer"))?;
        let age = self.number("what was seen")?;
        let seen = match age {
            0 => 0,
            age => time.saturating_sub(age - 1),
        };
        let name = self.bytes(NAME_BYTES_MAX, "a key")?;
        let value_bytes_max = match space {
            Space::Value | Space::Wish => VALUE_BYTES_MAX + GENERATION_BYTES,
            _ => VALUE_BYTES_MAX,
        };
        let value =
            if flags & 1 == 0 { Some(self.bytes(value_bytes_max, "a value")?) } else { None };
        let time = Time::from_raw(time);
        let entry = Entry { stamp: Stamp { time, origin }, seen: Time::from_raw(seen), value };
        Ok(Change::new(Key { space, name }, entry))
    }

    fn shift(&mut self) -> Result<Shift, Malformed> {
        let place = "a shift";
        let from = Time::from_raw(self.fixed(place)?);
        let by_ms = self.number(place)?;
        let resume = Time::from_raw(self.fixed(place)?);
        let count = self.count(place)?;
        let pair = |_| {
            let old = Origin::from_raw(self.fixed(place)?);
            Ok((old, Origin::from_raw(self.fixed(place)?)))
        };
        Ok(Shift { from, by_ms, resume, writers: (0..count).map(pair).collect::<Result<_, _>>()? })
    }
}

/// The longest name of a register: a key, a member and their framing.
const NAME_BYTES_MAX: usize = KEY_BYTES_MAX * 2 + 64;

/// A log record. It takes effect atomically.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Record {
    /// The changes.
    pub changes: Vec<Change>,
    /// Changes found by anti-entropy. They apply even if the version vector covers them.
    pub repairs: Vec<Change>,
    /// The version vector entries that hold once the changes are applied.
    pub known: Vector,
    /// The time up to which each origin's tombstones were collected.
    pub collected: Vector,
    /// Timestamp corrections, applied before the changes.
    pub shifts: Vec<Shift>,
}

const RECORD_VERSION: u8 = 1;

impl Record {
    /// Encodes the record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_with(self.changes.iter())
    }

    /// Encodes the record of an actor's own changes, without collecting them.
    pub fn encode_own<'a>(changes: impl Iterator<Item = &'a Change> + Clone) -> Bytes {
        let stamps = changes.clone().map(|change| change.row().stamp);
        let known = stamps.map(|stamp| (stamp.origin, stamp.time)).collect();
        Self { known, ..Self::default() }.encode_with(changes)
    }

    fn encode_with<'a>(&self, changes: impl Iterator<Item = &'a Change> + Clone) -> Bytes {
        let mut writer = Writer::framed(RECORD_VERSION);
        writer.changes(changes);
        writer.changes(&self.repairs);
        writer.vector(&self.known);
        writer.vector(&self.collected);
        writer.number(self.shifts.len() as u64);
        for shift in &self.shifts {
            writer.shift(shift);
        }
        writer.finish()
    }

    /// Decodes a record.
    ///
    /// # Errors
    ///
    /// If the bytes are not a valid record.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::framed(bytes, RECORD_VERSION)?;
        let record = Self {
            changes: reader.changes()?,
            repairs: reader.changes()?,
            known: reader.vector()?,
            collected: reader.vector()?,
            shifts: {
                let count = reader.count("shifts")?;
                (0..count).map(|_| reader.shift()).collect::<Result<_, _>>()?
            },
        };
        reader.end()?;
        Ok(record)
    }

    /// Whether applying it has no effect.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
            && self.repairs.is_empty()
            && self.known.is_empty()
            && self.collected.is_empty()
            && self.shifts.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(time: u64, name: &'static str, value: Option<&'static str>) -> Change {
        let entry = Entry {
            stamp: Stamp { time: Time::of_millis(time), origin: Origin::from_raw(time % 3) },
            seen: Time::of_millis(time / 2),
            value: value.map(Into::into),
        };
        let key = Key { space: Space::Member, name: name.into() };
        Change::new(key, entry)
    }

    #[test]
    fn a_record_comes_back_and_every_damage_is_noticed() {
        let record = Record {
            changes: vec![change(1_800_000_000_000, "a", Some("b")), change(9, "", None)],
            repairs: vec![change(5, "c", Some(""))],
            known: [(Origin::from_raw(7), Time::of_millis(3))].into_iter().collect(),
            collected: Vector::default(),
            shifts: vec![Shift {
                from: Time::of_millis(9),
                by_ms: 4,
                resume: Time::of_millis(5),
                writers: [(Origin::from_raw(1), Origin::from_raw(2))].into(),
            }],
        };
        let bytes = record.encode();
        assert_eq!(Record::decode(&bytes), Ok(record));
        for at in 0..bytes.len() {
            Record::decode(&bytes[..at]).unwrap_err();
            let mut damaged = bytes.to_vec();
            damaged[at] ^= 4;
            Record::decode(&damaged).unwrap_err();
        }
    }

    #[test]
    fn a_change_takes_little_more_than_its_key_and_value() {
        let at = 1_800_000_000_000;
        let changes: Vec<_> =
            (0..1_000).map(|step| change(at + step, "0123456789abcdef", Some("v"))).collect();
        let content = changes.len() * 17;
        let record = Record { changes, ..Record::default() };
        assert!(record.encode().len() - content < 1_000 * 17);
    }

    #[test]
    fn numbers_have_64_bits_and_no_more() {
        for number in [0, 127, 128, 1 << 62, 1 << 63, u64::MAX] {
            let mut writer = Writer::default();
            writer.number(number);
            let bytes = writer.into_bytes();
            assert_eq!(Reader::plain(&bytes).number("here"), Ok(number));
        }
        let ends = |last: &[u8]| {
            let bytes = [&[0xff; 9], last].concat();
            Reader::plain(&bytes).number("here")
        };
        let wrong = Err(Malformed { place: "here" });
        assert_eq!(ends(&[1]), Ok(u64::MAX));
        assert_eq!([ends(&[2]), ends(&[0x81, 0]), ends(&[])], [wrong; 3]);
    }

    #[test]
    fn oversized_fields_are_refused() {
        let bytes = |max| Reader::plain(&[3, 7, 8, 9]).bytes(max, "here").ok();
        assert_eq!([2, 3].map(bytes), [None, Some(Bytes::from_static(&[7, 8, 9]))]);
        // Trailing bytes under a valid checksum.
        let mut writer = Writer::framed(RECORD_VERSION);
        writer.raw(&Record::default().encode()[HEAD_BYTES..]);
        writer.raw(&[0]);
        let place = "the end";
        assert_eq!(Record::decode(&writer.finish()), Err(Malformed { place }));
    }
}
