//! Admission control by CPU load, so that waiting tests overlap and busy ones do not.

use std::fs;
use std::time::{Duration, Instant};

/// Ten of the kernel's accounting ticks per CPU.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// Another test starts only while this much of a core is idle.
const IDLE_CORES_MIN: f64 = 0.7;

/// Samples the machine's CPU usage.
#[derive(Debug)]
pub(super) struct Load {
    cores: usize,
    sampled: Instant,
    previous: Option<Ticks>,
    /// The test that the last sample admitted has ended, so that its room is free again.
    is_vacant: bool,
}

impl Load {
    /// `cores` is how many this process may use, which may be fewer than the machine has.
    pub(super) fn new(cores: usize) -> Self {
        Self { cores, sampled: Instant::now(), previous: None, is_vacant: false }
    }

    /// Returns true at most once per sample, if the CPUs had room since the previous one, or if the
    /// test that was given that room has ended. Without `/proc/stat` there is never room.
    pub(super) fn has_room(&mut self) -> bool {
        let is_vacant = std::mem::take(&mut self.is_vacant);
        if !is_vacant && self.sampled.elapsed() < SAMPLE_INTERVAL {
            return false;
        }
        // A replacement restarts the sample too, so that its load is known before another starts.
        self.sampled = Instant::now();
        let text = fs::read_to_string("/proc/stat").unwrap_or_default();
        let now = Ticks::parse(&text);
        let samples = std::mem::replace(&mut self.previous, now).zip(now);
        let is_idle = |(before, now): (Ticks, Ticks)| {
            now.busy_cores_since(before) + IDLE_CORES_MIN <= self.cores as f64
        };
        is_vacant || samples.is_some_and(is_idle)
    }

    /// Lets another test replace one that has started and ended within the current sample.
    pub(super) fn test_ended(&mut self, took: Duration) {
        self.is_vacant |= took < SAMPLE_INTERVAL && took <= self.sampled.elapsed();
    }
}

/// CPU time since boot, summed over all CPUs.
#[derive(Clone, Copy, Debug)]
struct Ticks {
    total: f64,
    /// Includes the time of low-priority processes, which give way to a test.
    idle: f64,
    cpus: usize,
}

impl Ticks {
    fn parse(stat: &str) -> Option<Self> {
        let mut lines = stat.lines().filter(|line| line.starts_with("cpu"));
        // user, nice, system, idle, iowait, irq, softirq, steal; guest time is part of user time.
        let fields = lines.next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = fields.map(|it| it.parse().ok()).collect::<Option<_>>()?;
        Some(Self {
            total: ticks.iter().sum(),
            idle: ticks.get(1)? + ticks.get(3)? + ticks.get(4)?,
            cpus: lines.count(),
        })
    }

    fn busy_cores_since(self, before: Self) -> f64 {
        let idle = (self.idle - before.idle) / (self.total - before.total);
        (1.0 - idle) * self.cpus as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_test_that_ends_within_its_sample_is_replaced_on_a_busy_machine() {
        // Without cores no sample has room.
        let mut load = Load::new(0);
        load.test_ended(SAMPLE_INTERVAL);
        assert!(!load.has_room());
        load.test_ended(Duration::ZERO);
        assert!(load.has_room());
        assert!(!load.has_room());
    }

    #[test]
    fn waiting_for_the_disk_and_low_priority_work_count_as_idle() {
        let ticks = |all| Ticks::parse(&format!("cpu  {all}\ncpu0 0\ncpu1 0\nintr 5\n")).unwrap();
        let before = ticks("100 0 50 900 10 0 0 0 7 0");
        let after = ticks("103 4 52 906 15 0 0 0 9 0");
        assert_eq!(after.busy_cores_since(before), 0.5);
        assert!(Ticks::parse("").is_none());
    }
}
