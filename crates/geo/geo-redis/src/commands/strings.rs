//! Commands on strings and counters.

use std::borrow::Cow;

use resp::{Encoder, parse_i64};

use super::{
    Call, NOT_AN_INTEGER, Outcome, SYNTAX, Stop, WRONG_TYPE, integer, invalid_expiry, is,
    wrong_arity,
};
use crate::lifetime::FOREVER;
use crate::queue::Arguments;
use crate::view::{Content, Counter};

/// The longest reply to `MGET`, which may name one large value many times.
const REPLY_BYTES_MAX: usize = 512 << 20;

pub(super) const OVERFLOW: &str = "ERR increment or decrement would overflow";

/// An expiry option of `SET` or `GETEX`.
#[derive(Clone, Copy)]
enum Expiry<'a> {
    /// The option's name and its argument.
    Time(&'a [u8], &'a [u8]),
    /// `KEEPTTL` of `SET`, or `PERSIST` of `GETEX`.
    Flag,
}

pub(super) fn get(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let text = text(call.keys.view().content(&arguments[0]))?;
    call.out.optional_bulk(text.as_deref());
    Ok(())
}

pub(super) fn mget(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    call.out.array(arguments.len());
    for key in arguments.rest(0) {
        let text = text(call.keys.view().content(key)).unwrap_or_default();
        call.out.optional_bulk(text.as_deref());
        check_reply(&call.out)?;
    }
    Ok(())
}

pub(super) fn check_reply(out: &Encoder<'_>) -> Outcome {
    if out.len() > REPLY_BYTES_MAX {
        return Err(format!("ERR the reply exceeds {REPLY_BYTES_MAX} bytes").into());
    }
    Ok(())
}

pub(super) fn strlen(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let text = text(call.keys.view().content(&arguments[0]))?;
    call.out.count(text.map_or(0, |text| text.len()));
    Ok(())
}

pub(super) fn getrange(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (start, end) = (integer(&arguments[1])?, integer(&arguments[2])?);
    let text = text(call.keys.view().content(&arguments[0]))?.unwrap_or_default();
    let index = |at: i64| {
        let distance = usize::try_from(at.unsigned_abs()).unwrap_or(usize::MAX);
        if at < 0 { text.len().saturating_sub(distance) } else { distance }
    };
    let range = index(start)..index(end).saturating_add(1).min(text.len());
    let is_reversed = end < start && start < 0;
    let part = text.get(range).filter(|_| !is_reversed);
    call.out.bulk(part.unwrap_or_default());
    Ok(())
}

pub(super) fn set(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, value) = (&arguments[0], &arguments[1]);
    if arguments.len() == 2 {
        return store(call, key, value, None);
    }
    if arguments.len() == 4 && ["EX", "PX"].iter().any(|it| is(&arguments[2], it)) {
        let deadline = deadline(call, &arguments[2], &arguments[3])?;
        return store(call, key, value, Some(deadline));
    }
    let conditions = ["NX", "XX", "GET"];
    let [nx, xx, get] = conditions.map(|option| arguments.rest(2).any(|word| is(word, option)));
    if nx && xx {
        return Err(SYNTAX.into());
    }
    let options = arguments.rest(2).filter(|word| !conditions.iter().any(|it| is(word, it)));
    let expiry = expiry(options, "KEEPTTL")?;
    let deadline = match expiry {
        None => None,
        Some(Expiry::Time(option, amount)) => Some(deadline(call, option, amount)?),
        Some(Expiry::Flag) => call.keys.view().deadline(key),
    };
    let old = if get { owned_text(call, key)? } else { None };
    let applies = !(nx || xx) || call.keys.view().exists(key) == xx;
    if applies && nx && value == b"0" {
        // Rate limiters open a window like this. A string would overwrite another region's block.
        let generation = call.keys.start(key, deadline.unwrap_or(FOREVER));
        call.keys.add_to(key, &Counter::of(key), generation, 0).ok_or(OVERFLOW)?;
    } else if applies && matches!(expiry, Some(Expiry::Flag)) {
        call.keys.set_keeping_expiry(key, value)?;
    } else if applies {
        call.keys.set(key, value, deadline)?;
    }
    if applies && !get {
        call.out.ok();
    } else {
        call.out.optional_bulk(old.as_deref());
    }
    Ok(())
}

/// `GETSET` and `GETDEL`.
pub(super) fn take(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, old) = (&arguments[0], owned_text(call, &arguments[0])?);
    match arguments.get(1) {
        Some(value) => call.keys.set(key, value, None)?,
        None if old.is_some() => call.keys.delete(key)?,
        None => {}
    }
    call.out.optional_bulk(old.as_deref());
    Ok(())
}

/// `SETEX` and `PSETEX`.
pub(super) fn setex(call: &mut Call<'_, '_>, arguments: Arguments<'_>, option: &[u8]) -> Outcome {
    let deadline = deadline(call, option, &arguments[1])?;
    store(call, &arguments[0], &arguments[2], Some(deadline))
}

