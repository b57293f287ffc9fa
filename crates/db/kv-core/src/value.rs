//! The metadata that the table stores with each value.

pub use crate::hidden::may_be_hidden;

/// The type of a value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A byte string.
    String = 1,
    /// The saved reply of an idempotent request: see [`crate::once`]. It has version 0, and clients
    /// do not see it.
    Answer = 2,
    /// A hash. The value of this and the next four is a head: see [`crate::collections`].
    Hash = 3,
    /// A list.
    List = 4,
    /// A set.
    Set = 5,
    /// A sorted set.
    SortedSet = 6,
    /// A stream.
    Stream = 7,
    /// A part of a collection. It has version 0, and clients do not see it.
    Page = 8,
    /// A sorted set whose index may have stale entries. It has its own kind so that releases which
    /// would take those for members refuse the record. Compare it by [`Self::data_type`].
    LazySortedSet = 9,
    /// A string above [`crate::limits::VALUE_BYTES_MAX`], which is stored as a collection.
    /// Compare it by [`Self::data_type`].
    LargeString = 10,
}

/// A record's metadata.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Meta {
    /// The type of the value.
    pub kind: Kind,
    /// Counts the changes of the key's value or deadline, from 1. The count continues if the key is
    /// deleted and recreated.
    pub version: u64,
    /// When the key expires, on the monotonic clock of [`crate::ClusterTime`]; 0 means never.
    pub expires_ms: u64,
}

impl Meta {
    /// Returns true if the record has a deadline, and the cluster time has reached it.
    #[inline]
    #[must_use]
    pub const fn is_due(self, now_ms: u64) -> bool {
        self.expires_ms != 0 && self.expires_ms <= now_ms
    }
}

impl Kind {
    /// The type with this number.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::String),
            2 => Some(Self::Answer),
            3 => Some(Self::Hash),
            4 => Some(Self::List),
            5 => Some(Self::Set),
            6 => Some(Self::SortedSet),
            7 => Some(Self::Stream),
            8 => Some(Self::Page),
            9 => Some(Self::LazySortedSet),
            10 => Some(Self::LargeString),
            _ => None,
        }
    }

    /// The type that clients see, however it is stored.
    #[must_use]
    pub const fn data_type(self) -> Self {
        match self {
            Self::LazySortedSet => Self::SortedSet,
            Self::LargeString => Self::String,
            other => other,
        }
    }

    /// Returns true for a record that is not a user's key.
    #[inline]
    #[must_use]
    pub const fn is_hidden(self) -> bool {
        matches!(self, Self::Answer | Self::Page)
    }

    /// Returns true for a user's key whose record is a head, not a string's bytes.
    #[inline]
    #[must_use]
    pub const fn is_collection(self) -> bool {
        !self.is_hidden() && !matches!(self, Self::String)
    }

    /// A record's value as reads, listings and watches show it: empty for a collection.
    #[inline]
    #[must_use]
    pub const fn visible(self, value: &[u8]) -> &[u8] {
        if self.is_collection() { &[] } else { value }
    }

    /// The name that `TYPE` returns.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String | Self::LargeString => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet | Self::LazySortedSet => "zset",
            Self::Stream => "stream",
            Self::Answer | Self::Page => "none",
        }
    }
}
