//! Who may do what. No input or output, no clock, no chance: the shells bring connections, time, random
//! bytes and threads for what takes long.
//!
//! There are two kinds of accounts:
//!
//! * **Users** of the database. What they may do is said with the rules of Redis's access lists.
//! * **People** of a service that keeps its state in the database: players, buyers. They have a name, a
//!   password and roles that mean something to their service, and no right to any command.
//!
//! [`rules`] are for the first, [`people`] and [`name`] for the others, [`password`] is for both. A password is never kept, only a hash that takes long to compute.

pub mod catalogue;
pub mod commands;
pub mod name;
pub mod password;
pub mod people;
mod record;
pub mod rules;
pub mod throttle;
