//! Options that the commands of several data types share, and their codecs.

use bytes::{BufMut, BytesMut};

use crate::matching::Match;
use crate::wire::{
    DecodeError, Field, put_number, put_string, take_i64, take_number, take_u8, take_value, unknown,
};

/// A write's effect on the key's expiry.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Expiry {
    /// Leaves it as it is.
    Keep,
    /// Removes it: the key lives until it is deleted.
    Clear,
    /// Sets it. A deadline that has passed removes the key.
    Set(Deadline),
}

/// A key's deadline.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Deadline {
    /// At this many milliseconds since 1970, by the cluster's wall clock when the command runs.
    /// Later clock corrections do not move it.
    At(i64),
    /// This many milliseconds after the log entry's monotonic time.
    After(i64),
}

/// The condition of a put or a conditional delete.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Condition<'a> {
    /// Always.
    Always,
    /// If the key is absent.
    IfAbsent,
    /// If the key is present.
    IfPresent,
    /// If the key has this version; version 0 means absent.
    IfVersion(u64),
    /// If the key holds this value.
    IfValue(&'a [u8]),
    /// If the comparison is true.
    IfMatches(Match<'a>),
}

pub(crate) struct ExpiryField;

impl Field<'_> for ExpiryField {
    type Value = Expiry;

    fn put(&self, buf: &mut BytesMut, expiry: &Expiry) {
        match *expiry {
            Expiry::Keep => buf.put_u8(1),
            Expiry::Clear => buf.put_u8(2),
            Expiry::Set(Deadline::At(at_ms)) => {
                buf.put_u8(3);
                buf.put_i64_le(at_ms);
            }
            Expiry::Set(Deadline::After(span_ms)) => {
                buf.put_u8(4);
                buf.put_i64_le(span_ms);
            }
        }
    }

    fn take(&self, input: &mut &[u8]) -> Result<Expiry, DecodeError> {
        Ok(match take_u8(input, "an expiry")? {
            1 => Expiry::Keep,
            2 => Expiry::Clear,
            3 => Expiry::Set(Deadline::At(take_i64(input, "a deadline")?)),
            4 => Expiry::Set(Deadline::After(take_i64(input, "a deadline")?)),
            tag => return Err(unknown("expiry", tag)),
        })
    }
}

/// Encoded as an [`Expiry::Set`].
pub(crate) struct DeadlineField;

impl Field<'_> for DeadlineField {
    type Value = Deadline;

    fn put(&self, buf: &mut BytesMut, deadline: &Deadline) {
        ExpiryField.put(buf, &Expiry::Set(*deadline));
    }

    fn take(&self, input: &mut &[u8]) -> Result<Deadline, DecodeError> {
        match ExpiryField.take(input)? {
            Expiry::Set(deadline) => Ok(deadline),
            Expiry::Keep => Err(unknown("deadline", 1)),
            Expiry::Clear => Err(unknown("deadline", 2)),
        }
    }
}

pub(crate) struct ConditionField;

impl<'a> Field<'a> for ConditionField {
    type Value = Condition<'a>;

    fn put(&self, buf: &mut BytesMut, condition: &Condition<'a>) {
        match *condition {
            Condition::Always => buf.put_u8(1),
            Condition::IfAbsent => buf.put_u8(2),
            Condition::IfPresent => buf.put_u8(3),
            Condition::IfVersion(version) => {
                buf.put_u8(4);
                put_number(buf, version);
            }
            Condition::IfValue(value) => {
                buf.put_u8(5);
                put_string(buf, value);
            }
            Condition::IfMatches(Match::Equal(value)) => {
                buf.put_u8(6);
                put_string(buf, value);
            }
            Condition::IfMatches(Match::Different(value)) => {
                buf.put_u8(7);
                put_string(buf, value);
            }
            Condition::IfMatches(Match::Digest(digest)) => {
                buf.put_u8(8);
                buf.put_u64_le(digest);
            }
            Condition::IfMatches(Match::OtherDigest(digest)) => {
                buf.put_u8(9);
                buf.put_u64_le(digest);
            }
        }
    }

    fn take(&self, input: &mut &'a [u8]) -> Result<Condition<'a>, DecodeError> {
        Ok(match take_u8(input, "a condition")? {
            1 => Condition::Always,
            2 => Condition::IfAbsent,
            3 => Condition::IfPresent,
            4 => Condition::IfVersion(take_number(input, "a version")?),
            5 => Condition::IfValue(take_value(input)?),
            6 => Condition::IfMatches(Match::Equal(take_value(input)?)),
            7 => Condition::IfMatches(Match::Different(take_value(input)?)),
            8 => Condition::IfMatches(Match::Digest(take_digest(input)?)),
            9 => Condition::IfMatches(Match::OtherDigest(take_digest(input)?)),
            tag => return Err(unknown("condition", tag)),
        })
    }
}

fn take_digest(input: &mut &[u8]) -> Result<u64, DecodeError> {
    take_i64(input, "a digest").map(i64::cast_unsigned)
}
