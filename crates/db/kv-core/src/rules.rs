//! Versions of the state machine's semantics. Each log entry names the one that applies to it.
//!
//! Nodes write [`Rules::NEWEST`] once their cluster has the feature level for them. The logs and
//! archives of earlier releases hold entries with earlier rules, and replicas would differ if some
//! of them replayed an entry under other rules than its own.
//!
//! So the number is a stored format. The predicates here are the whole list of what earlier rules
//! do differently, and no other file compares rules.

/// The first byte of an entry: the version of the rules that its commands follow.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Rules {
    /// Written by `fc7205b`.
    First = 1,
    /// Written at feature levels 1 to 6.
    Versions = 2,
    /// Written at feature level 7.
    BoundedExpiry = 3,
    /// Written at feature level 8.
    BoundedGrowth = 4,
    /// Written at feature level 9.
    BoundedCleanup = 5,
    /// Written at feature level 10.
    LazyIndex = 6,
    /// Written at feature level 11.
    RecentRemovals = 7,
    /// Written at feature level 12.
    Level12 = 8,
    /// Written from feature level 13 on.
    Level13 = 9,
}

impl Rules {
    /// The rules of new entries, and of commands that run outside the log.
    pub const NEWEST: Self = Self::Level13;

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
            9 => Some(Self::Level13),
            _ => None,
        }
    }
}

/// Defines predicates, each of which holds from some rules on.
macro_rules! predicates {
    ($($first:ident { $($(#[$doc:meta])* $name:ident,)* })*) => {
        impl Rules {$($(
            $(#[$doc])*
            #[inline]
            pub(crate) const fn $name(self) -> bool {
                self as u8 >= Self::$first as u8
            }
        )*)*}
    };
}

predicates! {
    Versions {
        /// A key that is deleted and created again does not restart at version 1.
        has_unique_versions,
    }
    BoundedExpiry {
        /// An entry removes a bounded number of expired records: see [`crate::machine::Sweep`].
        bounds_expiry,
    }
    BoundedGrowth {
        /// An entry creates at most [`crate::limits::CREATED_BYTES_MAX`] beyond its own size.
        bounds_growth,
        /// The reply of a blocking pop is saved up to [`crate::limits::POP_REPLY_KEPT_BYTES_MAX`].
        saves_long_pops,
    }
    BoundedCleanup {
        /// The background work of collections counts against an entry's limits, and keeps up with
        /// the writes that cause it.
        paces_cleanup,
        /// A difference of sets reads its small inputs once.
        reads_small_inputs_once,
        /// A key does not expire while a cross-shard transaction depends on its comparison.
        keeps_compared_keys,
        /// A collection that a command creates and loses again leaves no pages to free.
        drops_pages_of_lost_collections,
        /// A lone element that is split off the start of a leaf joins the leaf before it.
        joins_lone_elements,
    }
    LazyIndex {
        /// Pops leave stale entries in the index of a sorted set, which later removals sweep.
        pops_lazily,
        /// A key between two leaves joins the earlier one.
        fills_earlier_leaf,
        /// A run of insertions writes directly into the pages.
        inserts_directly,
    }
    RecentRemovals {
        /// A group remembers the keys that it has removed recently, so that `WATCH` sees a missing
        /// key come and go.
        remembers_removals,
        /// Saved replies have no limit of their own, and a coordinator can free those of its parts.
        frees_saved_replies,
        /// A write or a transaction returns up to [`crate::limits::LOGGED_REPLY_BYTES_MAX`].
        has_large_replies,
        /// A string may exceed a record.
        has_large_strings,
        /// A transaction may be staged in several entries.
        has_staging,
        /// `KEYS` runs in a transaction that writes.
        lists_in_transactions,
        /// `XREAD` knows the id `+`.
        knows_last_stream_id,
        /// A large flush or swap of databases moves its records in the background.
        flushes_lazily,
        /// An entry with commands sweeps fewer records than a tick.
        shortens_awaited_sweeps,
        /// An unsharded group drops its shard state when its last transaction ends.
        drops_initial_shard_state,
    }
    Level12 {
        /// A flush keeps the saved replies, and is lazy also beside a slot migration.
        keeps_replies_at_flush,
        /// An entry may name the records that it sweeps, and only ticks work off a flush or a swap.
        has_guided_sweeps,
        /// Commands skip the expired keys that they do not name, instead of freeing them first.
        skips_expired_keys,
        /// A restore takes the backup's settings.
        restores_settings,
        /// An element of a collection may exceed a record.
        has_long_elements,
        /// A large reply is [pinned](crate::pinned).
        pins_replies,
    }
    Level13 {
        /// A large set or sorted set that is computed or restored is built from its leaves up.
        builds_in_bulk,
    }
}
