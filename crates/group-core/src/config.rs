//! Limits and timeouts of a group.

use core::time::Duration;

/// What a [`crate::Group`] is told beside the configuration of its core.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// Submissions are packed into entries of up to so many bytes; a larger one goes alone.
    pub entry_target: usize,
    /// How long submissions may gather while an entry is under way.
    pub entry_delay: Duration,
    /// How many submissions are held for a leader that can't take them yet.
    pub submissions_max: usize,
    /// The same in bytes.
    pub submissions_bytes_max: usize,
    /// How long they are held for an old lease.
    pub leader_wait: Duration,
    /// After so long the outcome of an entry that isn't applied is unknown.
    pub execute_timeout: Duration,
    /// How long a voter in a more preferred zone must be fit before it gets the leadership.
    pub preference_patience: Duration,
    /// Bytes of log that stay behind a checkpoint for followers that lag.
    pub log_keep: u64,
    /// Applied bytes between two places where the log may be cut.
    pub mark_bytes: u64,
}
