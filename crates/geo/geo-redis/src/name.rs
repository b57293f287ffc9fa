//! The names of registers, which are built on the stack: a command looks up several.

use smallvec::SmallVec;

/// The name of a register, or a short value. Moving a larger one would call `memcpy`.
pub(crate) type Name = SmallVec<[u8; 96]>;

#[inline]
pub(crate) fn concat(first: &[u8], second: &[u8]) -> Name {
    let mut name = Name::from_slice(first);
    name.extend_from_slice(second);
    name
}

/// A prefix, a key after its length, and the rest: as [`geo_core::prefixed_name`].
#[inline]
pub(crate) fn name_of(prefix: &[u8], key: &[u8], rest: &[u8]) -> Name {
    let mut name = Name::from_slice(prefix);
    push_sized(&mut name, key);
    if !rest.is_empty() {
        name.extend_from_slice(rest);
    }
    name
}

/// Appends a string after its length.
#[inline]
pub(crate) fn push_sized(name: &mut Name, string: &[u8]) {
    stdx::leb128::write(string.len() as u64, |byte| name.push(byte));
    name.extend_from_slice(string);
}

/// The name of a set's member.
#[inline]
pub(crate) fn member_name(key: &[u8], member: &[u8]) -> Name {
    name_of(b"", key, member)
}
