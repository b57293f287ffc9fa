//! The Redis key that a register is a part of.

use crate::change::Space;
use crate::counter::split_name;
use crate::family::{CLAIM_PREFIX, HASH_PREFIX};
use crate::meta::{EXPIRY_PREFIX, RENEWAL_PREFIX};

/// The Redis key that a register belongs to, if any.
#[must_use]
#[inline]
pub fn key_of(space: Space, name: &[u8]) -> Option<&[u8]> {
    let sized = |name| Some(split_name(name)?.0);
    match (space, name.split_at_checked(HASH_PREFIX.len())) {
        (Space::Value, _) => Some(name),
        (Space::Count | Space::Member, _) => sized(name),
        (Space::Wish, Some((HASH_PREFIX | CLAIM_PREFIX | RENEWAL_PREFIX, rest))) => sized(rest),
        (Space::Wish, Some((EXPIRY_PREFIX, key))) => Some(key),
        _ => None,
    }
}
