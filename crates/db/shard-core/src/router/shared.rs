//! One transaction for the cross-shard `MultiPut`s of several clients.
//!
//! Requests that are pending at the same time may take effect in any order, so running them in one
//! transaction is linearizable. It must not make one of them fail, though. So they need the same
//! groups, and each runs by itself if a key stays locked or reserved.

use kv_core::{Batch, Command, Reply, hash_slot};
use stdx::GroupId;

use super::Router;
use super::plan::multi_put_bytes;
use crate::across::{is_moving, run_shared};
use crate::configuration::Configuration;

/// The groups of a batch's keys, in order, if it may share a transaction with others that have the
/// same groups.
#[must_use]
pub fn shareable_groups(batch: &Batch, configuration: &Configuration) -> Option<Vec<GroupId>> {
    let mut groups = Vec::new();
    for (command, _) in batch.each() {
        multi_put_bytes(&command)?;
        let first = groups.len();
        command.for_each_key(&mut |key| groups.push(configuration.holder(hash_slot(key))));
        // Without a two-phase commit, there is nothing to save.
        if groups[first..].windows(2).all(|pair| pair[0] == pair[1]) {
            return None;
        }
    }
    groups.sort_unstable();
    groups.dedup();
    (!groups.is_empty()).then_some(groups)
}

/// Runs batches that have the same [`shareable_groups`] in one transaction. Returns the replies of
/// each, or `None` if nothing ran and each must be [routed](super::route) by itself.
///
/// # Errors
///
/// As [`super::route`], for all of them.
pub async fn route_shared<R: Router>(
    router: &R,
    batches: &[Batch],
) -> Result<Option<Vec<Vec<Reply>>>, R::Error> {
    let commands = batches.iter().flat_map(Batch::each);
    let writes: Vec<Command<'_>> = commands.map(|(command, _)| command).collect();
    writes.iter().for_each(|write| router.observe(write));
    let mut replies = match run_shared(router, writes).await? {
        refusal if is_moving(&refusal) => return Ok(None),
        Reply::Transaction(done) => done.replies,
        failure => vec![failure; batches.iter().map(Batch::len).sum()],
    }
    .into_iter();
    let replies = batches
        .iter()
        .map(|it| replies.by_ref().take(it.len()).collect());
    Ok(Some(replies.collect()))
}
