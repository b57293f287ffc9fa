//! Runs a read-only command outside the log, whether or not the cluster is sharded.

use core::convert::Infallible;
use core::time::Duration;

use kv_core::{Batch, Reply};
use kv_node::api::Database;

use crate::error::{CommandError, FromNode as _};

/// Runs a read-only command outside the log: through the router, or against this node's view.
pub(crate) async fn read(
    database: &Database,
    command: &kv_core::Command<'_>,
    tolerance: Option<Duration>,
) -> Result<Reply, CommandError> {
    while !database.is_sharded() {
        let is_current = |bound| database.read_within(bound, |_| Ok::<_, Infallible>(()));
        let waited = match tolerance {
            Some(bound) if is_current(bound) == Ok(Some(())) => Ok(()),
            Some(bound) => database.wait_for_proof(bound).await,
            None => database.read_barrier().await,
        };
        waited.map_err(CommandError::of_read)?;
        let reply = database.answer_applied(command).await;
        if let Some(reply) = reply.map_err(CommandError::storage)? {
            return Ok(reply);
        }
        // Slots have just left this group, and the node is about to learn of the sharding.
        let sharded = tokio::time::timeout(database.execute_timeout(), database.until_sharded());
        if sharded.await.is_err() || !database.is_sharded() {
            return Err(CommandError::NO_LEADER);
        }
    }
    let mut batch = Batch::new();
    batch.push(command);
    let replies = database.execute(batch).await;
    let reply = replies.map_err(CommandError::of_execute)?.pop();
    reply.ok_or(CommandError::NO_REPLY)
}
