//! The native protocol on the Redis keyspace: a name is the same key in both.
//!
//! Unlike Redis commands, its counters and sets do not check the key's type. Old data can have a
//! value, a counter and a set of one name, and all three must stay readable.

use bytes::Bytes;
use geo_core::{Kind, Space, text_suffix};
use resp::parse_i64;

use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::name::member_name;
use crate::view::{Content, Counter, View};

impl View<'_> {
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
