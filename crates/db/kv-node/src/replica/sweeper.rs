//! Reads the expired and flushed records of a leader ahead of the ticks that remove them.
//!
//! A *round* lists the next keys and fetches their records on the I/O pool. The first tick after it
//! names them, and the tick after that one, which has waited for their removal, starts the next.

use core::sync::atomic::{AtomicUsize, Ordering};
use std::sync::Arc;

use engine::{Engine, Fetch, SweepCursor};
use parking_lot::Mutex;

use crate::replica::pool::Pool;

/// A round ends once its records take this much of the caches, which must keep them for its tick.
const ROUND_BYTES_MAX: usize = 6 << 20;

/// The most bytes of keys in a tick, unless it has only one.
const KEYS_BYTES_MAX: usize = 256 << 10;

/// A job returns to the pool's queue after this many fetches, so that those of clients go between.
const JOB_FETCHES_MAX: usize = 4;

type Keys = Vec<Box<[u8]>>;

/// The rounds of one group.
#[derive(Clone)]
pub(super) struct Sweeper {
    engine: Arc<dyn Engine>,
    pool: Arc<Pool>,
    /// The most threads of the pool that a round uses.
    threads: usize,
    state: Arc<Mutex<State>>,
}

enum State {
    Idle(SweepCursor),
    Running,
    /// See [`SweepCursor::list`].
    Ended(SweepCursor, Option<Keys>),
}

impl Default for State {
    fn default() -> Self {
        Self::Idle(SweepCursor::default())
    }
}

/// It ends when the last of its jobs drops it.
struct Round {
    sweeper: Sweeper,
    cursor: SweepCursor,
    keys: Option<Keys>,
    /// One for each key. Those before `next` have begun.
    fetches: Vec<Fetch>,
    next: AtomicUsize,
    bytes: AtomicUsize,
}

impl Sweeper {
    pub(super) fn new(engine: Arc<dyn Engine>, pool: Arc<Pool>, io_threads: usize) -> Self {
        Self { engine, pool, threads: io_threads.div_ceil(2), state: Arc::default() }
    }

    /// See [`group_core::Host::take_swept_keys`].
    pub(super) fn take_keys(&self, now_ms: u64) -> Option<Keys> {
        let mut state = self.state.lock();
        match core::mem::replace(&mut *state, State::Running) {
            State::Running => {}
            State::Ended(cursor, keys) => {
                *state = State::Idle(cursor);
                return keys;
            }
            State::Idle(cursor) => {
                drop(state);
                let round = Round {
                    sweeper: self.clone(),
                    cursor,
                    keys: Some(Vec::new()),
                    fetches: Vec::new(),
                    next: AtomicUsize::new(0),
                    bytes: AtomicUsize::new(0),
                };
                // A round that is refused ends without keys, and a later tick starts another.
                drop(self.pool.submit(Box::new(move || round.begin(now_ms))));
            }
        }
        Some(Vec::new())
    }
}

impl Round {
    fn begin(mut self, now_ms: u64) {
        let engine = Arc::clone(&self.sweeper.engine);
        let Some(records) = engine.cold_records() else { return };
        self.keys = self.cursor.list(records, now_ms).unwrap_or_else(|error| {
            // An ordinary sweep meets the same error, and reports it.
            tracing::debug!("cannot list the records to sweep: {error}");
            None
        });
        let mut bytes = 0;
        let keys = self.keys.iter().flatten().map(|key| &**key).take_while(|key| {
            let fits = bytes < KEYS_BYTES_MAX;
            bytes += key.len();
            fits
        });
        self.fetches = records.plan_removals(keys);
        let threads = self.fetches.len().min(self.sweeper.threads);
        core::iter::repeat_n(Arc::new(self), threads).for_each(Self::queue);
    }

    fn queue(self: Arc<Self>) {
        let pool = Arc::clone(&self.sweeper.pool);
        // A job that is refused ends the round early.
        drop(pool.submit(Box::new(move || self.run())));
    }

    fn run(self: Arc<Self>) {
        for _ in 0..JOB_FETCHES_MAX {
            let Some(records) = self.sweeper.engine.cold_records() else { return };
            if self.bytes.load(Ordering::Relaxed) >= ROUND_BYTES_MAX {
                return;
            }
            let Some(fetch) = self.fetches.get(self.next.fetch_add(1, Ordering::Relaxed)) else {
                return;
            };
            match records.fetch_and_weigh(fetch) {
                Ok(bytes) => self.bytes.fetch_add(bytes, Ordering::Relaxed),
                // The tick meets the same error, and reports it.
                Err(error) => return tracing::debug!("cannot fetch a record: {error}"),
            };
        }
        self.queue();
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        let count = self.fetches.len().min(*self.next.get_mut());
        self.cursor.advance(count);
        if let Some(keys) = &mut self.keys {
            keys.truncate(count);
        }
        *self.sweeper.state.lock() =
            State::Ended(core::mem::take(&mut self.cursor), self.keys.take());
    }
}
