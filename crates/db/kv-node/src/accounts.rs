//! The users that every node holds as system records, and what they may do.

pub(crate) mod bounds;
pub(crate) mod permissions;
