//! The id of the home group (group 1, which stores membership, users and locks).

use stdx::GroupId;

/// The group that every node belongs to. It stores the membership, users and locks, and initially
/// all slots.
pub const HOME_GROUP: GroupId = GroupId::new(1);

/// Not a group: a batch that is forwarded to it joins the receiver's next shared transaction.
pub(crate) const SHARED_TRANSACTION: GroupId = GroupId::new(u64::MAX);
