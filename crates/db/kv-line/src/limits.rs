//! The named limits of the line frontend.

use core::time::Duration;

use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The longest line, without its newline: a key, and 1 MiB for the rest.
pub(super) const LINE_BYTES_MAX: usize = (1 << 20) + KEY_BYTES_MAX;

/// The size of one socket read.
pub(super) const READ_BYTES: usize = 16 << 10;

/// The most replies queued for a client, and their bytes.
pub(super) const ANSWERS_MAX: usize = 500;
/// See [`ANSWERS_MAX`].
pub(super) const ANSWER_BYTES_MAX: usize = 32 << 20;

/// The limit on unsent bytes in the kernel. Without it, the kernel buffers several megabytes for a
/// client that does not read.
pub(super) const UNSENT_BYTES_MAX: u32 = 128 << 10;

/// A client with [`ANSWERS_MAX`] queued replies that reads nothing for this long is stalled:
/// further replies are dropped. Until then its requests wait.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes of requests that are read while the reply queue is full, so that a client can write a whole
/// pipeline before it reads.
pub(super) const BACKLOG_BYTES_MAX: usize = 128 << 20;

/// For how long a reply must wait before requests are read meanwhile. A client that reads while it
/// writes then gets backpressure instead.
pub(super) const BACKLOG_DELAY: Duration = Duration::from_millis(20);

/// A client that sends this many bytes within [`STALL_TIMEOUT`] is still writing its pipeline, and
/// is not stalled.
pub(super) const PIPELINE_BYTES_MIN: usize = 16 << 10;

/// The most requests of one client that run together.
pub(super) const BATCH_REQUESTS_MAX: usize = 4_096;

/// Encoded bytes of writes that are proposed together; a single one may have more.
pub(super) const BATCH_BYTES_AIM: usize = 512 << 10;

/// The most bytes of values that the reads in one batch of writes may return.
pub(super) const READ_BYTES_IN_BATCH_MAX: usize = 4 << 20;

/// The most reads that are routed together. Their values have an unknown size, and are all held
/// until they are queued.
pub(super) const ROUTED_READS_MAX: usize = 16;

const _: () = assert!(
    KEY_BYTES_MAX + VALUE_BYTES_MAX < ANSWER_BYTES_MAX / 2,
    "the largest answer fits an empty queue"
);
