//! The limits of the RESP frontend.

use core::time::Duration;

use kv_core::limits::{BATCH_BYTES_MAX, VALUE_BYTES_MAX};
use kv_node::node::push::PushLimits;
use resp::Limits;

/// Bytes that one read asks for at least.
pub(super) const READ_BYTES: usize = 16 << 10;

/// Bytes that one read asks for at most, a large argument excepted. A client that sends more than
/// is asked for is asked for more: what arrives together runs together, in one round of the disks.
pub(super) const READ_BYTES_MAX: usize = 256 << 10;

/// Bytes that one read asks for before authentication. This also bounds the error replies that an
/// unauthenticated client can leave unread.
pub(super) const UNAUTHENTICATED_READ_BYTES: usize = 1 << 10;

/// Room made ahead for a large argument that is arriving. More is made when this is full, so a
/// client can't make the server reserve what it never sends.
pub(super) const READ_AHEAD_BYTES_MAX: usize = 1 << 20;

/// Bytes of replies that are buffered, a single large one excepted. A client that does not read
/// its replies gets backpressure, so this bounds its memory.
pub(super) const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Memory of an output buffer that an idle connection keeps.
pub(super) const OUTPUT_BYTES_KEPT: usize = 2 << 10;

/// Commands of one pipeline that are proposed together.
pub(super) const BATCH_COMMANDS_MAX: usize = 4_096;

/// Encoded bytes of commands that are proposed together; a single command may have more.
pub(super) const BATCH_BYTES_AIM: usize = 512 << 10;

/// Bytes of a request whose command goes into the log: the encoded form is never larger.
pub(super) const WRITE_REQUEST_BYTES_MAX: usize = BATCH_BYTES_MAX;

/// Reads of one pipeline that share a view, because a view holds up writes.
pub(super) const READS_PER_VIEW_MAX: usize = 256;

/// Less input than this has too few keys to prefetch them.
pub(super) const PREFETCH_BYTES_MIN: usize = 64;

/// Reads in a row that go into the log with the writes before them.
pub(super) const READS_BEHIND_WRITES_MAX: usize = 16;

/// Arguments of such a read.
pub(super) const KEYS_BEHIND_WRITES_MAX: usize = 64;

/// Bytes of values that such reads of one batch bring back at most.
pub(super) const VALUE_BYTES_BEHIND_WRITES_MAX: usize = 16 << 20;

/// Keys that a client watches for its next transaction, and bytes of their names.
pub(super) const WATCHED_KEYS_MAX: usize = 1_024;
pub(super) const WATCHED_BYTES_MAX: usize = 1 << 20;

/// Effects that wait for one connection, such as lock grants.
pub(crate) const PUSH_QUEUE: PushLimits = PushLimits {
    pushes_max: 1_024,
    bytes_max: 1 << 20,
};

/// Messages, invalidations and `MONITOR` lines that wait for one connection. Beyond this it is
/// closed. The size is the default of Redis's `client-output-buffer-limit pubsub`.
pub(super) const MAILBOX: PushLimits = PushLimits {
    pushes_max: 1 << 18,
    bytes_max: 32 << 20,
};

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

/// Connections that wait to be taken by their thread.
pub(super) const HANDOFF_MAX: usize = 1_024;

/// Bytes of a client's name, library name and version.
pub(super) const LABEL_BYTES_MAX: usize = 1_024;

/// The longest `DEBUG SLEEP`.
pub(super) const SLEEP_MAX: Duration = Duration::from_secs(60);

/// What a client may send in one request.
pub(super) const REQUEST: Limits = Limits {
    bulk_bytes_max: VALUE_BYTES_MAX,
    arguments_max: 1 << 20,
    line_bytes_max: 64 << 10,
    request_bytes_max: 64 << 20,
    // As much as Redis takes in one value: its clients get an error, not a hangup.
    refused_bytes_max: 512 << 20,
};