/// `MSET`, `MSETNX` and `SETNX`.
pub(super) fn mset(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    is_conditional: bool,
) -> Outcome {
    if !arguments.len().is_multiple_of(2) {
        return Err(wrong_arity(call.command.spec().name).into());
    }
    if is_conditional && arguments.rest(0).step_by(2).any(|key| call.keys.view().exists(key)) {
        call.out.integer(0);
        return Ok(());
    }
    while call.carry.next < arguments.len() {
        let at = call.carry.next;
        call.keys.set(&arguments[at], &arguments[at + 1], None)?;
        call.carry.next += 2;
    }
    match is_conditional {
        true => call.out.integer(1),
        false => call.out.ok(),
    }
    Ok(())
}

pub(super) fn getex(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, expiry) = (&arguments[0], expiry(arguments.rest(1), "PERSIST")?);
    let Some(text) = owned_text(call, key)? else {
        call.out.null();
        return Ok(());
    };
    match expiry {
        None => {}
        Some(Expiry::Flag) if call.keys.view().deadline(key).is_none() => {}
        Some(Expiry::Flag) => call.keys.expire(key, FOREVER),
        Some(Expiry::Time(option, amount)) => {
            let deadline = deadline(call, option, amount)?;
            call.keys.expire(key, deadline);
        }
    }
    call.out.bulk(&text);
    Ok(())
}

/// `INCR`, `DECR`, `INCRBY` and `DECRBY`.
pub(super) fn incr(call: &mut Call<'_, '_>, arguments: Arguments<'_>, sign: i64) -> Outcome {
    let key = &arguments[0];
    let by = arguments.get(1).map_or(Ok(1), integer)?;
    let by = by.checked_mul(sign).ok_or("ERR decrement would overflow")?;
    if let Some(after) = call.keys.add_again(key, by) {
        call.out.integer(after);
        return Ok(());
    }
    let before = match call.keys.view().content(key) {
        Content::Set | Content::Hash => return Err(WRONG_TYPE.into()),
        Content::Text(text) => Some(parse_i64(text).ok_or(NOT_AN_INTEGER)?),
        Content::Number(number) => Some(number),
        Content::Missing => None,
    };
    let after = before.unwrap_or(0).checked_add(by).ok_or(OVERFLOW)?;
    let generation = match before.and_then(|_| call.keys.join_counter(key)) {
        Some(generation) => generation,
        None => call.keys.start(key, FOREVER),
    };
    call.keys.add_to(key, &Counter::of(key), generation, by).ok_or(OVERFLOW)?;
    call.out.integer(after);
    Ok(())
}

fn store(call: &mut Call<'_, '_>, key: &[u8], value: &[u8], deadline: Option<i64>) -> Outcome {
    call.keys.set(key, value, deadline)?;
    call.out.ok();
    Ok(())
}

pub(super) fn owned_text(call: &mut Call<'_, '_>, key: &[u8]) -> Result<Option<Vec<u8>>, Stop> {
    Ok(text(call.keys.view().content(key))?.map(Cow::into_owned))
}

fn text(content: Content<'_>) -> Result<Option<Cow<'_, [u8]>>, Stop> {
    match content {
        Content::Missing => Ok(None),
        Content::Text(text) => Ok(Some(text.into())),
        Content::Number(number) => Ok(Some(number.to_string().into_bytes().into())),
        Content::Set | Content::Hash => Err(WRONG_TYPE.into()),
    }
}

/// Parses the options. As in Redis, one may be repeated, but different ones exclude each other.
fn expiry<'a>(
    mut words: impl Iterator<Item = &'a [u8]>,
    flag: &str,
) -> Result<Option<Expiry<'a>>, Stop> {
    let (mut first, mut expiry) = (None, None);
    while let Some(word) = words.next() {
        if !first.get_or_insert(word).eq_ignore_ascii_case(word) {
            return Err(SYNTAX.into());
        }
        expiry = Some(if is(word, flag) {
            Expiry::Flag
        } else if ["EX", "PX", "EXAT", "PXAT"].iter().any(|it| is(word, it)) {
            Expiry::Time(word, words.next().ok_or(SYNTAX)?)
        } else {
            return Err(SYNTAX.into());
        });
    }
    Ok(expiry)
}

fn deadline(call: &Call<'_, '_>, option: &[u8], amount: &[u8]) -> Result<i64, Stop> {
    let unit_ms = if is(&option[..1], "E") { 1_000 } else { 1 };
    let is_relative = option.len() == 2;
    let base_ms = if is_relative { call.keys.write_ms() } else { 0 };
    let positive = Some(integer(amount)?).filter(|amount| *amount > 0);
    let deadline = positive.and_then(|amount| amount.checked_mul(unit_ms)?.checked_add(base_ms));
    deadline.ok_or_else(|| invalid_expiry(call))
}
