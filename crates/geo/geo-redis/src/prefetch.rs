//! Overlaps the cache misses of a pipeline's next commands.

use core::ops::Range;

use geo_core::{CLAIM_PREFIX, HASH_PREFIX, Kind, Replica, Space, Table};
use smallvec::SmallVec;

use crate::queue::{Entry, Queue};

/// The keys of one command that are prefetched.
const KEYS_MAX: usize = 4;

/// A key that a command names.
#[derive(Clone, Copy)]
struct Use<'a> {
    key: &'a [u8],
    /// The group of the command, such as `hash`.
    group: &'static str,
    /// The field or member, if the command has only this key.
    element: Option<&'a [u8]>,
}

/// Prefetches the registers of some commands, of the kinds that the store has.
pub(crate) fn prefetch(table: &Table, queue: &Queue, next: Range<usize>, scratch: &mut Vec<u8>) {
    let mut uses = SmallVec::<[Use<'_>; Replica::TOGETHER]>::new();
    for (entry, arguments) in next.map(|at| queue.get(at)) {
        let Entry::Command(command) = entry else {
            continue;
        };
        let (keys, group) = (command.spec().keys, command.spec().group);
        let element = arguments.get(1).filter(|_| keys.last == 1);
        let positions = keys.positions(arguments.len() + 1).take(KEYS_MAX);
        for key in positions.filter_map(|at| arguments.get(at - 1)) {
            uses.push(Use { key, group, element });
            if uses.len() == Replica::TOGETHER {
                prefetch_keys(table, &uses, scratch);
                uses.clear();
            }
        }
    }
    prefetch_keys(table, &uses, scratch);
}

fn prefetch_keys(table: &Table, uses: &[Use<'_>], scratch: &mut Vec<u8>) {
    if table.live(Space::Value) > 0 {
        table.fetch(uses.iter().map(|it| (Space::Value, it.key)));
    }
    for (space, prefix, is_present) in [
        (Space::Count, &b""[..], table.live(Space::Count) > 0),
        (Space::Wish, CLAIM_PREFIX, table.has(Kind::Claim)),
    ] {
        if is_present {
            let names = names(scratch, uses.iter(), |name, it| push_key(name, prefix, it.key));
            table.fetch(names.map(|name| (space, name)));
        }
    }
    for (space, prefix, group, is_present) in [
        (Space::Wish, HASH_PREFIX, "hash", table.has(Kind::Field)),
        (Space::Member, b"", "set", table.live(Space::Member) > 0),
    ] {
        let uses = uses.iter().filter(|it| it.group == group || it.group == "generic");
        if !is_present || uses.clone().next().is_none() {
            continue;
        }
        let whole = names(scratch, uses.clone(), |name, it| push_key(name, prefix, it.key));
        table.fetch_collections(space, whole);
        let elements = uses.filter(|it| it.group == group);
        let elements = elements.filter_map(|it| Some((it.key, it.element?)));
        let elements = names(scratch, elements, |name, (key, element)| {
            push_key(name, prefix, key);
            match space {
                Space::Wish => push_key(name, b"", element),
                _ => name.extend_from_slice(element),
            }
        });
        table.fetch(elements.map(|name| (space, name)));
    }
}

/// Has `push` write a name for each item into `scratch`.
#[inline]
fn names<T>(
    scratch: &mut Vec<u8>,
    items: impl Iterator<Item = T>,
    push: impl Fn(&mut Vec<u8>, T),
) -> impl Iterator<Item = &[u8]> {
    scratch.clear();
    let mut ranges = SmallVec::<[Range<usize>; Replica::TOGETHER]>::new();
    for item in items {
        let start = scratch.len();
        push(scratch, item);
        ranges.push(start..scratch.len());
    }
    ranges.into_iter().map(|range| &scratch[range])
}

/// Appends a prefix, and a key after its length.
#[inline]
fn push_key(name: &mut Vec<u8>, prefix: &[u8], key: &[u8]) {
    name.extend_from_slice(prefix);
    stdx::leb128::write(key.len() as u64, |byte| name.push(byte));
    name.extend_from_slice(key);
}
