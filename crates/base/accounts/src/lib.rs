//! Internal: authentication and authorization logic. It does no I/O and has no clock or randomness:
//! the caller supplies connections, time, random bytes and threads.
//!
//! There are two kinds of accounts:
//!
//! * **Users** of the database, whose permissions are Redis ACL [`rules`].
//! * **People** of a service that keeps its state in the database, such as players or buyers
//!   ([`people`], [`name`]). They have a name, a password and roles that the service defines, and
//!   no permission for any command.
//!
//! [`password`] and [`throttle`] serve both. Passwords are stored only as slow hashes.

pub mod catalogue;
pub mod commands;
pub mod name;
pub mod password;
pub mod people;
mod record;
pub mod rules;
pub mod throttle;
