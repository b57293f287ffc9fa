//! Keeps the states of the upper layers up to date with what the replicas apply.

use core::sync::atomic::AtomicU32;
use core::time::Duration;
use std::sync::Arc;

use kv_core::{Effects, SystemRecords};
use stdx::{GroupId, LogIndex, NodeId};

use crate::accounts::permissions::Permissions;
use crate::api::Handle;
use crate::archive::handle::ArchiveHandle;
use crate::archive::state::ArchiveState;
use crate::diagnosis::executions::Execution;
use crate::diagnosis::state::Recorder;
use crate::ids::HOME_GROUP;
use crate::push::handle::Bus;
use crate::push::hub::Hub;
use crate::replica::handle::ReplicaHandle;
use crate::replica::observer::Observer;
use crate::replica::state::Replica;
use crate::shards::handle::NodeHandle;
use crate::shards::state::Shards;

/// The states that exist before the replicas do. None of them refers to a replica.
pub(super) struct States {
    shards: Arc<Shards>,
    permissions: Arc<Permissions>,
    pub(super) hub: Arc<Hub>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) archive: Arc<ArchiveState>,
}

impl States {
    /// `records` are the home group's, as recovered.
    pub(super) fn new(node: NodeId, records: &SystemRecords) -> Self {
        Self {
            shards: Arc::default(),
            permissions: Arc::new(Permissions::new(kv_commands::catalogue(), records)),
            hub: Hub::new(node),
            recorder: Arc::default(),
            archive: Arc::default(),
        }
    }

    /// Builds the handles of all layers on the home group's replica.
    pub(super) fn handle(&self, home: ReplicaHandle) -> Handle {
        let node = NodeHandle::new(home, Arc::clone(&self.shards), Arc::clone(&self.permissions));
        let archive = ArchiveHandle { state: Arc::clone(&self.archive), node: node.clone() };
        Handle::new(Bus { hub: Arc::clone(&self.hub), node }, archive, Arc::clone(&self.recorder))
    }
}

impl Observer for States {
    fn effects_applied(&self, effects: &Effects) {
        self.hub.applied(effects);
    }

    fn system_applied(&self, replica: &Replica) {
        let records = replica.system_records();
        if replica.group == HOME_GROUP {
            self.permissions.applied(&records);
            self.hub.settings_applied(&records);
            self.shards.home_applied(&replica.data.blocking_view());
            return;
        }
        if let Some(known) = self.shards.controller_applied(&records) {
            // The time of the entry, because a restart applies old ones again.
            let time = replica.data.blocking_view().time();
            let slots = known.configuration.held_by_each();
            self.recorder.note_slots(time.date_of(time.now_ms()), slots);
        }
        if let Some(copy) = self.shards.metadata.applied(&records) {
            self.permissions.applied(&copy);
        }
    }

    fn long_entry(&self, replica: &Replica, index: LogIndex, payload: &[u8], took: Duration) {
        // The time of the entry, because a restart applies old ones again.
        let (entry, time) = ((replica.group, index), replica.time.published());
        let at_ms = time.date_of(time.now_ms());
        self.recorder.add_execution(Execution::new(entry, payload, took, at_ms));
    }

    fn event_bits(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.hub.event_bits)
    }

    fn is_sharded(&self) -> bool {
        self.shards.is_sharded()
    }

    fn log_retained_after(
        &self,
        group: GroupId,
        applied_bytes: u64,
        spare_bytes: u64,
    ) -> Option<LogIndex> {
        self.archive.retained_after(group, applied_bytes, spare_bytes)
    }
}
