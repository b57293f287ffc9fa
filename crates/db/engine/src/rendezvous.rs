//! A rendezvous at a write barrier: one thread waits for the state at that log position, and the
//! applying thread supplies it.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// The interval at which the waiter checks whether to keep waiting.
const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// The progress of a snapshot that waits for a write barrier.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Waiting {
    /// The engine is ready: the barrier may be proposed.
    Ready,
    /// The barrier has not been applied yet.
    Still,
}

/// Has at most one waiter.
pub(crate) struct Rendezvous<T> {
    is_open: AtomicBool,
    state: Mutex<Option<State<T>>>,
    arrived: Condvar,
}

struct State<T> {
    name: Box<[u8]>,
    delivered: Option<T>,
}

impl<T> Rendezvous<T> {
    /// Whether a thread is waiting.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Waits for the named barrier while `wait` returns true. No other thread may be waiting.
    pub(crate) fn wait_for(&self, name: &[u8], wait: &mut dyn FnMut(Waiting) -> bool) -> Option<T> {
        *self.state.lock() = Some(State { name: name.into(), delivered: None });
        self.is_open.store(true, Ordering::Release);
        let mut goes_on = wait(Waiting::Ready);
        let mut state = self.state.lock();
        while goes_on && state.as_ref().is_some_and(|it| it.delivered.is_none()) {
            if self.arrived.wait_for(&mut state, CHECK_PERIOD).timed_out() {
                goes_on = wait(Waiting::Still);
            }
        }
        self.is_open.store(false, Ordering::Release);
        state.take()?.delivered
    }

    /// Supplies the value if a thread is waiting for this barrier.
    pub(crate) fn arrive(&self, name: &[u8], bring: impl FnOnce() -> T) {
        let mut state = self.state.lock();
        if let Some(state) = &mut *state
            && *state.name == *name
            && state.delivered.is_none()
        {
            state.delivered = Some(bring());
            self.arrived.notify_one();
        }
    }
}

impl<T> Default for Rendezvous<T> {
    fn default() -> Self {
        Self { is_open: AtomicBool::new(false), state: Mutex::new(None), arrived: Condvar::new() }
    }
}

impl<T> fmt::Debug for Rendezvous<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rendezvous").field("is_open", &self.is_open).finish_non_exhaustive()
    }
}
