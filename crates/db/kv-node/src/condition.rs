//! What a node reports about itself when something is wrong.

/// A problem of one node. Programs decide by its kind, and show its text.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Condition {
    /// What is wrong.
    pub kind: ConditionKind,
    /// The same for an operator, with what to do.
    pub text: Box<str>,
}

/// The kinds of [`Condition`], the most urgent first.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum ConditionKind {
    /// Its disk is full.
    DiskFull,
    /// No majority of a group that it leads has free disk space.
    PeerDisksFull,
    /// A peer knows it by another data directory.
    LostData,
    /// It waits to found or join a cluster, or was removed, or its cluster was founded by mistake.
    OutsideCluster,
    /// A member runs a release that is too old to work with it.
    OutdatedMember,
    /// A group that it leads cannot commit, because too few zones are reachable.
    ZonesMissing,
    /// Another node relays its traffic to a peer.
    LinkDown,
    /// One of its replicas differs from the rest of its group.
    Diverged,
    /// It leads the archiving, which fails.
    ArchiveFailing,
    /// A majority of the voters needs one zone.
    VotersInOneZone,
    /// It has not applied the log of one of its groups since it started, or has fallen behind.
    CatchingUp,
}

impl ConditionKind {
    /// The condition of this kind, if there is a text for it.
    pub(crate) fn with(self, text: Option<impl Into<Box<str>>>) -> Option<Condition> {
        Some(Condition { kind: self, text: text?.into() })
    }
}
