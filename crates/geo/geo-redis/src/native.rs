//! The native protocol on the Redis keyspace: a name is the same key in both.
//!
//! Unlike Redis commands, its counters and sets do not check the key's type. Old data can have a
//! value, a counter and a set of one name, and all three must stay readable.

use core::ops::Bound;
use std::collections::BTreeSet;

use bytes::Bytes;
use geo_core::{Kind, Space, Table, split_name, text_suffix};
use resp::parse_i64;

use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::name::{Name, concat, member_name};
use crate::view::{Content, Counter, View};

impl<'a> View<'a> {
    /// The names of the durable values and counters with a prefix that follow `after`, in order.
    /// Some may be deleted or expired.
    pub fn string_names(
        self,
        prefix: &[u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> {
        let table = self.replica.table();
        let mut values = table.rows(Space::Value, prefix, after).map(|row| row.name).peekable();
        // Counters are ordered by the length of their names first, so each length is a sorted run.
        let lengths = counter_lengths(table).filter(|it| it.0 >= prefix.len());
        let first = |(length, head)| next_counter(table, (length, head), prefix, after);
        let mut counters: BTreeSet<_> = lengths.filter_map(first).collect();
        core::iter::from_fn(move || {
            let counter = counters.first().map(|(name, _)| *name);
            let name = values.peek().copied().into_iter().chain(counter).min()?;
            values.next_if_eq(&name);
            if counter == Some(name) {
                let (_, head) = counters.pop_first()?;
                counters.extend(next_counter(table, (name.len(), head), prefix, Some(name)));
            }
            Some(name)
        })
    }

    /// What `GET` returns for a string.
    #[must_use]
    pub fn shown(self, key: &[u8]) -> Option<Bytes> {
        match self.string(key)? {
            Content::Text(text) => Some(Bytes::copy_from_slice(text)),
            Content::Number(number) => Some(number.to_string().into()),
            Content::Missing | Content::Hash | Content::Set => None,
        }
    }

    /// Whether a key has records of increments, which may have been reset or have expired.
    #[must_use]
    pub fn has_counter_records(self, key: &[u8]) -> bool {
        self.has_any(Space::Count) && !self.cells_of(&Counter::of(key)).is_empty()
    }

    /// The value of a string that has been incremented.
    #[must_use]
    pub fn incremented(self, key: &[u8]) -> Option<i64> {
        match self.has_any(Space::Count).then(|| self.string(key))?? {
            Content::Number(number) => Some(number),
            _ => None,
        }
    }

    /// The value of a counter: the key's increments, plus its text if that is an integer.
    #[must_use]
    pub fn count(self, key: &[u8]) -> i64 {
        let head = self.head(key);
        let base = self.text(key, head).and_then(parse_i64).unwrap_or(0);
        self.number(key, head, base).unwrap_or(base)
    }

    /// Whether storing or deleting a string writes nothing but its value register, for any key.
    #[must_use]
    pub fn has_only_strings(self) -> bool {
        let has_elements = self.has_any(Space::Member) || self.has(Kind::Field);
        !(has_elements || self.has_any(Space::Count) || self.has(Kind::Expiry))
    }

    /// The value register for a text that is stored now, without an expiry.
    #[must_use]
    pub fn value_register(self, key: &[u8], text: Bytes) -> Bytes {
        match text_suffix(&text, self.deadline_to_store(key)) {
            Some(suffix) => [&text[..], &suffix].concat().into(),
            None => text,
        }
    }

    /// The deadline that a new string without an expiry must store. A plain one would cancel the
    /// deadline of generation zero, and so bring back what has expired.
    pub(crate) fn deadline_to_store(self, key: &[u8]) -> Option<i64> {
        self.zero_deadline(key).map(|_| FOREVER)
    }
}

impl Keyspace<'_> {
    /// Adds to a counter. Returns its [value](View::count), or `None` if that would overflow.
    pub fn add(&mut self, key: &[u8], by: i64) -> Option<i64> {
        let after = self.view().count(key).checked_add(by)?;
        let generation = self.join_counter(key).or_else(|| self.witness(key));
        let generation = generation.unwrap_or_else(|| self.start(key, FOREVER));
        self.add_to(key, &Counter::of(key), generation, by)?;
        Some(after)
    }

    /// Makes all writes of `SET` or `DEL` but that of the value register, which the caller stamps
    /// after its client's session. Returns `None` if they exceed the limit of a transaction.
    pub fn vacate(&mut self, key: &[u8], is_deletion: bool) -> Option<()> {
        self.all_or_none(|keys| match is_deletion {
            true => keys.delete_all_but_string(key),
            false => keys.clear_collections(key),
        })
    }

    /// Makes all writes of `SADD` but that of the member's register, and returns the value for
    /// that.
    pub fn admit_member(&mut self, key: &[u8], name: &[u8]) -> Bytes {
        let generation = self.join_collection(key);
        self.link_to_replaced(key, (Space::Member, &member_name(key, name)), generation);
        Bytes::copy_from_slice(&generation.after(b""))
    }
}

/// The lengths that the names of counters have, each with its encoding.
fn counter_lengths(table: &Table) -> impl Iterator<Item = (usize, &[u8])> {
    let mut start = Name::new();
    core::iter::from_fn(move || {
        let mut rows = table.starting_at(Space::Count, Bound::Included(&start));
        let (name, (key, part)) = rows.find_map(|row| Some((row.name, split_name(row.name)?)))?;
        let head = &name[..name.len() - key.len() - part.len()];
        start = Name::from_slice(head);
        // The last byte of a LEB128 number is below 128.
        *start.last_mut()? += 1;
        Some((key.len(), head))
    })
}

/// The first counter of a length that has a prefix and follows `after`, and the length's encoding.
fn next_counter<'a>(
    table: &'a Table,
    (length, head): (usize, &'a [u8]),
    prefix: &[u8],
    after: Option<&[u8]>,
) -> Option<(&'a [u8], &'a [u8])> {
    let from = after.map_or(prefix, |it| prefix.max(&it[..it.len().min(length)]));
    let rows = table.starting_at(Space::Count, Bound::Included(&concat(head, from)));
    let keys = rows.map_while(|row| Some(split_name(row.name)?.0));
    let mut keys = keys.take_while(|key| key.len() == length && key.starts_with(prefix));
    Some((keys.find(|key| after < Some(key))?, head))
}
