//! One transaction for the cross-shard `MultiPut`s of several clients.
//!
//! Requests that are pending at the same time may take effect in any order, so running them in one
//! transaction is linearizable. It must not make one of them fail, though. So each runs by itself
//! if a key stays locked or reserved, or if a group that not all of them need cannot prepare.

use kv_core::{Batch, Command, Reply, hash_slot};
use stdx::GroupId;

use super::plan::multi_put_bytes;
use super::{NOT_RUN, Router};
use crate::configuration::Configuration;
use crate::cross_shard::{is_moving, run_shared};

/// The groups of a batch's keys, in order, if it may share a transaction with others.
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

/// Runs batches that have [`shareable_groups`] in one transaction. Returns the replies of each,
/// or `None` if nothing ran and each must be [routed](super::route) by itself.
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
    let outcome = run_shared(router, writes).await;
    let is_unreached = match &outcome {
        Ok(reply) => *reply == NOT_RUN,
        Err(error) => *error != R::UNKNOWN,
    };
    if is_unreached && !need_the_same_groups(router, batches) {
        return Ok(None);
    }
    let mut replies = match outcome? {
        refusal if is_moving(&refusal) => return Ok(None),
        Reply::Transaction(done) => done.replies,
        failure => vec![failure; batches.iter().map(Batch::len).sum()],
    }
    .into_iter();
    let replies = batches.iter().map(|it| replies.by_ref().take(it.len()).collect());
    Ok(Some(replies.collect()))
}

fn need_the_same_groups<R: Router>(router: &R, batches: &[Batch]) -> bool {
    let known = router.known();
    let groups = |batch| shareable_groups(batch, &known.as_ref()?.configuration);
    batches.windows(2).all(|pair| groups(&pair[0]) == groups(&pair[1]))
}
