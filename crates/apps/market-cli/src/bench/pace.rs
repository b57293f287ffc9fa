//! Paces requests and records their latency.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;
use tokio::task::JoinSet;
use tokio::time::sleep_until;

/// The duration and request rate of a run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    length: Duration,
    /// Requests per second; `None` runs closed-loop.
    pub(super) rate: Option<f64>,
}

impl Pace {
    pub(super) fn new(seconds: f64, rate: Option<f64>) -> Result<Self> {
        let length = Duration::try_from_secs_f64(seconds).context("--seconds")?;
        let is_right = rate.is_none_or(|rate| rate.is_finite() && rate > 0.0);
        ensure!(is_right, "--rate must be above 0");
        Ok(Self { length, rate })
    }
}

/// A closed-loop client.
pub(super) trait Worker: Send + 'static {
    /// Sends the request with this number, and returns whether it succeeded.
    fn act(&mut self, number: u64) -> impl Future<Output = bool> + Send;
}

/// Latency samples and the number of failures.
#[derive(Debug, Default)]
pub(super) struct Times {
    pub(super) took: Vec<Duration>,
    pub(super) failed: u64,
}

/// Throughput, and p50, p99 and p99.9 latency.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Report {
    pub(super) count: usize,
    pub(super) failed: u64,
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    pub(super) p999_ms: f64,
}

impl Times {
    pub(super) fn add(&mut self, other: Self) {
        self.took.extend(other.took);
        self.failed += other.failed;
    }

    pub(super) fn report(mut self, elapsed: Duration) -> Result<Report> {
        self.took.sort_unstable();
        let count = self.took.len();
        ensure!(count > 0, "no request completed during the run");
        let at = |share: usize| self.took[(count * share / 1_000).min(count - 1)];
        let millis = |share| at(share).as_secs_f64() * 1_000.0;
        Ok(Report {
            count,
            failed: self.failed,
            per_second: count as f64 / elapsed.as_secs_f64(),
            p50_ms: millis(500),
            p99_ms: millis(990),
            p999_ms: millis(999),
        })
    }
}

/// Runs the workers concurrently at the given pace.
pub(super) async fn run(workers: Vec<impl Worker>, pace: &Pace) -> Result<Report> {
    let Pace { length, rate } = *pace;
    let next = Arc::new(AtomicU64::new(0));
    let begin = Instant::now();
    let mut all = JoinSet::new();
    for mut worker in workers {
        let next = Arc::clone(&next);
        all.spawn(async move {
            let mut times = Times::default();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                let after = match rate {
                    Some(rate) => Duration::try_from_secs_f64(number as f64 / rate).ok(),
                    None => Some(begin.elapsed()),
                };
                let after = after.filter(|after| *after < length);
                let Some(due) = after.and_then(|after| begin.checked_add(after)) else {
                    return times;
                };
                if rate.is_some() {
                    sleep_until(due.into()).await;
                }
                times.failed += u64::from(!worker.act(number).await);
                times.took.push(due.elapsed());
            }
        });
    }
    let mut times = Times::default();
    while let Some(done) = all.join_next().await {
        times.add(done?);
    }
    times.report(begin.elapsed())
}

/// A deterministic pseudorandom number generator (`SplitMix64`).
#[derive(Clone, Debug)]
pub(super) struct Prng(pub(super) u64);

impl Prng {
    /// A number below `end`.
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    /// A random element.
    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        let at = self.below(all.len() as u64);
        all[usize::try_from(at).expect("it is below a length")]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Late;

    impl Worker for Late {
        async fn act(&mut self, number: u64) -> bool {
            if number == 0 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            number != 1
        }
    }

    #[tokio::test]
    async fn who_waits_for_others_is_counted_as_waiting() {
        let pace = Pace::new(0.06, Some(1_000.0)).unwrap();
        let report = run(vec![Late], &pace).await.unwrap();
        assert_eq!((report.count, report.failed), (60, 1));
        // All that were due in the first 50 ms waited for the first one, 25 ms on average.
        assert!(report.p50_ms > 10.0, "{report:?}");
        Pace::new(1.0, Some(0.0)).unwrap_err();
    }

    #[tokio::test]
    async fn a_request_that_is_due_beyond_the_range_of_the_clock_ends_the_run() {
        // The first interval overflows a `Duration`, the second only an `Instant`.
        for rate in [1e-300, 1e-19] {
            let pace = Pace::new(1.5e19, Some(rate)).unwrap();
            assert_eq!(run(vec![Late], &pace).await.unwrap().count, 1);
        }
    }
}
