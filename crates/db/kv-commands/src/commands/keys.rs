//! Commands on keys of any type, and on the whole keyspace.

use kv_core::{Batch, Command, Kind, SLOT_COUNT};
use resp::{Encoder, Request, parse_i64};

use crate::arguments::{from, integer, is, is_key, key};
use crate::call::call;
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::listing::{Goal, Listing};
use crate::read::{Done, Results, meta};
use crate::reply::Shape;
use crate::spec::Spec;

/// Keys that one step of `SCAN` examines by default, and at most: a view blocks writes.
const SCAN_COUNT: i64 = 10;
const SCAN_COUNT_MAX: i64 = 100_000;

fn del(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let keys = from(request, 1).filter(|key| is_key(key)).collect();
    batch.push(&Command::Delete { keys });
    Ok(Shape::Plain)
}

fn exists(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let mut count = 0;
    for key in from(request, 1) {
        count += usize::from(results.meta(key)?.is_some());
    }
    out.count(count);
    Ok(())
}

fn type_of(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let found = results.meta(&request[1])?;
    out.simple(found.map_or("none", |(meta, _)| meta.kind.name()));
    Ok(())
}

/// Refuses a pattern that no node would decode once it has a database's prefix.
const fn check_pattern(pattern: &[u8]) -> Result<(), CommandError> {
    match pattern.len() > kv_core::limits::VALUE_BYTES_MAX - kv_core::limits::KEY_BYTES_MAX {
        true => Err(CommandError::TOO_LARGE),
        false => Ok(()),
    }
}

fn keys(request: &Request<'_>) -> Result<Listing, CommandError> {
    check_pattern(&request[1])?;
    Ok(Listing::new(Goal::Keys, &request[1]))
}

fn scan(request: &Request<'_>) -> Result<Listing, CommandError> {
    let cursor = str::from_utf8(&request[1]).ok();
    let cursor = cursor.and_then(|text| text.parse().ok());
    let cursor = cursor.ok_or(CommandError::INVALID_CURSOR)?;
    let (mut count, mut pattern, mut kind) = (SCAN_COUNT, &b"*"[..], None);
    let mut words = from(request, 2);
    while let Some(word) = words.next() {
        let value = words.next().ok_or(CommandError::SYNTAX)?;
        if is(word, "COUNT") {
            count = integer(value)?;
            if count < 1 {
                return Err(CommandError::SYNTAX);
            }
        } else if is(word, "MATCH") {
            check_pattern(value)?;
            pattern = value;
        } else if is(word, "TYPE") {
            // An unknown name selects a type that no key has.
            let mut kinds = (1..).map_while(Kind::from_u8);
            kind = Some(kinds.find(|it| is(value, it.name())).unwrap_or(Kind::Answer));
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    let goal = Goal::Page { cursor, count: count.min(SCAN_COUNT_MAX).unsigned_abs(), kind };
    Ok(Listing::new(goal, pattern))
}

fn randomkey(_: &Request<'_>) -> Result<Listing, CommandError> {
    Ok(Listing::new(Goal::RandomKey, b"*"))
}

fn dbsize(_: &Request<'_>) -> Result<Listing, CommandError> {
    Ok(Listing::new(Goal::Count, b"*"))
}

fn rename(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (source, target) = (key(request, 1)?, key(request, 2)?);
    batch.push(&Command::Rename { source, target, only_if_absent: false });
    Ok(Shape::Plain)
}

fn renamenx(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    let (source, target) = (key(request, 1)?, key(request, 2)?);
    batch.push(&Command::Rename { source, target, only_if_absent: true });
    Ok(Shape::Plain)
}

fn cluster_slot(text: &[u8]) -> Result<u16, CommandError> {
    parse_i64(text)
        .and_then(|slot| u16::try_from(slot).ok())
        .filter(|&slot| slot < SLOT_COUNT)
        .ok_or(CommandError::fixed("ERR Invalid slot"))
}

pub(super) fn count_keys_in_slot(request: &Request<'_>) -> Result<Listing, CommandError> {
    let slot = cluster_slot(&request[2])?;
    Ok(Listing::new(Goal::CountInSlot { slot }, b"*"))
}

pub(super) fn keys_in_slot(request: &Request<'_>) -> Result<Listing, CommandError> {
    let slot = cluster_slot(&request[2])?;
    let count_max = parse_i64(&request[3])
        .and_then(|count| usize::try_from(count).ok())
        .ok_or(CommandError::fixed("ERR Invalid number of keys"))?;
    Ok(Listing::new(Goal::KeysInSlot { slot, count_max }, b"*"))
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::write("del", -2, del).keys(Keys::ALL).docs("generic", "1.0.0", "Deletes keys."),
    Spec::write("unlink", -2, del).flags(Flags::FAST).keys(Keys::ALL).docs(
        "generic",
        "4.0.0",
        "Deletes keys; here the same as DEL.",
    ),
    Spec::read("exists", -2, meta, exists)
        .flags(Flags::NO_TOUCH)
        .flags(Flags::FAST)
        .keys(Keys::ALL)
        .docs("generic", "1.0.0", "How many of the keys exist."),
    Spec::read("touch", -2, meta, exists).flags(Flags::FAST).keys(Keys::ALL).docs(
        "generic",
        "3.2.1",
        "How many of the keys exist; nothing else is touched.",
    ),
    Spec::read("type", 2, meta, type_of)
        .flags(Flags::NO_TOUCH)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "1.0.0", "The type of a value."),
    call!("dump").fetching().docs("generic", "2.6.0", "Serializes a value in Redis's format."),
    call!("restore").values(|at| at == 3).docs(
        "generic",
        "2.6.0",
        "Creates a key from the result of DUMP.",
    ),
    Spec::listing("keys", 2, keys).docs(
        "generic",
        "1.0.0",
        "All keys that match a pattern. Prefer SCAN.",
    ),
    Spec::listing("scan", -2, scan).docs(
        "generic",
        "2.8.0",
        "Iterates over the keys with a cursor.",
    ),
    Spec::listing("randomkey", 1, randomkey).docs("generic", "1.0.0", "Some key."),
    Spec::listing("dbsize", 1, dbsize).flags(Flags::FAST).docs(
        "server",
        "1.0.0",
        "The number of keys.",
    ),
    Spec::write("rename", 3, rename).keys(Keys::TWO).docs(
        "generic",
        "1.0.0",
        "Renames a key, overwriting the destination.",
    ),
    Spec::write("renamenx", 3, renamenx).flags(Flags::FAST).keys(Keys::TWO).docs(
        "generic",
        "1.0.0",
        "Renames a key if the destination does not exist.",
    ),
];
