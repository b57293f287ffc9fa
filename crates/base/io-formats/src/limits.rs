//! Named limits of status lines and object stores.

use core::time::Duration;

/// The longest name of a counter, and the longest status line that is kept.
pub const NAME_BYTES_MAX: usize = 256;
/// The part size of an upload to an object store, unless that would need too many parts.
pub const PART_BYTES: u64 = 8 << 20;
/// The maximum number of parts per upload; the stores allow 10,000.
pub const PARTS_MAX: u64 = 9_000;
/// The limit on one upload's parts in flight, all of which are in memory.
pub const PARTS_AT_ONCE: usize = 4;
/// The largest object that S3 copies server-side.
pub const COPY_BYTES_MAX: u64 = 5 << 30;
/// The maximum number of concurrent server-side copies.
pub const COPIES_AT_ONCE: usize = 16;
/// The timeout of one server-side copy.
pub(crate) const COPY_TIMEOUT: Duration = Duration::from_secs(3_600);
/// The first and the longest pause between two status checks of such a copy.
pub const COPY_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));
