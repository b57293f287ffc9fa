//! Commands on sets.

use std::collections::BTreeSet;

use bytes::Bytes;
use geo_core::KEY_BYTES_MAX;

use super::keys::{Scan, scan_reply};
use super::{Call, Outcome, Stop, WRONG_TYPE};
use crate::queue::Arguments;
use crate::scan::Position;
use crate::view::{Content, View};

/// The bytes of registers that one command writes. Each repeats the collection's name.
const WRITE_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Combination {
    Union,
    Intersection,
    Difference,
}

pub(super) fn sadd(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    change(call, arguments, true)
}

pub(super) fn srem(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    change(call, arguments, false)
}

pub(super) fn sismember(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    check_type(view, key)?;
    call.out.integer(view.is_member(key, &arguments[1]).into());
    Ok(())
}

pub(super) fn smismember(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (key, view) = (&arguments[0], call.keys.view());
    check_type(view, key)?;
    call.out.array(arguments.len() - 1);
    for name in arguments.rest(1) {
        call.out.integer(view.is_member(key, name).into());
    }
    Ok(())
}

pub(super) fn scard(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let count = members(call.keys.view(), &arguments[0], None)?.count();
    call.out.count(count);
    Ok(())
}

/// `SMEMBERS`, `SUNION`, `SINTER` and `SDIFF`.
pub(super) fn combine(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    how: Combination,
) -> Outcome {
    let view = call.keys.view();
    let mut result: BTreeSet<&[u8]> = members(view, &arguments[0], None)?.collect();
    for key in arguments.rest(1) {
        if how == Combination::Union {
            result.extend(members(view, key, None)?);
        } else {
            check_type(view, key)?;
            result.retain(|it| view.is_member(key, it) == (how == Combination::Intersection));
        }
    }
    call.out.set(result.len());
    result.iter().for_each(|member| call.out.bulk(member));
    Ok(())
}

pub(super) fn sscan(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let scan = Scan::parse(call, arguments, 1)?;
    let after = scan.position.after.as_deref();
    let page = members(call.keys.view(), &arguments[0], after)?.take(scan.count + 1);
    let mut page: Vec<Vec<u8>> = page.map(<[u8]>::to_vec).collect();
    let has_more = page.len() > scan.count;
    page.truncate(scan.count);
    let next =
        has_more.then(|| Position { phase: 0, after: page.last().cloned().map(Bytes::from) });
    page.retain(|name| scan.matches(name));
    scan_reply(call, &page, next);
    Ok(())
}

/// Writes every member, also one that does not change here: the write must beat earlier ones from
/// other regions that have not arrived yet.
fn change(call: &mut Call<'_, '_>, arguments: Arguments<'_>, is_in: bool) -> Outcome {
    let key = &arguments[0];
    check_size(key, arguments.rest(1), "member")?;
    check_type(call.keys.view(), key)?;
    let generation = is_in.then(|| call.keys.join_collection(key));
    let mut changed = 0;
    for name in arguments.rest(1) {
        changed += usize::from(call.keys.view().is_member(key, name) != is_in);
        call.keys.set_member(key, name, generation);
    }
    call.out.count(changed);
    Ok(())
}

/// Checks the members or fields of a write.
pub(super) fn check_size<'a>(
    key: &[u8],
    names: impl Iterator<Item = &'a [u8]>,
    noun: &str,
) -> Outcome {
    let (count, longest) = names.fold((1, 0), |(count, max), it| (count + 1, it.len().max(max)));
    if longest > KEY_BYTES_MAX {
        return Err(format!("ERR a {noun} has at most {KEY_BYTES_MAX} bytes").into());
    }
    if key.len().saturating_mul(count) > WRITE_BYTES_MAX {
        return Err(format!("ERR too many {noun}s for so long a key: split the command").into());
    }
    Ok(())
}

/// Fails if a key has another type. A set may be empty.
fn check_type(view: View<'_>, key: &[u8]) -> Outcome {
    match view.content_or_set(key) {
        Content::Missing | Content::Set => Ok(()),
        Content::Text(_) | Content::Number(_) | Content::Hash => Err(WRONG_TYPE.into()),
    }
}

fn members<'a>(
    view: View<'a>,
    key: &[u8],
    after: Option<&[u8]>,
) -> Result<impl Iterator<Item = &'a [u8]> + use<'a>, Stop> {
    check_type(view, key)?;
    Ok(view.members(key, after).map(|(name, _)| name))
}
