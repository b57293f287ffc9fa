//! Runs read-only commands outside the log, with failures as error replies.

use kv_core::{Batch, Command, Reply};
use kv_node::api::{Database, Freshness};

use crate::error::{CommandError, FromNode as _};

/// Runs one linearizable read.
pub(crate) async fn read(
    database: &Database,
    command: &Command<'_>,
) -> Result<Reply, CommandError> {
    let reads = core::slice::from_ref(command);
    read_all(database, reads, Freshness::Linearizable).await?.0.pop().ok_or(CommandError::NO_REPLY)
}

/// Returns the replies, and whether they are from one instant.
pub(crate) async fn read_all(
    database: &Database,
    reads: &[Command<'_>],
    freshness: Freshness,
) -> Result<(Vec<Reply>, bool), CommandError> {
    let mut batch = Batch::new();
    reads.iter().for_each(|read| batch.push(read));
    database.reads(freshness).query(batch).await.map_err(CommandError::of_query)
}
