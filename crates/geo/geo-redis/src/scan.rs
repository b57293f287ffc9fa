//! Iteration over the keyspace, and the numeric cursors that stand for positions in it.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use geo_core::{Space, split_name};

use crate::census::RecentCount;
use crate::hash::{HASH_PREFIX, hash_name};
use crate::name::{Name, member_name};
use crate::view::{Cell, Content, View};

/// The memory for positions. The oldest cursors become invalid first.
const CURSOR_BYTES_MAX: usize = 32 << 20;

/// A seek costs about as much as passing this many registers.
const STEPS_BEFORE_SEEK: usize = 8;

/// A key can turn from a set, hash or counter into a string without ceasing to exist, but not the other
/// way. In this order, an iteration therefore finds every key that exists throughout.
const SPACES: [Space; 4] = [Space::Member, Space::Wish, Space::Count, Space::Value];

/// Where an iteration continues.
#[derive(Clone, Debug, Default)]
pub(crate) struct Position {
    /// An index into [`SPACES`].
    pub(crate) phase: usize,
    pub(crate) after: Option<Bytes>,
}

/// The positions of recent `SCAN`s. Clients expect a number, which cannot hold a key.
#[derive(Debug, Default)]
pub struct Cursors {
    /// By key: the field or member that last proved it to exist.
    pub(crate) witnesses: BTreeMap<Vec<u8>, Vec<u8>>,
    pub(crate) recent_count: RecentCount,
    /// Scratch space for the names that are prefetched.
    pub(crate) names: Vec<u8>,
    /// The cursor of the first position.
    first: u64,
    positions: VecDeque<Position>,
    bytes: usize,
}

impl Cursors {
    /// Cursors start from the time, so that those of an earlier process are invalid. They stay
    /// below 2^53 for JavaScript clients.
    pub(crate) fn issue(&mut self, position: Position, now_ms: i64) -> u64 {
        if self.first == 0 {
            self.first = now_ms.unsigned_abs() * 1_000 + 1;
        }
        self.bytes += position.bytes();
        while self.bytes > CURSOR_BYTES_MAX
            && let Some(oldest) = self.positions.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.first += 1;
        }
        self.positions.push_back(position);
        self.first + self.positions.len() as u64 - 1
    }

    pub(crate) fn position(&self, cursor: u64) -> Option<Position> {
        if cursor == 0 {
            return Some(Position::default());
        }
        let index = usize::try_from(cursor.checked_sub(self.first)?).ok()?;
        self.positions.get(index).cloned()
    }
}

impl Position {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.after.as_ref().map_or(0, Bytes::len)
    }
}

impl<'a> View<'a> {
    /// Examines up to `count` names, and visits those that exist. Returns where to continue.
    pub(crate) fn scan(
        self,
        mut position: Position,
        mut count: usize,
        mut visit: impl FnMut(&'a [u8], Content<'a>),
    ) -> Option<Position> {
        while let Some(&space) = SPACES.get(position.phase) {
            let mut last = None;
            for (key, first) in names(self, space, position.after.take()) {
                // With nothing examined in this phase, the position is its start.
                if count == 0 {
                    position.after = last.map(Bytes::copy_from_slice);
                    return Some(position);
                }
                (count, last) = (count - 1, Some(key));
                let content = content_with(self, space, key, first);
                if home(self, key, content) == Some(space) {
                    visit(key, content);
                }
            }
            position.phase += 1;
        }
        None
    }
}

/// As [`View::content`], given the key's first register in a space. A visible member saves the
/// search for one.
fn content_with<'a>(view: View<'a>, space: Space, key: &[u8], first: Cell<'_>) -> Content<'a> {
    if space == Space::Member
        && first.value.is_some()
        && let Some(generations) = view.generations_of_collection(key)
        && generations.show(first.member_generation(), first.time).is_some()
    {
        return if view.has_fields(key) { Content::Hash } else { Content::Set };
    }
    view.content(key)
}

/// The space in which an iteration reports a key.
fn home(view: View<'_>, key: &[u8], content: Content<'_>) -> Option<Space> {
    match content {
        Content::Missing => None,
        Content::Set => Some(Space::Member),
        Content::Hash => Some(Space::Wish),
        Content::Number(_) if view.hides_value(key) => Some(Space::Count),
        Content::Number(_) | Content::Text(_) => Some(Space::Value),
    }
}

/// The distinct Redis keys that have a register or tombstone in a space, each with its first one.
fn names<'a>(
    view: View<'a>,
    space: Space,
    after: Option<Bytes>,
) -> impl Iterator<Item = (&'a [u8], Cell<'a>)> {
    let prefix = if space == Space::Wish { HASH_PREFIX } else { b"" };
    let seek = move |after: Option<&[u8]>| {
        // Skips nearly all elements of a collection; `find` below skips the rest.
        let after = after.map(|key| match space {
            Space::Value => Name::from_slice(key),
            Space::Wish => hash_name(key, &[0xff; 16]),
            _ => member_name(key, &[0xff; 16]),
        });
        view.range(space, prefix, after.as_deref())
    };
    let mut cells = seek(after.as_deref());
    let mut last: Option<&'a [u8]> = None;
    core::iter::from_fn(move || {
        if space == Space::Value {
            return cells.next().map(|cell| (cell.name, cell));
        }
        let previous = last.or(after.as_deref());
        let new_key = |cell: Cell<'a>| {
            Some((split_name(&cell.name[prefix.len()..])?.0, cell))
                .filter(|it| Some(it.0) != previous)
        };
        let near = cells.by_ref().take(STEPS_BEFORE_SEEK).find_map(new_key);
        let found = near.or_else(|| {
            cells = seek(previous);
            cells.find_map(new_key)
        })?;
        last = Some(found.0);
        Some(found)
    })
}
