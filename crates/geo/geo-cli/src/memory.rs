//! The default of `--max-memory`.

use std::fs::read_to_string;
use std::path::Path;

/// Three quarters of the memory at which Linux would kill the process: the machine's, or its control
/// group's. The rest is for the writes of other regions, which are never refused.
pub(crate) fn default_bytes_max() -> Option<u64> {
    let meminfo = read_to_string("/proc/meminfo").ok()?;
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let total = total.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10;
    let groups = read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        // A group without a limit says `max`.
        let files = Path::new(group).ancestors().map(|it| Path::new(root).join(it).join(file));
        files.filter_map(|it| read_to_string(it).ok()?.trim().parse::<u64>().ok()).min()
    });
    Some(limits.fold(total, u64::min) / 4 * 3)
}
