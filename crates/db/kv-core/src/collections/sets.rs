//! Sets: a [`Dictionary`] with empty values. Unions and the like are in [`super::algebra`].

use core::ops::Range;

use super::arguments::non_negative;
use super::cursor::{Page, Scan, hashed, name_of, parse_cursor};
use super::dictionary::{Dictionary, expect_every, push_entry};
use super::insertable::{IfPresent, Insertion};
use super::sample::{Sample, distinct};
use super::{Args, Direction, Done, Failure, Group, KeySpec, Keyspace, Op, Output};
use crate::limits::COMPACT_ELEMENTS_MAX;
use crate::number::parse_i64;
use crate::value::Kind;

const SADD: Insertion = Insertion {
    kind: Kind::Set,
    class: b's',
    maps: 1,
    if_present: IfPresent::Keep,
    entries: |header, args, [entries, _]| match args {
        [_, _, member] => push_entry(header, member, &[], entries),
        _ => None,
    },
};

pub(super) const OPS: &[Op] = &[
    Op::write(300, "sadd", -3, sadd)
        .expects(expect_every::<1>)
        .inserts(&SADD)
        .bounded()
        .changes_if_positive(),
    Op::free(301, "srem", -3, srem).expects(expect_every::<1>).bounded().changes_if_positive(),
    Op::free(302, "spop", -2, spop).random(),
    Op::free(303, "smove", 4, smove).keys(KeySpec::Range(1, 2)),
    Op::read(304, "scard", 2, scard),
    Op::read(305, "sismember", 3, sismember),
    Op::read(306, "smismember", -3, smismember),
    Op::read(307, "smembers", 2, smembers),
    Op::read(308, "srandmember", -2, srandmember).random(),
    Op::read(309, "sscan", -3, sscan),
];

