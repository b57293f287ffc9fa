//! Results of reads.

use std::borrow::Cow;

use bytes::Bytes;
use kv_core::{Meta, StateMachine};

/// A record found.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Found<'a> {
    /// Version, type, deadline.
    pub meta: Meta,
    /// The value: borrowed from memory, or owned if it came from disk.
    pub value: Cow<'a, [u8]>,
}

impl Found<'_> {
    /// Whether it was found in memory, not read from disk.
    pub(crate) const fn is_resident(&self) -> bool {
        matches!(self.value, Cow::Borrowed(_))
    }

    /// Whether the record is a user's key that has not expired.
    #[inline]
    pub(crate) fn is_visible(&self, key: &[u8], machine: &StateMachine) -> bool {
        !self.meta.kind.is_hidden() && !machine.hides(key, self.meta)
    }
}

/// One step of an iteration with an integer cursor.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ScanPage {
    /// The cursor for the next step; 0 when the iteration is complete.
    pub cursor: u64,
    /// The keys of this step; may be none before the end.
    pub keys: Vec<Bytes>,
}
