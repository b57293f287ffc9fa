//! Where two threads meet at a moment that the log names: one waits for the state as it is then, the other one applies
//! the log.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// How often who waits looks whether that still makes sense.
const LOOK_PERIOD: Duration = Duration::from_millis(50);

/// How it stands with a halt that a snapshot is to be taken of.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Waiting {
    /// It may come now.
    Ready,
    /// It didn't come yet.
    Still,
}

/// A place for one who waits.
pub(crate) struct Appointment<T> {
    is_open: AtomicBool,
    meeting: Mutex<Option<Meeting<T>>>,
    bell: Condvar,
}

struct Meeting<T> {
    name: Box<[u8]>,
    brought: Option<T>,
}

impl<T> Appointment<T> {
    /// Whether somebody waits.
    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire)
    }

    /// Waits for the moment with this name, as long as `wait` says so. Nobody else may wait meanwhile.
    pub(crate) fn keep(&self, name: &[u8], wait: &mut dyn FnMut(Waiting) -> bool) -> Option<T> {
        *self.meeting.lock() = Some(Meeting {
            name: name.into(),
            brought: None,
        });
        self.is_open.store(true, Ordering::Release);
        let mut goes_on = wait(Waiting::Ready);
        let mut meeting = self.meeting.lock();
        while goes_on && meeting.as_ref().is_some_and(|it| it.brought.is_none()) {
            if self.bell.wait_for(&mut meeting, LOOK_PERIOD).timed_out() {
                goes_on = wait(Waiting::Still);
            }
        }
        self.is_open.store(false, Ordering::Release);
        meeting.take()?.brought
    }

    /// Brings what is wanted of this moment, if somebody waits for it.
    pub(crate) fn come(&self, name: &[u8], bring: impl FnOnce() -> T) {
        let mut meeting = self.meeting.lock();
        if let Some(meeting) = &mut *meeting
            && *meeting.name == *name
            && meeting.brought.is_none()
        {
            meeting.brought = Some(bring());
            self.bell.notify_one();
        }
    }
}

impl<T> Default for Appointment<T> {
    fn default() -> Self {
        Self {
            is_open: AtomicBool::new(false),
            meeting: Mutex::new(None),
            bell: Condvar::new(),
        }
    }
}

impl<T> fmt::Debug for Appointment<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Appointment")
            .field("is_open", &self.is_open)
            .finish_non_exhaustive()
    }
}
