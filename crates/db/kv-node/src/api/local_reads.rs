//! A series of reads from this node's replicas, with one read barrier for each group.

use std::collections::btree_map::{BTreeMap, Entry};

use engine::EngineError;
use kv_core::{Batch, Command, Reply, ReplyError};
use shard_core::LockHolder;
use stdx::GroupId;

use crate::api::Database;
use crate::ids::HOME_GROUP;
use crate::replica::cold::{Fetching, is_cold};
use crate::replica::handle::ReplicaHandle;

/// Reads that see at least every write that was acknowledged before the first read of their group.
/// They may miss later writes, so they suit an optimistic transaction, which validates its reads at
/// commit.
#[derive(Clone, Debug, Default)]
pub struct LocalReads {
    /// `None` for a group that has no replica here, or whose barrier has failed.
    replicas: BTreeMap<GroupId, Option<ReplicaHandle>>,
    /// With it, the reads pass their transaction's locks, in any group.
    holder: Option<LockHolder>,
}

impl LocalReads {
    pub(super) fn under(holder: LockHolder) -> Self {
        Self { holder: Some(holder), ..Self::default() }
    }

    /// Whether the reader holds locks.
    #[must_use]
    pub const fn has_locks(&self) -> bool {
        self.holder.is_some()
    }

    /// Whether those cover the whole keyspace.
    #[must_use]
    pub fn has_keyspace_lock(&self) -> bool {
        self.holder.as_ref().is_some_and(LockHolder::has_keyspace)
    }

    /// Answers a count or `KEYS` under that lock. `None` if a group fails, or has lost the lock.
    pub async fn list(&self, database: &Database, read: &Command<'_>) -> Option<Reply> {
        self.holder.as_ref()?.list(&database.router, read).await
    }

    /// Answers a read-only command from the replica of its first key's group. Returns `None` if
    /// there is none here. The reply is an error if that group does not serve all the keys now.
    ///
    /// # Errors
    ///
    /// When the storage cannot be read.
    pub async fn answer(
        &mut self,
        database: &Database,
        command: &Command<'_>,
    ) -> Result<Option<Reply>, EngineError> {
        let group_of = |key| database.group_of(key).unwrap_or(HOME_GROUP);
        let Some(group) = command.first_key().map(group_of) else {
            return Ok(None);
        };
        let replica = match self.replicas.entry(group) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(match database.node.near(group) {
                Some(replica) => replica.read_barrier().await.ok().map(|()| replica),
                None => None,
            }),
        };
        let Some(handle) = replica else {
            let Some(holder) = &self.holder else { return Ok(None) };
            let mut batch = Batch::new();
            batch.push(&holder.request(command));
            // After a failure the caller routes the read, and reports that error.
            let answer = Box::pin(database.ask(group, batch)).await.unwrap_or_default().pop();
            return Ok(answer.and_then(|it| LockHolder::reply(command, it)));
        };
        if is_cold(&handle.replica) {
            let mut batch = Batch::new();
            batch.push(command);
            if let Some(fetching) = Fetching::of_commands(&handle.replica, batch.bytes()) {
                fetching.wait().await;
            }
        }
        answer_from(handle, self.holder.as_ref(), command)
    }

    /// As [`Self::answer`], if that would not wait: entering a runtime costs as much as the read.
    #[must_use]
    pub fn answer_now(
        &self,
        database: &Database,
        command: &Command<'_>,
    ) -> Option<Result<Option<Reply>, EngineError>> {
        let group = database.group_of(command.first_key()?).unwrap_or(HOME_GROUP);
        let handle = self.replicas.get(&group)?.as_ref().filter(|it| !is_cold(&it.replica))?;
        Some(answer_from(handle, self.holder.as_ref(), command))
    }
}

fn answer_from(
    handle: &ReplicaHandle,
    holder: Option<&LockHolder>,
    command: &Command<'_>,
) -> Result<Option<Reply>, EngineError> {
    // The executor has threads of its own.
    let view = handle.replica.data.blocking_view();
    let reply = view.answer(command)?;
    let (Some(holder), Some(Reply::Error(ReplyError::Held))) = (holder, &reply) else {
        return Ok(reply);
    };
    let answer = view.answer(&holder.request(command))?;
    Ok(answer.and_then(|it| LockHolder::reply(command, it)).or(reply))
}
