//! The features that depend on a feature level.

use kv_core::batch::Rules;

/// A log command, peer message or stored format that older releases do not understand.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum Feature {
    /// Idempotency tokens scoped by user, and whole-keyspace commands in cross-shard transactions.
    ScopedRequests,
    /// Shard configurations that record how many replicas a group should get back.
    ReplicaTargets,
    /// Reads such as `STRLEN` that run where the value is, and return only their result.
    ComputedReads,
    /// Collections and their commands, scripts, blocking commands and publishing.
    Collections,
    /// A script's commit names the clock of its deadlines, so they survive a slot migration.
    CommitClocks,
    /// The commands `MSETEX`, `XDELEX` and `XACKDEL`.
    Redis8Commands,
    /// Read leases for followers: the lease policy `everywhere`.
    ReadLeases,
    /// Cross-shard transactions that record their decision in every group, as they commit.
    ParallelCommit,
    /// Entries that remove a bounded number of expired keys, and postponing expiry for a script.
    BoundedExpiry,
    /// Entries that create a bounded amount of data.
    BoundedGrowth,
    /// Entries that bound the background work of collections.
    BoundedCleanup,
    /// Sorted sets whose index may keep the entries of popped members.
    LazyIndex,
    /// Every format of the release after level 10. Internal.
    Level11,
    /// Every format of the release after level 11. Internal.
    Level12,
}

impl Feature {
    /// The level of releases that predate negotiation.
    pub const LEVEL_MIN: u32 = 1;

    /// The newest level that this release supports.
    pub const LEVEL_MAX: u32 = Self::Level12.level();

    /// The feature level that introduces it.
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::ScopedRequests | Self::ReplicaTargets => 2,
            Self::ComputedReads => 3,
            Self::Collections => 4,
            Self::CommitClocks | Self::Redis8Commands | Self::ReadLeases => 5,
            Self::ParallelCommit => 6,
            Self::BoundedExpiry => 7,
            Self::BoundedGrowth => 8,
            Self::BoundedCleanup => 9,
            Self::LazyIndex => 10,
            Self::Level11 => 11,
            Self::Level12 => 12,
        }
    }
}

/// The feature levels of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FeatureLevels {
    /// The level that the cluster uses, as far as this node knows.
    pub enabled: u32,
    /// The newest level that this node supports.
    pub supported: u32,
}

/// The rules of the log entries that are written at a feature level.
pub(crate) fn rules_at(level: u32) -> Rules {
    let newest_first = [
        (Feature::Level12, Rules::Level12),
        (Feature::Level11, Rules::RecentRemovals),
        (Feature::LazyIndex, Rules::LazyIndex),
        (Feature::BoundedCleanup, Rules::BoundedCleanup),
        (Feature::BoundedGrowth, Rules::BoundedGrowth),
        (Feature::BoundedExpiry, Rules::BoundedExpiry),
    ];
    newest_first.into_iter().find(|it| it.0.level() <= level).map_or(Rules::LATEST, |it| it.1)
}
