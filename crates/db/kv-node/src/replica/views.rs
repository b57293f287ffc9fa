//! The ways to read a replica's data.
//!
//! A long command holds its engine's lock, and most threads also serve other groups. So clippy
//! refuses [`engine::Engine::view`] in this crate, and a reader chooses how it avoids the wait.
//! Metadata needs no view: see [`super::summary`].

use core::sync::atomic::{AtomicBool, Ordering};
use core::time::Duration;
use std::sync::Arc;

use engine::{Engine, EngineError, ReadView};
use kv_core::database::Counts;
use parking_lot::Mutex;
use stdx::Instant;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// The interval at which a waiting reader checks whether a long command has begun.
const CHECK_PERIOD: Duration = Duration::from_millis(1);

/// Counting the keys of several databases visits every slot, so it is not repeated sooner.
const COUNT_PERIOD: Duration = Duration::from_millis(20);

/// Access to one engine's data.
pub(crate) struct Views {
    engine: Arc<dyn Engine>,
    /// The apply pool has a command that may hold the lock for seconds.
    is_applying_long: AtomicBool,
    /// The sizes of the databases before that command, and the time at which they were counted.
    earlier_sizes: Mutex<([Counts; 2], Option<Instant>)>,
}

impl Views {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        Self { engine, is_applying_long: AtomicBool::new(false), earlier_sizes: Mutex::default() }
    }

    /// A view, unless the replica is applying a long command.
    #[inline]
    pub(crate) fn try_view(&self) -> Option<ReadView<'_>> {
        while !self.is_applying_long() {
            if let Some(view) = self.engine.view_within(CHECK_PERIOD) {
                return Some(view);
            }
        }
        None
    }

    /// A view for a spawned task of the node. If it must wait, the thread's other tasks move to
    /// another thread first.
    pub(crate) fn view_in_task(&self) -> ReadView<'_> {
        let has_threads = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
        self.try_view().unwrap_or_else(|| match Handle::try_current().is_ok_and(has_threads) {
            true => block_in_place(|| self.blocking_view()),
            false => self.blocking_view(),
        })
    }

    /// A view for the thread that applies, or for one that serves no other client.
    #[inline]
    #[expect(clippy::disallowed_methods, reason = "its name tells the caller")]
    pub(crate) fn blocking_view(&self) -> ReadView<'_> {
        self.engine.view()
    }

    /// See [`ReadView::database_sizes`]. During a long command they are those from before it.
    pub(crate) fn database_sizes(&self) -> Result<[Counts; 2], EngineError> {
        self.try_view().map_or_else(|| Ok(self.earlier_sizes.lock().0), |it| it.database_sizes())
    }

    /// Whether the apply pool has a command that may take seconds.
    #[inline]
    pub(crate) fn is_applying_long(&self) -> bool {
        self.is_applying_long.load(Ordering::Acquire)
    }

    /// Notes that the apply pool gets such a command.
    pub(super) fn begin_long_apply(&self, now: Instant) {
        if let Some(view) = self.try_view() {
            let (sizes, counted_at) = &mut *self.earlier_sizes.lock();
            // In these cases a count may read all keys.
            let is_cheap = !view.is_restoring() && view.machine().remap().is_none();
            let is_due = counted_at.is_none_or(|at| now.since(at) >= COUNT_PERIOD);
            if is_cheap
                && is_due
                && let Ok(counted) = view.database_sizes()
            {
                (*sizes, *counted_at) = (counted, Some(now));
            }
        }
        self.is_applying_long.store(true, Ordering::Release);
    }

    pub(super) fn end_long_apply(&self) {
        self.is_applying_long.store(false, Ordering::Release);
    }
}
