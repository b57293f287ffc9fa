//! The keys of a read that is safe for some keys only: at a new leader that has no lease yet, and
//! at a follower that holds a read lease.

use group_core::ReadSet;

/// The keys that a read covers.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// These keys.
    Keys(&'a [&'a [u8]]),
    /// Every key with this prefix.
    Prefix(&'a [u8]),
}

impl<'a> From<Scope<'a>> for ReadSet<'a> {
    fn from(scope: Scope<'a>) -> Self {
        match scope {
            Scope::Keys(keys) => keys.iter().copied().collect(),
            Scope::Prefix(prefix) => Self::Prefix(prefix),
        }
    }
}
