//! Lists. Map 0 holds the elements as values with empty keys, so only ranks address them.
//!
//! An end of a list is the [`Direction`] of a scan that starts there: left is forward.

use core::ops::Range;

use super::Direction::{Backward, Forward};
use super::arguments::{
    MultiPop, at_least, end, indexes, negatable, non_negative, ranks_of, window,
};
use super::{Args, Direction, Done, Failure, KeySpec, Keyspace, Map, Op, Output, integer, is};
use crate::value::Kind;

pub(super) const OPS: &[Op] = &[
    Op::write(200, "lpush", -3, |k, a, o| push(k, a, o, Forward)).bounded().changes_if_positive(),
    Op::write(201, "rpush", -3, |k, a, o| push(k, a, o, Backward)).bounded().changes_if_positive(),
    Op::write(202, "lpushx", -3, |k, a, o| pushx(k, a, o, Forward)).bounded(),
    Op::write(203, "rpushx", -3, |k, a, o| pushx(k, a, o, Backward)).bounded(),
    Op::free(204, "lpop", -2, |k, a, o| pop(k, a, o, Forward)),
    Op::free(205, "rpop", -2, |k, a, o| pop(k, a, o, Backward)),
    Op::free(206, "lmpop", -4, lmpop).keys(KeySpec::Counted(1)),
    // A move needs no net space, and reliable queues are drained by it.
    Op::free(207, "lmove", 5, lmove).keys(KeySpec::Range(1, 2)),
    Op::free(208, "rpoplpush", 3, rpoplpush).keys(KeySpec::Range(1, 2)),
    Op::read(209, "llen", 2, llen),
    Op::read(210, "lindex", 3, lindex),
    Op::read(211, "lrange", 4, lrange),
    Op::read(212, "lpos", -3, lpos),
    Op::write(213, "lset", 4, lset).bounded(),
    Op::write(214, "linsert", 5, linsert),
    Op::free(215, "lrem", 4, lrem).bounded(),
    Op::free(216, "ltrim", 4, ltrim).bounded(),
];

const ENDS: [&str; 2] = ["LEFT", "RIGHT"];

fn open(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<Map>, Failure> {
    Ok(keyspace.open(key, Kind::List)?.map(|list| list.map(0)))
}

fn push(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, end: Direction) -> Done {
    let len = push_all(keyspace, args[1], end, &args[2..])?;
    out.count(len);
    Ok(())
}

fn pushx(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, end: Direction) -> Done {
    if open(keyspace, args[1])?.is_none() {
        out.count(0);
        return Ok(());
    }
    push(keyspace, args, out, end)
}

/// Returns the new length.
fn push_all(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    end: Direction,
    elements: &[&[u8]],
) -> Result<u64, Failure> {
    let list = keyspace.open_or_create(key, Kind::List)?.map(0);
    for element in elements {
        let rank = if end == Forward { 0 } else { keyspace.len(list) };
        keyspace.insert_at(list, rank, &[], element)?;
    }
    keyspace.notify(b'l', if end == Forward { "lpush" } else { "rpush" }, key);
    Ok(keyspace.len(list))
}

const fn pop_event(end: Direction) -> &'static str {
    match end {
        Forward => "lpop",
        Backward => "rpop",
    }
}

fn pop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output, end: Direction) -> Done {
    let count = match &args[2..] {
        [] => None,
        [count] => Some(non_negative(count)?),
        _ => return Err(Failure::wrong_arity(pop_event(end))),
    };
    match (open(keyspace, args[1])?, count) {
        (None, None) => out.nil(),
        (None, Some(_)) => out.nil_array(),
        (Some(list), None) => pop_into(keyspace, args[1], list, end, 1, out)?,
        (Some(list), Some(count)) => {
            out.array();
            pop_into(keyspace, args[1], list, end, count, out)?;
            out.end();
        }
    }
    Ok(())
}

