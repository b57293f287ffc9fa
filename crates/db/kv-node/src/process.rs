//! The process's memory, CPU time and open files, as the kernel counts them; `None` without
//! `/proc`. Internal to the frontends.

use core::time::Duration;
use std::fs;

use procfs_core::FromRead as _;
use procfs_core::process::{Stat, Status};
use rustix::process::{Resource, getrlimit};
use stdx::ByteSize;

/// Units of CPU time in `/proc`: always 100 a second, whatever the kernel uses internally.
const TICK_MS: u64 = 10;

/// Memory that the process occupies, in bytes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Memory {
    /// At present.
    pub now: u64,
    /// The peak since the process started.
    pub peak: u64,
}

impl Memory {
    /// Asks the kernel. `None` on a system without `/proc`.
    #[must_use]
    pub fn read() -> Option<Self> {
        let status = Status::from_file("/proc/self/status").ok()?;
        Some(Self { now: status.vmrss? << 10, peak: status.vmhwm? << 10 })
    }
}

/// CPU time of all threads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct CpuTime {
    /// Spent in the program.
    pub user: Duration,
    /// Spent in the kernel.
    pub system: Duration,
}

impl CpuTime {
    /// Asks the kernel. `None` on a system without `/proc`.
    #[must_use]
    pub fn read() -> Option<Self> {
        let stat = Stat::from_file("/proc/self/stat").ok()?;
        let time = |ticks| Duration::from_millis(ticks * TICK_MS);
        Some(Self { user: time(stat.utime), system: time(stat.stime) })
    }
}

/// The number of open file descriptors.
pub(crate) fn open_files() -> Option<u64> {
    // Since Linux 6.2 it is the directory's size, which saves listing one entry per connection.
    let size = fs::metadata("/proc/self/fd").ok()?.len();
    if size > 0 {
        return Some(size);
    }
    Some(fs::read_dir("/proc/self/fd").ok()?.count() as u64)
}

/// The limit on open file descriptors, if there is one.
pub(crate) fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// The memory that the process may use: the machine's, or less in a container.
pub(crate) fn memory_limit() -> Option<ByteSize> {
    files::memory_limit().map(ByteSize::bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_process_reads_its_own_memory_and_time() {
        let memory = Memory::read().unwrap();
        assert!(memory.now > 1 << 20 && memory.peak > 1 << 20, "{memory:?}");
        assert!(CpuTime::read().is_some());
    }
}
