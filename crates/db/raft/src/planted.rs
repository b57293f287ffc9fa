//! Planted bugs, which show that the simulator would detect real ones.
//!
//! They are compiled only with the feature `planted`. Each is one condition beside the correct
//! code. Without the feature, [`planted!`] is the constant `false` and is compiled out.
//! Only tests enable the feature. `kontiki sim gallery` uses `raft-planted`, a second compilation
//! of these sources.

#[cfg(feature = "planted")]
use stdx::Prng;

/// A bug that a Raft implementation has had, or plausibly could have.
#[cfg(feature = "planted")]
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub enum PlantedBug {
    /// A vote is sent before the disk has it.
    VoteBeforeDurable,
    /// An append is acknowledged before the disk has it.
    AckBeforeDurable,
    /// Replicas of an old term's entry are counted to commit it (figure 8).
    CommitOldTerm,
    /// A completed disk write counts although its entries were truncated since.
    StaleCompletion,
    /// The lease survives the start of a leadership transfer.
    LeaseKeptOnTransfer,
    /// The lease is measured from the arrival of a reply.
    LeaseFromReceipt,
    /// A restarted node votes immediately, ignoring its earlier promises.
    VoteRightAfterRestart,
    /// Reads are answered before the term's first entry is committed.
    ReadBeforeNoop,
    /// A read is answered without asking a quorum.
    ReadWithoutRound,
    /// A restarted node forgets whom it voted for.
    ForgottenVote,
    /// Votes of learners count.
    LearnerCounted,
    /// Entries are appended without the log consistency check.
    NoPrevCheck,
    /// Entries that conflict with the leader's are not truncated.
    ConflictKept,
    /// A heartbeat commits entries that were never matched against the leader's log.
    HeartbeatCommitsUnmatched,
    /// Members may be changed before the leader committed an entry of its term.
    ChangeBeforeOwnTerm,
    /// A second change of members may start while the first isn't committed.
    TwoChangesAtOnce,
    /// A joint configuration decides with its new half only.
    JointNeedsOneSide,
    /// Acknowledgements from a member's earlier membership count.
    StaleSession,
    /// A snapshot replaces newer state.
    SnapshotOverNewer,
    /// Pre-votes elect a leader.
    PreVoteElects,
    /// A vote goes to a candidate whose log is behind.
    VoteForStaleLog,
    /// A node votes for a second candidate in one term.
    SecondVote,
    /// A new leader commits at once, whatever lease an earlier one may have.
    CommitNotDeferred,
    /// A new leader serves inherited reads of keys in limbo, too.
    LimboIgnored,
    /// The period of inherited reads is counted from the end of the election.
    InheritedFromElection,
    /// Only the last leader's lease is remembered, also when it never got one.
    OldLeaseOneDeep,
    /// A node that restarted says that it knows of no old lease.
    OldLeaseForgotten,
    /// Every node has a lease length of its own.
    MixedLeaseLengths,
    /// A successor trusts that a lease was released although the log has grown since.
    VoidLeaseAnywhere,
    /// The core is not told that its clock jumped.
    ClockJumpUnnoticed,
    /// Single-server membership changes as first published: both [`Self::JointNeedsOneSide`] and
    /// [`Self::ChangeBeforeOwnTerm`].
    SingleServerChanges,
    /// A leader commits entries that a holder of a read lease lacks.
    CommitSkipsHolders,
    /// A holder serves keys that its unapplied entries touch.
    InFlightIgnored,
    /// A read lease is measured from the arrival of its grant.
    ReadLeaseFromReceipt,
    /// A follower accepts a read lease although it lacks committed entries.
    ReadLeaseBelowFloor,
    /// A read lease lasts longer than the lease of the leader that grants it.
    ReadLeaseOutlastsLeader,
    /// A leadership transfer does not wait for read leases to be revoked.
    ReadLeaseKeptOnTransfer,
    /// A read lease survives a change of the lease policy.
    ReadLeaseKeptOnChange,
    /// A leader stops waiting for a holder as soon as it is removed from the group.
    RemovedHolderForgotten,
    /// A delayed confirmation of a revocation also ends a later read lease.
    StaleRevocationCounts,
}

#[cfg(feature = "planted")]
impl PlantedBug {
    /// Every single bug that needs no read leases, in the order above.
    pub const ALL: [Self; 30] = [
        Self::VoteBeforeDurable,
        Self::AckBeforeDurable,
        Self::CommitOldTerm,
        Self::StaleCompletion,
        Self::LeaseKeptOnTransfer,
        Self::LeaseFromReceipt,
        Self::VoteRightAfterRestart,
        Self::ReadBeforeNoop,
        Self::ReadWithoutRound,
        Self::ForgottenVote,
        Self::LearnerCounted,
        Self::NoPrevCheck,
        Self::ConflictKept,
        Self::HeartbeatCommitsUnmatched,
        Self::ChangeBeforeOwnTerm,
        Self::TwoChangesAtOnce,
        Self::JointNeedsOneSide,
        Self::StaleSession,
        Self::SnapshotOverNewer,
        Self::PreVoteElects,
        Self::VoteForStaleLog,
        Self::SecondVote,
        Self::CommitNotDeferred,
        Self::LimboIgnored,
        Self::InheritedFromElection,
        Self::OldLeaseOneDeep,
        Self::OldLeaseForgotten,
        Self::MixedLeaseLengths,
        Self::VoidLeaseAnywhere,
        Self::ClockJumpUnnoticed,
    ];

    /// Returns true if this is `bug`, or a combination with it.
    pub(crate) fn includes(self, bug: Self) -> bool {
        self == bug
            || self == Self::SingleServerChanges
                && matches!(bug, Self::JointNeedsOneSide | Self::ChangeBeforeOwnTerm)
    }

    /// A random bug.
    pub fn draw(prng: &mut Prng) -> Self {
        Self::ALL[prng.index(Self::ALL.len())]
    }
}

/// Whether a planted bug is enabled; the constant `false` without the feature.
#[cfg(feature = "planted")]
macro_rules! planted {
    ($config:expr, $bug:ident) => {
        $config.planted.is_some_and(|it| it.includes($crate::planted::PlantedBug::$bug))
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
