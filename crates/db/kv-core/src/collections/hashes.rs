//! Hashes: map 0 holds the fields and their values.

use super::{Args, Done, Failure, Keyspace, Op, Output};
use crate::value::Kind;

pub(super) const OPS: &[Op] = &[
    Op::write(100, "hset", -4, hset),
    Op::read(101, "hget", 3, hget),
    Op::free(102, "hdel", -3, hdel),
];

fn hset(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (pairs, []) = args[2..].as_chunks::<2>() else {
        return Err(Failure::wrong_arity("hset"));
    };
    let fields = keyspace.open_or_create(args[1], Kind::Hash)?.map(0);
    let mut added = 0;
    for [field, value] in pairs {
        added += u64::from(keyspace.put(fields, field, value)?);
    }
    keyspace.notify(b'h', "hset", args[1]);
    out.count(added);
    Ok(())
}

fn hget(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let value = match keyspace.open(args[1], Kind::Hash)? {
        Some(hash) => keyspace.get(hash.map(0), args[2])?,
        None => None,
    };
    out.optional_bulk(value.as_deref());
    Ok(())
}

fn hdel(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let mut removed = 0;
    if let Some(hash) = keyspace.open(args[1], Kind::Hash)? {
        for field in &args[2..] {
            removed += u64::from(keyspace.remove(hash.map(0), field)?);
        }
    }
    if removed > 0 {
        keyspace.notify(b'h', "hdel", args[1]);
    }
    out.count(removed);
    Ok(())
}
