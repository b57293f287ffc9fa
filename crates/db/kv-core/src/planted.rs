//! Planted bugs, which show that tests and simulations would detect real ones.
//!
//! They are compiled only with the feature `planted`. Each is one condition beside the correct
//! code. Without the feature, [`planted!`] is the constant `false` and is compiled out.

/// The planted bug: always none without the feature.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Planted {
    /// The bug, if any.
    #[cfg(feature = "planted")]
    pub bug: Option<PlantedBug>,
}

/// A bug that a real database had, or plausibly could have.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlantedBug {
    /// The fencing check is reversed: a token passes if it is not above the lock's.
    OldTokensPass,
    /// A waiter gets the lock although its wait has timed out.
    LateWaiters,
    /// A waiter that leaves the queue still counts against the limit on locks.
    WaitersStayCharged,
    /// A snapshot omits the saved replies of idempotent requests.
    SessionsNotInSnapshots,
    /// All sessions share one saved reply.
    AnswerOfAnother,
    /// A transaction stops at its first refused command, and keeps its earlier writes.
    HalfTransaction,
    /// A watch silently skips changes that are no longer retained.
    WatchSkipsCompacted,
}

/// Whether a bug is planted; the constant `false` without the feature.
macro_rules! planted {
    ($planted:expr, $bug:ident) => {{
        let planted: $crate::planted::Planted = $planted;
        #[cfg(feature = "planted")]
        let shown = planted.bug == Some($crate::planted::PlantedBug::$bug);
        #[cfg(not(feature = "planted"))]
        let shown = planted != $crate::planted::Planted::default();
        shown
    }};
}
pub(crate) use planted;
