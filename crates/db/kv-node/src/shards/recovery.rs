//! Online recovery of the groups that have lost their majority: see `shard_core::recovery`.
//!
//! Any node [begins](Controller::recover) it with one change of the configuration. The survivors
//! then [do the rest](heir) by themselves.

mod heir;
pub(crate) mod survey;

use std::collections::BTreeSet;

use kv_core::SlotSet;
use shard_core::{Configuration, Loss};
use stdx::NodeId;

use crate::levels::Feature;
use crate::shards::ShardError;
use crate::shards::controller::Controller;

/// How far a request for a recovery may go.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RecoveryMode {
    /// Nothing is changed.
    DryRun,
    /// The recovery is refused if the survivors lack some slots entirely.
    Complete,
    /// Such slots are opened without keys.
    Forced,
}

impl Controller {
    /// Abandons the groups that have no majority without the `lost` nodes, and returns them with
    /// those whose recovery is in progress.
    pub(crate) async fn recover(
        &self,
        lost: &BTreeSet<NodeId>,
        mode: RecoveryMode,
    ) -> Result<Vec<Loss>, ShardError> {
        let (node, present) = (self.node(), self.shards(None).await?);
        if let Some(live) = node.transport().live_nodes().intersection(lost).next() {
            return Err(ShardError::NotLost(*live));
        }
        // The leader's lease outlasts its majority for a moment.
        let membership = node.home.replica.published.snapshot().membership;
        if membership.voters.difference(lost).count() <= membership.voters.len() / 2 {
            return Err(ShardError::NoMajority);
        }
        if !node.shared().features.supports(Feature::Level13) {
            return Err(ShardError::LevelTooLow);
        }
        let reports = survey::ask_all(node, present.peers_of(lost)).await;
        let losses = present.losses(lost, &reports)?;
        if losses.is_empty() || mode == RecoveryMode::DryRun {
            return Ok(losses);
        }
        let mut missing = SlotSet::default();
        losses.iter().for_each(|it| missing.add(&it.missing));
        if !missing.is_empty() && mode != RecoveryMode::Forced {
            return Err(ShardError::Missing(Box::new(missing)));
        }
        // A node that has never connected has no directory that could return.
        let directory = |id: &NodeId| Some((*id, node.transport().directory_of(*id)?));
        let directories = lost.iter().filter_map(directory).collect();
        let groups = Vec::from_iter(losses.iter().map(|it| it.group));
        let abandon = |it: &Configuration| it.abandon(&groups, lost, &directories, node.id());
        self.change_shards(abandon).await?;
        groups
            .iter()
            .for_each(|group| tracing::warn!("{group} is abandoned, and will be recovered"));
        Ok(losses)
    }
}
