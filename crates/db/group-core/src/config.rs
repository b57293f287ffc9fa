//! Limits and timeouts of a group.

use core::time::Duration;

/// The settings of a [`crate::Group`], besides those of its Raft core.
#[derive(Clone, Copy, Debug)]
pub struct Config {
    /// The target size of an entry. A larger submission gets an entry of its own.
    pub entry_target: usize,
    /// The batch window while an entry is in flight.
    pub entry_delay: Duration,
    /// The most submissions that are queued while the leader cannot propose.
    pub submissions_max: usize,
    /// The same limit in bytes.
    pub submissions_bytes_max: usize,
    /// How long queued submissions wait for an old leader's lease to expire.
    pub leader_wait: Duration,
    /// The timeout after which an unapplied entry's outcome is reported as unknown.
    pub execute_timeout: Duration,
    /// How long a voter in a more preferred zone must be healthy before it gets the leadership.
    pub preference_patience: Duration,
    /// Bytes of log that are retained behind a checkpoint for lagging followers.
    pub log_keep: u64,
    /// Applied bytes between two possible compaction points.
    pub mark_bytes: u64,
    /// A follower stores no further entries while it has this many bytes of them to apply.
    pub unapplied_bytes_max: u64,
}
