//! The worker's timer. Tokio's has ticks of a millisecond, five times the batch window's pause.

use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::io;

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use stdx::Instant;
use tokio::net::unix::pipe::Receiver;

/// A timerfd(2) on the clock of [`crate::clock::now`].
#[derive(Debug)]
pub(super) struct Timer {
    /// It reads like a pipe, and `AsyncFd` would need `unsafe`.
    file: Receiver,
    /// The deadline armed in the kernel, until it is seen to expire.
    armed: Option<Instant>,
}

impl Timer {
    pub(super) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let file = timerfd_create(TimerfdClockId::Boottime, flags)?;
        let file = Receiver::from_owned_fd_unchecked(file)?;
        Ok(Self { file, armed: None })
    }

    /// Ready once `deadline` has passed; never without one.
    pub(super) fn poll_until(
        &mut self,
        context: &mut Context<'_>,
        deadline: Option<Instant>,
    ) -> Poll<io::Result<()>> {
        if self.armed != deadline {
            // Zero disarms the timer. Setting it also discards an expiry that was not read.
            let nanos = deadline.map_or(0, |it| it.as_nanos().max(1));
            let setting = Itimerspec {
                it_interval: Timespec::default(),
                it_value: Timespec::try_from(Duration::from_nanos(nanos))
                    .expect("64 bits of nanoseconds fit a timespec"),
            };
            timerfd_settime(&self.file, TimerfdTimerFlags::ABSTIME, &setting)?;
            self.armed = deadline;
        }
        loop {
            ready!(self.file.poll_read_ready(context))?;
            match self.file.try_read(&mut [0; 8]) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                expired => {
                    self.armed = None;
                    return Poll::Ready(expired.map(drop));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use core::future::poll_fn;

    use super::*;
    use crate::clock;

    #[tokio::test]
    async fn only_the_latest_deadline_counts_and_a_past_one_fires_every_time() {
        let mut timer = Timer::new().unwrap();
        let past = Some(clock::now());
        for _ in 0..2 {
            poll_fn(|it| timer.poll_until(it, past)).await.unwrap();
        }
        // It expires unread.
        let _polled = poll_fn(|it| Poll::Ready(timer.poll_until(it, past))).await;
        let soon = clock::now().after(Duration::from_millis(2));
        let waited = poll_fn(|it| timer.poll_until(it, Some(soon))).await;
        waited.unwrap();
        assert!(clock::now() >= soon);
    }
}
