//! Bugs on purpose, to prove that the simulator would find them.
//!
//! Compiled in only with the feature `planted`. Each bug is one condition at the place where the right code
//! stands; without the feature `planted!` is the constant `false`.

/// A mistake that a store of this kind might well have. `geo-sim` finds each.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum PlantedBug {
    /// A write is stamped by the wall's clock alone, whatever its writer has seen.
    WallClockOnly,
    /// Tombstones are collected before every region has them.
    EarlyCollection,
    /// Packets are confirmed before they are on the disk.
    EarlyReceipt,
    /// After a lost packet the sender goes on behind it.
    LostSkipped,
    /// What is old news is taken for new where its key is gone.
    OldNewsTaken,
    /// A region spends all that is on an account, not only its own part.
    ForeignCoins,
    /// Who has the first half of a feed is told that it has all of it.
    HalfIsAll,
}

#[cfg(feature = "planted")]
impl PlantedBug {
    /// Every bug.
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
