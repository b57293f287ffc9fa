//! The metadata that the table stores with each value.

/// The type of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A byte string.
    String = 1,
    /// The answer to a request that may be repeated, see [`crate::once`]. Not a user's record: it has
    /// version 0, and nobody sees it.
    Answer = 2,
}

/// What is known of a key besides its value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Meta {
    /// The type of the value.
    pub kind: Kind,
    /// Counts the key's writes, from 1, and on if the key is removed and made anew. Whatever
    /// changes the key's value or deadline counts as a write.
    pub version: u64,
    /// When the key expires, by the count of [`crate::ClusterTime`]; 0 means never.
    pub expires_ms: u64,
}

impl Kind {
    /// The type with this number.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::String),
            2 => Some(Self::Answer),
            _ => None,
        }
    }
}
