//! Starts a replica of a group that the configuration has placed on this node.

use std::sync::Arc;

use stdx::{GroupId, NodeId};
use tokio::task::spawn_blocking;

use crate::disk::group_dir;
use crate::error::StartError;
use crate::replica::hosting::{begin, inherit, is_inherited};
use crate::replica::inbox::Control;
use crate::shards::controller::Controller;

impl Controller {
    /// Creates a replica of a group, unless one exists. `voters` are the initial members of a new
    /// group, each of which must do the same; empty when joining an existing group.
    pub(crate) async fn host(&self, group: GroupId, voters: Vec<NodeId>) -> Result<(), StartError> {
        if self.node().shared().replicas.retire(group, false) {
            return Ok(());
        }
        let shared = Arc::clone(&self.node().home.replica.node);
        let begun = spawn_blocking(move || {
            match is_inherited(&group_dir(&shared.config.data_dir, group)) {
                true => inherit(&shared, group),
                false => begin(&shared, group, &voters),
            }
        });
        let begun = begun.await.unwrap_or_else(|error| match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => unreachable!("the task is never aborted"),
        })?;
        tracing::info!("{} hosts a replica of {group}", self.node().id());
        let replica = Arc::clone(&begun.host.replica);
        let announce = || self.node().shared().inbox.control(Control::Host(Box::new(begun)));
        self.node().shared().replicas.add_announced(replica, announce);
        Ok(())
    }
}
