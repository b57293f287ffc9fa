//! Reserves keys for an optimistic transaction: see [`group_core::Reservations`].

use core::time::Duration;
use std::collections::BTreeMap;

use kv_core::overlay::OptimisticCommand;
use kv_core::{Batch, Command, hash_slot};

use super::Database;
use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;

impl Database {
    /// Makes the leaders of some keys delay other writes to them, until a batch releases them or
    /// for `duration`. Returns once all earlier writes to them are committed.
    ///
    /// # Errors
    ///
    /// When a group does not answer. Reservations that were made then expire.
    pub async fn reserve(&self, keys: &[&[u8]], duration: Duration) -> Result<(), ExecuteError> {
        let known = self.home.node().shards.known();
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for &key in keys {
            let holder = known.as_ref().map(|it| it.at(0).holder(hash_slot(key)));
            let group = groups.entry(holder.unwrap_or(HOME_GROUP));
            group.or_default().push(key);
        }
        let for_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        // In the order of the groups, as two-phase commit locks them, which rules out deadlock.
        for (group, keys) in groups {
            let mut batch = Batch::new();
            let reserve = OptimisticCommand::Reserve { keys, for_ms };
            batch.push(&Command::Optimistic(reserve));
            self.ask(group, batch).await?;
        }
        Ok(())
    }
}
