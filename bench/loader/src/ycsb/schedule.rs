//! When operations are due.
//!
//! In an open loop they fall due at a fixed rate, whether or not the server keeps up, and latency
//! counts from then. A stall therefore shows in every operation that it delays, not only in those
//! that were in flight (coordinated omission).

use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, timerfd_create, timerfd_settime,
};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Semaphore;

/// Operations fall due on these ticks of a timerfd. Tokio's own timer is up to 2 ms late, which
/// is more than most latencies.
const TICK: Duration = Duration::from_micros(250);
const TICKS_PER_SECOND: u64 = (1_000_000 / TICK.as_micros()) as u64;

#[derive(Debug)]
pub struct Schedule {
    /// Operations per second; `None` in a closed loop.
    rate: Option<NonZeroU32>,
    start: Instant,
    measured: Range<Instant>,
    /// One permit for each operation that is due and not yet taken.
    due: Semaphore,
    taken: AtomicU64,
}

impl Schedule {
    /// A schedule that starts now.
    pub fn new(rate: Option<NonZeroU32>, warmup: Duration, duration: Duration) -> Self {
        let start = Instant::now();
        Self {
            rate,
            start,
            measured: start + warmup..start + warmup + duration,
            due: Semaphore::new(0),
            taken: AtomicU64::new(0),
        }
    }

    /// Returns true between the warm-up and the end.
    pub fn measures(&self, time: Instant) -> bool {
        self.measured.contains(&time)
    }

    /// Waits for the next operation and returns when it was due, or `None` at the end.
    pub async fn next(&self) -> Option<Instant> {
        let Some(rate) = self.rate else {
            return Some(Instant::now()).filter(|now| *now < self.measured.end);
        };
        self.due.acquire().await.ok()?.forget();
        Some(self.due_time(self.taken.fetch_add(1, Ordering::Relaxed), rate))
    }

    /// Releases the operations of an open loop as they fall due, until the end.
    pub async fn pace(&self) -> Result<()> {
        let Some(rate) = self.rate else {
            return Ok(());
        };
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::NONBLOCK)?;
        let into_tick = self.start.elapsed().as_nanos() % TICK.as_nanos();
        let ticks = Itimerspec {
            it_value: (TICK - Duration::from_nanos(into_tick.try_into()?)).try_into()?,
            it_interval: TICK.try_into()?,
        };
        timerfd_settime(&timer, TimerfdTimerFlags::empty(), &ticks)?;
        // SAFETY: the descriptor is owned, and is neither closed nor replaced while registered.
        let timer = unsafe { AsyncFd::register(timer) }?;
        let mut released = 0;
        while Instant::now() < self.measured.end {
            let read = |timer: &_| Ok(rustix::io::read(timer, &mut [0; 8])?);
            timer.async_io(Interest::READABLE, read).await?;
            let now = Instant::now();
            while self.due_time(released, rate) <= now {
                self.due.add_permits(1);
                released += 1;
            }
        }
        self.due.close();
        Ok(())
    }

    /// How long each measured operation that no client took had waited at the end. Leaving these
    /// out would hide a stall at the end of the run.
    pub fn backlog(&self) -> impl Iterator<Item = Duration> {
        let times = self.rate.into_iter().flat_map(move |rate| {
            (self.taken.load(Ordering::Relaxed)..).map(move |number| self.due_time(number, rate))
        });
        let times = times.take_while(|due| *due < self.measured.end);
        let times = times.filter(|due| self.measures(*due));
        times.map(|due| self.measured.end - due)
    }

    fn due_time(&self, number: u64, rate: NonZeroU32) -> Instant {
        let tick = number * TICKS_PER_SECOND / u64::from(rate.get()) + 1;
        self.start + Duration::from_nanos(tick * TICK.as_nanos() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_late_client_gets_the_original_due_times_and_the_rest_is_backlog() {
        let second = Duration::from_secs(1);
        let schedule = Schedule::new(NonZeroU32::new(100), second, second);
        schedule.due.add_permits(200);
        for number in 0..150 {
            let due = schedule.next().await.unwrap();
            assert_eq!(due - schedule.start, second * number / 100 + TICK);
            assert_eq!(schedule.measures(due), number >= 100);
        }
        let backlog: Vec<_> = schedule.backlog().collect();
        assert_eq!((backlog.len(), backlog[0]), (50, second / 2 - TICK));
    }
}
