//! The crate's limits.

/// The minimum segment size.
pub const SEGMENT_BYTES_MIN: u64 = 4 << 10;
/// The largest record (one group's part of one batch), and so the largest segment: offsets inside
/// a segment are 32 bits wide.
pub const RECORD_BYTES_MAX: u64 = 1 << 30;
/// The in-memory index has one point per group for this many bytes of segment.
pub(crate) const INDEX_STEP_BYTES: u32 = 16 << 10;
/// The size of a reader's file reads.
pub const READ_BYTES: usize = 256 << 10;
/// The capacity that the write buffer retains between batches.
pub(crate) const BUFFER_KEPT_BYTES: usize = 8 << 20;
/// A new segment is zeroed ahead of the log by this many times the size of the current write.
pub(crate) const ZERO_AHEAD_FACTOR: u32 = 16;
/// The minimum that is zeroed at once.
pub const ZERO_AHEAD_BYTES_MIN: u32 = 64 << 10;
/// The maximum. Writes that would need more skip zeroing, which would cost more time than it saves.
pub const ZERO_AHEAD_BYTES_MAX: u32 = 2 << 20;
/// Live entries of lagging groups are moved out of the oldest segment if they fill at most this
/// fraction of a segment.
pub(crate) const CARRY_FRACTION: u64 = 8;
/// They are moved only when there are at least this many segments.
pub const CARRY_SEGMENTS_MIN: usize = 4;

const _: () = assert!(RECORD_BYTES_MAX < u32::MAX as u64 / 2, "offsets fit 32 bits");
