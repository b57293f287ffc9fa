//! The groups that have no leader, so that the executor's only thread does not wait for them.
//!
//! After one failed read, a job that needs such a group is handed back to its connection, which
//! waits for the group and then submits the job again.

use std::collections::BTreeSet;

use kv_core::overlay::Overlay;
use kv_core::{Command, Reply};
use kv_node::api::Database;
use parking_lot::Mutex;
use stdx::GroupId;

use crate::error::CommandError;
use crate::query::read;

/// The groups whose last read has failed. `None` stands for the unknown one that failed a listing.
#[derive(Default)]
pub(super) struct Outages(Mutex<BTreeSet<Option<GroupId>>>);

impl Outages {
    /// Whether the group of a key is among them.
    pub(super) fn covers(&self, database: &Database, key: &[u8]) -> bool {
        let groups = self.0.lock();
        !groups.is_empty()
            && database
                .group_of(key)
                .is_some_and(|it| groups.contains(&Some(it)))
    }

    /// Whether a listing, which reads all groups, would wait.
    pub(super) fn covers_any(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Records that a read of a key, or else a listing, has failed with this error.
    pub(super) fn add(&self, database: &Database, key: Option<&[u8]>, error: &CommandError) {
        if *error == CommandError::NO_LEADER {
            (self.0.lock()).insert(key.and_then(|key| database.group_of(key)));
        }
    }

    /// Waits for the group of a key, or else for all groups, as long as any other request does.
    pub(super) async fn wait(
        &self,
        database: &Database,
        key: Option<&[u8]>,
    ) -> Result<(), CommandError> {
        let Some(key) = key else {
            if let Reply::Error(error) = read(database, &Command::Count, None).await? {
                return Err(CommandError::of_reply(error, "eval"));
            }
            self.0.lock().clear();
            return Ok(());
        };
        read(database, &Overlay::fetch(key), None).await?;
        let group = database.group_of(key);
        self.0.lock().retain(|it| *it != group);
        Ok(())
    }
}
