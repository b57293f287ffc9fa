//! The id of the home group (group 1, which stores membership, users and locks), and random numbers
//! for other ids.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};

use stdx::GroupId;

use crate::clock;

/// The group that every node belongs to. It stores the membership, users and locks, and initially
/// all slots.
pub const HOME_GROUP: GroupId = GroupId::new(1);

/// A random number, seeded by the operating system. Not for secrets.
pub(crate) fn random() -> u64 {
    let mut hasher = RandomState::new().build_hasher();
    hasher.write_u64(clock::now().as_nanos());
    hasher.finish()
}
