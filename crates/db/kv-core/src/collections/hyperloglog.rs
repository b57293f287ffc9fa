//! `HyperLogLog`: commands on strings that hold a sketch.

mod memo;
mod sketch;

use std::collections::BTreeMap;

use self::sketch::{DENSE_BYTES, Invalid, Registers, Sketch};
use super::{Args, Done, Failure, KeySpec, Keyspace, Op, Output, is};
use crate::limits::HYPERLOGLOG_KEYS_MAX;

pub(super) const OPS: &[Op] = &[
    Op::write(750, "pfadd", -2, pfadd),
    Op::read(751, "pfcount", -2, pfcount).keys(KeySpec::Range(1, -1)),
    Op::write(752, "pfmerge", -2, pfmerge).keys(KeySpec::Range(1, -1)),
    Op::write(753, "pfdebug", 3, pfdebug).keys(KeySpec::Range(2, 2)),
];

/// The write of a `PFADD`.
enum Change {
    Nothing,
    Bytes(BTreeMap<usize, u8>),
    Whole(Sketch<'static>),
}

fn parse(bytes: &[u8]) -> Result<Sketch<'_>, Failure> {
    Sketch::parse(bytes).map_err(|invalid| match invalid {
        Invalid::Header => Failure::fixed("WRONGTYPE Key is not a valid HyperLogLog string value."),
        Invalid::Runs => Failure::fixed("INVALIDOBJ Corrupted HLL object detected"),
    })
}

/// Reads a key's sketch without copying it.
fn with_sketch<T>(
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    read: impl FnOnce(Sketch<'_>) -> T,
) -> Result<Option<T>, Failure> {
    keyspace.with_string(key, |bytes| Ok(bytes.map(parse).transpose()?.map(read)))?
}

fn load(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<Sketch<'static>>, Failure> {
    keyspace.with_string(key, |bytes| Ok(bytes.map(parse).transpose()?.map(Sketch::into_owned)))?
}

fn store(keyspace: &mut Keyspace<'_>, key: &[u8], mut sketch: Sketch<'_>) -> Done {
    sketch.invalidate_cache();
    keyspace.notify(b'$', "pfadd", key);
    keyspace.set_string(key, sketch.into_bytes())
}

/// The union of the keys' sketches, and whether any of them is dense.
fn union(keyspace: &mut Keyspace<'_>, keys: &Args<'_>) -> Result<(Registers, bool), Failure> {
    if keys.len() > HYPERLOGLOG_KEYS_MAX {
        return Err(Failure::fixed(
            "ERR a union is limited to 10,000 HyperLogLogs; merge fewer at a time",
        ));
    }
    let (mut union, mut has_dense) = (Registers::new(), false);
    for key in keys {
        with_sketch(keyspace, key, |sketch| {
            union.merge(&sketch);
            has_dense |= sketch.is_dense();
        })?;
    }
    Ok((union, has_dense))
}

fn pfadd(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (key, elements) = (args[1], &args[2..]);
    let change = with_sketch(keyspace, key, |mut sketch| match sketch.patch(elements) {
        Some(bytes) if !bytes.is_empty() => Change::Bytes(bytes),
        None if sketch.add(elements) => Change::Whole(sketch.into_owned()),
        _ => Change::Nothing,
    })?;
    let change = change.unwrap_or_else(|| {
        let mut sketch = Sketch::empty();
        sketch.add(elements);
        Change::Whole(sketch)
    });
    out.integer((!matches!(change, Change::Nothing)).into());
    match change {
        Change::Nothing => Ok(()),
        Change::Bytes(bytes) => {
            keyspace.notify(b'$', "pfadd", key);
            keyspace.patch_string(key, DENSE_BYTES, bytes)
        }
        Change::Whole(sketch) => store(keyspace, key, sketch),
    }
}

/// Unlike Redis, this does not store the result in the sketch: it stays a read.
fn pfcount(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    out.integer(match &args[1..] {
        [key] => with_sketch(keyspace, key, |sketch| sketch.cardinality())?.unwrap_or(0),
        keys => union(keyspace, keys)?.0.cardinality(),
    });
    Ok(())
}

fn pfmerge(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (union, has_dense) = union(keyspace, &args[1..])?;
    let mut target = load(keyspace, args[1])?.unwrap_or_else(Sketch::empty);
    if has_dense {
        target.make_dense();
    }
    target.absorb(&union);
    out.ok();
    store(keyspace, args[1], target)
}

fn pfdebug(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let absent = Failure::fixed("ERR The specified key does not exist");
    let mut sketch = load(keyspace, args[2])?.ok_or(absent)?;
    let (subcommand, was_dense) = (args[1], sketch.is_dense());
    if is(subcommand, "ENCODING") {
        out.simple(if was_dense { "dense" } else { "sparse" });
    } else if is(subcommand, "DECODE") {
        if was_dense {
            return Err(Failure::fixed("ERR HLL encoding is not sparse"));
        }
        out.bulk(sketch.describe_runs().as_bytes());
    } else if is(subcommand, "TODENSE") {
        sketch.make_dense();
        out.integer((!was_dense).into());
    } else if is(subcommand, "GETREG") {
        sketch.make_dense();
        out.array();
        for &value in Registers::of(&sketch).values() {
            out.integer(value.into());
        }
        out.end();
    } else {
        let name = String::from_utf8_lossy(subcommand);
        let message = format!("ERR Unknown PFDEBUG subcommand '{name}'");
        return Err(Failure::new(message));
    }
    if sketch.is_dense() != was_dense {
        keyspace.set_string(args[2], sketch.into_bytes())?;
    }
    Ok(())
}
