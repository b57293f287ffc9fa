//! The memory that the process may use: the machine's, or less in a container or a systemd unit.

use std::fs;
use std::path::Path;

/// The lowest of the machine's memory and the limits of this process's cgroup and its ancestors,
/// in bytes. `None` without `/proc`.
#[must_use]
pub fn memory_limit() -> Option<u64> {
    limit_in(&|path| fs::read_to_string(path).ok())
}

fn limit_in(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let [memory, groups, mounts] = ["/proc/meminfo", "/proc/self/cgroup", "/proc/self/mountinfo"]
        .map(|path| read(Path::new(path)).unwrap_or_default());
    let total = memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"));
    let total = total.and_then(|kib| kib.trim().parse::<u64>().ok()?.checked_mul(1_024));
    mounts.lines().filter_map(|mount| limit_of_mount(mount, &groups, read)).chain(total).min()
}

/// The limit in the cgroup hierarchy that a line of `mountinfo` describes, if it is one.
fn limit_of_mount(
    mount: &str,
    groups: &str,
    read: &dyn Fn(&Path) -> Option<String>,
) -> Option<u64> {
    let (place, file_system) = mount.split_once(" - ")?;
    let has = |list: &str, wanted: &str| list.split(',').any(|it| it == wanted);
    // Beyond `memory.high` the kernel throttles the process, which is as bad for a server.
    let (controller, files) = match file_system.split(' ').collect::<Vec<_>>()[..] {
        ["cgroup2", ..] => ("", &["memory.max", "memory.high"][..]),
        ["cgroup", _, options] if has(options, "memory") => {
            ("memory", &["memory.limit_in_bytes"][..])
        }
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(path))
    })?;
    // Without a cgroup namespace, a container has only its own part of the hierarchy mounted.
    let mut fields = place.split(' ').skip(3).map(unescape);
    let (root, mount_point) = (fields.next()?, fields.next()?);
    let directories = group.strip_prefix(root).ok()?.ancestors();
    let directories = directories.map(|it| Path::new(&mount_point).join(it));
    let paths = directories.flat_map(|it| files.iter().map(move |file| it.join(file)));
    // No limit is "max" in version 2, and a huge number in version 1.
    paths.filter_map(|path| read(&path)?.trim().parse().ok()).min()
}

/// `mountinfo` has spaces and backslashes in octal. systemd's names often have the latter.
fn unescape(path: &str) -> String {
    path.replace("\\040", " ").replace("\\134", "\\")
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1: &str = "36 27 0:32 / /cg rw - tmpfs tmpfs rw\n\
        37 36 0:33 / /cg/cpu rw - cgroup cgroup rw,cpu\n\
        40 36 0:36 / /cg/memory rw shared:9 - cgroup cgroup rw,memory\n\
        46 36 0:42 / /cg/unified rw - cgroup2 cgroup2 rw\n";
    const V1_CONTAINER: &str =
        "40 36 0:36 /docker/a\\134x2db /cg/memory ro - cgroup cgroup rw,memory";
    const V2: &str = "30 24 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    fn limit(mounts: &str, groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let proc = [
            ("/proc/meminfo", "MemTotal:       8 kB\nMemFree:        1 kB\n"),
            ("/proc/self/cgroup", groups),
            ("/proc/self/mountinfo", mounts),
        ];
        limit_in(&|path| {
            let found = proc.iter().chain(files).find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_of_the_cgroup_its_ancestors_and_the_machine_counts() {
        assert_eq!(limit_in(&|_| None), None);
        assert_eq!(limit(V2, "0::/\n", &[("/cg/memory.max", "max\n")]), Some(8_192));
        assert_eq!(limit(V2, "0::/\n", &[("/cg/memory.max", "512\n")]), Some(512));
        let nested = [
            ("/cg/pods/a/memory.max", "max\n"),
            ("/cg/pods/a/memory.high", "900\n"),
            ("/cg/pods/memory.max", "700\n"),
            ("/cg/pods/b/memory.high", "100\n"),
        ];
        assert_eq!(limit(V2, "0::/pods/a\n", &nested), Some(700));
        assert_eq!(limit(V2, "0::/pods/b\n", &nested), Some(100));

        let unlimited = ("/cg/memory/memory.limit_in_bytes", "9223372036854771712\n");
        let groups = "5:cpu:/other\n4:memory:/a\n0::/\n";
        assert_eq!(limit(V1, groups, &[unlimited]), Some(8_192));
        let own = ("/cg/memory/a/memory.limit_in_bytes", "300\n");
        assert_eq!(limit(V1, groups, &[unlimited, own]), Some(300));
        let mounted = ("/cg/memory/memory.limit_in_bytes", "200\n");
        assert_eq!(limit(V1_CONTAINER, "4:memory:/docker/a\\x2db\n", &[mounted]), Some(200));
    }
}
