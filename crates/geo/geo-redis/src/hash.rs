//! Hashes. A field is like a string: a last-writer-wins register, plus a counter if it is an integer.
//!
//! The registers of all fields share the key's prefix, so that a hash is one range.

use core::iter;
use std::borrow::Cow;

pub(crate) use geo_core::HASH_PREFIX;
use geo_core::{GENERATION_BYTES, Kind, Space, split_name};
use resp::parse_i64;

use crate::counter::{add_up, parts_in, records_in};
use crate::generation::{Generation, Generations};
use crate::keyspace::{BatchFull, Keyspace};
use crate::name::{Name, concat, member_name, name_of, push_sized};
use crate::view::{Cell, Cells, Counter, View};

/// Fields that are deleted between two seeks.
const PAGE_FIELDS: usize = 1_024;

/// Ends the name of the register that holds a field's generation and text. In generation zero, the
/// text is alone in a register without this suffix.
const TEXT_SUFFIX: &[u8] = &[0];

/// A visible field's value, and its generation with the latest deadline.
pub(crate) type Field<'a> = (Cow<'a, [u8]>, Generation);

impl<'a> View<'a> {
    /// The unexpired fields of a hash that follow `after`, even if a string hides it.
    pub(crate) fn fields(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Field<'a>)> + use<'a> {
        let mut fields = self.field_cells(key, after).peekable();
        let generations = fields.peek().map(|_| self.generations(key));
        fields.filter_map(move |(field, cells)| {
            Some((field, resolve(&cells, generations.as_ref()?)?))
        })
    }

    /// One field, as in [`fields`](Self::fields).
    pub(crate) fn field(self, key: &[u8], field: &[u8]) -> Option<Field<'a>> {
        let cells = Some(self.cells_of(&field_counter(key, field))).filter(|it| !it.is_empty())?;
        resolve(&cells, &self.generations(key))
    }

    /// The fields that have live registers, with those, named by what follows the field.
    pub(crate) fn field_cells(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Cells<'a>)> + use<'a> {
        let mut cells =
            hash_cells(self, key, after).filter(|(_, it)| it.value.is_some()).peekable();
        iter::from_fn(move || {
            let (field, first) = cells.next()?;
            let rest = iter::from_fn(|| Some(cells.next_if(|it| it.0 == field)?.1));
            Some((field, iter::once(first).chain(rest).collect()))
        })
    }
}

impl<'a> Cell<'a> {
    /// The generation and text in a field's own register; `None` for a record of its counter.
    pub(crate) fn field_text(self) -> Option<(Generation, &'a [u8])> {
        match self.name {
            [] => Some((Generation::ZERO, self.value?)),
            TEXT_SUFFIX => {
                let (generation, text) = self.value?.split_at_checked(GENERATION_BYTES)?;
                Some((Generation::decode(generation), text))
            }
            _ => None,
        }
    }

    /// The generation that a field's own register or one of its running totals stores.
    pub(crate) fn field_generation(self) -> Option<Generation> {
        self.field_text().map(|it| it.0).or_else(|| self.total_generation())
    }
}

impl Keyspace<'_> {
    /// The usual `HSET` in one lookup: the field is visible, has no other register than its
    /// text, and no string hides the hash. Returns the generation that the new text has joined.
    /// Otherwise it writes nothing.
    pub(crate) fn replace_field(
        &mut self,
        key: &[u8],
        field: &[u8],
        text: &[u8],
    ) -> Option<Generation> {
        let (view, mut counter) = (self.view(), field_counter(key, field));
        let cell = match view.cells_of(&counter)[..] {
            [cell] if cell.name == TEXT_SUFFIX => cell,
            _ => return None,
        };
        let generations = view.generations_of_collection(key)?;
        let generation = generations.to_join(generations.show(cell.field_text()?.0, cell.time)?);
        counter.prefix.extend_from_slice(TEXT_SUFFIX);
        self.write(Space::Wish, &counter.prefix, Some(&concat(&generation.encode(), text)));
        Some(generation)
    }

    /// The usual `HDEL` in one lookup, under the same conditions. Returns whether it has deleted.
    pub(crate) fn delete_field(&mut self, key: &[u8], field: &[u8]) -> bool {
        let (view, counter) = (self.view(), field_counter(key, field));
        let is_usual = match view.cells_of(&counter)[..] {
            [cell] if cell.name == TEXT_SUFFIX => view
                .generations_of_collection(key)
                .is_some_and(|it| resolve(&[cell], &it).is_some()),
            _ => false,
        };
        if is_usual {
            self.write(Space::Wish, &counter.name(TEXT_SUFFIX), None);
        }
        is_usual
    }

