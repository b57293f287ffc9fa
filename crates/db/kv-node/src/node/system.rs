//! The home group's system records, for readers that must not wait for its engine.

use engine::ReadView;
use kv_core::{SystemChange, SystemRecords};
use stdx::LogIndex;

/// The records as of the last finished apply, or of a later committed entry.
#[derive(Default)]
pub(crate) struct PublishedSystem {
    records: SystemRecords,
    index: LogIndex,
    /// The state machine may refuse changes.
    is_restoring: bool,
}

impl PublishedSystem {
    pub(super) fn on_applied(&mut self, view: &ReadView<'_>) {
        if view.applied() >= self.index {
            self.records.clone_from(view.system());
            (self.index, self.is_restoring) = (view.applied(), view.is_restoring());
        }
    }

    /// See [`group_core::Host::publish_system_changes`].
    pub(super) fn on_committed(&mut self, index: LogIndex, changes: &[SystemChange<'_>]) -> bool {
        if !self.is_restoring && index > self.index {
            for change in changes {
                // A change that is refused here is refused at its apply, which tells its writer.
                let _reply = self.records.change(change);
            }
            self.index = index;
        }
        !self.is_restoring
    }

    /// These records, or those of a view if it is newer.
    pub(super) fn newest(&self, view: Option<&ReadView<'_>>) -> SystemRecords {
        view.filter(|it| it.applied() >= self.index).map_or(&self.records, |it| it.system()).clone()
    }
}
