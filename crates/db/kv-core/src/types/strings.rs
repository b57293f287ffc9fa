//! Strings: their opcodes, and what each one does.

use bytes::{BufMut, Bytes, BytesMut};

use crate::collections::{Failure, refusal};
use crate::command::{AppendReturning, Command, Put, Returning};
use crate::execution::{Execution, NewDeadline, integer, refuse, returned, string};
use crate::extended::Extended;
use crate::limits::{STRING_BYTES_MAX, VALUE_BYTES_MAX};
use crate::matching::digest;
use crate::number::{format_i64, parse_i64};
use crate::opcode::{Description, KeyAccess, Keys, Records, opcodes};
use crate::options::{Condition, ConditionField, Expiry, ExpiryField};
use crate::reply::{Reply, ReplyError};
use crate::table::{Patch, Record, Table};
use crate::wire::{Flag, KEY, List, Number, Signed, Tags, Text, VALUE, put_string};

/// String commands beyond those that [`Command`] lists itself.
///
/// These reads run where the value is and return only their result.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum StringCommand<'a> {
    /// The length of a value. Reply: `Integer`, or `Nil` if the key is absent.
    Length {
        /// The key.
        key: &'a [u8],
    },
    /// A part of a value. Reply: `Value`, which is empty if the key is absent.
    Range {
        /// The key.
        key: &'a [u8],
        /// The first byte; a negative index counts from the end.
        start: i64,
        /// The last byte, likewise.
        end: i64,
    },
    /// The [`digest`] of a value. Reply: `Value`, in 16 hexadecimal digits.
    Digest {
        /// The key.
        key: &'a [u8],
    },
    /// The name of the encoding that Redis would choose for a value. Reply: `Value`.
    Encoding {
        /// The key.
        key: &'a [u8],
    },
    /// A put whose value exceeds [`VALUE_BYTES_MAX`].
    PutLarge(Put<'a>),
    /// The same for `SETRANGE`, or for `APPEND` if the offset is negative. Reply: `Integer`.
    WriteLarge {
        /// The key.
        key: &'a [u8],
        /// Where the value is written.
        offset: i64,
        /// The bytes to write.
        value: &'a [u8],
    },
    /// A `PutLarge` whose value follows in `Fill`s: see [`crate::staging::cut`].
    BeginPut {
        /// The key.
        key: &'a [u8],
        /// The length of the whole value.
        length: u64,
        /// As in [`Put`].
        expiry: Expiry,
        /// As in [`Put`].
        condition: Condition<'a>,
        /// As in [`Put`].
        returning: Returning,
    },
    /// The same for `WriteLarge`.
    BeginWrite {
        /// The key.
        key: &'a [u8],
        /// Where the value is written.
        offset: i64,
        /// The length of the whole value.
        length: u64,
    },
    /// The next bytes of such a value. They are ignored if the write was refused. Reply: `Ok`.
    Fill {
        /// The key.
        key: &'a [u8],
        /// The bytes.
        value: &'a [u8],
    },
}

/// A plain `Put` has this shorter form, which bypasses the table below: key, value.
pub(crate) const SET: u8 = 1;

/// The longest string that Redis stores in one allocation with its header.
const EMBEDDED_BYTES_MAX: usize = 44;

const LARGE: Text = Text("a value", STRING_BYTES_MAX);

const RETURNING: Tags<Returning> =
    Tags("returning", &[Returning::Status, Returning::Old, Returning::Version]);

const APPEND_RETURNING: Tags<AppendReturning> = Tags(
    "returning",
    &[
        AppendReturning::NewLength,
        AppendReturning::OldLength,
        AppendReturning::OldValue,
        AppendReturning::LargeLength,
    ],
);

