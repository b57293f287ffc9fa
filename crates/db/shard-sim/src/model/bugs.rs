//! Planted bugs in the request path. Each is a fault that the database once had.

use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use shard_core::{Coordinator as _, Order, is_moving};

use crate::Lost;
use crate::coordinator::Router;

/// The number of keys that triggers [`RoutingBug::WideReadFails`].
const WIDE: usize = 64;

/// A planted bug that [`run_model`](crate::run_model) must find.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum RoutingBug {
    /// A refused command is retried after the later commands of its pipeline have run.
    RetryOvertaken,
    /// A read of 64 or more keys fails.
    WideReadFails,
    /// A transaction with a keyspace-wide command runs in one group only.
    TransactionSeesOneGroup,
    /// `Clear` empties the groups one by one, and reports "not executed" if one of them fails.
    FlushDeniesItsEffect,
    /// `Clear` ignores its idempotency token.
    FlushIgnoresToken,
    /// A transaction's reply is saved in the slot of its first watched key, where a retry without
    /// the `WATCH` does not find it.
    ReplySavedAtWatchedKey,
    /// Users share their idempotency tokens.
    TokenSharedByUsers,
    /// A listing or count reads each group at a different time, and so misses keys that move.
    ListingScattered,
}

/// [`shard_core::route`], or its faulty variant.
pub(super) async fn route(
    router: &Router,
    batch: &Batch,
    order: Order,
    bug: Option<RoutingBug>,
) -> Result<Vec<Reply>, Lost> {
    let Some(bug) = bug else {
        return shard_core::route(router, batch, order).await;
    };
    let unknown = |_| Reply::Error(ReplyError::Undecided);
    let mut replies = Vec::new();
    for (command, _) in batch.each() {
        let reply = faulty(router, &command, bug).await;
        replies.push(reply.unwrap_or_else(unknown));
    }
    for ((command, _), reply) in batch.each().zip(&mut replies) {
        if bug == RoutingBug::RetryOvertaken && is_moving(reply) {
            *reply = correct(router, &command).await.unwrap_or_else(unknown);
        }
    }
    Ok(replies)
}

async fn faulty(router: &Router, command: &Command<'_>, bug: RoutingBug) -> Result<Reply, Lost> {
    let mut keys = Vec::new();
    command.for_each_key(&mut |key| keys.push(key));
    let is_keyspace_wide = command.is_keyspace_wide();
    match (bug, command) {
        (RoutingBug::RetryOvertaken, _) if keys.len() == 1 && is_plain(command) => {
            in_first_group(router, command).await
        }
        (RoutingBug::WideReadFails, _) if command.is_read_only() && keys.len() >= WIDE => {
            Ok(Reply::Error(ReplyError::AcrossGroups))
        }
        (RoutingBug::TransactionSeesOneGroup, Command::Transaction(_)) if is_keyspace_wide => {
            in_first_group(router, command).await
        }
        (RoutingBug::FlushDeniesItsEffect, Command::Clear) => match router.scatter(command).await {
            // The intended bug is the false promise, not missing the keys of migrating slots.
            Ok(_) => correct(router, command).await,
            Err(Lost) => Ok(Reply::Error(ReplyError::NotReached)),
        },
        (RoutingBug::ListingScattered, Command::List(_) | Command::Count) => {
            router.scatter(command).await
        }
        _ => correct(router, command).await,
    }
}

/// Whether the group of its key can run a command without the others.
fn is_plain(command: &Command<'_>) -> bool {
    !matches!(command, Command::Once(_) | Command::Fenced(_) | Command::Transaction(_))
}

async fn correct(router: &Router, command: &Command<'_>) -> Result<Reply, Lost> {
    let replies = shard_core::route(router, &batch_of(command), Order::PerKey).await;
    replies?.pop().ok_or(Lost)
}

/// One attempt in the group of the command's first key.
async fn in_first_group(router: &Router, command: &Command<'_>) -> Result<Reply, Lost> {
    let group = router.holder(command.first_key().map_or(0, hash_slot), 0);
    router.ask(group, batch_of(command)).await?.pop().ok_or(Lost)
}

fn batch_of(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}
