//! Engine configuration.

use stdx::ByteSize;

/// The configuration of a [`crate::FjallEngine`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Options {
    /// The Raft group whose state this is: the first part of every stored key. Must be
    /// the same at every start. Default 0.
    pub group: u32,
    /// Memory for records and their indexes. Beyond it, records that are on disk are evicted and
    /// read back when needed, at about a tenth of the speed. Dirty records are never evicted.
    /// Default 2 GiB.
    pub memory_bytes_max: ByteSize,
    /// The limit on dirty bytes, which cannot be evicted. At the limit an apply blocks for a
    /// checkpoint. The node should start one in the background at about an eighth, and at three
    /// quarters the engine [is saturated](crate::Engine::is_saturated). Default 512 MiB.
    pub dirty_bytes_max: ByteSize,
    /// A checkpoint rewrites all records when the disk holds this much more than twice their size,
    /// provided that all are in memory and take at most half of `dirty_bytes_max`. A swap may leave
    /// as much behind. Default 16 MiB.
    pub outdated_bytes_max: ByteSize,
    /// Snapshots are read from memory if all records are resident and within this size, otherwise
    /// from the last checkpoint. A slowly read one may hold as much memory again. Default 512 MiB.
    pub photo_bytes_max: ByteSize,
    /// The LSM's block cache, on top of the page cache. Only reads of evicted records use it.
    /// The engines of a process that have the same size share one. Default 16 MiB.
    pub cache_bytes: ByteSize,
    /// Memory for the latest changes, from which watches resume. Default 64 MiB.
    pub history_bytes_max: ByteSize,
    /// Whether a new generation compresses checkpoints and level 1, like the lower levels.
    pub compresses_all_levels: bool,
    /// The date at which the engine was created, if this process has created it. Older entries are
    /// replayed on a state that the log alone has produced, so a script's delta that does not fit
    /// shows no damage here.
    pub created_ms: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group: 0,
            memory_bytes_max: ByteSize::mib(2 << 10),
            dirty_bytes_max: ByteSize::mib(512),
            outdated_bytes_max: ByteSize::mib(16),
            photo_bytes_max: ByteSize::mib(512),
            cache_bytes: ByteSize::mib(16),
            history_bytes_max: ByteSize::mib(64),
            compresses_all_levels: false,
            created_ms: 0,
        }
    }
}

/// The limits that may change at run time, because the engines of a process share its memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Budget {
    /// Overrides [`Options::memory_bytes_max`].
    pub memory_bytes_max: ByteSize,
    /// Overrides [`Options::history_bytes_max`].
    pub history_bytes_max: ByteSize,
}
