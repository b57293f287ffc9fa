//! Commands on hashes.

use std::borrow::Cow;

use bytes::Bytes;
use resp::parse_i64;

use super::keys::{Scan, scan_reply};
use super::sets::check_size;
use super::strings::{OVERFLOW, check_reply};
use super::{Outcome, Stop, WRONG_TYPE, integer, wrong_arity};
use crate::pipeline::{Arguments, Call};
use crate::scan::Position;
use crate::view::{Content, View};

/// `HSET`, `HMSET` and `HSETNX`.
pub(super) fn hset(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, name) = (&arguments[0], call.command.spec().name);
    if arguments.len().is_multiple_of(2) {
        return Err(wrong_arity(name).into());
    }
    check_size(key, arguments.rest(1).step_by(2), "field")?;
    prepare(call, key)?;
    let mut added = 0;
    for (field, value) in arguments.rest(1).step_by(2).zip(arguments.rest(2).step_by(2)) {
        let is_new = call.keys.view().field(key, field).is_none();
        if is_new || name != "hsetnx" {
            call.keys.set_field(key, field, Some(value));
        }
        added += usize::from(is_new);
    }
    match name {
        "hmset" => call.out.ok(),
        _ => call.out.count(added),
    }
    Ok(())
}

pub(super) fn hincrby(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, field, by) = (&arguments[0], &arguments[1], integer(&arguments[2])?);
    check_size(key, core::iter::once(field), "field")?;
    prepare(call, key)?;
    let before = call.keys.view().field(key, field).map_or(Some(0), |text| parse_i64(&text));
    let before = before.ok_or("ERR hash value is not an integer")?;
    let after = before.checked_add(by).ok_or(OVERFLOW)?;
    call.keys.add_to_field(key, field, by).ok_or(OVERFLOW)?;
    call.out.integer(after);
    Ok(())
}

/// Writes every field, also one that is missing here, as `SREM` does.
pub(super) fn hdel(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let key = &arguments[0];
    check_size(key, arguments.rest(1), "field")?;
    let (exists, mut removed) = (exists(call.keys.view(), key)?, 0);
    for field in arguments.rest(1) {
        removed += usize::from(exists && call.keys.view().field(key, field).is_some());
        call.keys.set_field(key, field, None);
    }
    call.out.count(removed);
    Ok(())
}

/// `HGET`, `HMGET`, `HEXISTS` and `HSTRLEN`.
pub(super) fn hget(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, name, view) = (&arguments[0], call.command.spec().name, call.keys.view());
    let exists = exists(view, key)?;
    if name == "hmget" {
        call.out.array(arguments.len() - 1);
    }
    for field in arguments.rest(1) {
        let text = view.field(key, field).filter(|_| exists);
        match name {
            "hexists" => call.out.integer(text.is_some().into()),
            "hstrlen" => call.out.count(text.map_or(0, |text| text.len())),
            _ => call.out.optional_bulk(text.as_deref()),
        }
        check_reply(&call.out)?;
    }
    Ok(())
}

/// `HGETALL`, `HKEYS`, `HVALS` and `HLEN`.
pub(super) fn hgetall(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let name = call.command.spec().name;
    let fields = fields(call.keys.view(), &arguments[0], None)?;
    if name == "hlen" {
        call.out.count(fields.count());
        return Ok(());
    }
    let fields: Vec<_> = fields.collect();
    match name {
        "hgetall" => call.out.map(fields.len()),
        _ => call.out.array(fields.len()),
    }
    for (field, text) in fields {
        if name != "hvals" {
            call.out.bulk(field);
        }
        if name != "hkeys" {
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

/// Prepares to write a field.
fn prepare(call: &mut Call<'_, '_>, key: &[u8]) -> Outcome {
    if !exists(call.keys.view(), key)? {
        // Its reclaimer would delete an expired hash's expiry, and leave the fields.
        if call.keys.replica.has_old_peer() {
            return Err(
                "ERR hashes need the same release in every region: upgrade the others".into()
            );
        }
        call.keys.try_vacate(key)?;
    }
    Ok(())
}

fn exists(view: View<'_>, key: &[u8]) -> Result<bool, Stop> {
    match view.content(key) {
        Content::Missing => Ok(false),
        Content::Hash => Ok(true),
        Content::Text(_) | Content::Number(_) | Content::Set => Err(WRONG_TYPE.into()),
    }
}

fn fields<'a>(
    view: View<'a>,
    key: &[u8],
    after: Option<&[u8]>,
) -> Result<impl Iterator<Item = (&'a [u8], Cow<'a, [u8]>)> + use<'a>, Stop> {
    Ok(exists(view, key)?.then(|| view.fields(key, after)).into_iter().flatten())
}
