//! Commands on sets.

use bytes::Bytes;
use geo_core::KEY_BYTES_MAX;
use resp::parse_i64;
use stdx::Prng;

use super::keys::{Scan, scan_reply};
use super::{Call, Outcome, SYNTAX, Stop, WRONG_TYPE};
use crate::lifetime::FOREVER;
use crate::queue::Arguments;
use crate::scan::Position;
use crate::tally::Collection;
use crate::view::{Content, View};

/// The bytes of registers that one command writes. Each repeats the collection's name.
const WRITE_BYTES_MAX: usize = 128 << 20;

/// `SPOP` draws from this many consecutive members, or from as many as it takes.
const POP_CANDIDATES: usize = 128;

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
    check_type(call.keys.view(), &arguments[0])?;
    call.out.count(call.keys.size(Collection::Set, &arguments[0]));
    Ok(())
}

/// `SMEMBERS`, `SUNION`, `SINTER` and `SDIFF`.
pub(super) fn combine(
    call: &mut Call<'_, '_>,
    arguments: Arguments<'_>,
    how: Combination,
) -> Outcome {
    let result = combination(call.keys.view(), &arguments.rest(0).collect::<Vec<_>>(), how)?;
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

pub(super) fn sunionstore(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    let (target, sources) = (&arguments[0], Vec::from_iter(arguments.rest(1)));
    let union = combination(call.keys.view(), &sources, Combination::Union)?;
    check_size(target, union.iter().copied(), "member")?;
    let union: Vec<_> = union.into_iter().map(<[u8]>::to_vec).collect();
    // The target may be a source, so the command cannot start again after a part of the deletion.
    let stored = call.keys.all_or_none(|keys| {
        keys.delete(target)?;
        let generation = keys.start(target, FOREVER);
        union.iter().for_each(|name| keys.set_member(target, name, Some(generation)));
        Ok(union.len())
    });
    call.out.count(stored.ok_or("ERR SUNIONSTORE would write more than 64 MiB")?);
    Ok(())
}

pub(super) fn spop(call: &mut Call<'_, '_>, arguments: Arguments<'_>) -> Outcome {
    if arguments.len() > 2 {
        return Err(SYNTAX.into());
    }
    let count = arguments.get(1).map_or(Some(1), |it| usize::try_from(parse_i64(it)?).ok());
    let (key, count) = (&arguments[0], count.ok_or("ERR value is out of range, must be positive")?);
    let mut prng = Prng::from_seed(call.keys.next_time().raw() ^ call.keys.replica.writer());
    // The search resumes where the last one ended, so that emptying a set is linear in its size.
    let resume = call.keys.cursors.witnesses.get(key).cloned();
    let (view, resume) = (call.keys.view(), resume.as_deref());
    check_type(view, key)?;
    let wrapped = resume
        .into_iter()
        .flat_map(|end| view.members(key, None).take_while(move |it| it.0 <= end));
    let candidates = view.members(key, resume).chain(wrapped).take(count.max(POP_CANDIDATES));
    let mut names: Vec<_> = candidates.map(|(name, _)| name.to_vec()).collect();
    let last = names.last().cloned();
    prng.shuffle(&mut names);
    names.truncate(count);
    let removed = call.keys.all_or_none(|keys| {
        names.iter().for_each(|name| keys.set_member(key, name, None));
        Ok(())
    });
    removed.ok_or("ERR SPOP would write more than 64 MiB: use a smaller count")?;
    if let Some(last) = last {
        call.keys.resume_at(key, last);
    }
    if arguments.len() == 1 {
        call.out.optional_bulk(names.first().map(Vec::as_slice));
    } else {
        call.out.set(names.len());
        names.iter().for_each(|name| call.out.bulk(name));
    }
    Ok(())
}

/// The members of a combination of sets, in order.
fn combination<'a>(
    view: View<'a>,
    keys: &[&[u8]],
    how: Combination,
) -> Result<Vec<&'a [u8]>, Stop> {
    let sets = keys.iter().map(|key| members(view, key, None));
    let mut sets = sets.collect::<Result<Vec<_>, _>>()?;
    let (first, mut result) = match how {
        Combination::Union => {
            let mut all: Vec<_> = sets.into_iter().flatten().collect();
            // This sort merges the sets, which are in order already.
            all.sort();
            all.dedup();
            return Ok(all);
        }
        Combination::Difference => (0, sets.swap_remove(0).collect()),
        Combination::Intersection => smallest(sets),
    };
    for (_, key) in keys.iter().enumerate().filter(|(at, _)| *at != first) {
        let generations = view.generations(key);
        let has = |name| view.member_among(&generations, key, name).is_some();
        result.retain(|name| has(*name) == (how == Combination::Intersection));
    }
    Ok(result)
}

/// The index and the members of the smallest set. The others are read only as far as it is long.
fn smallest<'a>(mut sets: Vec<impl Iterator<Item = &'a [u8]>>) -> (usize, Vec<&'a [u8]>) {
    let mut read = vec![Vec::new(); sets.len()];
    loop {
        for (at, set) in sets.iter_mut().enumerate() {
            match set.next() {
                Some(name) => read[at].push(name),
                None => return (at, read.swap_remove(at)),
            }
        }
    }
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
