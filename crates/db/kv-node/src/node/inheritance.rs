//! The guard for reads that are safe for some keys only: at a new leader that has no lease yet, and
//! at a follower that holds a read lease.

use engine::{EngineError, ReadView};
use group_core::{Basis, Freshness, ReadSet};

use crate::node::replica::Replica;

/// The keys that a read covers.
#[derive(Clone, Copy, Debug)]
pub enum Scope<'a> {
    /// These keys.
    Keys(&'a [&'a [u8]]),
    /// Every key with this prefix.
    Prefix(&'a [u8]),
}

impl<'a> From<Scope<'a>> for ReadSet<'a> {
    fn from(scope: Scope<'a>) -> Self {
        match scope {
            Scope::Keys(keys) => keys.iter().copied().collect(),
            Scope::Prefix(prefix) => Self::Prefix(prefix),
        }
    }
}

/// Permission to read the keys that no undecided entry (a log entry whose outcome this node does
/// not know yet) affects.
///
/// A new leader has it until it has a lease, and a follower while it holds a read lease.
///
/// Take a view, read if [`Self::settles`] returns true, and reply only if [`Self::confirm`] then
/// returns true.
#[derive(Debug)]
pub struct InheritedGuard<'a> {
    replica: &'a Replica,
    basis: Basis,
}

impl<'a> InheritedGuard<'a> {
    pub(crate) fn begin(replica: &'a Replica) -> Option<Self> {
        let basis = replica.basis(Freshness::Linearizable)?;
        (!matches!(basis, Basis::LeaderLease(_))).then_some(Self { replica, basis })
    }

    /// The applied state. Holding the view blocks apply, so drop it soon.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.replica.data.blocking_view()
    }

    /// Whether a read has the same result whether or not the undecided entries are committed.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    pub fn settles(&self, scope: Scope<'_>, view: &ReadView<'_>) -> Result<bool, EngineError> {
        self.replica.try_covers(&self.basis, view, &scope.into())
    }

    /// Whether nothing is undecided, so that [`Self::settles`] need not be asked.
    #[must_use]
    pub const fn settles_everything(&self) -> bool {
        self.basis.covers_everything()
    }

    /// Whether what was read is linearizable.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.basis.confirm(self.replica)
    }
}
