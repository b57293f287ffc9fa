//! The commands on hashes, except those for [field expiry](super::hash_expiry).

use super::cursor::{Page, Scan, parse_cursor};
use super::dictionary::{expect_every, push_entry};
use super::hash::Hash;
use super::insertable::{IfPresent, Insertion};
use super::sample::Sample;
use super::{Args, Done, Failure, Group, Keyspace, Op, Output, integer};
use crate::extended::Extended;
use crate::number::{format_i64, parse_i64};
use crate::reply::ReplyError;
use crate::value::Kind;

const HSET: Insertion = Insertion {
    kind: Kind::Hash,
    class: b'h',
    maps: 1,
    if_present: IfPresent::Replace,
    entries: |header, args, [entries, _]| match args {
        [_, _, field, value] => push_entry(header, field, value, entries),
        _ => None,
    },
};

pub(super) const OPS: &[Op] = &[
    Op::write(100, "hset", -4, hset)
        .expects(expect_every::<2>)
        .inserts(&HSET)
        .bounded()
        .always_changes(),
    Op::read(101, "hget", 3, hget),
    Op::free(102, "hdel", -3, hdel).expects(expect_every::<1>).bounded().changes_if_positive(),
    Op::write(103, "hmset", -4, hmset).expects(expect_every::<2>).bounded(),
    Op::write(104, "hsetnx", 4, hsetnx).expects(expect_every::<2>).bounded(),
    Op::write(105, "hincrby", 4, hincrby).expects(expect_every::<2>).bounded().always_changes(),
    Op::write(106, "hincrbyfloat", 4, hincrbyfloat),
    Op::read(107, "hmget", -3, hmget),
    Op::read(108, "hlen", 2, hlen),
    Op::read(109, "hstrlen", 3, hstrlen),
    Op::read(110, "hexists", 3, hexists),
    Op::read(111, "hkeys", 2, hkeys),
    Op::read(112, "hvals", 2, hvals),
    Op::read(113, "hgetall", 2, hgetall),
    Op::read(114, "hrandfield", -2, hrandfield).random(),
    Op::read(115, "hscan", -3, hscan),
];

/// The value of a field, if the hash and the field exist.
pub(super) fn value(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    field: &[u8],
) -> Result<Option<Vec<u8>>, Failure> {
    Hash::open(keyspace, key)?.map_or(Ok(None), |hash| hash.get(keyspace, field))
}

/// Returns the number of new fields.
fn set_all(keyspace: &mut Keyspace<'_>, args: &Args<'_>, name: &str) -> Result<u64, Failure> {
    let (pairs, []) = args[2..].as_chunks::<2>() else {
        return Err(Failure::wrong_arity(name));
    };
    let hash = Hash::open_or_create(keyspace, args[1])?;
    let mut added = 0;
    for [field, value] in pairs {
        added += u64::from(hash.set(keyspace, field, value)?);
    }
    keyspace.notify(b'h', "hset", args[1]);
    Ok(added)
}

fn hset(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.count(set_all(keyspace, args, "hset")?);
    Ok(())
}

fn hmset(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    set_all(keyspace, args, "hmset")?;
    out.ok();
    Ok(())
}

fn hsetnx(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    if Hash::open_or_create(keyspace, args[1])?.contains(keyspace, args[2])? {
        out.count(0);
        return Ok(());
    }
    hset(keyspace, args, out)
}

fn hdel(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut removed = 0;
    if let Some(hash) = Hash::open(keyspace, args[1])? {
        for field in &args[2..] {
            removed += u64::from(hash.remove(keyspace, field)?);
        }
    }
    if removed > 0 {
        keyspace.notify(b'h', "hdel", args[1]);
    }
    out.count(removed);
    Ok(())
}

fn hincrby(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let increment = integer(args[3])?;
    let hash = Hash::open_or_create(keyspace, args[1])?;
    let old = hash.get(keyspace, args[2])?;
    let old = old.map_or(Some(0), |text| parse_i64(&text));
    let old = old.ok_or(Failure::fixed("ERR hash value is not an integer"))?;
    let sum = old.checked_add(increment);
    let sum = sum.ok_or(Failure::Reply(ReplyError::Overflow))?;
    hash.update(keyspace, args[2], format_i64(sum).as_bytes())?;
    keyspace.notify(b'h', "hincrby", args[1]);
    out.integer(sum);
    Ok(())
}

