//! The pool's fixed limits.

/// The longest message to mine, in bytes. With JSON escapes it must fit a datagram.
pub const MESSAGE_BYTES_MAX: usize = 1_000;

/// The longest encoded protocol message, in bytes.
pub const WIRE_BYTES_MAX: usize = 8 * 1_024;

/// The longest job key, in bytes.
pub const KEY_BYTES_MAX: usize = 64;

/// The number of subranges whose minima a Kontiki worker reports.
pub const PIECES: usize = 16;

/// The limit on ranges assigned to one worker, whatever their size.
pub const OUTSTANDING_MAX: usize = 32;

/// The limit on queued spot checks. Workers' first results are checked regardless.
pub const CHECKS_MAX: usize = 16;

/// The highest speed that a worker may claim: above any real machine's, and low enough that sums
/// stay finite.
pub(crate) const SPEED_MAX: f64 = 1e15;

/// The largest stored job record, in bytes.
pub const RECORD_BYTES_MAX: usize = 1 << 20;

const _: () = assert!(KEY_BYTES_MAX < MESSAGE_BYTES_MAX, "a key is shorter than a message");
