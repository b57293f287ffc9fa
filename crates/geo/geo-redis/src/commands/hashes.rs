//! Commands on hashes.

use std::borrow::Cow;

use bytes::Bytes;
use resp::{Encoder, parse_i64};

use super::keys::{Scan, scan_reply};
use super::sets::check_size;
use super::strings::{OVERFLOW, check_reply};
use super::{Call, Outcome, Stop, WRONG_TYPE, integer, wrong_arity};
use crate::hash::field_counter;
use crate::queue::Arguments;
use crate::scan::Position;
use crate::tally::Collection;
use crate::view::View;

/// What is listed of each field.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fields {
    Pairs,
    Names,
    Values,
}

pub(super) fn hset(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    set_fields(call, arguments, true).map(|added| call.out.count(added))
}

pub(super) fn hmset(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    set_fields(call, arguments, true).map(|_| call.out.ok())
}

pub(super) fn hsetnx(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    set_fields(call, arguments, false).map(|added| call.out.count(added))
}

/// Returns the number of new fields.
fn set_fields(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    replaces: bool,
) -> Result<usize, Stop> {
    let (key, name) = (&arguments[0], call.command.spec().name);
    if arguments.len().is_multiple_of(2) {
        return Err(wrong_arity(name).into());
    }
    check_size(key, arguments.rest(1).step_by(2), "field")?;
    let (mut added, mut joined) = (0, None);
    for at in (1..arguments.len()).step_by(2) {
        let (field, value) = (&arguments[at], &arguments[at + 1]);
        if replaces && let Some(generation) = call.keys.replace_field(key, field, value) {
            joined = joined.or(Some(generation));
            continue;
        }
        if joined.is_none() {
            check_type(call.keys.view(), key)?;
        }
        let generation = joined.unwrap_or_else(|| call.keys.join_collection(key));
        joined = Some(generation);
        let is_new = call.keys.view().field(key, field).is_none();
        if is_new || replaces {
            call.keys.set_field(key, field, Some((generation, value)));
        }
        added += usize::from(is_new);
    }
    Ok(added)
}

pub(super) fn hincrby(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, field, by) = (&arguments[0], &arguments[1], integer(&arguments[2])?);
    check_size(key, core::iter::once(field), "field")?;
    if let Some(after) = call.keys.add_to_field(key, field, by) {
        call.out.integer(after);
        return Ok(());
    }
    check_type(call.keys.view(), key)?;
    let generation = call.keys.join_collection(key);
    let before = call.keys.view().field(key, field).map_or(Some(0), |it| parse_i64(&it.0));
    let before = before.ok_or("ERR hash value is not an integer")?;
    let after = before.checked_add(by).ok_or(OVERFLOW)?;
    call.keys.add_to(key, &field_counter(key, field), generation, by).ok_or(OVERFLOW)?;
    call.out.integer(after);
    Ok(())
}

/// Writes every field, also one that is missing here, as `SREM` does.
pub(super) fn hdel(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let key = &arguments[0];
    check_size(key, arguments.rest(1), "field")?;
    let mut removed = 0;
    for (at, field) in arguments.rest(1).enumerate() {
        if call.keys.delete_field(key, field) {
            removed += 1;
            continue;
        }
        if at == 0 {
            check_type(call.keys.view(), key)?;
        }
        removed += usize::from(call.keys.view().field(key, field).is_some());
        call.keys.set_field(key, field, None);
    }
    call.out.count(removed);
    Ok(())
}

pub(super) fn hget(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    read_fields(call, arguments, |text, out| out.optional_bulk(text))
}

pub(super) fn hmget(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    call.out.array(arguments.len() - 1);
    hget(call, arguments)
}

pub(super) fn hexists(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    read_fields(call, arguments, |text, out| out.integer(text.is_some().into()))
}

pub(super) fn hstrlen(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    read_fields(call, arguments, |text, out| out.count(text.unwrap_or_default().len()))
}

fn read_fields(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    reply: impl Fn(Option<&[u8]>, &mut Encoder<'_>),
) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    let mut has_fields = false;
    for field in arguments.rest(1) {
        let text = view.field(key, field).map(|it| it.0);
        has_fields |= text.is_some();
        reply(text.as_deref(), &mut call.out);
        check_reply(&call.out)?;
    }
    check_type_given(view, key, has_fields)
}

pub(super) fn hlen(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let size = call.keys.size(Collection::Hash, &arguments[0]);
    check_type_given(call.keys.view(), &arguments[0], size > 0)?;
    call.out.count(size);
    Ok(())
}

/// `HGETALL`, `HKEYS` and `HVALS`.
pub(super) fn hgetall(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    listed: Fields,
) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    let fields = Vec::from_iter(view.fields(key, None).map(|(name, (text, _))| (name, text)));
    check_type_given(view, key, !fields.is_empty())?;
    match listed {
        Fields::Pairs => call.out.map(fields.len()),
        Fields::Names | Fields::Values => call.out.array(fields.len()),
    }
    for (field, text) in fields {
        if listed != Fields::Values {
            call.out.bulk(field);
        }
        if listed != Fields::Names {
            call.out.bulk(&text);
        }
    }
    Ok(())
}

pub(super) fn hscan(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let scan = Scan::parse(call, arguments, 1)?;
    let page = fields(call.keys.view(), &arguments[0], scan.position.after.as_deref())?;
    let mut page: Vec<_> = page.take(scan.count + 1).collect();
    let has_more = page.len() > scan.count;
    page.truncate(scan.count);
    let after = page.last().map(|(field, _)| Bytes::copy_from_slice(field));
    let matching = page.into_iter().filter(|(field, _)| scan.matches(field));
    let words: Vec<_> = matching.flat_map(|(field, text)| [field.to_vec(), text.into()]).collect();
    scan_reply(call, &words, has_more.then_some(Position { phase: 0, after }));
    Ok(())
}

/// Fails if a key has another type. A hash may be empty: finding a field passes all removed ones.
fn check_type(view: View<'_>, key: &[u8]) -> Outcome {
    check_type_given(view, key, false)
}

/// As [`check_type`]. A field hides any set, so a caller that has found one saves a seek.
fn check_type_given(view: View<'_>, key: &[u8], has_fields: bool) -> Outcome {
    let is_set = || !has_fields && view.has_set(key) && !view.has_fields(key);
    if view.string(key).is_some() || is_set() { Err(WRONG_TYPE.into()) } else { Ok(()) }
}

fn fields<'a>(
    view: View<'a>,
    key: &[u8],
    after: Option<&[u8]>,
) -> Result<impl Iterator<Item = (&'a [u8], Cow<'a, [u8]>)> + use<'a>, Stop> {
    check_type(view, key)?;
    Ok(view.fields(key, after).map(|(name, (text, _))| (name, text)))
}
