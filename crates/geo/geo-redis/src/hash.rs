//! Hashes. A field is like a string: a last-writer-wins register, plus a counter if it is an integer.
//!
//! The registers of all fields share the key's prefix, so that a hash is one range.

use core::iter;
use std::borrow::Cow;

use bytes::Bytes;
pub(crate) use geo_core::HASH_PREFIX;
use geo_core::{CounterPart, Space, Time, member, prefixed_name, split_name};
use resp::parse_i64;

use crate::keyspace::{BatchFull, Keyspace};
use crate::view::{Cell, Counter, View, add_up};

/// Fields that are deleted between two seeks.
const PAGE_FIELDS: usize = 1_024;

impl<'a> View<'a> {
    /// The fields of a hash that follow `after`, even if it has expired or a string hides it.
    pub(crate) fn fields(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Cow<'a, [u8]>)> + use<'a> {
        let mut cells = self.field_cells(key, after).peekable();
        let hidden = cells.peek().map_or(Time::ZERO, |_| self.hidden_through(key));
        iter::from_fn(move || {
            loop {
                let (field, first) = cells.next()?;
                let rest = iter::from_fn(|| Some(cells.next_if(|it| it.0 == field)?.1));
                if let Some(text) = resolve(iter::once(first).chain(rest), hidden) {
                    return Some((field, text));
                }
            }
        })
    }

    /// One field, as in [`fields`](Self::fields).
    pub(crate) fn field(self, key: &[u8], field: &[u8]) -> Option<Cow<'a, [u8]>> {
        resolve(self.cells_of(&field_counter(key, field)), self.hidden_through(key))
    }

    /// The live registers of a hash with their fields, named by what follows those.
    pub(crate) fn field_cells(
        self,
        key: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Cell<'a>)> + use<'a> {
        let cells = self.has_hashes.then(|| {
            let prefix = hash_name(key, b"");
            // No part has so long a run of these bytes.
            let after = after.map(|field| hash_name(key, &member(field, &[0xff; 32]).name));
            let length = prefix.len();
            let live = self.range(Space::Wish, prefix, after).filter(|it| it.value.is_some());
            live.filter_map(move |cell| {
                let (field, name) = split_name(&cell.name[length..])?;
                Some((field, Cell { name, ..cell }))
            })
        });
        cells.into_iter().flatten()
    }

    /// The fields that have a last-writer-wins register, with its time. It may be hidden.
    pub(crate) fn field_times(
        self,
        key: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], Time)> + use<'a> {
        let cells = self.field_cells(key, None).filter(|(_, cell)| cell.name.is_empty());
        cells.map(|(field, cell)| (field, cell.time))
    }

    fn hidden_through(self, key: &[u8]) -> Time {
        self.renewal(key).map_or(Time::ZERO, |it| it.members)
    }
}

impl Keyspace<'_> {
    /// Replaces or deletes a field, with the increments that this replica has seen.
    pub(crate) fn set_field(&mut self, key: &[u8], field: &[u8], value: Option<&[u8]>) {
        let counter = field_counter(key, field);
        self.has_hashes = true;
        self.reset(&counter);
        self.write(Space::Wish, counter.prefix, value.map(Bytes::copy_from_slice));
    }

    /// Returns `None` if this writer's part would overflow.
    pub(crate) fn add_to_field(&mut self, key: &[u8], field: &[u8], by: i64) -> Option<()> {
        self.has_hashes = true;
        self.add_to(&field_counter(key, field), by)
    }

    /// Cancels the increments of all fields that this replica has seen.
    pub(crate) fn reset_fields(&mut self, key: &[u8]) {
        let cells = self.view_without_values().field_cells(key, None);
        let parts = cells.filter(|(_, cell)| !cell.name.is_empty());
        let mut counters: Vec<_> = parts.map(|(field, _)| field_counter(key, field)).collect();
        counters.dedup();
        counters.iter().for_each(|counter| self.reset(counter));
    }

    /// Deletes all fields. On an error, at least one is left.
    pub(crate) fn clear_fields(&mut self, key: &[u8]) -> Result<(), BatchFull> {
        let mut after: Option<Vec<u8>> = None;
        loop {
            let fields = self.view_without_values().fields(key, after.as_deref());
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
fn resolve<'a>(cells: impl Iterator<Item = Cell<'a>>, hidden: Time) -> Option<Cow<'a, [u8]>> {
    let mut cells = cells.peekable();
    let own = cells.next_if(|cell| cell.name.is_empty());
    let text = own.filter(|cell| cell.time > hidden).and_then(|cell| cell.value);
    let parts = CounterPart::collect(cells.filter_map(|it| Some((it.name, it.time, it.value?))));
    let number = text.map_or(Some(0), parse_i64).and_then(|base| add_up(base, &parts));
    number.map(|it| it.to_string().into_bytes().into()).or_else(|| text.map(Cow::Borrowed))
}

pub(crate) fn hash_name(key: &[u8], rest: &[u8]) -> Bytes {
    prefixed_name(HASH_PREFIX, key, rest)
}

/// A field's counter. Its prefix is the name of the field's own register.
pub(crate) fn field_counter(key: &[u8], field: &[u8]) -> Counter {
    Counter { space: Space::Wish, prefix: hash_name(key, &member(field, b"").name) }
}

/// The counter that a register of a hash belongs to, unless it is a field's own.
pub(crate) fn counter_of_part(name: &[u8]) -> Option<Counter> {
    let (key, rest) = split_name(name.strip_prefix(HASH_PREFIX)?)?;
    let (field, part) = split_name(rest)?;
    (!part.is_empty()).then(|| field_counter(key, field))
}
