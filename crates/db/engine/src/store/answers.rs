//! Counts the hidden records.

use kv_core::{Kind, Meta};

/// Counts of the saved replies to idempotent requests, which are hidden records.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Answers {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
    /// The other hidden records: those of collections.
    pub(crate) pages: u64,
}

impl Answers {
    /// Counts a record if it is hidden.
    #[inline]
    pub(crate) fn add(&mut self, meta: Meta, bytes: usize) {
        self.pages += u64::from(meta.kind == Kind::Page);
        if meta.kind == Kind::Answer {
            self.count += 1;
            self.bytes += bytes as u64;
        }
    }

    #[inline]
    pub(super) fn remove(&mut self, meta: Meta, bytes: usize) {
        self.pages -= u64::from(meta.kind == Kind::Page);
        if meta.kind == Kind::Answer {
            self.count -= 1;
            self.bytes -= bytes as u64;
        }
    }
}
