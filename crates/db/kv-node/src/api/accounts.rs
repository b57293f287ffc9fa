//! Users and their permissions. They are changed with the rules of Redis's `ACL SETUSER` ([`users`]).

mod basic;
mod revocation;
mod sign_in;
mod tokens;
pub mod users;

pub use crate::accounts::bounds::{Bounds, Forbidden, Shown};
pub use crate::accounts::permissions::{
    AGE_MAX, Caller, DEFAULT_USER, Known, Permissions, Place, Users,
};
pub use basic::{Applicant, Denied};
pub use passwords::{Busy, random_hex};
pub use tokens::scope_tokens;
pub use users::{Scope, UserError};

/// The largest request accepted from an unauthenticated client. Credentials need a fraction of it.
pub const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;
