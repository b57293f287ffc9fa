//! An append-only log of created and deleted keys.

/// Entries of `exists u8 | key length u16 | key`. The last entry of a key counts.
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
    pub(super) fn push(&mut self, key: &[u8], exists: bool) {
        let length = u16::try_from(key.len()).expect("KEY_BYTES_MAX is below 64 KiB");
        let [low, high] = length.to_le_bytes();
        self.bytes.extend_from_slice(&[exists.into(), low, high]);
        self.bytes.extend_from_slice(key);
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

    /// Each key and whether it exists, oldest first.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let mut rest = &self.bytes[..];
        core::iter::from_fn(move || {
            let (&[exists, low, high], entry) = rest.split_first_chunk()?;
            let key;
            (key, rest) = entry.split_at(u16::from_le_bytes([low, high]).into());
            Some((key, exists != 0))
        })
    }
}
