//! The limits of the key/value state machine.
//!
//! Frontends enforce them before proposing. The codec enforces them again, so that untrusted input
//! cannot make a replica allocate more than they allow.

/// The longest key, in bytes. One byte below 64 KiB minus the key layout's prefix, so
/// that a key with its prefix stays within the storage engine's own 65,536 bytes.
pub const KEY_BYTES_MAX: usize = 65_536 - 64;

/// The longest value, in bytes: 16 MiB less room for the framing of the command that
/// writes it.
pub const VALUE_BYTES_MAX: usize = (16 << 20) - (KEY_BYTES_MAX + 1_024);

/// The longest string of a Redis client.
pub const STRING_BYTES_MAX: usize = 512 << 20;

/// The longest encoded batch of commands, in bytes; also the longest log entry, excluding its
/// header.
pub const BATCH_BYTES_MAX: usize = 16 << 20;

/// The most commands in one batch.
pub const BATCH_COMMANDS_MAX: usize = 1 << 16;

/// The most comparisons, and commands of a branch, in a transaction that is staged.
pub const STAGED_COMMANDS_MAX: usize = 1 << 24;

/// The most keys of a staged transaction in one group. Every checkpoint writes their hashes.
pub const STAGED_KEYS_MAX: usize = 1 << 23;

/// The most keys that an entry names for its sweep.
pub const SWEPT_KEYS_MAX: usize = 2_048;

/// The most keys that one `Delete` or `MultiPut` names.
pub const COMMAND_KEYS_MAX: usize = 1 << 20;

/// The bytes of values at which a page of a listing is full.
pub const LIST_BYTES_AIM: usize = 1 << 20;

/// The most records in a page of a listing.
pub const LIST_ITEMS_MAX: usize = 1_000;

/// The most keys and values, in bytes, that a gRPC transaction returns. Larger replies to Redis
/// clients take a slower path.
pub const ANSWER_BYTES_MAX: usize = 32 << 20;

/// The most bytes that a write returns, and a transaction that writes if it cannot pin its
/// replies.
pub const LOGGED_REPLY_BYTES_MAX: usize = 1 << 30;

/// The bytes of values after which the remaining reads of a batch are refused.
pub const BATCH_REPLY_BYTES_MAX: usize = 256 << 20;

/// The longest member of a set or sorted set, and the longest name of a hash field. Under rules
/// without long elements it limits every element of a collection: its key and value together.
pub const ELEMENT_BYTES_MAX: usize = VALUE_BYTES_MAX - 64;

/// The largest collection that a transaction or script copies, or renames to another hash slot. The
/// copy is made in one step, during which the group serves nothing else.
pub const COPY_BYTES_MAX: usize = 128 << 20;

/// The most bytes that the commands of one log entry create by padding strings, copying values and
/// storing computed collections.
pub const CREATED_BYTES_MAX: usize = 1 << 30;

/// The reply of a collection command that takes the slower path, counting nine bytes for each
/// element besides its text.
pub const OUTPUT_BYTES_MAX: usize = ANSWER_BYTES_MAX;

/// The most elements of a compact hash, set or sorted set, which is searched linearly.
pub const COMPACT_ELEMENTS_MAX: u64 = 128;

/// The longest field, value or member of a compact hash, set or sorted set.
pub const COMPACT_ELEMENT_BYTES_MAX: usize = 64;

/// The most expired fields, or removed members of a sorted set, that one log entry cleans up in one
/// collection.
pub const ALARM_ELEMENTS_MAX: u64 = 256;

/// The most random elements that one command chooses.
pub const SAMPLE_ELEMENTS_MAX: u64 = 1 << 20;

/// The most elements that one command reads or looks up to compute a result in memory, as `SUNION`
/// and `SORT` do, and their bytes.
pub const WORKING_ELEMENTS_MAX: u64 = 1 << 22;
/// See [`WORKING_ELEMENTS_MAX`].
pub const WORKING_BYTES_MAX: usize = 256 << 20;

/// The longest idempotency key.
pub const REQUEST_NAME_BYTES_MAX: usize = 256;

