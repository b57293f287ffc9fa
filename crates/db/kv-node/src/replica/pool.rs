//! A bounded thread pool. Threads start on demand, and end when they have been idle for a while.

use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::collections::VecDeque;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::thread;

use parking_lot::{Condvar, Mutex, MutexGuard};

const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Jobs that wait for a thread. The apply pool has at most one for each group.
const QUEUED_JOBS_MAX: usize = 1 << 16;

pub(super) type Job = Box<dyn FnOnce() + Send>;

/// Starts jobs in the order of their submission.
pub(crate) struct Pool {
    name: String,
    threads_max: usize,
    state: Mutex<State>,
    has_work: Condvar,
    has_ended: Condvar,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Job>,
    threads: usize,
    running: usize,
    /// A thread has been notified, and has not run yet.
    is_waking: bool,
    is_closed: bool,
}

impl Pool {
    pub(super) fn new(name: String, threads_max: usize) -> Arc<Self> {
        let (has_work, has_ended) = (Condvar::new(), Condvar::new());
        Arc::new(Self { name, threads_max, state: Mutex::default(), has_work, has_ended })
    }

    /// Whether a job would start at once.
    pub(super) fn has_room(&self) -> bool {
        let state = self.state.lock();
        state.running + state.queue.len() < self.threads_max
    }

    /// Queues a job. Returns it if the pool is full or closed, or has no thread.
    pub(super) fn submit(self: &Arc<Self>, job: Job) -> Result<(), Job> {
        let mut state = self.state.lock();
        if state.is_closed || state.queue.len() >= QUEUED_JOBS_MAX {
            return Err(job);
        }
        if state.threads <= state.running + state.queue.len() && state.threads < self.threads_max {
            let pool = Arc::clone(self);
            match thread::Builder::new().name(self.name.clone()).spawn(move || pool.work()) {
                Ok(_detached) => state.threads += 1,
                Err(error) => tracing::debug!("cannot start a thread {}: {error}", self.name),
            }
        }
        if state.threads == 0 {
            return Err(job);
        }
        state.queue.push_back(job);
        self.wake(&mut state);
        Ok(())
    }

    /// Wakes one thread at a time. So a burst costs its submitter one system call, and short jobs
    /// are taken by the threads that run already.
    fn wake(&self, state: &mut State) {
        state.is_waking = state.is_waking || !state.queue.is_empty() && self.has_work.notify_one();
    }

    /// Drops the queued jobs, and waits for the running ones.
    pub(crate) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        let queued = core::mem::take(&mut state.queue);
        self.has_work.notify_all();
        self.has_ended.wait_while(&mut state, |state| state.threads > 0);
        drop((state, queued));
    }

    fn work(&self) {
        let mut state = self.state.lock();
        while !state.is_closed {
            if let Some(job) = state.queue.pop_front() {
                state.running += 1;
                self.wake(&mut state);
                if MutexGuard::unlocked(&mut state, || catch_unwind(AssertUnwindSafe(job))).is_err()
                {
                    tracing::error!("a job of {} panicked", self.name);
                }
                state.running -= 1;
            } else if !self.has_work.wait_for(&mut state, IDLE_TIMEOUT).timed_out() {
                state.is_waking = false;
            } else if state.queue.is_empty() {
                break;
            }
        }
        state.threads -= 1;
        self.has_ended.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn a_burst_wakes_as_many_idle_threads_as_it_has_jobs() {
        let (pool, barrier) = (Pool::new("test".to_owned(), 8), Arc::new(Barrier::new(9)));
        for _ in 0..100 {
            for barrier in core::iter::repeat_n(Arc::clone(&barrier), 8) {
                let meet = move || {
                    barrier.wait();
                };
                assert!(pool.submit(Box::new(meet)).is_ok());
            }
            barrier.wait();
        }
        pool.close();
    }

    #[test]
    fn as_many_jobs_run_at_once_as_there_are_threads_and_closing_waits_for_them() {
        let (pool, barrier) = (Pool::new("test".to_owned(), 3), Arc::new(Barrier::new(4)));
        for number in 0..6 {
            assert_eq!(pool.has_room(), number < 3);
            let barrier = Arc::clone(&barrier);
            let meet = move || {
                barrier.wait();
            };
            assert!(pool.submit(Box::new(meet)).is_ok());
        }
        assert_eq!(pool.state.lock().threads, 3);
        barrier.wait();
        barrier.wait();
        pool.close();
        assert_eq!(Arc::strong_count(&barrier), 1);
        assert!(pool.submit(Box::new(|| ())).is_err());
    }
}
