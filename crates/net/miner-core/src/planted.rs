//! Planted bugs, which show that the simulator would find real ones.
//!
//! Compiled in only with the feature `planted`; without it [`planted!`] is the constant
//! `false`.

/// A plausible bug in a miner pool.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PlantedBug {
    /// Off by one: the last nonce of a job is skipped.
    LastNonceSkipped,
    /// A result for a revoked range is credited to the worker's oldest range.
    LateResultCredited,
    /// A worker's claim is accepted without rehashing it.
    NoRehash,
    /// A worker that was caught keeps the credit for what it did before.
    LiarKeepsCredit,
    /// The ranges of a lost worker are not reassigned.
    LostRangesForgotten,
    /// A header is given to a worker that knows messages only.
    HeadersToAll,
    /// The first result for a header is its answer, whether it meets the target or not.
    UnsolvedAnswered,
    /// After a restart, ranges that were in flight count as done.
    OutstandingSavedAsDone,
}

/// Whether a bug is planted; the constant `false` without the feature.
#[cfg(feature = "planted")]
macro_rules! planted {
    ($config:expr, $bug:ident) => {
        $config.planted == Some($crate::planted::PlantedBug::$bug)
    };
}
#[cfg(not(feature = "planted"))]
macro_rules! planted {
    ($config:expr, $bug:ident) => {{
        let _: &$crate::config::Config = &$config;
        false
    }};
}
pub(crate) use planted;
