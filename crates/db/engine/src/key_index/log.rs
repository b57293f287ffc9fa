//! An append-only log of the keys that were created, deleted, or given another deadline.

use kv_core::layout::{put_varint, split_varint};

/// A key and its deadline, which is 0 for never, and `None` if the key was deleted.
pub(super) type Change<'k> = (&'k [u8], Option<u64>);

/// Entries of `exists u8 | key length u16 | key | deadline LEB128`. The last entry of a key counts.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyLog {
    bytes: Vec<u8>,
    len: usize,
}

impl KeyLog {
    pub(super) fn with_capacity(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), len: 0 }
    }

    #[inline]
    pub(super) fn push(&mut self, key: &[u8], expires_ms: Option<u64>) {
        let length = u16::try_from(key.len()).expect("KEY_BYTES_MAX is below 64 KiB");
        let [low, high] = length.to_le_bytes();
        self.bytes.extend_from_slice(&[expires_ms.is_some().into(), low, high]);
        self.bytes.extend_from_slice(key);
        put_varint(&mut self.bytes, expires_ms.unwrap_or(0));
        self.len += 1;
    }

    /// A log of this one's entries, then those of `newer`.
    pub(super) fn followed_by(&self, newer: &Self) -> Self {
        Self { bytes: [&self.bytes[..], &newer.bytes].concat(), len: self.len + newer.len }
    }

    /// The number of entries.
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    #[inline]
    pub(super) const fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = Change<'_>> {
        let mut rest = &self.bytes[..];
        core::iter::from_fn(move || {
            let (&[exists, low, high], entry) = rest.split_first_chunk()?;
            let (key, entry) = entry.split_at(u16::from_le_bytes([low, high]).into());
            let expires_ms;
            (expires_ms, rest) = split_varint(entry)?;
            Some((key, (exists != 0).then_some(expires_ms)))
        })
    }
}
