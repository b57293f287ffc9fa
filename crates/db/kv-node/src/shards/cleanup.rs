//! Deletes the decision records of finished transactions, many in one entry.
//!
//! An entry of its own for each would delay the same client's next transaction by a commit.

use core::time::Duration;
use std::collections::BTreeMap;

use kv_core::Batch;
use shard_core::{Coordinator as _, is_moving};
use stdx::GroupId;
use tokio::time::sleep;

use super::parts::Across;
use crate::node::handle::ReplicaHandle;

/// How long commands accumulate. If the node stops meanwhile, their records stay until they expire.
const DELAY: Duration = Duration::from_millis(20);

/// The most commands that wait. Further ones are sent at once.
const COMMANDS_MAX: usize = 4_096;

/// Sends an idempotent command to the group that serves a slot, soon.
pub(super) fn defer(handle: &ReplicaHandle, slot: u16, command: Batch) {
    let mut waiting = handle.node().shards.queues.cleanup.lock();
    if waiting.len() >= COMMANDS_MAX {
        drop(waiting);
        return Across(handle).tell(slot, command);
    }
    waiting.push((slot, command));
    if waiting.len() == 1 {
        drop(waiting);
        handle.transport.spawn(send_all(handle.clone()));
    }
}

async fn send_all(handle: ReplicaHandle) {
    sleep(DELAY).await;
    let waiting = core::mem::take(&mut *handle.node().shards.queues.cleanup.lock());
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (slot, command) in waiting {
        let group = Across(&handle).holder(slot, 0);
        groups.entry(group).or_default().push((slot, command));
    }
    for (group, commands) in groups {
        handle
            .transport
            .spawn(send(handle.clone(), group, commands));
    }
}

async fn send(handle: ReplicaHandle, group: GroupId, commands: Vec<(u16, Batch)>) {
    let mut batch = Batch::new();
    commands.iter().for_each(|(_, it)| batch.append(it));
    // Without a reply, each command is retried by itself.
    let replies = handle.ask(group, batch).await.unwrap_or_default();
    for (nth, (slot, command)) in commands.into_iter().enumerate() {
        if replies.get(nth).is_none_or(is_moving) {
            Across(&handle).tell(slot, command);
        }
    }
}
