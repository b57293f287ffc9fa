//! The features that depend on a feature level.

pub(crate) mod negotiation;

/// Log commands, peer messages and stored formats that the previous release does not understand.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Feature {
    /// Every format that is new in this release.
    Level13,
}

impl Feature {
    /// The lowest level at which a node runs: the newest of the previous release. A data directory
    /// that is below it is raised to it when it is opened.
    pub const LEVEL_MIN: u32 = 12;

    /// The newest level that this release supports.
    pub const LEVEL_MAX: u32 = Self::Level13.level();

    /// The feature level that introduces it.
    #[must_use]
    pub const fn level(self) -> u32 {
        match self {
            Self::Level13 => 13,
        }
    }
}

/// How a cluster below [`Feature::LEVEL_MIN`] is upgraded.
pub(crate) const FULL_STOP: &str = "take a backup, stop all nodes, replace the binary on each, \
                                    remove `max-feature-level`, and start them all";

/// The feature levels of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FeatureLevels {
    /// The level that the cluster uses, as far as this node knows.
    pub enabled: u32,
    /// The newest level that this node supports.
    pub supported: u32,
}
