//! Named limits of status lines and object stores.

use core::time::Duration;

/// The longest name of a counter, and the longest status line that is kept.
pub const NAME_BYTES_MAX: usize = 256;
/// The part size of an upload to an object store, unless that would need too many parts.
pub const PART_BYTES: u64 = 8 << 20;
/// The most parts of one upload; the stores take 10,000.
pub const PARTS_MAX: u64 = 9_000;
/// The limit on one upload's parts in flight, all of which are in memory.
pub const PARTS_AT_ONCE: usize = 4;
/// S3 copies objects up to this by itself.
pub const COPY_BYTES_MAX: u64 = 5 << 30;
/// Copies that a store makes at once.
pub const COPIES_AT_ONCE: usize = 16;
/// The longest that a store may take for one copy.
pub const COPY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The first and the longest pause between two status checks of such a copy.
pub const COPY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