pub(super) fn open(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<Dictionary>, Failure> {
    Ok(keyspace.open(key, Kind::Set)?.map(Dictionary))
}

/// Adds a member. Returns true if it is new.
pub(super) fn add(
    keyspace: &mut Keyspace<'_>,
    set: Dictionary,
    member: &[u8],
) -> Result<bool, Failure> {
    if !set.is_compact(keyspace) {
        return keyspace.add(set.map(), &hashed(member));
    }
    if set.contains(keyspace, member)? {
        return Ok(false);
    }
    match rank_among_integers(keyspace, set, member)? {
        Some(rank) => keyspace.insert_at(set.map(), rank, member, &[]).map(|()| true),
        None => set.put(keyspace, member, &[]),
    }
}

/// Returns true for a compact set of integers that has room for another.
pub(super) fn has_only_integers(
    keyspace: &mut Keyspace<'_>,
    set: Dictionary,
) -> Result<bool, Failure> {
    Ok(rank_among_integers(keyspace, set, b"0")?.is_some())
}

/// The place of a new integer in a compact set of integers, which Redis lists in ascending order.
fn rank_among_integers(
    keyspace: &mut Keyspace<'_>,
    set: Dictionary,
    member: &[u8],
) -> Result<Option<u64>, Failure> {
    let has_room = set.is_compact(keyspace) && set.len(keyspace) < COMPACT_ELEMENTS_MAX;
    let Some(number) = parse_i64(member).filter(|_| has_room) else {
        return Ok(None);
    };
    let mut rank = Some(0);
    set.scan(keyspace, 0..u64::MAX, |other, _| {
        let both = rank.zip(parse_i64(other));
        rank = both.map(|(rank, other)| rank + u64::from(other < number));
        rank.is_some()
    })?;
    Ok(rank)
}

fn sadd(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.count(add_all(keyspace, args[1], &args[2..])?);
    Ok(())
}

fn add_all(keyspace: &mut Keyspace<'_>, key: &[u8], members: &Args<'_>) -> Result<u64, Failure> {
    let set = Dictionary(keyspace.open_or_create(key, Kind::Set)?);
    let mut added = 0;
    for member in members {
        added += u64::from(add(keyspace, set, member)?);
    }
    if added > 0 {
        keyspace.notify(b's', "sadd", key);
    }
    Ok(added)
}

fn srem(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut removed = 0;
    if let Some(set) = open(keyspace, args[1])? {
        for member in &args[2..] {
            removed += u64::from(set.remove(keyspace, member)?);
        }
    }
    if removed > 0 {
        keyspace.notify(b's', "srem", args[1]);
    }
    out.count(removed);
    Ok(())
}

fn smove(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let Some(source) = open(keyspace, args[1])? else {
        out.count(0);
        return Ok(());
    };
    open(keyspace, args[2])?;
    let is_member = source.contains(keyspace, args[3])?;
    if is_member && args[1] != args[2] {
        source.remove(keyspace, args[3])?;
        keyspace.notify(b's', "srem", args[1]);
        // Redis reports the deletion before the addition.
        if source.len(keyspace) == 0 {
            keyspace.delete(args[1])?;
            keyspace.notify(b'g', "del", args[1]);
        }
        add_all(keyspace, args[2], &args[3..])?;
    }
    out.count(is_member.into());
    Ok(())
}

fn spop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(non_negative(count)?),
        _ => return Err(Failure::SYNTAX),
    };
    let set = open(keyspace, args[1])?;
    match (count, set) {
        (Some(_), _) => out.begin(Group::Set),
        (None, None) => out.nil(),
        (None, Some(_)) => {}
    }
    if let Some(set) = set.filter(|_| count != Some(0)) {
        // From the highest rank, so that the others stay valid.
        for ranks in distinct(keyspace, set.len(keyspace), count.unwrap_or(1))?.into_iter().rev() {
            let is_compact = set.is_compact(keyspace);
            keyspace.drain(set.map(), ranks, Direction::Forward, |key, _| {
                out.bulk(if is_compact { key } else { name_of(key) });
                out.has_room()
            })?;
            out.check()?;
        }
        keyspace.notify(b's', "spop", args[1]);
    }
    if count.is_some() {
        out.end();
    }
    Ok(())
}

fn write_members(
    keyspace: &mut Keyspace<'_>,
    set: Dictionary,
    ranks: Range<u64>,
    out: &mut Output,
) -> Done {
    set.scan(keyspace, ranks, |member, _| {
        out.bulk(member);
        out.has_room()
    })
}

fn scard(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.count(open(keyspace, args[1])?.map_or(0, |set| set.len(keyspace)));
    Ok(())
}

fn sismember(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let set = open(keyspace, args[1])?;
    for member in &args[2..] {
        let is_member = set.map_or(Ok(false), |set| set.contains(keyspace, member))?;
        out.count(is_member.into());
    }
    Ok(())
}

fn smismember(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.array();
    sismember(keyspace, args, out)?;
    out.end();
    Ok(())
}

fn smembers(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.begin(Group::Set);
    if let Some(set) = open(keyspace, args[1])? {
        write_members(keyspace, set, 0..u64::MAX, out)?;
    }
    out.end();
    Ok(())
}

fn srandmember(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    if args.len() > 3 {
        return Err(Failure::SYNTAX);
    }
    let sample = Sample::parse(args, "")?;
    let Some(set) = open(keyspace, args[1])? else {
        return sample.write_empty(out);
    };
    sample.write(keyspace, set.len(keyspace), out, |keyspace, ranks, out| {
        write_members(keyspace, set, ranks, out)
    })
}

fn sscan(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let cursor = parse_cursor(args[2])?;
    let Some(set) = open(keyspace, args[1])? else {
        return Page::write_empty(out);
    };
    let page = set.page(keyspace, &Scan::parse(cursor, args, None)?)?;
    page.write(out, |member, _, out| {
        out.bulk(member);
        Ok(())
    })
}
