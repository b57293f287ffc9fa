//! Authentication and authorization: threads, randomness and storage for the `accounts` core.
//!
//! Users are system records that every node holds ([`Permissions`]). They are changed with the rules of
//! Redis's `ACL SETUSER` ([`users`]).

mod basic;
mod bounds;
mod passwords;
mod permissions;
mod proofs;
mod revocation;
mod tokens;
pub mod users;

pub use basic::{Applicant, Denied, parse_basic};
pub use bounds::{Bounds, Forbidden};
pub use passwords::{Attempt, Busy, Passwords, sha256};
pub use permissions::{AGE_MAX, Caller, DEFAULT_USER, Known, Permissions, Place, Users};
pub(crate) use proofs::Proofs;
pub use tokens::scope_tokens;
pub use users::{Scope, UserError};

/// The largest request accepted from an unauthenticated client. Credentials need a fraction of it.
pub const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// A cryptographically random string of hexadecimal digits.
#[must_use]
pub fn random_hex(digits: usize) -> String {
    let mut text = String::new();
    while text.len() < digits {
        let bytes = Passwords::shared().random::<16>();
        text += &format!("{:032x}", u128::from_le_bytes(bytes));
    }
    text.truncate(digits);
    text
}