opcodes! {
    on records {
        17 => [Command::Get { key }] (key: KEY),
            Description::reads("GET", "get").key(key).needs("get", KeyAccess::Read),
            get(records, key);

        48 => [Command::String(StringCommand::Length { key })] (key: KEY),
            Description::reads("STRLEN", "length").key(key).needs("strlen", KeyAccess::Metadata),
            compute(records, key, |value| value.map_or(Reply::Nil, |it| integer(it.len())));

        49 => [Command::String(StringCommand::Range { key, start, end })]
            (key: KEY, start: Signed("an index"), end: Signed("an index")),
            Description::reads("GETRANGE", "range").key(key).needs("getrange", KeyAccess::Read),
            compute(records, key, |value| range(value, *start, *end));

        50 => [Command::String(StringCommand::Digest { key })] (key: KEY),
            Description::reads("DIGEST", "digest").key(key).needs("digest", KeyAccess::Read),
            compute(records, key, |value| Reply::Value(value.map(hex_digest)));

        51 => [Command::String(StringCommand::Encoding { key })] (key: KEY),
            Description::reads("ENCODING", "encoding")
                .key(key)
                .needs("object|encoding", KeyAccess::Metadata),
            compute(records, key, |value| Reply::Value(value.map(encoding)));
    }

    on execution {
        2 => [Command::Put(Put { key, value, expiry, condition, returning })]
            (key: KEY, value: VALUE, expiry: ExpiryField, condition: ConditionField,
                returning: RETURNING),
            Description::writes("SET", "put")
                .key(key)
                .value(value)
                .needs("set", put_access(*condition, *returning)),
            execution.put(&Put {
                key,
                value,
                expiry: *expiry,
                condition: *condition,
                returning: *returning,
            });

        3 => [Command::Append { key, value, returning }]
            (key: KEY, value: VALUE, returning: APPEND_RETURNING),
            Description::writes("APPEND", "append")
                .key(key)
                .value(value)
                .needs("append", KeyAccess::Write),
            execution.append(key, value, *returning);

        4 => [Command::SetRange { key, offset, value }]
            (key: KEY, offset: Number("an offset"), value: VALUE),
            Description::writes("SETRANGE", "setrange")
                .key(key)
                .value(value)
                .needs("setrange", KeyAccess::Write),
            execution.set_range(key, *offset, value);

        // Like every write that outgrows a record, these five continue in `large_strings`.
        55 => [Command::String(StringCommand::PutLarge(Put { key, value, expiry, condition, returning }))]
            (key: KEY, value: LARGE, expiry: ExpiryField, condition: ConditionField,
                returning: RETURNING),
            Description::writes("SET", "put-large").key(key).value(value),
            Ok(Reply::Error(ReplyError::TooLarge));

        56 => [Command::String(StringCommand::WriteLarge { key, offset, value })]
            (key: KEY, offset: Signed("an offset"), value: LARGE),
            Description::writes("SETRANGE", "write-large").key(key).value(value),
            Ok(Reply::Error(ReplyError::TooLarge));

        58 => [Command::String(StringCommand::BeginPut { key, length, expiry, condition, returning })]
            (key: KEY, length: Number("a length"), expiry: ExpiryField, condition: ConditionField,
                returning: RETURNING),
            Description::writes("SET", "begin-put").key(key),
            Ok(Reply::Error(ReplyError::TooLarge));

        59 => [Command::String(StringCommand::BeginWrite { key, offset, length })]
            (key: KEY, offset: Signed("an offset"), length: Number("a length")),
            Description::writes("SETRANGE", "begin-write").key(key),
            Ok(Reply::Error(ReplyError::TooLarge));

        60 => [Command::String(StringCommand::Fill { key, value })] (key: KEY, value: VALUE),
            Description::writes("FILL", "fill").key(key).value(value),
            Ok(Reply::Error(ReplyError::TooLarge));

        7 => [Command::Increment { key, by }] (key: KEY, by: Signed("an increment")),
            Description::writes("INCRBY", "increment")
                .key(key)
                .number(*by)
                .needs("incrby", KeyAccess::ReadWrite),
            execution.increment(key, *by);

        8 => [Command::IncrementFloat { key, by }] (key: KEY, by: VALUE),
            Description::writes("INCRBYFLOAT", "increment-float")
                .key(key)
                .value(by)
                .needs("incrbyfloat", KeyAccess::ReadWrite),
            execution.increment_float(key, by);

        9 => [Command::GetDelete { key }] (key: KEY),
            Description::frees("GETDEL", "get-delete")
                .key(key)
                .needs("getdel", KeyAccess::ReadWrite),
            execution.get_delete(key);

        10 => [Command::GetExpire { key, expiry }] (key: KEY, expiry: ExpiryField),
            Description::frees("GETEX", "get-expire")
                .key(key)
                .needs("getex", KeyAccess::ReadWrite),
            execution.get_expire(key, *expiry);

        13 => [Command::MultiPut { pairs, only_if_none_exists }]
            (only_if_none_exists: Flag, pairs: List("pairs", (KEY, LARGE))),
            Description::writes("MSET", "multi-put")
                .keys(Keys::Pairs(pairs.as_slice()))
                .needs("mset", KeyAccess::Write),
            execution.multi_put(pairs, *only_if_none_exists);
    }
}

