//! The metrics of a node's disk, process and links.

use exposition::Exposition;

use super::Monitor;
use crate::process::{self, CpuTime, Memory};

impl Monitor {
    /// Appends those that are available on this system. The process's have Prometheus's standard
    /// names, which existing dashboards use.
    pub fn collect_resources(&self, text: &mut Exposition) {
        let config = self.node.config();
        let disk = rustix::fs::statvfs(&config.data_dir).ok();
        for (name, help, value) in [
            (
                "kontiki_disk_free_bytes",
                "Free space on the data directory's file system.",
                disk.as_ref().map(|it| it.f_bavail.saturating_mul(it.f_frsize)),
            ),
            (
                "kontiki_disk_size_bytes",
                "Size of the data directory's file system.",
                disk.as_ref().map(|it| it.f_blocks.saturating_mul(it.f_frsize)),
            ),
            (
                "kontiki_disk_reserve_bytes",
                "Free space below which the disk counts as full.",
                Some(config.disk_reserve.get()),
            ),
            (
                "kontiki_memory_limit_bytes",
                "Memory of the machine, or the container's limit if that is lower.",
                process::memory_limit().map(stdx::ByteSize::get),
            ),
            (
                "kontiki_engine_memory_limit_bytes",
                "The limit on memory for keys and values.",
                Some(config.engine_memory.get()),
            ),
            ("process_resident_memory_bytes", "Resident memory.", Memory::read().map(|it| it.now)),
            ("process_open_fds", "Open file descriptors.", process::open_files()),
            ("process_max_fds", "The limit on open file descriptors.", process::open_files_max()),
        ] {
            if let Some(value) = value {
                text.value(name, help, value);
            }
        }
        if let Some(CpuTime { user, system }) = CpuTime::read() {
            let seconds = (user + system).as_secs_f64();
            text.value("process_cpu_seconds_total", "User and system CPU time.", seconds);
        }
        let relayed = self.node.transport().routes().relayed().len();
        text.value("kontiki_peers_relayed", "Peers reached only through a third node.", relayed);
    }
}
