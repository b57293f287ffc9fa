//! The recovery of groups that have lost their majority, while the others serve.

use std::collections::BTreeSet;

use shard_core::Loss;
use stdx::{LogIndex, NodeId};

use crate::api::admin::Admin;
use crate::shards::ShardError;
use crate::shards::controller::Controller;
use crate::shards::recovery::RecoveryMode;

/// A group that needs a recovery.
#[derive(Clone, Debug)]
pub struct LostGroup {
    /// What its survivors hold.
    pub loss: Loss,
    /// Its last entry in the archive, if there is one.
    pub archived: Option<LogIndex>,
}

impl Admin {
    /// Begins the recovery of the groups that have no majority without the `lost` nodes. Returns
    /// them, with those whose recovery is in progress. The configuration shows the progress.
    ///
    /// # Errors
    ///
    /// When a lost node is running, a survivor is not, or groups 0 and 1 have no leader.
    pub async fn recover(
        &self,
        lost: &BTreeSet<NodeId>,
        mode: RecoveryMode,
    ) -> Result<Vec<LostGroup>, ShardError> {
        let losses = Controller::new(&self.node).recover(lost, mode).await?.into_iter();
        let archived = |loss: &Loss| self.archive.state.archived(loss.group);
        Ok(losses.map(|loss| LostGroup { archived: archived(&loss), loss }).collect())
    }
}
