//! The process's memory, CPU time and open files, as the kernel counts them; `None` without
//! `/proc`. Internal to the frontends.

use core::time::Duration;
use std::fs;

use rustix::process::{Resource, getrlimit};
use stdx::ByteSize;

/// Units of CPU time in `/proc`: always 100 a second, whatever the kernel uses internally.
const TICK: Duration = Duration::from_millis(10);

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
        Self::parse(&fs::read_to_string("/proc/self/status").ok()?)
    }

    fn parse(status: &str) -> Option<Self> {
        let kib = |name: &str| {
            let line = status.lines().find_map(|line| line.strip_prefix(name))?;
            line.trim().strip_suffix(" kB")?.parse::<u64>().ok()
        };
        Some(Self { now: kib("VmRSS:")? << 10, peak: kib("VmHWM:")? << 10 })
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
        Self::parse(&fs::read_to_string("/proc/self/stat").ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        // The program name is the second field. It is in parentheses and may contain any character.
        let (_, rest) = stat.rsplit_once(") ")?;
        let mut times = rest.split(' ').skip(11);
        let mut next = || Some(TICK * times.next()?.parse::<u32>().ok()?);
        Some(Self { user: next()?, system: next()? })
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
    fn memory_is_read_as_the_kernel_writes_it() {
        let status = "Name:\tkontiki\nVmHWM:\t  20480 kB\nVmRSS:\t   10240 kB\nThreads:\t9\n";
        let expected = Memory { now: 10 << 20, peak: 20 << 20 };
        assert_eq!(Memory::parse(status), Some(expected));
        assert_eq!(Memory::parse("Name:\tkontiki\n"), None);
    }

    #[test]
    fn cpu_time_is_parsed_after_any_process_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 100 0 0 0 250 31 0 0 20 0 9 0 100 1 2";
        let expected =
            CpuTime { user: Duration::from_millis(2_500), system: Duration::from_millis(310) };
        assert_eq!(CpuTime::parse(stat), Some(expected));
        assert_eq!(CpuTime::parse("7 (kontiki) S 1"), None);
    }
}
