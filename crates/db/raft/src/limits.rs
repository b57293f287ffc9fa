//! Fixed limits, each with the reason for its value.
//!
//! Tunable settings are in [`crate::Config`]. The algorithm and the formats rely on the limits
//! here, and the relations between them are checked at compile time.

use core::time::Duration;

/// The maximum number of voters in both halves of a joint configuration. Quorums are computed on the
/// stack, which suits only a few voters.
pub const MEMBERS_MAX: usize = 32;

/// The maximum number of members of a group, including learners. Each membership entry lists all of
/// them, and goes to all of them. Internal.
#[doc(hidden)]
pub const NODES_MAX: usize = 500;

/// The limit on a zone name's length, which is encoded in one byte.
pub const ZONE_BYTES_MAX: usize = 32;

/// The hard limit on an entry's payload size, so that a length always fits the wire format's 32
/// bits with room to spare.
pub const ENTRY_BYTES_LIMIT: usize = 1 << 30;

/// The hard limit on the size of a snapshot chunk.
pub const SNAPSHOT_CHUNK_BYTES_LIMIT: usize = 64 << 20;

/// The maximum number of reads that wait for a quorum round at one node. Each takes about 32 bytes.
pub const READS_PENDING_MAX: usize = 1 << 16;

/// Rounds of heartbeats whose send time the leader remembers. A reply to an older round is ignored,
/// which only delays a lease.
pub const ROUNDS_REMEMBERED_MAX: usize = 64;

/// The limit on batches of forwarded reads that a follower has in flight, and that a leader keeps
/// for one follower.
pub const FORWARDED_BATCHES_MAX: usize = 64;

/// The largest configurable clock drift, in parts per million: 20 %.
pub const DRIFT_PPM_MAX: u32 = 200_000;

/// The shortest lease of a group. A shorter one would be renewed constantly.
pub const LEASE_MIN: Duration = Duration::from_millis(10);

/// The longest lease of a group. Writes can be unavailable for this long after a crash.
pub const LEASE_MAX: Duration = Duration::from_secs(60);

/// A leader renews a lease in the log when 1/N of its length has passed since its newest entry:
/// late enough to cost little, early enough for two round trips.
pub const LEASE_RENEWAL_PART: u32 = 3;

/// The maximum number of uncommitted entries whose append time a leader tracks. Beyond that, the
/// lease is slightly shorter than it could be.
pub const LEASE_MARKS_MAX: usize = 64;

/// A read lease lasts at most 1/N of the lease length. A dead holder's lease then expires before
/// the leader's own, which cannot be renewed while commits wait for that holder.
pub const READ_LEASE_PART: u32 = 2;

/// A holder renews its read lease after 1/N of the lease length, which leaves three eighths of the
/// length for the round trip.
pub const READ_LEASE_RENEWAL_PART: u32 = 8;

/// A holder is slow if it takes longer than 1/N of the lease length to acknowledge an entry.
pub const READ_LEASE_LAG_PART: u32 = 4;

/// A slow member gets no read lease until it has kept up for this many lease lengths, so that a
/// member that is slow again and again does not delay every write.
pub const READ_LEASE_BACKOFF_LENGTHS: u32 = 2;

/// Unanswered read lease requests whose send time a follower remembers. A grant for an older one is
/// ignored.
pub const READ_LEASE_REQUESTS_MAX: usize = 32;

const _: () = assert!(ENTRY_BYTES_LIMIT < u32::MAX as usize / 2, "lengths on the wire are 32 bits");
const _: () =
    assert!(SNAPSHOT_CHUNK_BYTES_LIMIT < u32::MAX as usize, "lengths on the wire are 32 bits");

/// A leader may quiesce after being idle for this many maximum election timeouts. By then it has
/// stepped down if no quorum answers, and has abandoned a failed leadership transfer.
pub const QUIESCE_ELECTION_TIMEOUTS: u32 = 2;
