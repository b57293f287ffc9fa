//! Planted bugs, which show that tests and simulations would detect real ones.
//!
//! They are compiled only with the feature `planted`. Each is one condition beside the correct
//! code. Without the feature, [`planted!`] is the constant `false` and is compiled out.

/// Which bug is planted: never one without the feature.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Planted {
    /// The bug, if any.
    #[cfg(feature = "planted")]
    pub bug: Option<PlantedBug>,
}

/// A bug that a database had, or might well have.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlantedBug {
    /// A fence holds if its token is not above the lock's: the wrong way round.
    OldTokensPass,
    /// A waiter gets the lock although its wait has timed out.
    LateWaiters,
    /// A snapshot omits the saved replies of idempotent requests.
    SessionsNotInSnapshots,
    /// All sessions share one saved reply.
    AnswerOfAnother,
    /// A transaction ends at its first command that is refused, and what it did before stays.
    HalfTransaction,
    /// A watch silently skips changes that are no longer retained.
    WatchSkipsCompacted,
}

/// Whether a bug is to be shown; the constant `false` without the feature.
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
