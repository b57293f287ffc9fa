//! The guard for reads that are safe for some keys only: at a new leader that has no lease yet, and
//! at a follower that holds a read lease.

use std::sync::Arc;

use engine::{EngineError, ReadView};

use crate::node::inheritance::{Inheritance, Scope};
use crate::node::read_lease::ReadLeaseGuard;
use crate::node::replica::Replica;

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
    basis: Basis<'a>,
}

#[derive(Debug)]
enum Basis<'a> {
    Inheritance { inheritance: Arc<Inheritance>, next_deadline: Option<u64> },
    ReadLease(ReadLeaseGuard<'a>),
}

impl<'a> InheritedGuard<'a> {
    pub(crate) fn begin(replica: &'a Replica) -> Option<Self> {
        let basis = match replica.published.read_lease.begin_read() {
            Some(guard) => Basis::ReadLease(guard),
            None => Basis::Inheritance {
                inheritance: replica.published.begin_inherited()?,
                // Read before a view is opened, because both take the same lock.
                next_deadline: replica.engine.next_deadline(),
            },
        };
        Some(Self { replica, basis })
    }

    /// The applied state. Holding the view blocks apply, so drop it soon.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.replica.engine.view()
    }

    /// Whether a read has the same result whether or not the undecided entries are committed.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    pub fn settles(&self, scope: Scope<'_>, view: &ReadView<'_>) -> Result<bool, EngineError> {
        match &self.basis {
            Basis::Inheritance { inheritance, next_deadline } => {
                inheritance.settles(scope, view, *next_deadline)
            }
            Basis::ReadLease(guard) => guard.settles(scope, view),
        }
    }

    /// Whether nothing is undecided, so that [`Self::settles`] need not be asked.
    #[must_use]
    pub const fn settles_everything(&self) -> bool {
        matches!(&self.basis, Basis::ReadLease(guard) if guard.is_clear)
    }

    /// Whether what was read is linearizable.
    #[must_use]
    pub fn confirm(&self) -> bool {
        match &self.basis {
            Basis::Inheritance { inheritance, .. } => {
                self.replica.published.confirm_inherited(inheritance)
            }
            Basis::ReadLease(_) => true,
        }
    }
}
