//! Overlaps the cache misses of a pipeline's next commands.

use core::ops::Range;

use geo_core::{CLAIM_PREFIX, EXPIRY_PREFIX, HASH_PREFIX, Kind, Replica, Space, Table};
use smallvec::SmallVec;

use crate::queue::{Arguments, Entry, Queue};

/// Prefetches the registers of up to [`Replica::TOGETHER`] commands, of the kinds that the store has.
/// `names` is scratch space.
pub(crate) fn prefetch(table: &Table, queue: &Queue, next: Range<usize>, names: &mut Vec<u8>) {
    let commands = next.map(|at| queue.get(at));
    if table.live(Space::Value) > 0 {
        table.fetch(commands.clone().filter_map(|(_, it)| Some((Space::Value, it.get(0)?))));
    }
    for (space, prefix, is_present) in [
        (Space::Count, &b""[..], table.live(Space::Count) > 0),
        (Space::Wish, HASH_PREFIX, table.has(Kind::Field)),
        (Space::Wish, CLAIM_PREFIX, table.has(Kind::Claim)),
        (Space::Wish, EXPIRY_PREFIX, table.has(Kind::Expiry)),
    ] {
        if is_present {
            names.clear();
            let mut ranges = SmallVec::<[Range<usize>; Replica::TOGETHER]>::new();
            for (entry, arguments) in commands.clone() {
                ranges.extend(push_name(names, prefix, entry, arguments));
            }
            table.fetch(ranges.iter().map(|range| (space, &names[range.clone()])));
        }
    }
}

/// Appends the name of the family with a prefix that a command reads, if it reads one.
#[inline]
fn push_name(
    names: &mut Vec<u8>,
    prefix: &[u8],
    entry: Entry,
    arguments: Arguments<'_>,
) -> Option<Range<usize>> {
    let (start, key) = (names.len(), arguments.get(0)?);
    let field = match entry {
        _ if prefix != HASH_PREFIX => None,
        Entry::Command(command) if command.spec().name.starts_with('h') => Some(arguments.get(1)?),
        _ => return None,
    };
    names.extend_from_slice(prefix);
    for part in core::iter::once(key).chain(field) {
        if prefix != EXPIRY_PREFIX {
            stdx::leb128::write(part.len() as u64, |byte| names.push(byte));
        }
        names.extend_from_slice(part);
    }
    Some(start..names.len())
}