/// A group remembers a removed key, for `WATCH`, until it has removed at least this many others or
/// this many milliseconds have passed.
pub const REMOVALS_KEPT_MIN: usize = 1 << 15;
/// See [`REMOVALS_KEPT_MIN`].
pub const REMOVALS_KEPT_MS: u64 = 300_000;

/// The most records, hidden ones included, of a group whose keys are remembered one by one when it
/// is cleared. Clearing a larger one counts as removing every key that is watched.
pub const CLEARED_RECORDS_NOTED_MAX: usize = 4_096;

/// Under rules that limit them, the most saved replies of idempotent requests, and their bytes. Further
/// requests are refused.
pub const ANSWERS_MAX: u64 = 1 << 20;
/// See [`ANSWERS_MAX`].
pub const ANSWERS_BYTES_MAX: u64 = 256 << 20;

/// The longest reply that is saved. For a longer one, only the fact of its execution is kept.
pub const ANSWER_KEPT_BYTES_MAX: usize = 1 << 20;

/// The same for a collection command in a session, which is a blocking pop: its reply is the only
/// copy of the elements.
pub const POP_REPLY_KEPT_BYTES_MAX: usize = VALUE_BYTES_MAX - 64;

/// The longest name and the longest value of a system record.
pub const SYSTEM_NAME_BYTES_MAX: usize = 1_024;
/// See [`SYSTEM_NAME_BYTES_MAX`].
pub const SYSTEM_VALUE_BYTES_MAX: usize = 256 << 10;

/// The limit on bytes of all system records, which every checkpoint writes.
pub const SYSTEM_BYTES_MAX: usize = 8 << 20;

/// The longest name of a lock.
pub const LOCK_NAME_BYTES_MAX: usize = 1_024;

/// The longest name of a lock's owner.
pub const LOCK_OWNER_BYTES_MAX: usize = 256;

/// The most waiters for one lock.
pub const LOCK_WAITERS_MAX: usize = 10_000;

/// The limit on bytes of all held locks and their waiters: names, owners, and 48 for each. They are
/// all in memory, and written with every checkpoint.
pub const LOCKS_BYTES_MAX: usize = 8 << 20;

/// The shortest time for which a lock is taken or renewed, in milliseconds.
pub const LOCK_TTL_MS_MIN: u64 = 100;

/// The longest time for which a lock is taken or renewed, in milliseconds.
pub const LOCK_TTL_MS_MAX: u64 = 24 * 3_600 * 1_000;

/// The longest id of a cross-shard transaction.
pub const PART_NAME_BYTES_MAX: usize = 512;

/// The limit on bytes of one group's prepared transactions.
pub const PARTS_BYTES_MAX: usize = 64 << 20;

/// The most entries that one `XREADGROUP` delivers for the first time, or one `XAUTOCLAIM` claims.
pub const STREAM_DELIVERY_ENTRIES_MAX: usize = 10_000;

/// The most pending entries of a group, by id, among which `XREADGROUP CLAIM` looks for idle ones.
pub const STREAM_CLAIM_CANDIDATES_MAX: u64 = 100_000;

/// Bytes of new entries after which one `XREADGROUP` ends. A reply counts up to nine times as much.
pub(crate) const STREAM_DELIVERY_BYTES_AIM: usize = 3 << 20;

/// The most bytes that one `BITOP` combines: its longest source times the number of sources.
pub const BITOP_SOURCE_BYTES_MAX: usize = 512 << 20;

/// The most keys that a pattern returns from one group.
pub const MATCHING_KEYS_MAX: usize = 1 << 24;

/// The most keys of one `PFCOUNT` or `PFMERGE`.
pub const HYPERLOGLOG_KEYS_MAX: usize = 10_000;

/// The most keys of [`crate::Table::peek_pages`]: about the cache misses that a CPU has in flight.
pub const PEEKED_PAGES_MAX: usize = 16;

/// The longest text of a number that is parsed as a float.
pub const FLOAT_TEXT_BYTES_MAX: usize = 5 * 1_024 - 1;

const _: () =
    assert!(KEY_BYTES_MAX + VALUE_BYTES_MAX < BATCH_BYTES_MAX, "the largest put fits a batch");
