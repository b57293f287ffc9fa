//! The memory limit. It applies to the resident size of the process, as the system's own does.

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// At 200 MB/s of writes, a region overshoots by 4 MB, plus what the hub has yet to copy.
const INTERVAL: Duration = Duration::from_millis(20);

/// The resident size of this process, if the system tells it.
pub(crate) fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// Keeps `is_exceeded` current, forever.
pub(crate) async fn watch(bytes_max: u64, is_exceeded: Arc<AtomicBool>) {
    loop {
        let used = resident_bytes().unwrap_or(0);
        // The gap keeps a region at its limit from changing its mind with every allocation.
        let was = is_exceeded.load(Ordering::Relaxed);
        let is = used > if was { bytes_max - bytes_max / 50 } else { bytes_max };
        is_exceeded.store(is, Ordering::Relaxed);
        if is && !was {
            tracing::warn!("{used} bytes of memory exceed --max-memory: writes are refused");
        } else if was && !is {
            tracing::warn!("resolved: memory is below --max-memory");
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
