//! Authentication and authorization: storage and replication for the `accounts` core.
//!
//! Users are system records that every node holds ([`Permissions`]). They are changed with the rules of
//! Redis's `ACL SETUSER` ([`users`]).

mod basic;
mod bounds;
mod permissions;
mod revocation;
mod sign_in;
pub mod users;

pub use basic::{Applicant, Denied, parse_basic};
pub use bounds::{Bounds, Forbidden};
pub use passwords::{Attempt, Busy, Passwords, random_hex, sha256};
pub use permissions::{AGE_MAX, Caller, DEFAULT_USER, Known, Permissions, Place, Users};
pub use users::{Scope, UserError};

/// The largest request accepted from an unauthenticated client. Credentials need a fraction of it.
pub const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;