    /// Replaces or deletes a field, with the increments that this replica has seen.
    pub(crate) fn set_field(
        &mut self,
        key: &[u8],
        field: &[u8],
        value: Option<(Generation, &[u8])>,
    ) {
        let counter = field_counter(key, field);
        if let Some((generation, _)) = value {
            self.link_to_replaced(key, (Space::Wish, &counter.name(TEXT_SUFFIX)), generation);
        }
        self.reset(&counter);
        let (name, other) = (counter.name(TEXT_SUFFIX), counter.prefix);
        let value = value.map(|(it, text)| concat(&it.encode(), text));
        self.write(Space::Wish, &name, value.as_deref());
        if self.view_without_values().get(Space::Wish, &other).is_some() {
            self.write(Space::Wish, &other, None);
        }
    }

    /// Cancels the increments of generation zero that this replica has seen, in all fields.
    pub(crate) fn reset_zero_fields(&mut self, key: &[u8]) {
        let fields = self.view_without_values().field_cells(key, None);
        let counted = fields.filter(|(_, cells)| cells.iter().any(|it| it.field_text().is_none()));
        let counters: Vec<_> = counted.map(|(field, _)| field_counter(key, field)).collect();
        counters.iter().for_each(|counter| self.reset_zero(key, counter));
    }

    /// Deletes all fields, visible or not. On an error, at least one is left.
    pub(crate) fn clear_fields(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        let has_content = |cells: &[Cell<'_>]| {
            cells.iter().any(|it| it.field_text().is_some())
                || records_in(cells).iter().any(|it| it.amount().is_some())
        };
        let mut after: Option<Vec<u8>> = None;
        loop {
            let fields = self.view_without_values().field_cells(key, after.as_deref());
            let fields = fields.filter(|(_, cells)| has_content(cells));
            let mut page: Vec<_> = fields.take(PAGE_FIELDS).map(|it| it.0.to_vec()).collect();
            for field in &page {
                if self.is_full() {
                    return Err(BatchFull);
                }
                self.set_field(key, field, None);
            }
            if page.len() < PAGE_FIELDS {
                return Ok(());
            }
            after = page.pop();
        }
    }
}

/// A field's value, from its live registers.
pub(crate) fn resolve<'a>(cells: &[Cell<'a>], generations: &Generations) -> Option<Field<'a>> {
    let shown = |cell: &Cell<'a>| {
        let (stored, text) = cell.field_text()?;
        Some((cell.time, text, generations.show(stored, cell.time)?))
    };
    let own = cells.iter().filter_map(shown).max();
    if let ([_], Some((_, text, generation))) = (cells, own) {
        return Some((text.into(), generation));
    }
    let parts = parts_in(Space::Wish, cells, generations);
    let visible = parts.iter().filter(|it| it.is_visible(generations)).map(|it| it.generation);
    let latest = visible.chain(own.map(|it| it.2)).max()?;
    let text = own.map(|it| it.1);
    let number = text.map_or(Some(0), parse_i64).and_then(|it| add_up(it, &parts, generations));
    let value = number.map(|it| it.to_string().into_bytes().into());
    Some((value.or_else(|| text.map(Cow::Borrowed))?, latest))
}

pub(crate) fn hash_name(key: &[u8], rest: &[u8]) -> Name {
    name_of(HASH_PREFIX, key, rest)
}

/// A field's counter. Its prefix also begins the names of the field's own registers.
#[inline]
pub(crate) fn field_counter(key: &[u8], field: &[u8]) -> Counter {
    let mut counter = Counter { space: Space::Wish, prefix: hash_name(key, b"") };
    push_sized(&mut counter.prefix, field);
    counter
}

/// The key, the field and the rest of the name of a hash's register.
pub(crate) fn split_field_name(name: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (key, rest) = split_name(name.strip_prefix(HASH_PREFIX)?)?;
    let (field, rest) = split_name(rest)?;
    Some((key, field, rest))
}

fn hash_cells<'a>(
    view: View<'a>,
    key: &[u8],
    after: Option<&[u8]>,
) -> impl Iterator<Item = (&'a [u8], Cell<'a>)> + use<'a> {
    let prefix = hash_name(key, b"");
    // No part has so long a run of these bytes.
    let after = after.map(|field| hash_name(key, &member_name(field, &[0xff; 32])));
    let length = prefix.len();
    let rows = view.rows_if(view.has(Kind::Field), Space::Wish, &prefix, after.as_deref());
    rows.filter_map(move |row| {
        let (field, name) = split_name(&row.name[length..])?;
        Some((field, Cell { name, ..Cell::of(row) }))
    })
}
