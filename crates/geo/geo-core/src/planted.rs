//! Planted bugs, which show that the simulator would find them.
//!
//! They are compiled in only with the feature `planted`. Each is one condition beside the correct
//! code; without the feature, `planted!` is the constant `false`.

/// A plausible bug in a store of this kind. `geo-sim` finds each.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum PlantedBug {
    /// Writes are stamped by the wall clock alone, ignoring what their writer has seen.
    WallClockOnly,
    /// Tombstones are collected before every region has them.
    EarlyCollection,
    /// Packets are acknowledged, by number and in the version vector, before they are durable.
    EarlyReceipt,
    /// The sender does not retransmit a lost packet.
    LostSkipped,
    /// An obsolete write is applied if its key's tombstone was collected.
    OldNewsTaken,
    /// A region spends the whole balance, not only its share.
    ForeignCoins,
    /// A peer that has half of the feed is told that it is up to date.
    HalfIsAll,
    /// A write to a key that looks expired erases the key's contents in every region.
    ExpiredKeysErased,
    /// The write clock follows only the monotonic clock, so it misses a suspension.
    SuspensionIgnored,
    /// Keys expire by a time that follows a fast clock, but not its correction.
    TimeNeverGoesBack,
    /// Memory is reclaimed only while every link is healthy or dead.
    StableLinksOnly,
    /// Acknowledgements and heartbeats wait behind the payloads on a slow link.
    OneLane,
}

#[cfg(feature = "planted")]
impl PlantedBug {
    /// The bugs of replication and accounts. The others concern expiry.
    pub const ALL: [Self; 7] = [
        Self::WallClockOnly,
        Self::EarlyCollection,
        Self::EarlyReceipt,
        Self::LostSkipped,
        Self::OldNewsTaken,
        Self::ForeignCoins,
        Self::HalfIsAll,
    ];
}

#[cfg(feature = "planted")]
macro_rules! planted {
    ($owner:expr, $bug:ident) => {
        $owner.planted == Some($crate::planted::PlantedBug::$bug)
    };
}
#[cfg(not(feature = "planted"))]
macro_rules! planted {
    ($owner:expr, $bug:ident) => {{
        let _ = &$owner;
        false
    }};
}
pub(crate) use planted;
