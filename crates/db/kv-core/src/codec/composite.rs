//! Encoding of composite replies.

use core::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::limits::{BATCH_COMMANDS_MAX, KEY_BYTES_MAX, MATCHING_KEYS_MAX, VALUE_BYTES_MAX};
use crate::listing::{ListItem, ListPage};
use crate::reply::{Reply, Seen, TransactionReply};
use crate::time::ClusterTime;
use crate::value::{Kind, Meta};
use crate::wire::{
    DecodeError, put_bool, put_number, put_string, take_bool, take_count, take_count_up_to,
    take_i64, take_number, take_string, take_u8,
};

const SEEN: u8 = 9;
const LISTING: u8 = 10;
const TRANSACTION: u8 = 11;

/// The tags of these replies.
pub(super) const TAGS: RangeInclusive<u8> = SEEN..=TRANSACTION;

pub(super) fn encode(reply: &Reply, buf: &mut BytesMut) {
    match reply {
        Reply::Seen(seen) => {
            buf.put_u8(SEEN);
            put_time(buf, seen.time);
            put_bool(buf, seen.record.is_some());
            if let Some((meta, value)) = &seen.record {
                put_meta(buf, *meta);
                put_string(buf, value);
            }
        }
        Reply::Listing(page) => {
            buf.put_u8(LISTING);
            put_bool(buf, page.more);
            put_time(buf, page.time);
            put_number(buf, page.items.len() as u64);
            for item in &page.items {
                put_string(buf, &item.key);
                put_meta(buf, item.meta);
                put_string(buf, &item.value);
            }
        }
        Reply::Transaction(done) => {
            begin_transaction(done, buf);
            for reply in &done.replies {
                reply.encode(buf);
            }
        }
        _ => unreachable!("the caller encodes replies of one part itself"),
    }
}

/// Appends what precedes the replies of a transaction.
pub(super) fn begin_transaction(done: &TransactionReply, buf: &mut BytesMut) {
    buf.put_u8(TRANSACTION);
    put_bool(buf, done.succeeded);
    put_number(buf, done.replies.len() as u64);
}

/// Decodes what follows a tag; values are slices of `input`.
pub(super) fn decode(tag: u8, input: &mut Bytes) -> Result<Reply, DecodeError> {
    match tag {
        SEEN => {
            let time = take(input, take_time)?;
            let record = if take(input, take_bool)? {
                let meta = take(input, take_meta)?;
                Some((meta, take_bytes(input, "a value", VALUE_BYTES_MAX)?))
            } else {
                None
            };
            Ok(Reply::Seen(Box::new(Seen { time, record })))
        }
        LISTING => {
            let more = take(input, take_bool)?;
            let time = take(input, take_time)?;
            let count = take(input, |rest| take_count_up_to(rest, "records", MATCHING_KEYS_MAX))?;
            let items = (0..count).map(|_| take_item(input)).collect::<Result<_, _>>()?;
            Ok(Reply::Listing(Box::new(ListPage { items, more, time })))
        }
        _ => {
            let succeeded = take(input, take_bool)?;
            let count = take(input, |rest| take_count(rest, "replies"))?;
            if count > BATCH_COMMANDS_MAX {
                return Err(DecodeError::TooLong {
                    what: "a transaction's answer",
                    length: count as u64,
                    length_max: BATCH_COMMANDS_MAX,
                });
            }
            let replies = (0..count)
                .map(|_| {
                    if input.first() == Some(&TRANSACTION) {
                        let (what, value) = ("reply in a transaction", u64::from(TRANSACTION));
                        return Err(DecodeError::Unknown { what, value });
                    }
                    Reply::decode(input)
                })
                .collect::<Result<_, _>>()?;
            Ok(Reply::Transaction(Box::new(TransactionReply { succeeded, replies })))
        }
    }
}

fn take_item(input: &mut Bytes) -> Result<ListItem, DecodeError> {
    Ok(ListItem {
        key: take_bytes(input, "a key", KEY_BYTES_MAX)?,
        meta: take(input, take_meta)?,
        value: take_bytes(input, "a value", VALUE_BYTES_MAX)?,
    })
}

fn put_time(buf: &mut BytesMut, time: ClusterTime) {
    put_number(buf, time.now_ms());
    buf.put_i64_le(time.calendar_ahead_ms());
}

fn take_time(input: &mut &[u8]) -> Result<ClusterTime, DecodeError> {
    let now_ms = take_number(input, "a time")?;
    Ok(ClusterTime::new(now_ms, take_i64(input, "a calendar")?))
}

fn put_meta(buf: &mut BytesMut, meta: Meta) {
    buf.put_u8(meta.kind as u8);
    put_number(buf, meta.version);
    put_number(buf, meta.expires_ms);
}

fn take_meta(input: &mut &[u8]) -> Result<Meta, DecodeError> {
    let kind = take_u8(input, "a type")?;
    let Some(kind) = Kind::from_u8(kind) else {
        let (what, value) = ("type", u64::from(kind));
        return Err(DecodeError::Unknown { what, value });
    };
    Ok(Meta {
        kind,
        version: take_number(input, "a version")?,
        expires_ms: take_number(input, "a deadline")?,
    })
}

/// Decodes a value that does not borrow from the input, and advances past it.
fn take<T>(
    input: &mut Bytes,
    take: impl FnOnce(&mut &[u8]) -> Result<T, DecodeError>,
) -> Result<T, DecodeError> {
    let mut rest: &[u8] = input;
    let taken = take(&mut rest)?;
    let consumed = input.len() - rest.len();
    input.advance(consumed);
    Ok(taken)
}

fn take_bytes(
    input: &mut Bytes,
    what: &'static str,
    length_max: usize,
) -> Result<Bytes, DecodeError> {
    let mut rest: &[u8] = input;
    let string = take_string(&mut rest, what, length_max)?;
    let bytes = input.slice_ref(string);
    let consumed = input.len() - rest.len();
    input.advance(consumed);
    Ok(bytes)
}
