//! The writes of the native protocol, in which a name's value, counter and set are separate.
//!
//! They start and join generations as Redis commands do, so none erases what has expired.

use bytes::Bytes;
use geo_core::text_suffix;

use crate::generation::Generation;
use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::view::{Counter, View};

impl View<'_> {
    /// The value register for a text that is stored now, without an expiry.
    #[must_use]
    pub fn value_register(self, key: &[u8], text: Bytes) -> Bytes {
        match text_suffix(&text, self.deadline_to_store(key)) {
            Some(suffix) => [&text[..], &suffix].concat().into(),
            None => text,
        }
    }

    /// The value of a member that is added now.
    #[must_use]
    pub fn member_value(self, key: &[u8], wall_ms: u64) -> Bytes {
        if !self.has_deadlines(key) {
            return Bytes::new();
        }
        let found = self.visible_elements(key, None).next();
        let next = Generation { deadline_ms: FOREVER, id: self.replica.next_time(wall_ms) };
        let generation = found.map_or(next, |(_, it)| self.generations(key).to_join(it));
        Bytes::copy_from_slice(&generation.after(b""))
    }

    /// The deadline that a new string without an expiry must store. A plain one would cancel the
    /// deadline of generation zero, and so bring back what has expired.
    pub(crate) fn deadline_to_store(self, key: &[u8]) -> Option<i64> {
        self.zero_deadline(key).map(|_| FOREVER)
    }
}

impl Keyspace<'_> {
    /// Adds to a counter, whatever else has its name. Returns the
    /// sum of its increments, or `None` if that would overflow.
    pub fn add(&mut self, key: &[u8], by: i64) -> Option<i64> {
        let after = self.view().count(key).checked_add(by)?;
        let generation = self.join_counter(key).or_else(|| self.witness(key));
        let generation = generation.unwrap_or_else(|| self.start(key, FOREVER));
        self.add_to(key, &Counter::of(key), generation, by)?;
        Some(after)
    }
}
