//! The limits of the RESP frontend.

use core::time::Duration;

use kv_core::limits::{BATCH_BYTES_MAX, STRING_BYTES_MAX};
use kv_node::api::push::PushLimits;
use resp::Limits;

/// The smallest size of a socket read.
pub(super) const READ_BYTES: usize = 16 << 10;

/// The largest size of a socket read, except for a large argument. Reads grow while a client fills
/// them, because requests that arrive together share one disk sync.
pub(super) const READ_BYTES_MAX: usize = 256 << 10;

/// The size of a socket read before authentication. This also bounds the error replies that an
/// unauthenticated client can leave unread.
pub(super) const UNAUTHENTICATED_READ_BYTES: usize = 1 << 10;

/// More input than this is processed on a blocking thread.
pub(super) const LARGE_INPUT_BYTES: usize = BATCH_BYTES_MAX;

/// The most space reserved in advance for a large incoming argument. More is reserved only when it
/// is full, so a client cannot make the server allocate what it never sends.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

/// Bytes of replies that are buffered, a single large one excepted. No further request runs until
/// the client has read them.
pub(super) const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Bytes of requests that are buffered while a client is blocked or does not read its replies.
/// Beyond this, or beyond its memory quota, its connection is closed.
pub(super) const BACKLOG_BYTES_MAX: usize = 512 << 20;

/// For how long a socket must take no reply before requests are buffered. A client that reads while
/// it writes then gets backpressure instead.
pub(super) const BACKLOG_DELAY: Duration = Duration::from_millis(20);

/// Memory of an output buffer that an idle connection keeps.
pub(super) const OUTPUT_BYTES_KEPT: usize = 2 << 10;

/// The most commands of one pipeline that are proposed together.
pub(super) const BATCH_COMMANDS_MAX: usize = 4_096;

/// Encoded bytes of commands that are proposed together; a single command may have more.
pub(super) const BATCH_BYTES_AIM: usize = 512 << 10;

/// The most bytes of strings that one batch creates by writing at an offset. No checkpoint can
/// free memory, and no other client is served, until its entry is applied.
pub(super) const CREATED_BYTES_MAX: usize = 24 << 20;

/// A write at a smaller offset does not count, because a whole batch of them stays below that.
pub(super) const UNCOUNTED_OFFSET_MAX: usize = CREATED_BYTES_MAX / BATCH_COMMANDS_MAX;

/// A larger request gets a batch of its own, because its command may have to be staged.
pub(super) const BATCHED_REQUEST_BYTES_MAX: usize = BATCH_BYTES_MAX / 2;

/// The most commands between `MULTI` and `EXEC`, and their bytes: 512 MiB, and 64 for the framing of
/// each.
pub(super) const QUEUED_COMMANDS_MAX: usize = 1 << 20;
pub(super) const QUEUED_BYTES_MAX: usize = (512 << 20) + 64 * QUEUED_COMMANDS_MAX;

/// A larger transaction is encoded on a blocking thread.
pub(super) const INLINE_QUEUE_BYTES_MAX: usize = 4 << 20;

/// The most reads of one pipeline that share a view, because a view blocks writes.
pub(super) const READS_PER_VIEW_MAX: usize = 256;

/// The time after which a pipeline's reads end their view.
pub(super) const VIEW_TIME_MAX: Duration = Duration::from_millis(2);

/// The time that a connection's reads may take before it yields its thread.
pub(super) const READ_TURN_TIME: Duration = Duration::from_millis(10);

/// Less input than this has too few keys to prefetch them.
pub(super) const PREFETCH_BYTES_MIN: usize = 64;

/// The most consecutive reads that join the batch of the writes before them, and the most if another
/// write follows.
pub(super) const READS_BEHIND_WRITES_MAX: usize = 16;
pub(super) const READS_BETWEEN_WRITES_MAX: usize = 256;

/// The most reads of a routed batch without writes. Each batch costs a round trip.
pub(super) const ROUTED_READS_MAX: usize = 128;

/// The most arguments of such a read.
pub(super) const KEYS_BEHIND_WRITES_MAX: usize = 64;

/// The most keys that a client watches for its next transaction, and the bytes of their names.
pub(super) const WATCHED_KEYS_MAX: usize = 32_768;
pub(super) const WATCHED_BYTES_MAX: usize = 2 << 20;

/// How long `WATCH` waits for the background cleanup of a sorted set.
pub(super) const CLEANUP_WAIT_MAX: Duration = Duration::from_secs(2);

/// Effects that wait for one connection, such as lock grants.
pub(crate) const PUSH_QUEUE: PushLimits = PushLimits { pushes_max: 1_024, bytes_max: 1 << 20 };

/// Messages, invalidations and `MONITOR` lines that wait for one connection. Beyond this it is
/// closed. The size is the default of Redis's `client-output-buffer-limit pubsub`.
pub(super) const MAILBOX: PushLimits = PushLimits { pushes_max: 1 << 18, bytes_max: 32 << 20 };

/// Memory of one connection's subscriptions, and the part of it charged for each besides its name.
pub(super) const SUBSCRIPTION_BYTES_MAX: usize = 64 << 20;
pub(super) const SUBSCRIPTION_OVERHEAD_BYTES: usize = 256;

/// Prefixes of `CLIENT TRACKING BCAST`, and their bytes.
pub(super) const TRACKED_PREFIXES_MAX: usize = 1_024;
pub(super) const TRACKED_PREFIX_BYTES_MAX: usize = 1 << 20;

/// Bytes of a blocking command, whose keys every node holds while it waits.
pub(super) const BLOCKING_REQUEST_BYTES_MAX: usize = 1 << 20;

/// How long the attempts of a blocked client may fail before it gets the error.
pub(super) const BLOCKED_OUTAGE_MAX: Duration = Duration::from_secs(30);

/// The largest `slowlog-max-len`.
pub(super) const SLOW_COMMANDS_MAX: i64 = 100_000;

/// The most accepted connections queued for one thread.
pub(super) const HANDOFF_MAX: usize = 1_024;

/// Bytes of a client's name, library name and version.
pub(super) const LABEL_BYTES_MAX: usize = 1_024;

/// The longest `DEBUG SLEEP`.
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(60);

/// The limits of one request.
pub(super) const REQUEST: Limits = Limits {
    // Only a few commands take one above `VALUE_BYTES_MAX`: see `check_lengths`.
    bulk_bytes_max: STRING_BYTES_MAX,
    arguments_max: 1 << 20,
    line_bytes_max: 64 << 10,
    request_bytes_max: QUEUED_BYTES_MAX,
    // Redis's maximum value size, so that its clients get an error instead of a disconnect.
    refused_bytes_max: 512 << 20,
};

/// Dumps that a node sends at once. Each pins old data on its disk.
pub(super) const DUMPS_MAX: usize = 2;
