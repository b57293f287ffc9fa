//! Random numbers for ids and file names.

use std::hash::{BuildHasher as _, RandomState};
use std::time::SystemTime;

/// A random number for an id, a file name or a seed. Not for secrets, and not for the
/// deterministic cores, in which clippy rejects it.
#[must_use]
#[expect(clippy::disallowed_methods, reason = "the cores cannot call it")]
pub fn random_id() -> u64 {
    // The hasher's keys come from the OS and differ in every call. A forked process or a cloned
    // virtual machine inherits them, so the process id and the time are mixed in.
    RandomState::new().hash_one((std::process::id(), SystemTime::now()))
}