fn pop_into(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    list: Map,
    end: Direction,
    count: u64,
    out: &mut Output,
) -> Done {
    let ranks = window(0..keyspace.len(list), end, 0, count);
    let removed = keyspace.drain(list, ranks, end, |_, element| {
        out.bulk(element);
        out.has_room()
    })?;
    if removed > 0 {
        keyspace.notify(b'l', pop_event(end), key);
    }
    Ok(())
}

fn write_range(
    keyspace: &mut Keyspace<'_>,
    list: Map,
    ranks: Range<u64>,
    direction: Direction,
    out: &mut Output,
) -> Done {
    keyspace.scan(list, ranks, direction, |_, element| {
        out.bulk(element);
        out.has_room()
    })
}

fn lmpop(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let MultiPop { keys, end, count } = MultiPop::parse(args, ENDS)?;
    for key in keys {
        if let Some(list) = open(keyspace, key)? {
            out.array();
            out.bulk(key);
            out.array();
            pop_into(keyspace, key, list, end, count, out)?;
            out.end();
            out.end();
            return Ok(());
        }
    }
    out.nil_array();
    Ok(())
}

fn lmove(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let ends = [end(args[3], ENDS)?, end(args[4], ENDS)?];
    move_element(keyspace, args, out, ends)
}

fn rpoplpush(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    move_element(keyspace, args, out, [Backward, Forward])
}

fn move_element(
    keyspace: &mut Keyspace<'_>,
    args: &Args<'_>,
    out: &mut Output,
    [from, to]: [Direction; 2],
) -> Done {
    let Some(source) = open(keyspace, args[1])? else {
        out.nil();
        return Ok(());
    };
    let ranks = window(0..keyspace.len(source), from, 0, 1);
    let (_, element) = keyspace.nth(source, ranks.start)?.ok_or(Failure::CORRUPT)?;
    keyspace.remove_range(source, ranks)?;
    push_all(keyspace, args[2], to, &[&element])?;
    keyspace.notify(b'l', pop_event(from), args[1]);
    out.bulk(&element);
    Ok(())
}

fn llen(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let list = open(keyspace, args[1])?;
    out.count(list.map_or(0, |list| keyspace.len(list)));
    Ok(())
}

/// The rank of the element at an index, if there is one.
fn rank_at(keyspace: &Keyspace<'_>, list: Map, index: &[u8]) -> Result<Option<u64>, Failure> {
    let index = integer(index)?;
    Ok(ranks_of(&(index..=index), keyspace.len(list)).next())
}

fn lindex(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    if let Some(list) = open(keyspace, args[1])?
        && let Some(rank) = rank_at(keyspace, list, args[2])?
    {
        return write_range(keyspace, list, rank..rank + 1, Forward, out);
    }
    out.nil();
    Ok(())
}

fn lset(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let list = open(keyspace, args[1])?.ok_or(Failure::NO_SUCH_KEY)?;
    let rank = rank_at(keyspace, list, args[2])?;
    let rank = rank.ok_or(Failure::fixed("ERR index out of range"))?;
    keyspace.set_at(list, rank, &[], args[3])?;
    keyspace.notify(b'l', "lset", args[1]);
    out.ok();
    Ok(())
}

fn lrange(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let indexes = indexes(args[2], args[3])?;
    out.array();
    if let Some(list) = open(keyspace, args[1])? {
        let ranks = ranks_of(&indexes, keyspace.len(list));
        write_range(keyspace, list, ranks, Forward, out)?;
    }
    out.end();
    Ok(())
}

fn ltrim(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let indexes = indexes(args[2], args[3])?;
    if let Some(list) = open(keyspace, args[1])? {
        let len = keyspace.len(list);
        let kept = ranks_of(&indexes, len);
        keyspace.remove_range(list, kept.end..len)?;
        keyspace.remove_range(list, 0..kept.start)?;
        keyspace.notify(b'l', "ltrim", args[1]);
    }
    out.ok();
    Ok(())
}

