//! The executor's threads, which start on demand and follow one [`Schedule`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use kv_script::KillSwitch;
use parking_lot::{Condvar, Mutex};
use script_core::{Needs, Retries, Schedule, State};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::Notify;

use super::job::Job;
use crate::error::CommandError;

pub(super) struct Pool {
    shared: Mutex<Shared>,
    /// Runs rounds until [`Worker::next_round`] has none.
    serve: fn(&Rc<Worker>),
    /// The numbers of the [`Ticket`]s that exist.
    tickets: Mutex<BTreeSet<u64>>,
    ticket_dropped: Condvar,
    epoch: Instant,
}

struct Shared {
    schedule: Schedule<Job>,
    started: BTreeMap<usize, Arc<Signals>>,
    is_closed: bool,
}

#[derive(Default)]
struct Signals {
    wake: Notify,
    switch: KillSwitch,
}

/// Wakes a thread when it is dropped.
pub(super) struct Wake<'a>(&'a Arc<Pool>, usize);

/// A round's place in the order of publishing.
pub(super) struct Ticket(Arc<Pool>, u64);

/// One thread's side of the pool.
pub(super) struct Worker {
    pool: Arc<Pool>,
    thread: usize,
    signals: Arc<Signals>,
    pub(super) runtime: Rc<Runtime>,
}

impl Pool {
    pub(super) fn new(rounds_max: usize, serve: fn(&Rc<Worker>)) -> Self {
        let shared = Mutex::new(Shared {
            schedule: Schedule::new(rounds_max),
            started: BTreeMap::new(),
            is_closed: false,
        });
        let (tickets, ticket_dropped) = Default::default();
        Self { shared, serve, tickets, ticket_dropped, epoch: Instant::now() }
    }

    pub(super) fn set_rounds_max(&self, count: usize) {
        self.shared.lock().schedule.rounds_max = count;
    }

    pub(super) fn push(self: &Arc<Self>, job: Job) -> Option<Wake<'_>> {
        let thread = self.shared.lock().schedule.push(job)?;
        Some(Wake(self, thread))
    }

    /// Aborts the slow scripts, or else all that run. Returns false if there are none.
    pub(super) fn kill(&self) -> bool {
        let shared = self.shared.lock();
        [State::Slow, State::Running].into_iter().any(|state| {
            let threads =
                shared.started.iter().filter(|it| shared.schedule.threads[*it.0] == state);
            threads.map(|it| usize::from(it.1.switch.kill())).sum::<usize>() > 0
        })
    }

    /// Ends all threads.
    pub(super) fn close(&self) {
        let mut shared = self.shared.lock();
        shared.is_closed = true;
        shared.started.values().for_each(|it| it.wake.notify_one());
    }

    fn wake(self: &Arc<Self>, thread: usize) {
        let started = self.shared.lock().started.get(&thread).cloned();
        if let Some(signals) = started {
            return signals.wake.notify_one();
        }
        let pool = Arc::clone(self);
        let builder = std::thread::Builder::new().name(format!("scripts-{thread}"));
        if let Err(error) =
            builder.stack_size(kv_script::STACK_BYTES).spawn(move || pool.run(thread))
        {
            self.fail(thread, &error);
        }
    }

    fn run(self: Arc<Self>, thread: usize) {
        let runtime = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => Rc::new(runtime),
            Err(error) => return self.fail(thread, &error),
        };
        let signals = Arc::clone(self.shared.lock().started.entry(thread).or_default());
        let worker = Rc::new(Worker { pool: self, thread, signals, runtime });
        // A panic has been reported, and the outcome of its round's jobs is unknown.
        while catch_unwind(AssertUnwindSafe(|| (worker.pool.serve)(&worker))).is_err() {
            worker.end_round(Retries::unrun(VecDeque::new()));
        }
    }

    /// Refuses the waiting jobs, because a thread could not start. The next job tries again.
    fn fail(&self, thread: usize, error: &io::Error) {
        let mut shared = self.shared.lock();
        shared.schedule.threads[thread] = State::Idle;
        let jobs = core::mem::take(&mut shared.schedule.waiting);
        drop(shared);
        let error = CommandError::new(format!("TRYAGAIN no thread for scripts: {error}"));
        jobs.into_iter().for_each(|job| job.done.send(Err(error.clone())));
    }
}

impl Worker {
    pub(super) fn switch(&self) -> KillSwitch {
        self.signals.switch.clone()
    }

    /// Waits for jobs; `None` once the pool is closed.
    pub(super) fn next_round(&self) -> Option<VecDeque<Job>> {
        loop {
            let mut shared = self.pool.shared.lock();
            if shared.is_closed {
                return None;
            }
            let jobs = shared.schedule.take(self.thread, self.now());
            drop(shared);
            if !jobs.is_empty() {
                self.wake_another();
                return Some(jobs);
            }
            self.runtime.block_on(self.signals.wake.notified());
        }
    }

    /// See [`Schedule::keep_only`].
    pub(super) fn keep_only(&self, kept: &[&Needs], rest: &mut VecDeque<Job>) -> bool {
        let is_reduced = self.pool.shared.lock().schedule.keep_only(self.thread, kept, rest);
        if is_reduced {
            self.wake_another();
        }
        is_reduced
    }

    /// See [`Schedule::stall`].
    pub(super) fn stall(&self, keys: Vec<u64>) {
        self.pool.shared.lock().schedule.stall(self.thread, keys);
        self.wake_another();
    }

    /// See [`Schedule::end_round`].
    pub(super) fn end_round(&self, retries: Retries<Job>) {
        let now = self.now();
        self.pool.shared.lock().schedule.end_round(self.thread, retries, now);
    }

    /// The time, as the executor's core takes it.
    pub(super) fn now(&self) -> stdx::Instant {
        stdx::Instant::EPOCH.after(self.pool.epoch.elapsed())
    }

    /// A round takes its ticket before it commits, and so before any round that sees its writes.
    pub(super) fn ticket(&self) -> Ticket {
        let mut tickets = self.pool.tickets.lock();
        let number = tickets.last().map_or(0, |last| last + 1);
        tickets.insert(number);
        Ticket(Arc::clone(&self.pool), number)
    }

    fn wake_another(&self) {
        let thread = self.pool.shared.lock().schedule.wake_from(0);
        if let Some(thread) = thread {
            self.pool.wake(thread);
        }
    }
}

impl Drop for Wake<'_> {
    fn drop(&mut self) {
        self.0.wake(self.1);
    }
}

impl Ticket {
    /// Waits until all earlier tickets are dropped.
    pub(super) fn wait(&self) {
        let mut tickets = self.0.tickets.lock();
        self.0.ticket_dropped.wait_while(&mut tickets, |it| it.first() != Some(&self.1));
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.tickets.lock().remove(&self.1);
        self.0.ticket_dropped.notify_all();
    }
}
