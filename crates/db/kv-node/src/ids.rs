//! The id of the home group (group 1, which stores membership, users and locks).

use stdx::GroupId;

/// The group that every node belongs to. It stores the membership, users and locks, and initially
/// all slots.
pub const HOME_GROUP: GroupId = GroupId::new(1);