fn hincrbyfloat(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let increment = Extended::parse(args[3]).ok_or(Failure::NOT_A_FLOAT)?;
    if increment.format().is_none() {
        return Err(Failure::fixed("ERR value is NaN or Infinity"));
    }
    let hash = Hash::open_or_create(keyspace, args[1])?;
    let old = hash.get(keyspace, args[2])?;
    let old = old.map_or(Some(Extended::ZERO), |text| Extended::parse(&text));
    let old = old.ok_or(Failure::fixed("ERR hash value is not a float"))?;
    let sum = old.add(increment).format();
    let sum = sum.ok_or(Failure::Reply(ReplyError::NotFinite))?;
    hash.update(keyspace, args[2], sum.as_bytes())?;
    keyspace.notify(b'h', "hincrbyfloat", args[1]);
    out.bulk(sum.as_bytes());
    Ok(())
}

fn hget(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.optional_bulk(value(keyspace, args[1], args[2])?.as_deref());
    Ok(())
}

fn hmget(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.array();
    for field in &args[2..] {
        out.optional_bulk(value(keyspace, args[1], field)?.as_deref());
        out.check()?;
    }
    out.end();
    Ok(())
}

fn hlen(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let hash = Hash::open(keyspace, args[1])?;
    out.count(hash.map_or(Ok(0), |hash| hash.len(keyspace))?);
    Ok(())
}

fn hstrlen(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let value = value(keyspace, args[1], args[2])?;
    out.count(value.map_or(0, |value| value.len() as u64));
    Ok(())
}

fn hexists(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let hash = Hash::open(keyspace, args[1])?;
    let exists = hash.map_or(Ok(false), |hash| hash.contains(keyspace, args[2]))?;
    out.count(exists.into());
    Ok(())
}

fn write_all(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    group: Group,
    out: &mut Output,
    write: impl Fn(&[u8], &[u8], &mut Output),
) -> Done {
    out.begin(group);
    if let Some(hash) = Hash::open(keyspace, key)? {
        let live = hash.live(keyspace)?;
        live.scan(keyspace, 0..u64::MAX, |field, value| {
            write(field, value, out);
            out.has_room()
        })?;
    }
    out.end();
    Ok(())
}

fn hkeys(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    write_all(keyspace, args[1], Group::Array, out, |field, _, out| {
        out.bulk(field);
    })
}

fn hvals(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    write_all(keyspace, args[1], Group::Array, out, |_, value, out| {
        out.bulk(value);
    })
}

fn hgetall(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    write_all(keyspace, args[1], Group::Map, out, |field, value, out| {
        out.bulk(field);
        out.bulk(value);
    })
}

fn write_field(field: &[u8], value: &[u8], with_value: bool, out: &mut Output) {
    out.bulk(field);
    if with_value {
        out.bulk(value);
    }
}

fn hrandfield(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let sample = Sample::parse(args, "WITHVALUES")?;
    let Some(hash) = Hash::open(keyspace, args[1])? else {
        return sample.write_empty(out);
    };
    let (len, live) = (hash.len(keyspace)?, hash.live(keyspace)?);
    sample.write(keyspace, len, out, |keyspace, ranks, out| {
        live.scan(keyspace, ranks, |field, value| {
            write_field(field, value, sample.with_values, out);
            out.has_room()
        })
    })
}

fn hscan(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let cursor = parse_cursor(args[2])?;
    let Some(hash) = Hash::open(keyspace, args[1])? else {
        return Page::write_empty(out);
    };
    let scan = Scan::parse(cursor, args, Some("NOVALUES"))?;
    let page = hash.fields.page(keyspace, &scan)?;
    page.write(out, |field, value, out| {
        if !hash.is_due(keyspace, field)? {
            write_field(field, value, scan.with_values, out);
        }
        Ok(())
    })
}
