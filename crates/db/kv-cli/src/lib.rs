//! Internal: the database's commands, and the top level of a binary that has them. See [`main`].
//!
//! Every subcommand is a module. Its `*Args` type defines each flag once; `--help`, completions and
//! the environment variables are derived from it. Arguments are validated before anything happens,
//! so that a wrong flag has no side effect.

mod absent;
pub mod backup;
mod cert;
mod client;
mod cluster;
mod config;
mod data;
mod fence;
mod help;
mod import;
mod lock;
mod member;
mod program;
mod recover;
mod serve;
mod shard;
mod status;
mod txn;
mod umask;
mod up;
mod user;
mod verify;
mod wal;
mod watch;

use cli_base::{counted, date, error, log, secret, span};

pub use absent::Absent;
pub use program::{Services, command, main};
pub use umask::PRIVATE_COMMANDS;

/// The release and the commit of this build.
pub const VERSION: &str = env!("KONTIKI_VERSION");
