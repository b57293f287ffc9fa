//! Value conditions as in Redis 8.4: comparison with another value, or with a fixed-size digest.

use xxhash_rust::xxh3::xxh3_64;

/// A comparison with the value that a key holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Match<'a> {
    /// The key exists and holds this.
    Equal(&'a [u8]),
    /// The key holds something else, or nothing.
    Different(&'a [u8]),
    /// The key exists, and its value has this digest.
    Digest(u64),
    /// The value has another digest, or there is none.
    OtherDigest(u64),
}

impl Match<'_> {
    pub(crate) fn holds(self, value: Option<&[u8]>) -> bool {
        match self {
            Self::Equal(expected) => value == Some(expected),
            Self::Different(unwanted) => value != Some(unwanted),
            Self::Digest(expected) => value.map(digest) == Some(expected),
            Self::OtherDigest(unwanted) => value.map(digest) != Some(unwanted),
        }
    }
}

/// The digest of a value: XXH3 with 64 bits, as Redis has it.
#[must_use]
pub fn digest(value: &[u8]) -> u64 {
    xxh3_64(value)
}
