//! A replica's metadata, published after each entry so that no reader needs the engine's lock.

use engine::ReadView;
use kv_core::machine::{has_prepared_matching, staged_bytes};
use kv_core::{SlotSet, SystemChange, SystemRecords};
use stdx::LogIndex;

/// The state of a replica besides its records and locks, as of its last applied entry. After a read
/// barrier it is linearizable.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Summary {
    /// In the home group, these may include the changes of later entries that are committed.
    pub(crate) system: SystemRecords,
    /// The last entry that `system` reflects.
    system_index: LogIndex,
    /// The number of slots that the group serves; `None` if it has always served all.
    pub(crate) slot_count: Option<usize>,
    pub(crate) is_restoring: bool,
    /// The sharded restore that is received in full, while its outcome is undecided.
    pub(crate) sealed_restore: Option<u64>,
    pub(crate) is_staging: bool,
    /// The size of the staged transaction, approximately.
    pub(crate) staged_bytes: u64,
    /// A flush or a swap is still moving or removing records.
    pub(crate) is_remapping: bool,
    /// A prepared transaction has a `KEYS`, so the entry that commits it takes long.
    pub(crate) has_prepared_matching: bool,
}

impl Summary {
    pub(super) fn on_applied(&mut self, view: &ReadView<'_>) {
        let machine = view.machine();
        if view.applied() >= self.system_index {
            self.system.clone_from(view.system());
            self.system_index = view.applied();
        }
        self.slot_count = machine.slots().map(SlotSet::len);
        self.is_restoring = machine.is_restoring();
        self.sealed_restore = view.sealed_restore();
        self.is_staging = machine.is_staging();
        self.staged_bytes = staged_bytes(machine);
        self.is_remapping = machine.remap().is_some();
        self.has_prepared_matching = has_prepared_matching(machine);
    }

    /// See [`group_core::Host::publish_system_changes`]. During a restore it publishes nothing,
    /// because the state machine may refuse the changes.
    pub(super) fn on_committed(&mut self, index: LogIndex, changes: &[SystemChange<'_>]) -> bool {
        if !self.is_restoring && index > self.system_index {
            for change in changes {
                // A change that is refused here is refused at its apply, which tells its writer.
                let _reply = self.system.change(change);
            }
            self.system_index = index;
        }
        !self.is_restoring
    }
}
