//! Resyncs a group whose log this node can no longer read.
//!
//! The node's votes and acknowledgements in that group are lost, so it must not keep its
//! membership. It has the group remove it, and rejoins with no state. `repair.rs` does the same for
//! the home group (group 1) and group 0, on which this depends.

use core::time::Duration;
use std::path::Path;
use std::{fs, io};

use shard_core::{Configuration, Group};
use stdx::GroupId;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::disk::group_dir;
use crate::error::describe;
use crate::replica::hosting;
use crate::replica::inbox::{Control, Step};
use crate::replica::left::{self, Memory};
use crate::replica::lost::{self, RETURNS, is_lost};
use crate::shards::ShardError;
use crate::shards::controller::Controller;

/// The interval between checks whether the group has removed this node.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits until every group has replaced its lost replica. One that cannot may have its latest
/// entries only in the damaged log.
pub(crate) async fn all_renewed(data_dir: &Path) {
    let is_renewed = |(group, _): &(GroupId, _)| !is_lost(&group_dir(data_dir, *group));
    while !hosting::on_disk(data_dir).is_ok_and(|groups| groups.iter().all(is_renewed)) {
        sleep(POLL_INTERVAL).await;
    }
}

/// The steps that this process has taken for a lost group.
#[derive(Debug, Default)]
struct Progress {
    has_warned: bool,
    has_withdrawn: bool,
}

/// Why a group is not resynced yet.
#[derive(Debug, thiserror::Error)]
enum RenewError {
    #[error(transparent)]
    Shards(#[from] ShardError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("waiting for the other nodes to remove this replica")]
    Waiting,
    #[error("the node is shutting down")]
    Ending,
    #[error("the group is abandoned")]
    Abandoned,
}

impl Controller {
    /// Whether this node's data of a group is unreadable.
    pub(crate) fn has_lost(&self, group: GroupId) -> bool {
        is_lost(&group_dir(&self.node().config().data_dir, group))
    }

    /// Resyncs a lost group, retrying indefinitely.
    pub(crate) async fn renew(self, group: GroupId) {
        let own = self.node().id();
        tracing::warn!(
            "{own} can't read its replica of {group}, and will resync it from its peers"
        );
        let mut progress = Progress::default();
        loop {
            match self.renew_once(group, &mut progress).await {
                Ok(()) => return tracing::info!("{own} resyncs {group} from its peers"),
                Err(RenewError::Ending | RenewError::Abandoned) => return,
                Err(error) => tracing::debug!("{group}: {}", describe(&error)),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn renew_once(&self, group: GroupId, progress: &mut Progress) -> Result<(), RenewError> {
        let own = self.node().id();
        let dir = group_dir(&self.node().config().data_dir, group);
        let file = dir.join(lost::FILE);
        let returns = fs::read_to_string(&file)? == RETURNS;
        let configuration = self.shards(None).await?;
        if configuration.recoveries.get(&group).is_some_and(|it| it.awaits(own)) {
            return Err(RenewError::Abandoned);
        }
        let known = configuration.groups.get(&group);
        // The controller may place the group here again before this node has seen its removal.
        let is_removed = |it: &Group| {
            let is_arriving = !it.before.is_empty() && !it.before.contains(&own);
            it.hosts().all(|node| node != own) || progress.has_withdrawn && is_arriving
        };
        if let Some(known) = known.filter(|it| !is_removed(it)) {
            let others: Vec<_> = known.hosts().filter(|node| *node != own).collect();
            if others.len() <= known.hosts().count() / 2 && !progress.has_warned {
                progress.has_warned = true;
                tracing::error!(
                    "{group} has no quorum without the lost replica on {own}: see `kontiki recover \
                     --help`"
                );
            }
            if known.nodes.contains(&own) {
                files::replace(&file, RETURNS.as_bytes())?;
                self.change_shards(|it| it.withdraw(group, own)).await?;
                progress.has_withdrawn = true;
            }
            return Err(RenewError::Waiting);
        }
        // From here on, treat it as a group that this node has left.
        let (answer, is_forgotten) = oneshot::channel();
        let step = Step::Forget(answer);
        self.node().shared().inbox.control(Control::Leaving(group, step));
        is_forgotten.await.map_err(|_| RenewError::Ending)?;
        let place = dir.clone();
        let given_up = spawn_blocking(move || {
            // Keep any state remembered from an earlier membership.
            let memory = Memory::read(&place).unwrap_or_default();
            left::give_up(&place, memory)
        });
        given_up.await.map_err(|_| RenewError::Ending)??;
        // The controller restores the group's replica count, on this node or another.
        if returns && !configuration.newcomers.contains(&own) {
            // Its replicas may have gone to other nodes, so it gets its share again.
            let refill = |it: &Configuration| match it.drained.contains(&own) {
                true => Ok(it.clone()),
                false => it.refill(own),
            };
            self.change_shards(refill).await?;
        }
        fs::remove_file(&file)?;
        Ok(files::sync_names_around(&file)?)
    }
}
