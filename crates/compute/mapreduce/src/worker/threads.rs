//! The threads that run attempts.
//!
//! They are reused because the allocator places each new thread's large buffers elsewhere. With a
//! thread per attempt, a worker touched four times the memory of one task, and a third of a
//! `groupby` was spent on page faults.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

/// A closure that receives a callback to mark its thread as idle.
type Task = Box<dyn FnOnce(&dyn Fn()) + Send>;

/// A pool that grows to the most attempts that ran at once. Dropping it ends the threads as they
/// become idle.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    idle: Arc<Mutex<Vec<SyncSender<Task>>>>,
}

impl Threads {
    /// Runs `work` on a thread, then `report`. By then the thread is available for the next call.
    pub(crate) fn run<T>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
        report: impl FnOnce(T) + Send + 'static,
    ) -> io::Result<()> {
        let mut task: Task = Box::new(|mark_idle| {
            let result = work();
            mark_idle();
            report(result);
        });
        let idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner).pop();
        if let Some(thread) = idle {
            match thread.send(task) {
                Ok(()) => return Ok(()),
                Err(unsent) => task = unsent.0,
            }
        }
        let pool = Arc::downgrade(&self.idle);
        let serve = move || {
            loop {
                let (sender, receiver) = sync_channel(1);
                task(&|| {
                    if let Some(pool) = pool.upgrade() {
                        let mut idle = pool.lock().unwrap_or_else(PoisonError::into_inner);
                        idle.push(sender.clone());
                    }
                });
                drop(sender);
                match receiver.recv() {
                    Ok(next) => task = next,
                    Err(_) => return,
                }
            }
        };
        let thread = std::thread::Builder::new().name("attempt".to_owned());
        thread.spawn(serve).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_thread_is_reused_once_it_has_reported_and_never_before() {
        let (threads, (report, reports)) = (Threads::default(), sync_channel(2));
        let start = || {
            let ((finish, finished), report) = (sync_channel(1), report.clone());
            let work = move || finished.recv().map(|()| thread::current().id()).unwrap();
            let started = threads.run(work, move |id| report.send(id).unwrap());
            started.unwrap();
            finish
        };
        let end = |finish: SyncSender<()>| finish.send(()).map(|()| reports.recv().unwrap());
        let busy = start();
        let first = end(start()).unwrap();
        assert_eq!(end(start()).unwrap(), first);
        assert_ne!(end(busy).unwrap(), first);
    }
}
