//! Families: the few registers, about one per writer, that together make one value.
//!
//! They share a prefix, and a table hashes only that, so one lookup finds them all.

use crate::change::Space;

/// The prefix of hashes in [`Space::Wish`]. The key and the field follow, each after its length, and
/// then the name of a counter's part, if it is one. No request for coins has such a name.
pub const HASH_PREFIX: &[u8] = &[0, 0xfa];

/// The prefix of the writers' claims to a deadline in [`Space::Wish`].
pub const CLAIM_PREFIX: &[u8] = &[0, 0xfb];

/// The length of the generation in the value of a member, a field or a running total.
pub const GENERATION_BYTES: usize = 16;

/// The prefix of a counter's parts, a field's registers or a key's claims. Any other name is its
/// own family.
#[inline]
pub(crate) fn family_of(space: Space, name: &[u8]) -> &[u8] {
    let suffix = match (space, name.split_at_checked(HASH_PREFIX.len())) {
        (Space::Count, _) => skip(name),
        (Space::Wish, Some((CLAIM_PREFIX, rest))) => skip(rest),
        (Space::Wish, Some((HASH_PREFIX, rest))) => skip(rest).and_then(skip),
        _ => None,
    };
    &name[..name.len() - suffix.map_or(0, <[u8]>::len)]
}

/// The prefix of all rows of the set or hash that a row belongs to.
pub(crate) fn collection_of(space: Space, name: &[u8]) -> Option<&[u8]> {
    let suffix = match space {
        Space::Member => skip(name),
        Space::Wish => skip(name.strip_prefix(HASH_PREFIX)?),
        _ => None,
    };
    Some(&name[..name.len() - suffix?.len()])
}

/// What follows a string and its length.
#[inline]
fn skip(name: &[u8]) -> Option<&[u8]> {
    let (length, rest) = stdx::leb128::split(name).ok()?;
    rest.get(usize::try_from(length).ok()?..)
}
