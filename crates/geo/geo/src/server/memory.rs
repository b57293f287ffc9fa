//! Returns the memory of a burst of writes to the system.
//!
//! A burst replaces most segments, and an allocator keeps their memory in two ways. Each thread has
//! a heap that only that thread trims. And with transparent huge pages, Linux refills the gaps
//! between live allocations in the background, until the process is back at its peak size.

use core::time::Duration;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};
use tokio::runtime::Handle;
use tokio::time::MissedTickBehavior;

const INTERVAL: Duration = Duration::from_millis(200);

/// The minimum number of changes per interval that counts as a burst.
const BURST_CHANGES_MIN: u64 = 2_000;

/// A burst ends after this many intervals with fewer: before the hub packs its idle partitions.
const BURST_END: u32 = 3;

/// Every thread trims its heap this many intervals after a burst. Actors adopt segments and free
/// the old ones for a few seconds.
const TRIMS: [u32; 5] = [10, 15, 20, 30, 60];

/// How long a worker waits for the others to take their tasks.
const RENDEZVOUS_TIMEOUT: Duration = Duration::from_millis(5);

/// The program's allocator, for [`Server::manage_memory`](crate::Server::manage_memory).
#[derive(Clone, Copy, Debug)]
pub struct Allocator {
    /// Trims the calling thread's heap, and returns free memory to the system.
    pub release_free_memory: fn(),
    /// Allows or forbids new transparent huge pages. They save a sixth of a write's CPU time.
    pub allow_huge_pages: fn(bool),
}

/// Runs forever. `changes` counts those that the hub has applied.
pub(super) async fn manage(
    allocator: Allocator,
    changes: Arc<AtomicU64>,
    is_out_of_memory: Arc<AtomicBool>,
    hub: Handle,
) {
    let release = allocator.release_free_memory;
    let mut interval = tokio::time::interval(INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Recovery was a burst, too.
    let (mut before, mut quiet) = (changes.load(Ordering::Relaxed), 0_u32);
    loop {
        interval.tick().await;
        let count = changes.load(Ordering::Relaxed);
        if count.saturating_sub(core::mem::replace(&mut before, count)) < BURST_CHANGES_MIN {
            quiet = quiet.saturating_add(1);
        } else if core::mem::take(&mut quiet) >= BURST_END {
            (allocator.allow_huge_pages)(true);
        }
        if quiet == BURST_END {
            (allocator.allow_huge_pages)(false);
        }
        release();
        if TRIMS.contains(&quiet) || is_out_of_memory.load(Ordering::Relaxed) {
            hub.spawn(async move { release() });
            on_workers(release, RENDEZVOUS_TIMEOUT);
        }
    }
}

/// Runs a function on every worker that is free within the timeout. Tokio cannot address a worker,
/// so there are as many tasks, and each occupies its worker until all have run.
fn on_workers(function: impl Fn() + Clone + Send + 'static, timeout: Duration) {
    let workers = Handle::current().metrics().num_workers();
    let rendezvous = Arc::new((Mutex::new(workers), Condvar::new()));
    for _ in 0..workers {
        let (function, rendezvous) = (function.clone(), Arc::clone(&rendezvous));
        tokio::spawn(async move {
            function();
            let (remaining, changed) = &*rendezvous;
            let mut remaining = remaining.lock();
            *remaining -= 1;
            changed.notify_all();
            changed.wait_while_for(&mut remaining, |remaining| *remaining > 0, timeout);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::thread;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 4)]
    async fn a_function_reaches_every_worker() {
        let (sender, threads) = std::sync::mpsc::sync_channel(4);
        let report = move || sender.send(thread::current().id()).unwrap();
        on_workers(report, testkit::DEADLINE);
        assert_eq!(threads.iter().collect::<HashSet<_>>().len(), 4);
    }

    #[tokio::test(start_paused = true)]
    async fn huge_pages_are_allowed_during_bursts_only() {
        static IS_ALLOWED: AtomicBool = AtomicBool::new(true);
        let allocator = Allocator {
            release_free_memory: || {},
            allow_huge_pages: |is_allowed| IS_ALLOWED.store(is_allowed, Ordering::Relaxed),
        };
        let changes = Arc::<AtomicU64>::default();
        tokio::spawn(manage(allocator, Arc::clone(&changes), Arc::default(), Handle::current()));
        sleep(INTERVAL / 2).await;
        for (count, is_burst) in [(10, false), (50_000, true), (0, false), (2_000, true)] {
            for _ in 0..BURST_END {
                changes.fetch_add(count, Ordering::Relaxed);
                sleep(INTERVAL).await;
            }
            assert_eq!(IS_ALLOWED.load(Ordering::Relaxed), is_burst, "{count}");
        }
    }
}