/// Encodes an unconditional put without expiry, the most common command, straight into a buffer.
pub fn encode_put(buf: &mut BytesMut, key: &[u8], value: &[u8]) {
    buf.reserve(key.len() + value.len() + 12);
    buf.put_u8(SET);
    put_string(buf, key);
    put_string(buf, value);
}

/// A put reads its key if the reply depends on the old value.
const fn put_access(condition: Condition<'_>, returning: Returning) -> KeyAccess {
    match (condition, returning) {
        (Condition::IfValue(_) | Condition::IfMatches(_), _) | (_, Returning::Old) => {
            KeyAccess::ReadWrite
        }
        _ => KeyAccess::Write,
    }
}

fn get<R: Records + ?Sized>(records: &mut R, key: &[u8]) -> Result<Reply, R::Error> {
    let Some((meta, value)) = records.get(key)? else {
        return Ok(Reply::Value(None));
    };
    let refusal = string(Record { meta, value: &value }).err();
    Ok(refusal.map_or_else(|| Reply::Value(Some(value.into_owned().into())), Reply::Error))
}

/// Computes a reply from a string in place.
fn compute<R: Records + ?Sized>(
    records: &mut R,
    key: &[u8],
    reply: impl FnOnce(Option<&[u8]>) -> Reply,
) -> Result<Reply, R::Error> {
    let Some((meta, value)) = records.get(key)? else {
        return Ok(reply(None));
    };
    let record = string(Record { meta, value: &value });
    Ok(record.map_or_else(Reply::Error, |record| reply(Some(record.value))))
}

fn range(value: Option<&[u8]>, start: i64, end: i64) -> Reply {
    let part = slice(value.unwrap_or_default(), start, end);
    Reply::Value(Some(Bytes::copy_from_slice(part)))
}

fn slice(value: &[u8], start: i64, end: i64) -> &[u8] {
    &value[offsets(value.len(), start, end)]
}

/// From `start` to `end`, both included; negative ones count from the end.
pub(crate) fn offsets(length: usize, start: i64, end: i64) -> core::ops::Range<usize> {
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let len = i64::try_from(length).unwrap_or(i64::MAX);
    let absolute = |index: i64| {
        if index < 0 { (len + index).max(0) } else { index }
    };
    let (start, end) = (absolute(start), absolute(end).min(len - 1));
    if start > end || len == 0 {
        return 0..0;
    }
    let index = |at: i64| usize::try_from(at).unwrap_or(0);
    index(start)..index(end) + 1
}

pub(super) fn hex_digest(value: &[u8]) -> Bytes {
    format!("{:016x}", digest(value)).into()
}

