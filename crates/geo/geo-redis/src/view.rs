//! Reads a replica, overlaid with writes that are not durable yet, as one Redis keyspace.

use core::iter;

pub(crate) use geo_core::EXPIRY_PREFIX;
use geo_core::{Key, Kind, Overlay, RENEWAL_PREFIX, Replica, Row, Space, Staged, Time, split_text};
use resp::parse_i64;
use smallvec::SmallVec;

use crate::generation::{Generation, Generations};
use crate::hash::{HASH_PREFIX, hash_name};
use crate::lifetime::CLAIM_PREFIX;
use crate::name::{Name, concat, member_name};

static NOTHING_STAGED: Staged = Staged::new();

/// The registers of a family: about one for each writer.
pub(crate) type Cells<'a> = SmallVec<[Cell<'a>; 3]>;

/// The registers of a counter: those of a space whose names continue a prefix.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Counter {
    pub(crate) space: Space,
    pub(crate) prefix: Name,
}

impl Counter {
    /// The counter of a string.
    #[inline]
    pub(crate) fn of(key: &[u8]) -> Self {
        Self { space: Space::Count, prefix: member_name(key, b"") }
    }

    #[inline]
    pub(crate) fn name(&self, suffix: &[u8]) -> Name {
        concat(&self.prefix, suffix)
    }
}

/// One register. A tombstone has no value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) time: Time,
    pub(crate) value: Option<&'a [u8]>,
}

/// The registers of a key that a single lookup finds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head<'a> {
    /// The string, with its text alone.
    pub(crate) value: Option<Cell<'a>>,
    /// The deadline that the string stores. With one, it is not part of generation zero.
    pub(crate) stored_ms: Option<i64>,
    pub(crate) expiry: Option<Cell<'a>>,
}

/// The type and value of a Redis key.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Content<'a> {
    Missing,
    Text(&'a [u8]),
    /// A string that has been incremented.
    Number(i64),
    Hash,
    Set,
}

/// Read access to the keyspace at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) staged: &'a Staged,
    pub(crate) now_ms: i64,
}

impl<'a> View<'a> {
    /// The durable state of a replica.
    #[must_use]
    pub fn new(replica: &'a Replica, wall_ms: u64) -> Self {
        Self::at(replica, replica.expiry_ms(wall_ms).cast_signed())
    }

    /// As [`new`](Self::new), given the time by which keys expire.
    pub(crate) const fn at(replica: &'a Replica, now_ms: i64) -> Self {
        Self { replica, staged: &NOTHING_STAGED, now_ms }
    }

    /// Whether any key may have an expiry.
    #[must_use]
    pub fn has_expiries(self) -> bool {
        [Kind::Timed, Kind::Claim, Kind::Expiry, Kind::Renewal].into_iter().any(|it| self.has(it))
    }

    /// The approximate memory of the region's tombstones.
    #[must_use]
    pub fn tombstone_bytes(self) -> usize {
        self.replica.table().deleted_bytes()
    }

    /// Whether a key's value register must not be shown: the key has expired, or was renewed.
    #[must_use]
    pub fn hides_value(self, key: &[u8]) -> bool {
        self.text(key, self.head(key)).is_none()
    }

    /// Whether a counter has increments that are neither deleted nor expired.
    #[must_use]
    pub fn has_counter(self, key: &[u8]) -> bool {
        self.number(key, self.head(key), 0).is_some()
    }

    /// Whether a set has members that have not expired.
    #[must_use]
    pub fn has_set(self, key: &[u8]) -> bool {
        self.may_have(Space::Member, key) && self.members(key, None).next().is_some()
    }

