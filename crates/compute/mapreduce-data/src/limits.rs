//! Named limits of the data path.

pub use io_formats::limits::{
    COPIES_AT_ONCE, COPY_BYTES_MAX, COPY_PAUSE, NAME_BYTES_MAX, PART_BYTES, PARTS_AT_ONCE,
    PARTS_MAX,
};

/// The longest record that is read, and the longest key or value that is emitted.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// The largest file that is read as one record. Base64 adds a third.
pub(crate) const WHOLE_FILE_BYTES_MAX: u64 = 47 << 20;
/// The least memory that a task can run in.
pub const MEMORY_BYTES_MIN: u64 = 4 << 20;
/// The most reduce partitions of a job.
pub const PARTITIONS_MAX: u32 = 65_536;
/// The most splits of a job.
pub(crate) const SPLITS_MAX: usize = 1_000_000;
/// The most files that one task reads.
pub const FILES_MAX: usize = 1_000;
/// Small files are grouped only where there would be more tasks than this.
pub(crate) const TASKS_MIN: usize = 256;
/// In a task with several files, the bits of a record's position that hold its offset in the file.
pub(crate) const POSITION_BITS: u32 = 40;
/// The most counters that a task may have; more are a user's mistake.
pub(crate) const COUNTERS_MAX: usize = 1_000;
/// How much of a failed program's standard error is kept.
pub(crate) const STDERR_TAIL_BYTES: usize = 8 << 10;
/// How much of the standard error of an attempt's programs is saved, from its start.
pub(crate) const STDERR_SAVED_BYTES: usize = 1 << 20;
/// The uncompressed size of a run file's block; a longer record has its own block.
pub const BLOCK_BYTES: usize = 64 << 10;
/// The most runs that are merged at once.
pub const FAN_IN_MAX: usize = 256;
