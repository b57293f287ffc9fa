//! Commands on keys of any type that have to look inside a collection.

use super::dictionary::Dictionary;
use super::sorted_set::SortedSet;
use super::{
    Args, Collection, Content, Direction, Done, Failure, KeySpec, Keyspace, MAPS_MAX, Op, Output,
    integer, is, length, sets, with_content,
};
use crate::eviction::RECORD_BYTES;
use crate::limits::{COMPACT_ELEMENTS_MAX, ELEMENT_BYTES_MAX};
use crate::types::strings;
use crate::value::Kind;

pub(super) const OPS: &[Op] = &[
    Op::write(0, "copy", -3, copy).keys(KeySpec::Range(1, 2)).copying().across_databases(),
    Op::read(1, "object|encoding", 3, object_encoding).keys(KeySpec::Range(2, 2)),
    Op::read(2, "memory|usage", -3, memory_usage).keys(KeySpec::Range(2, 2)),
    Op::write(3, "move", 3, move_key).keys(KeySpec::Range(1, 2)).across_databases(),
    Op::free(90, "key.evict", 2, evict),
];

/// The estimated overhead in bytes of an element.
const ELEMENT_BYTES: u64 = 4;

/// The elements of each map from which its size is estimated.
const SAMPLES: u64 = 64;

const SAME: Failure = Failure::fixed("ERR source and destination objects are the same");

/// Deletes a key that the eviction policy has chosen.
fn evict(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let existed = keyspace.delete(args[1])?;
    if existed {
        keyspace.notify(b'e', "evicted", args[1]);
    }
    out.integer(existed.into());
    Ok(())
}

/// The frontend has replaced the number of the database by the target key.
fn move_key(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (source, target) = (args[1], args[2]);
    if source == target {
        return Err(SAME);
    }
    let moves = keyspace.kind(source)?.is_some() && keyspace.kind(target)?.is_none();
    if moves {
        keyspace.rename(source, target)?;
        keyspace.notify(b'g', "move_from", source);
        keyspace.notify(b'g', "move_to", target);
    }
    out.integer(moves.into());
    Ok(())
}

/// The frontend has applied the option `DB` to the target key.
fn copy(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    let (source, target, replaces) = (args[1], args[2], args.len() > 3);
    if !args[3..].iter().all(|option| is(option, "REPLACE")) {
        return Err(Failure::SYNTAX);
    }
    if source == target {
        return Err(SAME);
    }
    let copies = keyspace.kind(source)?.is_some() && (replaces || keyspace.kind(target)?.is_none());
    if copies {
        keyspace.copy(source, target)?;
        keyspace.notify(b'g', "copy_to", target);
    }
    out.integer(copies.into());
    Ok(())
}

/// Opens a key of any type; `None` if it is absent or a string.
fn open(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<Option<(Kind, Collection)>, Failure> {
    if length(keyspace, key) != Err(Failure::WRONG_TYPE) {
        return Ok(None);
    }
    let kind = keyspace.kind(key)?.ok_or(Failure::NO_SUCH_KEY)?;
    Ok(keyspace.open(key, kind)?.map(|it| (kind, it)))
}

fn object_encoding(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    if let Some((kind, collection)) = open(keyspace, args[2])? {
        out.bulk(encoding(keyspace, kind, collection)?.as_bytes());
    } else {
        let name = with_content(keyspace, args[2], |content| {
            Ok(content.map(|it| match it {
                Content::Plain(bytes) => strings::encoding(bytes),
                Content::Large(..) => "raw".into(),
            }))
        })?;
        out.optional_bulk(name.as_deref());
    }
    Ok(())
}

/// The name of the encoding that Redis would choose.
fn encoding(
    keyspace: &mut Keyspace<'_>,
    kind: Kind,
    collection: Collection,
) -> Result<&'static str, Failure> {
    Ok(match kind {
        Kind::Stream => "stream",
        Kind::List if keyspace.len(collection.map(0)) > COMPACT_ELEMENTS_MAX => "quicklist",
        Kind::SortedSet if !SortedSet(collection).is_compact(keyspace) => "skiplist",
        Kind::Hash | Kind::Set if !Dictionary(collection).is_compact(keyspace) => "hashtable",
        Kind::Set if sets::has_only_integers(keyspace, Dictionary(collection))? => "intset",
        _ => "listpack",
    })
}

fn memory_usage(keyspace: &mut Keyspace<'_>, args: &Args<'_>, out: &mut Output) -> Done {
    match &args[3..] {
        [] => {}
        [word, samples] if is(word, "SAMPLES") && integer(samples)? >= 0 => {}
        _ => return Err(Failure::SYNTAX),
    }
    let bytes = match open(keyspace, args[2])? {
        Some((_, collection)) => Some(estimate(keyspace, collection)?),
        None => length(keyspace, args[2])?.map(|it| it as u64),
    };
    match bytes {
        Some(bytes) => out.count(args[2].len() as u64 + bytes + RECORD_BYTES),
        None => out.nil(),
    }
    Ok(())
}

pub(super) fn estimate(
    keyspace: &mut Keyspace<'_>,
    collection: Collection,
) -> Result<u64, Failure> {
    let mut total = 0;
    for map in (0..MAPS_MAX).map(|number| collection.map(number)) {
        let (len, mut bytes, mut samples) = (keyspace.len(map), 0, 0);
        keyspace.scan(map, 0..SAMPLES, Direction::Forward, |key, value| {
            bytes += (key.len() + value.len()) as u64 + ELEMENT_BYTES;
            samples += 1;
            // Each further one could take another 512 MiB to read.
            key.len() + value.len() <= ELEMENT_BYTES_MAX
        })?;
        total += bytes.saturating_mul(len) / u64::max(samples, 1);
    }
    Ok(total)
}
