//! Hashes, lists, sets, sorted sets and streams, and the commands that work on them.
//!
//! All of these commands share one opcode, a [`Call`]: a command number, the arguments and a random
//! seed. Each is one function ([`Run`]) and one row ([`Op`]). The function parses its arguments,
//! works on a [`Keyspace`] and writes its reply to an [`Output`]. Its writes are buffered, and
//! discarded if it fails.
//!
//! A collection consists of a small header and a few counted B+trees ([`Map`]). Their roots are in
//! the key's own record, and all other nodes are hidden records in the same hash slot.
//! `docs/internals/collections.md` has the format.

mod buffer;
mod call;
mod failure;
mod head;
mod insertable;
mod insertion;
mod keyspace;
mod long;
mod lookahead;
mod node;
mod op;
mod output;
mod page_copy;
mod pages;
mod reclaim;
mod run;
mod spill;
#[cfg(test)]
mod tests;
mod tree;

mod algebra;
mod arguments;
mod bitmaps;
mod blocking;
mod budget;
mod cursor;
mod dictionary;
mod dump;
mod generic;
mod geo;
mod hash;
mod hash_expiry;
mod hashes;
mod hyperloglog;
mod lists;
mod members;
mod multi_set;
mod sample;
mod sets;
mod sort;
mod sorted_ranges;
mod sorted_set;
mod sorted_sets;
mod streams;

pub use self::blocking::parse_timeout;
pub use self::call::Call;
pub(crate) use self::call::transact;
pub use self::dump::for_each_element;
pub use self::failure::{Done, Failure, integer, is};
pub use self::head::{alarm_date_ms, is_whole};
pub(crate) use self::keyspace::MAPS_MAX;
pub(crate) use self::keyspace::strings::{
    Content, begin_fill, fill, length, set_large, with_content, write_large,
};
pub use self::keyspace::{Collection, Direction, Keyspace, Map};
pub use self::op::Blocking;
pub use self::op::{Args, KeySpec, Op, Run};
pub use self::output::{Group, Output, Token, take_short_bulk, take_token, tokens};
pub(crate) use self::output::{begin_bulk, bulk_reply, refusal};
pub use self::page_copy::{CopiedRecord, PageCopy};
pub use self::pages::is_reserved;
pub(crate) use self::pages::{alarm_key, is_alarm};
pub use self::pages::{page_count, split_page_key};
pub use self::reclaim::dry_run_removal;
pub(crate) use self::run::run_length;
pub(crate) use self::spill::PIECE_BYTES;
use crate::value::Kind;

/// The rows of every module. Command numbers are stored in the log, and are never reused.
///
/// | Numbers | Commands |
/// | --- | --- |
/// | 0 to 99 | keys of any type |
/// | 100 to 199 | hashes |
/// | 200 to 299 | lists |
/// | 300 to 399 | sets |
/// | 400 to 499 | sorted sets |
/// | 500 to 599 | `SORT`, `DUMP`, `RESTORE` |
/// | 600 to 699 | streams |
/// | 700 to 799 | bitmaps and HyperLogLog |
/// | 800 to 899 | geo |
/// | 900 to 999 | blocking and publishing |
/// | 1000 to 1099 | scripts |
const MODULES: &[&[Op]] = &[
    generic::OPS,
    multi_set::OPS,
    hashes::OPS,
    hash_expiry::OPS,
    lists::OPS,
    blocking::OPS,
    sets::OPS,
    algebra::SET_OPS,
    sorted_sets::OPS,
    sorted_ranges::OPS,
    algebra::SORTED_SET_OPS,
    sort::OPS,
    dump::OPS,
    streams::OPS,
    bitmaps::OPS,
    hyperloglog::OPS,
    geo::OPS,
];

/// The rows by their numbers, for decoding.
static BY_NUMBER: [Option<&Op>; 1_100] = {
    let (mut table, mut module) = ([None; 1_100], 0);
    while module < MODULES.len() {
        let mut row = 0;
        while row < MODULES[module].len() {
            let op = &MODULES[module][row];
            table[op.number as usize] = Some(op);
            if let Some(old) = op.predecessor {
                table[old.op.number as usize] = Some(&old.op);
            }
            row += 1;
        }
        module += 1;
    }
    table
};

impl Op {
    /// All commands.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        MODULES.iter().copied().flatten()
    }

    /// The command with this name. Meant for constants: it searches all rows.
    ///
    /// # Panics
    ///
    /// When there is none.
    #[must_use]
    pub const fn named(name: &str) -> &'static Self {
        let mut module = 0;
        while module < MODULES.len() {
            let mut row = 0;
            while row < MODULES[module].len() {
                let op = &MODULES[module][row];
                if op.name.eq_ignore_ascii_case(name) {
                    return op;
                }
                row += 1;
            }
            module += 1;
        }
        panic!("no collection command has this name");
    }

    /// The command with this number.
    fn numbered(number: u64) -> Option<&'static Self> {
        *BY_NUMBER.get(usize::try_from(number).ok()?)?
    }
}

/// Runs when the alarm of [`Keyspace::set_alarm`] is due. The alarm is already cleared.
fn on_alarm(keyspace: &mut Keyspace<'_>, collection: Collection, key: &[u8]) -> Done {
    match keyspace.kind(key)? {
        Some(Kind::Hash) => hash::Hash::new(key, collection).expire(keyspace),
        Some(Kind::SortedSet) => sorted_set::SortedSet(collection).reduce_backlog(keyspace),
        _ => Ok(()),
    }
}
