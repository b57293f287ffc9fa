//! Authentication and authorization: threads, randomness and storage for the `accounts` core.
//!
//! [`People`] are the accounts of services. Database users are system records that every node holds
//! (`rights`); they are changed with the rules of Redis's `ACL SETUSER` (`users`).

mod bounds;
mod passwords;
mod people;
mod proofs;
mod revocation;
mod rights;
mod tokens;
pub(crate) mod users;

pub(crate) use bounds::{Bounds, Forbidden};
pub use passwords::Busy;
pub(crate) use passwords::sha256;
pub use people::{
    ACCESS_LIFE, PASSWORD_BYTES_MAX, People, PeopleError, Person, ROLE_BYTES_MAX, ROLES_MAX,
    SESSION_LIFE, Session,
};
pub(crate) use proofs::Proofs;
pub(crate) use rights::{AGE_MAX, ANYBODY, Caller, Known, Place, Rights};
pub(crate) use tokens::scope_tokens;
pub(crate) use users::{Scope, UserError};

/// The largest request accepted from an unauthenticated client. Credentials need a fraction of it.
pub(crate) const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// So many hexadecimal digits that nobody can guess.
pub(crate) fn random_hex(digits: usize) -> String {
    let mut text = String::new();
    while text.len() < digits {
        let bytes = passwords::Passwords::shared().random::<16>();
        text += &format!("{:032x}", u128::from_le_bytes(bytes));
    }
    text.truncate(digits);
    text
}
