//! Named limits of the data path.

use core::time::Duration;

/// The longest record that is read, and the longest key or value that is emitted.
pub const RECORD_BYTES_MAX: usize = 64 << 20;
/// The least memory that a task can run in.
pub const MEMORY_BYTES_MIN: u64 = 4 << 20;
/// The most reduce partitions of a job.
pub const PARTITIONS_MAX: u32 = 65_536;
/// The most splits of a job.
pub const SPLITS_MAX: usize = 1_000_000;
/// The most files that one task reads.
pub const FILES_MAX: usize = 1_000;
/// Small files are put together only where there would be more tasks than this.
pub const TASKS_MIN: usize = 256;
/// In a task with several files, a record's position has so many bits for its place in the file.
pub const POSITION_BITS: u32 = 40;
/// The most counters that a task may have; more are a user's mistake.
pub const COUNTERS_MAX: usize = 1_000;
/// The longest name of a counter, and the longest status line that is kept.
pub const NAME_BYTES_MAX: usize = 256;
/// How much of a failed program's standard error is kept.
pub const STDERR_TAIL_BYTES: usize = 8 << 10;
/// How much of the standard error of an attempt's programs is saved, from its start.
pub const STDERR_SAVED_BYTES: usize = 1 << 20;
/// What a block of a run file holds before compression; a longer record has its own block.
pub const BLOCK_BYTES: usize = 64 << 10;
/// The most runs that are merged at once.
pub const FAN_IN_MAX: usize = 256;
/// What one part of an upload to an object store holds, unless there would be too many of them.
pub const PART_BYTES: u64 = 8 << 20;
/// The most parts of one upload; the stores take 10,000.
pub const PARTS_MAX: u64 = 9_000;
/// The limit on one upload's parts in flight, all of which are in memory.
pub const PARTS_AT_ONCE: usize = 4;
/// S3 copies objects up to this by itself.
pub const COPY_BYTES_MAX: u64 = 5 << 30;
/// Copies that a store makes at once.
pub const COPIES_AT_ONCE: usize = 16;
/// A store may go on with one copy for so long.
pub const COPY_PATIENCE: Duration = Duration::from_secs(3_600);
/// Waiting between two looks at such a copy, at first and at most.
pub const COPY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