/// Visits the ranks of the elements that equal `wanted`, among the `count` nearest to an end.
fn find(
    keyspace: &mut Keyspace<'_>,
    list: Map,
    wanted: &[u8],
    (end, count): (Direction, u64),
    mut visit: impl FnMut(u64) -> bool,
) -> Done {
    let mut ranks = window(0..keyspace.len(list), end, 0, count);
    keyspace.scan(list, ranks.clone(), end, |_, element| {
        let rank = match end {
            Forward => ranks.next(),
            Backward => ranks.next_back(),
        };
        element != wanted || rank.is_some_and(&mut visit)
    })
}

/// The end at which a search starts, by the sign of its count.
const fn end_by_sign(count: i64) -> Direction {
    if count < 0 { Backward } else { Forward }
}

const fn unlimited_if_zero(count: u64) -> u64 {
    if count == 0 { u64::MAX } else { count }
}

fn linsert(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let offset = u64::from(end(args[2], ["BEFORE", "AFTER"])? == Backward);
    let Some(list) = open(keyspace, args[1])? else {
        out.count(0);
        return Ok(());
    };
    let mut pivot = None;
    find(keyspace, list, args[3], (Forward, u64::MAX), |rank| {
        pivot = Some(rank);
        false
    })?;
    let Some(pivot) = pivot else {
        out.integer(-1);
        return Ok(());
    };
    keyspace.insert_at(list, pivot + offset, &[], args[4])?;
    keyspace.notify(b'l', "linsert", args[1]);
    out.count(keyspace.len(list));
    Ok(())
}

fn lrem(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let count = integer(args[2])?;
    let (end, limit) = (end_by_sign(count), unlimited_if_zero(count.unsigned_abs()));
    let (mut runs, mut removed) = (Vec::<Range<u64>>::new(), 0);
    if let Some(list) = open(keyspace, args[1])? {
        find(keyspace, list, args[3], (end, u64::MAX), |rank| {
            match runs.last_mut() {
                Some(run) if run.end == rank => run.end += 1,
                Some(run) if run.start == rank + 1 => run.start = rank,
                _ => runs.push(rank..rank + 1),
            }
            removed += 1;
            removed < limit
        })?;
        // From the right, so that the remaining ranks stay valid.
        if end == Forward {
            runs.reverse();
        }
        for run in runs {
            keyspace.remove_range(list, run)?;
        }
    }
    if removed > 0 {
        keyspace.notify(b'l', "lrem", args[1]);
    }
    out.count(removed);
    Ok(())
}

fn lpos(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (mut first, mut count, mut searched) = (1, None, 0);
    for option in args[3..].chunks(2) {
        match option {
            [word, value] if is(word, "RANK") => first = parse_match_number(value)?,
            [word, value] if is(word, "COUNT") => {
                count = Some(at_least(0, value, "ERR COUNT can't be negative")?);
            }
            [word, value] if is(word, "MAXLEN") => {
                searched = at_least(0, value, "ERR MAXLEN can't be negative")?;
            }
            _ => return Err(Failure::SYNTAX),
        }
    }
    let (limit, mut matches, mut written) = (count.map_or(1, unlimited_if_zero), 0, 0);
    if count.is_some() {
        out.array();
    }
    if let Some(list) = open(keyspace, args[1])? {
        let part = (end_by_sign(first), unlimited_if_zero(searched));
        find(keyspace, list, args[2], part, |rank| {
            matches += 1;
            if matches >= first.unsigned_abs() {
                out.count(rank);
                written += 1;
            }
            written < limit && out.has_room()
        })?;
    }
    match count {
        Some(_) => out.end(),
        None if written == 0 => out.nil(),
        None => {}
    }
    Ok(())
}

fn parse_match_number(text: &[u8]) -> Result<i64, Failure> {
    match negatable(text)? {
        0 => Err(Failure::fixed(
            "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or \
             use negative to start from the end of the list",
        )),
        number => Ok(number),
    }
}