    /// A key's value and expiry record, unless a renewal hides them.
    #[inline]
    pub(crate) fn head(self, key: &[u8]) -> Head<'a> {
        let (mut value, expiry) = (self.get(Space::Value, key), self.get_expiry(key));
        let stored_ms = value.as_mut().and_then(|cell| {
            let (text, stored_ms) = split_text(cell.value?);
            cell.value = Some(text);
            stored_ms
        });
        let renewal = value.or(expiry).and_then(|_| self.renewal(key));
        let is_shown = |cell: &Cell<'_>| renewal.is_none_or(|it| cell.time > it.head);
        let value = value.filter(|it| stored_ms.is_some() || is_shown(it));
        Head { value, stored_ms, expiry: expiry.filter(is_shown) }
    }

    /// The text of a key's string, unless that has expired.
    #[inline]
    pub(crate) fn text(self, key: &[u8], head: Head<'a>) -> Option<&'a [u8]> {
        let text = head.value?.value?;
        let deadline_ms = match head.expiry.is_some() || self.has(Kind::Claim) {
            true => self.generations_at(key, head).string().map(|it| it.deadline_ms),
            false => head.stored_ms,
        };
        deadline_ms.is_none_or(|it| it >= self.now_ms).then_some(text)
    }

    /// A string hides a counter unless it is an integer, both hide a hash, and all hide a set.
    pub(crate) fn content(self, key: &[u8]) -> Content<'a> {
        match self.content_or_set(key) {
            Content::Set if !self.has_set(key) => Content::Missing,
            content => content,
        }
    }

    /// As [`Self::content`], but a set may be empty. Finding a member means passing all removed ones.
    pub(crate) fn content_or_set(self, key: &[u8]) -> Content<'a> {
        self.string(key)
            .unwrap_or_else(|| if self.has_fields(key) { Content::Hash } else { Content::Set })
    }

    /// Whether a hash has an unexpired field, even if a string hides it.
    #[inline]
    pub(crate) fn has_fields(self, key: &[u8]) -> bool {
        self.may_have(Space::Wish, key) && self.fields(key, None).next().is_some()
    }

    /// False only if a key has no member or, in [`Space::Wish`], no field. Most keys are asked
    /// about the types that they do not have, and this answers without starting a listing.
    #[inline]
    pub(crate) fn may_have(self, space: Space, key: &[u8]) -> bool {
        let prefix = match space {
            Space::Member if self.has_any(space) => member_name(key, b""),
            Space::Wish if self.has(Kind::Field) => hash_name(key, b""),
            _ => return false,
        };
        self.replica.table().may_have_collection(space, &prefix)
            || self.staged.has_added(space, &prefix)
    }

    /// The text or number of a key that is a string.
    pub(crate) fn string(self, key: &[u8]) -> Option<Content<'a>> {
        self.string_at(key, self.head(key))
    }

    #[inline]
    pub(crate) fn string_at(self, key: &[u8], head: Head<'a>) -> Option<Content<'a>> {
        let text = self.text(key, head);
        if self.has_any(Space::Count)
            && let Some(base) = text.map_or(Some(0), parse_i64)
            && let Some(sum) = self.number(key, head, base)
        {
            return Some(Content::Number(sum));
        }
        text.map(Content::Text)
    }

    pub(crate) fn exists(self, key: &[u8]) -> bool {
        self.content(key) != Content::Missing
    }

    /// The unexpired members of a set that follow `after`, even if a string hides it.
    pub(crate) fn members(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Generation)> + use<'a> {
        let mut cells = self.elements(Space::Member, key, after).peekable();
        let generations = cells.peek().map(|_| self.generations(key));
        cells.filter_map(move |cell| {
            Some((cell.name, generations.as_ref()?.show(cell.member_generation(), cell.time)?))
        })
    }

    /// The unexpired fields and then the unexpired members that follow `after`.
    pub(crate) fn visible_elements<'k>(
        self,
        key: &'k [u8],
        after: Option<&'k [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Generation)> + use<'a, 'k> {
        let fields = self.fields(key, after).map(|(name, (_, generation))| (name, generation));
        let mut members = None;
        let members = move || members.get_or_insert_with(|| self.members(key, after)).next();
        fields.chain(iter::from_fn(members))
    }

    /// Whether a set has an unexpired member, even if a string hides the set.
    #[must_use]
    pub fn is_member(self, key: &[u8], name: &[u8]) -> bool {
        self.member(key, name).is_some()
    }

    /// The generation of an unexpired member.
    pub(crate) fn member(self, key: &[u8], name: &[u8]) -> Option<Generation> {
        let cell = self.get(Space::Member, &member_name(key, name))?;
        self.generations(key).show(cell.member_generation(), cell.time)
    }

    /// As [`member`](Self::member), with the generations of the key.
    pub(crate) fn member_among(
        self,
        generations: &Generations,
        key: &[u8],
        name: &[u8],
    ) -> Option<Generation> {
        let cell = self.get(Space::Member, &member_name(key, name))?;
        generations.show(cell.member_generation(), cell.time)
    }

    /// The live registers of a counter or set, named by what follows the key.
    pub(crate) fn elements(
        self,
        space: Space,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Cell<'a>> + use<'a> {
        let (prefix, after) = (member_name(key, b""), after.map(|it| member_name(key, it)));
        let length = prefix.len();
        let rows = self.rows_if(self.has_any(space), space, &prefix, after.as_deref());
        let live = rows.filter(|row| row.value.is_some());
        live.map(move |row| Cell { name: &row.name[length..], ..Cell::of(row) })
    }

    /// False only if a space has no live register.
    #[inline]
    pub(crate) fn has_any(self, space: Space) -> bool {
        self.replica.table().live(space) > 0 || self.staged.has_space(space)
    }

    /// False only if there is no live register of a kind.
    #[inline]
    pub(crate) const fn has(self, kind: Kind) -> bool {
        self.replica.table().has(kind) || self.staged.has_kind(kind)
    }

    /// A register, unless it is absent or deleted.
    #[inline]
    pub(crate) fn get(self, space: Space, name: &[u8]) -> Option<Cell<'a>> {
        self.has_any(space).then(|| self.cell(space, name))?.filter(|it| it.value.is_some())
    }

    /// The live registers of a family, in order, named by what follows its prefix. Unlike
    /// [`range`](Self::range), this needs no seek.
    pub(crate) fn family(self, space: Space, prefix: &[u8]) -> Cells<'a> {
        let cell_of = |row: Row<'a>| Cell { name: &row.name[prefix.len()..], ..Cell::of(row) };
        let mut cells = Cells::new();
        self.staged.visit_family(space, prefix, |row| cells.push(cell_of(row)));
        let staged = cells.len();
        self.replica.table().visit_family(space, prefix, |row| {
            let cell = cell_of(row);
            if cell.value.is_some() && cells[..staged].iter().all(|it| it.name != cell.name) {
                cells.push(cell);
            }
        });
        if staged > 0 {
            cells.retain(|cell| cell.value.is_some());
        }
        cells.sort_unstable_by_key(|cell| cell.name);
        cells
    }

    /// The registers with a prefix that follow `after`, in order, including tombstones.
    pub(crate) fn range(
        self,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = Cell<'a>> + use<'a> {
        self.rows_if(true, space, prefix, after).map(Cell::of)
    }

    /// The rows of [`range`](Self::range), or none if the caller knows that it wants none.
    #[inline]
    pub(crate) fn rows_if(
        self,
        is_wanted: bool,
        space: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> Overlay<'a> {
        if is_wanted {
            self.staged.rows(self.replica.table(), space, prefix, after)
        } else {
            Overlay::default()
        }
    }

    fn cell(self, space: Space, name: &[u8]) -> Option<Cell<'a>> {
        let row = self.staged.row(space, name);
        row.or_else(|| self.replica.table().row(space, name)).map(Cell::of)
    }
}

impl<'a> Cell<'a> {
    #[inline]
    pub(crate) const fn of(row: Row<'a>) -> Self {
        Self { name: row.name, time: row.stamp.time, value: row.value }
    }
}

/// Whether a register of [`Space::Wish`] holds an expiry or other state of a Redis key.
#[must_use]
pub fn is_expiry_record(key: &Key) -> bool {
    let prefixes = [EXPIRY_PREFIX, RENEWAL_PREFIX, CLAIM_PREFIX, HASH_PREFIX];
    key.space == Space::Wish && prefixes.iter().any(|it| key.name.starts_with(it))
}
