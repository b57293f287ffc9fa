//! Records that are stored beside users' keys: saved replies, and the pages of collections.

/// Returns true if a key could be that of a hidden record. Only the record's type tells for certain.
#[inline]
#[must_use]
pub fn may_be_hidden(key: &[u8]) -> bool {
    crate::once::may_be_answer(key) || crate::collections::is_reserved(key)
}
