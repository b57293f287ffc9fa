//! The groups that have no leader, so that the executor's only thread does not wait for them.
//!
//! After one failed read, a job that needs such a group is handed back to its connection, which
//! waits for the group and then submits the job again.

use std::collections::BTreeSet;

use kv_core::overlay::Overlay;
use kv_node::api::Database;
use parking_lot::Mutex;
use stdx::GroupId;

use crate::error::CommandError;
use crate::query::read;

/// The groups whose last read has failed.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeSet<GroupId>>);

impl Outages {
    /// Whether the group of a key is among them.
    pub(super) fn covers(&self, database: &Database, key: &[u8]) -> bool {
        let groups = self.0.lock();
        !groups.is_empty()
            && database
                .group_of(key)
                .is_some_and(|it| groups.contains(&it))
    }

    pub(super) fn add(&self, database: &Database, key: &[u8]) {
        self.0.lock().extend(database.group_of(key));
    }

    /// Waits for the group of a key, as long as any other request does.
    pub(super) async fn wait(&self, database: &Database, key: &[u8]) -> Result<(), CommandError> {
        read(database, &Overlay::fetch(key), None).await?;
        let group = database.group_of(key);
        self.0.lock().retain(|it| Some(*it) != group);
        Ok(())
    }
}
