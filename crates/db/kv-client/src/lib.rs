//! The database's gRPC client, and the access control of services that use a cluster's users.
//!
//! It does not link the database itself.

pub mod client;
pub mod lock;
pub mod service;
