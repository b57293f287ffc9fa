//! Key expiry. Deadlines use cluster time, which log entries carry, so all nodes agree on them.

use kv_core::{Batch, ClusterTime, Command, Deadline, ExpireCondition, Meta};
use resp::{Encoder, Request};

use crate::arguments::{from, integer, is, key, text};
use crate::error::CommandError;
use crate::flags::{Flags, Keys};
use crate::read::{Done, Results, meta};
use crate::reply::Shape;
use crate::spec::Spec;

/// Parses the options after the time.
fn parse_condition(request: &Request<'_>) -> Result<ExpireCondition, CommandError> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for word in from(request, 3) {
        if is(word, "NX") {
            nx = true;
        } else if is(word, "XX") {
            xx = true;
        } else if is(word, "GT") {
            gt = true;
        } else if is(word, "LT") {
            lt = true;
        } else {
            return Err(CommandError::new(format!("ERR Unsupported option {}", text(word))));
        }
    }
    if nx && (xx || gt || lt) {
        return Err(CommandError::fixed(
            "ERR NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if gt && lt {
        return Err(CommandError::fixed(
            "ERR GT and LT options at the same time are not compatible",
        ));
    }
    Ok(match (nx, xx, gt, lt) {
        (true, ..) => ExpireCondition::IfNone,
        (_, _, true, _) => ExpireCondition::IfLater,
        (_, true, _, true) => ExpireCondition::IfSomeAndSooner,
        (_, _, _, true) => ExpireCondition::IfSooner,
        (_, true, ..) => ExpireCondition::IfSome,
        _ => ExpireCondition::Always,
    })
}

fn set_deadline(
    request: &Request<'_>,
    batch: &mut Batch,
    (name, factor): (&str, i64),
    deadline: fn(i64) -> Deadline,
) -> Result<Shape, CommandError> {
    let condition = parse_condition(request)?;
    let millis = integer(&request[2])?
        .checked_mul(factor)
        .ok_or_else(|| CommandError::invalid_expire(name))?;
    batch.push(&Command::Expire { key: key(request, 1)?, deadline: deadline(millis), condition });
    Ok(Shape::Plain)
}

fn expire(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_deadline(request, batch, ("expire", 1_000), Deadline::After)
}

fn pexpire(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_deadline(request, batch, ("pexpire", 1), Deadline::After)
}

fn expireat(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_deadline(request, batch, ("expireat", 1_000), Deadline::At)
}

fn pexpireat(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    set_deadline(request, batch, ("pexpireat", 1), Deadline::At)
}

fn persist(request: &Request<'_>, batch: &mut Batch) -> Result<Shape, CommandError> {
    batch.push(&Command::Persist { key: key(request, 1)? });
    Ok(Shape::Plain)
}

/// Redis's replies for a missing key, and for a key without a deadline.
const NO_KEY: i64 = -2;
const NO_DEADLINE: i64 = -1;

/// Converts a key's deadline with `convert`, or returns one of the above.
fn deadline(found: Option<(Meta, ClusterTime)>, convert: impl Fn(Meta, ClusterTime) -> u64) -> i64 {
    match found {
        None => NO_KEY,
        Some((meta, _)) if meta.expires_ms == 0 => NO_DEADLINE,
        Some((meta, time)) => i64::try_from(convert(meta, time)).unwrap_or(i64::MAX),
    }
}

/// The date at which a key expires, in milliseconds since 1970.
fn date(results: &mut Results<'_>, key: &[u8]) -> Result<i64, CommandError> {
    let found = results.meta(key)?;
    Ok(deadline(found, |meta, time| time.expiry_date_ms(meta)))
}

/// A key's time to live in milliseconds. It is counted from the node's estimate of cluster time,
/// because the applied time does not advance while nothing is written.
fn time_left(results: &mut Results<'_>, key: &[u8]) -> Result<i64, CommandError> {
    let found = results.meta(key)?;
    Ok(deadline(found, |meta, time| {
        let now_ms = results.now_ms().max(time.now_ms());
        meta.expires_ms.saturating_sub(now_ms)
    }))
}

/// Whole seconds, rounded to the nearest.
const fn seconds(millis: i64) -> i64 {
    if millis < 0 { millis } else { millis.saturating_add(500) / 1_000 }
}

fn ttl(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(seconds(time_left(results, &request[1])?));
    Ok(())
}

fn pttl(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(time_left(results, &request[1])?);
    Ok(())
}

fn expiretime(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(seconds(date(results, &request[1])?));
    Ok(())
}

fn pexpiretime(results: &mut Results<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(date(results, &request[1])?);
    Ok(())
}

pub(crate) const SPECS: &[Spec] = &[
    Spec::write("expire", -3, expire).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "1.0.0",
        "Sets a key's TTL in seconds.",
    ),
    Spec::write("pexpire", -3, pexpire).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "2.6.0",
        "Sets a key's TTL in milliseconds.",
    ),
    Spec::write("expireat", -3, expireat).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "1.2.0",
        "Sets a key's expiry as a Unix time in seconds.",
    ),
    Spec::write("pexpireat", -3, pexpireat).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "2.6.0",
        "Sets a key's expiry as a Unix time in milliseconds.",
    ),
    Spec::write("persist", 2, persist).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "2.2.0",
        "Removes a key's expiry.",
    ),
    Spec::read("ttl", 2, meta, ttl).flags(Flags::NO_TOUCH).flags(Flags::FAST).keys(Keys::ONE).docs(
        "generic",
        "1.0.0",
        "A key's TTL in seconds.",
    ),
    Spec::read("pttl", 2, meta, pttl)
        .flags(Flags::NO_TOUCH)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "2.6.0", "A key's TTL in milliseconds."),
    Spec::read("expiretime", 2, meta, expiretime)
        .flags(Flags::NO_TOUCH)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "7.0.0", "When a key expires, in seconds."),
    Spec::read("pexpiretime", 2, meta, pexpiretime)
        .flags(Flags::NO_TOUCH)
        .flags(Flags::FAST)
        .keys(Keys::ONE)
        .docs("generic", "7.0.0", "When a key expires, in milliseconds."),
];
