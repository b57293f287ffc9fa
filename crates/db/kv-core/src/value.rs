//! The metadata that the table stores with each value.

/// The type of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A byte string.
    String = 1,
    /// The saved reply of an idempotent request: see [`crate::once`]. It has version 0, and clients
    /// do not see it.
    Answer = 2,
}

/// A record's metadata.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Meta {
    /// The type of the value.
    pub kind: Kind,
    /// Counts the changes of the key's value or deadline, from 1. The count continues if the key is
    /// deleted and recreated.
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
