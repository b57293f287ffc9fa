//! After any crash, a log returns what was durable, and it rejects corrupt files.

#![expect(clippy::unwrap_used, reason = "a test may panic where it finds something wrong")]

mod crash;
mod files;
mod flip;
mod forgetful;
mod model;
mod random;
mod zeroing;
