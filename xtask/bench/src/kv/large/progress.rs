//! Reports of progress and disk usage during a long measurement.

use std::fs;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

const PERIOD: Duration = Duration::from_secs(20);

/// Periodically prints the size of a directory while some work runs.
pub(super) fn with_progress<T>(directory: &Path, work: impl FnOnce() -> T) -> T {
    let ((running, ended), began) = (mpsc::sync_channel::<()>(0), Instant::now());
    thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(PERIOD) == Err(RecvTimeoutError::Timeout) {
                let megabytes = bytes_under(directory) / 1_000_000;
                eprintln!("    {} s: {megabytes} MB on disk", began.elapsed().as_secs());
            }
        });
        let _running = running;
        work()
    })
}

/// The size of all files under a path. A running server may remove any of them meanwhile.
pub(super) fn bytes_under(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|it| bytes_under(&it.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |it| it.len()),
    }
}
