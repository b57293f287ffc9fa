//! Internal: runs the workers of one job on Slurm or Kubernetes, and issues the certificates that
//! keep other system users away from a job's processes, also on a single machine.
//!
//! The coordinator stays on the machine where the command was typed. A [`Fleet`] creates a CA for
//! the job, submits the workers through the scheduler's own command-line client, replaces those
//! that are preempted, and removes them at the end. A worker exits by itself when it has lost its
//! coordinator, so a command that is killed leaves nothing running for long.

mod args;
mod credentials;
mod fleet;
mod kubernetes;
mod slurm;
mod tool;

pub use args::LaunchArgs;
pub use credentials::{
    Credentials, RequireCertificate, is_automatic, restrict_to_owner, server_name, user_certificate,
};
pub use fleet::{Fleet, Workers};

/// The exit code of a worker that was asked to stop. The scheduler starts a replacement.
pub const PREEMPTED_EXIT_CODE: u8 = 143;

/// How long a job waits by default while it has no worker, in seconds.
pub const QUEUE_SECONDS: u32 = 3_600;

/// Why workers cannot be run.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LaunchError(String);

impl LaunchError {
    /// Converts an error that occurred while trying to do `action`.
    fn of<E: core::fmt::Display>(action: impl core::fmt::Display) -> impl FnOnce(E) -> Self {
        move |error| Self(format!("cannot {action}: {error}"))
    }
}
