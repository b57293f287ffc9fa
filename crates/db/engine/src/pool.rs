//! Background threads that all engines of a process share, so that their number does not depend on
//! the number of groups. A thread exists only while there is work.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use parking_lot::Mutex;

/// Fewer allocations are freed at once, within a few milliseconds.
const DISCARDED_MIN: u64 = 16_384;
/// While this many values wait to be dropped, callers drop their own.
const DISCARDED_VALUES_MAX: usize = 64;

/// Does a step of some work, and returns whether more is left.
type Task = Box<dyn FnMut() -> bool + Send>;

/// Runs the steps of its tasks round-robin.
pub(crate) struct Pool {
    name: &'static str,
    threads_max: usize,
    queue: Mutex<Queue>,
}

struct Queue {
    /// Bounded by the callers, mostly to one task per engine.
    tasks: VecDeque<Task>,
    threads: usize,
}

impl Pool {
    pub(crate) const fn new(name: &'static str, threads_max: usize) -> Self {
        Self { name, threads_max, queue: Mutex::new(Queue { tasks: VecDeque::new(), threads: 0 }) }
    }

    /// Calls `step` until it returns false.
    pub(crate) fn submit(&'static self, step: impl FnMut() -> bool + Send + 'static) {
        let mut queue = self.queue.lock();
        queue.tasks.push_back(Box::new(step));
        if queue.threads == self.threads_max {
            return;
        }
        let thread = thread::Builder::new().name(self.name.to_owned());
        match thread.spawn(|| self.work()) {
            Ok(_) => queue.threads += 1,
            // The task stays queued until another task's thread picks it up.
            Err(error) => tracing::warn!("cannot start the thread {}: {error}", self.name),
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.queue.lock().threads > 0
    }

    fn work(&self) {
        while let Some(mut task) = self.next() {
            // A panic has been reported, and must not stop the tasks of other engines.
            if catch_unwind(AssertUnwindSafe(&mut task)).unwrap_or(false) {
                self.queue.lock().tasks.push_back(task);
            }
        }
    }

    /// `None` ends the calling thread.
    fn next(&self) -> Option<Task> {
        let mut queue = self.queue.lock();
        let task = queue.tasks.pop_front();
        queue.threads -= usize::from(task.is_none());
        task
    }
}

/// Drops a value that owns about this many allocations, in the background if that takes long.
pub(crate) fn discard(value: impl Send + 'static, allocations: u64) {
    static POOL: Pool = Pool::new("engine-free", 1);
    if allocations >= DISCARDED_MIN && POOL.queue.lock().tasks.len() < DISCARDED_VALUES_MAX {
        let mut value = Some(value);
        POOL.submit(move || {
            drop(value.take());
            false
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn all_steps_of_many_tasks_run_on_few_threads() {
        static POOL: Pool = Pool::new("test", 2);
        let (gate, (sender, steps)) = (Arc::new(Mutex::new(())), mpsc::sync_channel(300));
        let closed = gate.lock();
        for _ in 0..100 {
            let (gate, sender, mut left) = (Arc::clone(&gate), sender.clone(), 3);
            POOL.submit(move || {
                drop(gate.lock());
                sender.send(thread::current().id()).unwrap();
                left -= 1;
                left > 0
            });
        }
        drop((closed, sender));
        let threads: Vec<_> = steps.iter().collect();
        assert_eq!(threads.len(), 300);
        assert!(threads.iter().collect::<HashSet<_>>().len() <= 2);
    }

    #[test]
    fn only_a_large_value_is_dropped_by_another_thread() {
        struct Reporter(mpsc::SyncSender<thread::ThreadId>);
        impl Drop for Reporter {
            fn drop(&mut self) {
                self.0.send(thread::current().id()).unwrap();
            }
        }
        let (sender, droppers) = mpsc::sync_channel(1);
        discard(Reporter(sender.clone()), DISCARDED_MIN - 1);
        assert_eq!(droppers.recv().unwrap(), thread::current().id());
        discard(Reporter(sender), DISCARDED_MIN);
        assert_ne!(droppers.recv().unwrap(), thread::current().id());
    }
}
