//! The content of a dump, independent of its encoding. All times are milliseconds since 1970.

use thiserror::Error;

/// Receives events, and returns false to stop reading.
pub type Visit<'v> = &'v mut dyn FnMut(Event<'_>) -> bool;

/// One step of reading. A payload has only the events of one value: no `Key`, and one `End`.
#[derive(Clone, Debug, PartialEq)]
pub enum Event<'a> {
    /// The name and value of a property of the dump, such as `redis-ver`.
    Auxiliary(&'a [u8], &'a [u8]),
    /// The source code of a function library.
    Library(&'a [u8]),
    /// Begins a value.
    Key {
        /// The number of its database.
        database: u64,
        /// The key.
        name: &'a [u8],
        /// Its expiry time, in Unix milliseconds.
        expires_ms: Option<u64>,
    },
    /// A part of the current value.
    Element(Element<'a>),
    /// Something was skipped. It belongs to the current value, if any, which remains usable.
    Skipped(Unsupported),
    /// Ends a value. After an error, the elements so far are incomplete and must be discarded.
    End(Result<(), Unsupported>),
}

/// A part of a value. All elements of a value belong to one type.
///
/// A stream has its entries, its state, and then each group followed by its consumers, each of
/// which is followed by its pending entries.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Element<'a> {
    /// A whole string.
    String(&'a [u8]),
    /// The next item of a list.
    Item(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set and its score, which is not NaN.
    Scored(&'a [u8], f64),
    /// A field of a hash, its value and its expiry time in Unix milliseconds.
    Field(&'a [u8], &'a [u8], Option<u64>),
    /// An entry of a stream, with alternating fields and values. Ids ascend.
    Entry(Id, &'a [&'a [u8]]),
    /// The counters of a stream.
    Stream(StreamState),
    /// A consumer group.
    Group {
        /// Its name.
        name: &'a [u8],
        /// The last entry that it has delivered.
        delivered_id: Id,
        /// The position of that entry among all that were ever added, if it is known.
        entries_read: Option<u64>,
    },
    /// A consumer of the last group. Entries that `XNACK` released get one with an empty name.
    Consumer {
        /// Its name.
        name: &'a [u8],
        /// Its last attempt to read or claim.
        seen_ms: u64,
        /// Its last successful attempt.
        active_ms: Option<u64>,
    },
    /// A pending entry of the last consumer.
    Pending(Pending),
}

impl Element<'_> {
    /// The total length of its strings.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match *self {
            Self::String(it) | Self::Item(it) | Self::Member(it) | Self::Scored(it, _) => it.len(),
            Self::Group { name, .. } | Self::Consumer { name, .. } => name.len(),
            Self::Field(name, value, _) => name.len() + value.len(),
            Self::Entry(_, fields) => fields.iter().map(|it| it.len()).sum(),
            Self::Stream(_) | Self::Pending(_) => 0,
        }
    }
}

/// The id of a stream entry: milliseconds and a sequence number.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct Id(pub u64, pub u64);

impl Id {
    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let (halves, _) = bytes.as_chunks();
        Self(u64::from_be_bytes(halves[0]), u64::from_be_bytes(halves[1]))
    }

    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.0) << 64 | u128::from(self.1)).to_be_bytes()
    }
}

/// The counters of a stream.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct StreamState {
    /// The highest id that was ever added; no entry has a higher one.
    pub last_id: Id,
    /// The highest id that `XDEL` removed.
    pub deleted_id_max: Id,
    /// The number of entries that were ever added.
    pub entries_added: u64,
}

/// A stream entry that was delivered and not acknowledged. It may have been deleted since.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Pending {
    /// The entry.
    pub id: Id,
    /// The time of its last delivery.
    pub delivered_ms: u64,
    /// The number of deliveries.
    pub deliveries: u64,
}

/// Valid data that the reader skips.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[non_exhaustive]
pub enum Unsupported {
    /// A value or auxiliary data of the module type with this name.
    #[error("data of the module type {0}")]
    Module(String),
    /// A string or encoded node (such as a listpack) of this length, above the caller's limit.
    #[error("a string of {0} bytes, which exceeds the size limit")]
    TooLong(u64),
    /// The feature that the text describes.
    #[error("{0}")]
    Feature(&'static str),
}
