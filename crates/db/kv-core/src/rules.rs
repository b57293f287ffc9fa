//! Versions of the state machine's semantics. Each log entry names the one that applies to it.

/// The first byte of an entry: the version of the rules that its commands follow.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Rules {
    /// A key that is deleted and recreated restarts at version 1.
    First = 1,
    /// Versions never repeat, and transactions are supported.
    Versions = 2,
    /// An entry removes a bounded number of expired records: see [`crate::machine::Sweep`].
    BoundedExpiry = 3,
    /// An entry creates at most [`crate::limits::CREATED_BYTES_MAX`] beyond its own size, and the
    /// replies of blocking pops are saved up to [`crate::limits::POP_REPLY_KEPT_BYTES_MAX`].
    BoundedGrowth = 4,
    /// The background work of collections counts against an entry's limits and keeps up with the
    /// writes that cause it. Differences read their small inputs once. A key does not expire
    /// while a cross-shard transaction depends on its comparison.
    BoundedCleanup = 5,
    /// Pops leave stale entries in the index of a sorted set, which later removals sweep. A key
    /// between two leaves joins the earlier one.
    LazyIndex = 6,
    /// A group remembers the keys that it has removed recently, so that `WATCH` sees a missing key
    /// come and go. Saved replies have no limit of their own, and a coordinator can free those of
    /// its parts. A write or transaction returns up to 1 GiB.
    RecentRemovals = 7,
    /// The rules of feature level 12. Flushes keep the saved replies, a flush beside a slot
    /// migration is lazy, and a restore takes the backup's settings. An entry may name the records
    /// that it sweeps, only ticks work off a flush or a swap, and commands skip expired keys.
    Level12 = 8,
}

impl Rules {
    /// The newest rules that need no feature level. Servers normally write [`Self::NEWEST`].
    pub const LATEST: Self = Self::Versions;

    /// The rules of the highest feature level.
    pub const NEWEST: Self = Self::Level12;

    /// The rules of commands that run outside the log, as those of scripts do, below feature level 11.
    /// Their records are replicated, so every release with collections must be able to read them.
    pub(crate) const OUTSIDE_LOG: Self = Self::BoundedCleanup;

    /// The rules with this number.
    #[must_use]
    pub const fn from_u8(number: u8) -> Option<Self> {
        match number {
            1 => Some(Self::First),
            2 => Some(Self::Versions),
            3 => Some(Self::BoundedExpiry),
            4 => Some(Self::BoundedGrowth),
            5 => Some(Self::BoundedCleanup),
            6 => Some(Self::LazyIndex),
            7 => Some(Self::RecentRemovals),
            8 => Some(Self::Level12),
            _ => None,
        }
    }
}
