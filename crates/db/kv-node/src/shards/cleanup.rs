//! Deletes the decision records of finished transactions, many in one entry.
//!
//! An entry of its own for each would delay the same client's next transaction by a commit.

use core::time::Duration;
use std::collections::BTreeMap;

use kv_core::Batch;
use shard_core::{Coordinator as _, is_moving};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::shards::router::Router;

/// How long commands accumulate. If the node crashes meanwhile, their records stay until they
/// expire.
const DELAY: Duration = Duration::from_millis(100);

/// The most commands that wait. Further ones are sent at once.
const COMMANDS_MAX: usize = 4_096;

/// The longest time by which each wait delays a shutdown: the other nodes may be stopping too.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// Sends an idempotent command to the group that serves a slot, soon.
pub(super) fn defer(router: &Router, slot: u16, command: Batch) {
    let mut waiting = router.node().shards.queues.cleanup.lock();
    if waiting.len() >= COMMANDS_MAX {
        drop(waiting);
        return router.tell(slot, command);
    }
    waiting.push((slot, command));
    if waiting.len() == 1 {
        drop(waiting);
        let sender = router.clone();
        router.groups().node.transport().spawn(async move {
            sleep(DELAY).await;
            send_all(&sender).await;
        });
    }
}

/// Sends the waiting commands now, and waits for those in flight. Called when the node shuts down.
pub(crate) async fn flush(router: &Router) {
    // The peers' writes finish first, since they add deletions. The guard refuses further ones.
    let forwarded = router.node().shards.queues.forwarded_in_flight.write();
    let _guard_or_timed_out = timeout(FLUSH_TIMEOUT, forwarded).await;
    let flushed = async {
        send_all(router).await;
        drop(router.node().shards.queues.cleanup_in_flight.write().await);
    };
    if timeout(FLUSH_TIMEOUT, flushed).await.is_err() {
        tracing::info!("some decision records were not deleted, and stay until they expire");
    }
}

async fn send_all(router: &Router) {
    let queues = &router.node().shards.queues;
    let _in_flight = queues.cleanup_in_flight.read().await;
    let waiting = core::mem::take(&mut *queues.cleanup.lock());
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (slot, command) in waiting {
        let group = router.holder(slot, 0);
        groups.entry(group).or_default().push((slot, command));
    }
    let groups = groups.into_iter();
    let sent = groups.map(|(group, commands)| send(router.clone(), group, commands));
    sent.collect::<JoinSet<()>>().join_all().await;
}

async fn send(router: Router, group: GroupId, commands: Vec<(u16, Batch)>) {
    let mut batch = Batch::new();
    commands.iter().for_each(|(_, it)| batch.append(it));
    // Without a reply, each command is retried by itself.
    let replies = router.groups().ask(group, batch).await.unwrap_or_default();
    for (nth, (slot, command)) in commands.into_iter().enumerate() {
        if replies.get(nth).is_none_or(is_moving) {
            router.tell(slot, command);
        }
    }
}
