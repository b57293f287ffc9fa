//! A group's figures for monitors. A long command locks the engine, and the threads that serve
//! `INFO`, metrics or the topology also serve other groups. So they get the figures from before it.

use core::time::Duration;

use engine::{Engine, EngineStats};
use kv_core::database::Counts;
use stdx::{Instant, LogIndex};

/// Counting the keys of several databases visits every slot, so it is not repeated sooner.
const COUNT_PERIOD: Duration = Duration::from_millis(20);

/// The figures at the start of the last long command.
#[derive(Default)]
pub(crate) struct Figures {
    pub(super) applied: LogIndex,
    pub(super) stats: EngineStats,
    pub(super) is_staging: bool,
    pub(super) database_sizes: [Counts; 2],
    counted_at: Option<Instant>,
}

impl Figures {
    pub(super) fn update(&mut self, engine: &dyn Engine, now: Instant) {
        self.stats = engine.stats();
        let view = engine.view();
        (self.applied, self.is_staging) = (view.applied(), view.machine().is_staging());
        // In these cases a count may read all keys.
        let is_cheap = !view.is_restoring() && view.machine().remap().is_none();
        if is_cheap
            && self.counted_at.is_none_or(|at| now.since(at) >= COUNT_PERIOD)
            && let Ok(sizes) = view.database_sizes()
        {
            (self.database_sizes, self.counted_at) = (sizes, Some(now));
        }
    }
}