pub(crate) fn encoding(value: &[u8]) -> Bytes {
    Bytes::from_static(match value {
        _ if parse_i64(value).is_some() => b"int",
        _ if value.len() <= EMBEDDED_BYTES_MAX => b"embstr",
        _ => b"raw",
    })
}

impl<T: Table> Execution<'_, T> {
    fn put(&mut self, put: &Put<'_>) -> Result<Reply, T::Error> {
        if put.is_plain() {
            self.overwrite(self.table.key(put.key), put.value)?;
            return Ok(Reply::Ok);
        }
        let deadline = match self.resolve(put.expiry) {
            Ok(deadline) => deadline,
            Err(error) => return Ok(Reply::Error(error)),
        };
        let key = self.table.key(put.key);
        let current = self.table.get(key)?;
        if put.returning == Returning::Old
            && let Some(Err(error)) = current.map(string)
        {
            return Ok(Reply::Error(error));
        }
        let refusal = refuse(put.condition, current);
        let old = current.filter(|_| put.returning == Returning::Old);
        let old = old.and_then(|record| returned(self.allowance, self.wanted, record.value));
        let meta = current.map(|record| record.meta);
        if let Some(refusal) = refusal {
            return Ok(if put.returning == Returning::Old { Reply::Value(old) } else { refusal });
        }
        let version = self.store(key, meta, deadline, put.value)?;
        if deadline != NewDeadline::Past {
            self.notify(b'$', "set", key);
        }
        if matches!(deadline, NewDeadline::At(_)) || version == 0 && meta.is_some() {
            self.notify_deadline(deadline, key);
        }
        Ok(match put.returning {
            Returning::Status => Reply::Ok,
            Returning::Old => Reply::Value(old),
            Returning::Version => Reply::Version(version),
        })
    }

    fn get_delete(&mut self, key: &[u8]) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let value = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => returned(self.allowance, self.wanted, record.value),
            None => None,
        };
        if self.remove(key)? {
            self.notify(b'g', "del", key);
        }
        Ok(Reply::Value(value))
    }

    fn get_expire(&mut self, key: &[u8], expiry: Expiry) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let (meta, value) = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => (record.meta, record.value.to_vec()),
            None => return Ok(Reply::Value(None)),
        };
        let deadline = match self.resolve(expiry) {
            Ok(deadline) => deadline,
            Err(error) => return Ok(Reply::Error(error)),
        };
        if deadline.changes(meta) {
            self.store(key, Some(meta), deadline, &value)?;
            self.notify_deadline(deadline, key);
        }
        self.allowance.count_reply(value.len());
        Ok(Reply::Value(self.wanted.then(|| Bytes::from(value))))
    }

    fn multi_put(
        &mut self,
        pairs: &[(&[u8], &[u8])],
        only_if_none_exists: bool,
    ) -> Result<Reply, T::Error> {
        if only_if_none_exists {
            for (key, _) in pairs {
                let key = self.table.key(key);
                if self.table.get(key)?.is_some() {
                    return Ok(Reply::Integer(0));
                }
            }
        }
        if pairs.iter().any(|(_, value)| value.len() > VALUE_BYTES_MAX) {
            return Ok(Reply::Error(ReplyError::TooLarge));
        }
        for (key, value) in pairs {
            let key = self.table.key(key);
            self.overwrite(key, value)?;
        }
        Ok(if only_if_none_exists { Reply::Integer(1) } else { Reply::Ok })
    }

    fn append(
        &mut self,
        key: &[u8],
        value: &[u8],
        returning: AppendReturning,
    ) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let (meta, old) = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => (Some(record.meta), record.value),
            None => (None, &[][..]),
        };
        let patch = Patch { length: old.len() + value.len(), parts: &[(old.len(), value)] };
        if meta.is_some() && patch.length > VALUE_BYTES_MAX {
            return Ok(Reply::Error(ReplyError::TooLarge));
        }
        let reply = match returning {
            AppendReturning::NewLength | AppendReturning::LargeLength => integer(patch.length),
            AppendReturning::OldLength => integer(old.len()),
            AppendReturning::OldValue => {
                Reply::Value(meta.and_then(|_| returned(self.allowance, self.wanted, old)))
            }
        };
        match meta {
            Some(meta) => self.patch(key, meta, patch)?,
            None => drop(self.store(key, None, NewDeadline::Same, value)?),
        }
        self.notify(b'$', "append", key);
        Ok(reply)
    }

    fn set_range(&mut self, key: &[u8], offset: u64, value: &[u8]) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let (meta, old) = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => (Some(record.meta), record.value),
            None => (None, &[][..]),
        };
        if value.is_empty() {
            return Ok(integer(old.len()));
        }
        let end = usize::try_from(offset)
            .ok()
            .and_then(|start| start.checked_add(value.len()).filter(|&end| end <= VALUE_BYTES_MAX));
        let Some(end) = end else {
            return Ok(Reply::Error(ReplyError::TooLarge));
        };
        let patch = Patch { length: end.max(old.len()), parts: &[(end - value.len(), value)] };
        let padding = (end - value.len()).saturating_sub(old.len());
        if padding > self.allowance.bytes() {
            return Ok(refusal(Failure::CREATES_TOO_MUCH));
        }
        self.allowance.spend(padding);
        match meta {
            Some(meta) => self.patch(key, meta, patch)?,
            None => drop(self.store(key, None, NewDeadline::Same, &patch.applied_to(&[]))?),
        }
        self.notify(b'$', "setrange", key);
        Ok(integer(patch.length))
    }

    fn increment(&mut self, key: &[u8], by: i64) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let (meta, number) = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => match parse_i64(record.value) {
                Some(number) => (Some(record.meta), number),
                None => return Ok(Reply::Error(ReplyError::NotAnInteger)),
            },
            None => (None, 0),
        };
        let Some(sum) = number.checked_add(by) else {
            return Ok(Reply::Error(ReplyError::Overflow));
        };
        self.store(key, meta, NewDeadline::Same, format_i64(sum).as_bytes())?;
        self.notify(b'$', "incrby", key);
        Ok(Reply::Integer(sum))
    }

    fn increment_float(&mut self, key: &[u8], by: &[u8]) -> Result<Reply, T::Error> {
        let key = self.table.key(key);
        let (meta, number) = match self.table.get(key)?.map(string) {
            Some(Err(error)) => return Ok(Reply::Error(error)),
            Some(Ok(record)) => (Some(record.meta), Extended::parse(record.value)),
            None => (None, Some(Extended::ZERO)),
        };
        let (Some(number), Some(by)) = (number, Extended::parse(by)) else {
            return Ok(Reply::Error(ReplyError::NotAFloat));
        };
        let Some(text) = number.add(by).format() else {
            return Ok(Reply::Error(ReplyError::NotFinite));
        };
        self.store(key, meta, NewDeadline::Same, text.as_bytes())?;
        self.notify(b'$', "incrbyfloat", key);
        Ok(Reply::Float(Bytes::from(text)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_cut_as_in_redis() {
        for (start, end, expected) in [
            (0, 3, "This"),
            (-3, -1, "ing"),
            (0, -1, "This is a string"),
            (10, 100, "string"),
            (5, 1, ""),
            (-1, -5, ""),
            (-100, 3, "This"),
            (16, 20, ""),
            (0, i64::MAX, "This is a string"),
            (i64::MIN, i64::MAX, "This is a string"),
            (0, -100, "T"),
        ] {
            let found = slice(b"This is a string", start, end);
            assert_eq!(found, expected.as_bytes(), "{start} {end}");
        }
        assert_eq!(slice(b"", 0, -1), b"");
    }
}
