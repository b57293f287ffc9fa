//! What happens to a script, or a command, that outlasts its time slice.
//!
//! The other jobs of its round must not wait for it. If it is the first, they go back to the queue.
//! Otherwise it is aborted, so that they can commit, and runs again in a round of its own.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use script_core::{Needs, TIME_SLICE};

use super::job::Job;
use super::pool::Worker;

/// The interval at which a running script asks for more time.
pub(super) const TICK: Duration = Duration::from_millis(2);

/// A script that mostly waits for reads is slow after this many ticks. Wall-clock time would not do:
/// on a busy machine, short scripts would queue behind the slow ones.
const TICKS_MAX: u32 = 10;

/// The other jobs in the round of the running one.
#[derive(Default)]
pub(super) enum Others {
    /// The round is a slow one.
    Absent,
    /// None has run yet. The needs are those of the running job, once it is slow.
    Waiting(Rc<Worker>, Needs, VecDeque<Job>),
    /// They wait for the commit.
    #[default]
    Bound,
}

#[derive(Default)]
pub(super) struct Timer {
    pub(super) others: Others,
    /// The thread's CPU time at the script's first tick. That tick counts in full,
    /// because reading this clock for every script would cost a system call.
    cpu_since: Option<Duration>,
    ticks: u32,
    /// The time from which a read ticks. A running script's own ticks keep postponing it.
    read_ticks_at: Option<Instant>,
}

impl Timer {
    /// The timer of a job that begins now.
    pub(super) fn new(others: Others) -> Self {
        Self { others, ..Self::default() }
    }

    /// Whether the job may read another record. One command can read pages for seconds, during which
    /// no script ticks.
    pub(super) fn admits_read(&mut self, now: Instant) -> bool {
        now < *self.read_ticks_at.get_or_insert(now + 2 * TICK) || self.tick().is_some()
    }

    pub(super) const fn begin_script(&mut self) {
        (self.cpu_since, self.ticks) = (None, 0);
    }

    /// Counts a tick, and returns the script's CPU time; `None` if it must leave the round.
    pub(super) fn tick(&mut self) -> Option<Duration> {
        let now = Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
        let used = TICK + now.saturating_sub(*self.cpu_since.get_or_insert(now));
        (self.ticks, self.read_ticks_at) = (self.ticks.saturating_add(1), None);
        if used < TIME_SLICE && self.ticks < TICKS_MAX {
            return Some(used);
        }
        let is_alone = match &mut self.others {
            Others::Absent => true,
            Others::Waiting(worker, needs, rest) => worker.keep_only(&[&*needs], rest),
            Others::Bound => false,
        };
        is_alone.then(|| {
            self.others = Others::Absent;
            used
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_keeps_reading_leaves_the_round_unless_it_is_alone() {
        for (others, may_stay) in [(Others::Bound, false), (Others::Absent, true)] {
            let (mut timer, start) = (Timer::new(others), Instant::now());
            assert!((0..1_000).all(|_| timer.admits_read(start)));
            let mut times = (0..10 * TICKS_MAX).map(|nth| start + nth * TICK);
            assert_eq!(times.all(|now| timer.admits_read(now)), may_stay);
        }
    }
}
