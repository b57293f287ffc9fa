//! The groups that have no leader, and the keys that stay locked by a cross-shard write, so that
//! the executor's threads do not wait for them.
//!
//! After one failed read, a job that needs such a group or key is handed back to its connection,
//! which waits for it and then submits the job again.

use std::collections::BTreeSet;

use kv_core::overlay::Overlay;
use kv_core::{Command, Reply, ReplyError};
use kv_node::api::{Database, Staging};
use parking_lot::Mutex;
use stdx::GroupId;

use crate::error::CommandError;
use crate::query::read;

/// The most locked keys that are remembered.
const KEYS_MAX: usize = 256;

/// The groups and keys whose last read has failed.
#[derive(Default)]
pub(super) struct Outages(Mutex<Failed>);

#[derive(Default)]
struct Failed {
    /// `None` stands for the unknown group that failed a listing.
    groups: BTreeSet<Option<GroupId>>,
    keys: BTreeSet<Vec<u8>>,
}

impl Outages {
    /// Whether a key or its group is among them.
    pub(super) fn covers(&self, database: &Database, key: &[u8]) -> bool {
        let Failed { groups, keys } = &*self.0.lock();
        keys.contains(key)
            || !groups.is_empty()
                && database.group_of(key).is_some_and(|it| groups.contains(&Some(it)))
    }

    /// Whether a listing, which reads all groups, would wait.
    pub(super) fn covers_any(&self) -> bool {
        !self.0.lock().groups.is_empty()
    }

    /// Records that a read of a key, or else a listing, has failed with this error.
    pub(super) fn add(&self, database: &Database, key: Option<&[u8]>, error: &CommandError) {
        if *error == CommandError::NO_LEADER {
            self.0.lock().groups.insert(key.and_then(|key| database.group_of(key)));
        } else if let Some(key) = key
            && *error == CommandError::of_reply(ReplyError::Held, "eval")
        {
            let keys = &mut self.0.lock().keys;
            if keys.len() == KEYS_MAX {
                keys.pop_first();
            }
            keys.insert(key.to_vec());
        }
    }

    /// Waits for a key and its group, or else for all groups, as long as any other request does.
    pub(super) async fn wait(
        &self,
        database: &Database,
        key: Option<&[u8]>,
    ) -> Result<(), CommandError> {
        let Some(key) = key else {
            if let Reply::Error(error) = read(database, &Command::Count).await? {
                return Err(CommandError::of_reply(error, "eval"));
            }
            self.0.lock().groups.clear();
            return Ok(());
        };
        let reply = read(database, &Overlay::fetch(key)).await?;
        let (group, mut failed) = (database.group_of(key), self.0.lock());
        failed.groups.retain(|it| *it != group);
        if reply == Reply::Error(ReplyError::Held) {
            return Err(CommandError::of_reply(ReplyError::Held, "eval"));
        }
        failed.keys.remove(key);
        Ok(())
    }
}

/// Whether a request may have failed on a lock of a staged transaction.
pub(super) fn is_staged_key(database: &Database, error: &CommandError) -> bool {
    let refusals = [ReplyError::Held, ReplyError::Elsewhere];
    refusals.into_iter().any(|it| *error == CommandError::of_reply(it, "eval"))
        && Staging(database).is_active()
}
