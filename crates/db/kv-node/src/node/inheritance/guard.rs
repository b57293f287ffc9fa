//! The read guard of a new leader that has no lease yet.

use std::sync::Arc;

use engine::{EngineError, ReadView};

use crate::node::inheritance::{Inheritance, Scope};
use crate::node::replica::Replica;

/// Permission to read what is settled, as long as it can be confirmed: what a new leader has until
/// it has a lease.
///
/// Take a view, ask [`Self::settles`], read, ask [`Self::confirm`], and only then answer.
#[derive(Debug)]
pub struct InheritedGuard<'a> {
    pub(crate) replica: &'a Replica,
    pub(crate) inheritance: Arc<Inheritance>,
    pub(crate) next_deadline: Option<u64>,
}

impl InheritedGuard<'_> {
    /// The applied state. Holding the view blocks apply, so drop it soon.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        self.replica.engine.view()
    }

    /// Whether a read needs not wait for what the old leader may have committed.
    ///
    /// # Errors
    ///
    /// When the storage can't be read.
    pub fn settles(&self, scope: Scope<'_>, view: &ReadView<'_>) -> Result<bool, EngineError> {
        self.inheritance.settles(scope, view, self.next_deadline)
    }

    /// Whether what was read is linearizable.
    #[must_use]
    pub fn confirm(&self) -> bool {
        self.replica.published.confirm_inherited(&self.inheritance)
    }
}
