//! Internal: threads, time and randomness for the `accounts` core, shared by the database and the
//! geo store.
//!
//! [`Passwords`] hashes and verifies on dedicated threads, behind a rate limiter and a cache of
//! verified passwords ([`Proofs`]). An [`Edit`] applies the rules of `ACL SETUSER` to a user.

mod edit;
mod pool;
mod proofs;

pub use edit::{Edit, EditError};
pub use pool::{Attempt, Busy, Passwords, random_hex, sha256};
pub use proofs::Proofs;
