//! The sizes of a node's thread pools.

use core::num::NonZeroUsize;
use std::thread::available_parallelism;

/// With fewer CPUs, connections and the Raft thread keep all of them busy.
const PARALLEL_CPUS_MIN: usize = 4;

/// The most threads of each pool. With zero, the caller's thread does the work.
#[derive(Clone, Copy, Debug)]
pub struct Threads {
    /// Threads that apply entries, each of another group.
    pub apply: usize,
    /// Threads that read evicted records, and so the disk reads in flight.
    pub io: usize,
    /// Whether batches of cheap commands go to the apply pool too.
    pub applies_in_parallel: bool,
    /// For tests: uses the pools even where that does not pay.
    pub offloads_everything: bool,
}

impl Default for Threads {
    /// Follows the CPUs that the affinity mask and the cgroup's quota allow.
    fn default() -> Self {
        let cpus = available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            // Even on one CPU, a long command must not take the only thread.
            apply: cpus.max(4),
            io: (8 * cpus).clamp(64, 512),
            applies_in_parallel: cpus >= PARALLEL_CPUS_MIN,
            offloads_everything: false,
        }
    }
}
