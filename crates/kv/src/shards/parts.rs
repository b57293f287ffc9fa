//! What [`shard_core::run_across`] needs of a node.

use kv_core::{Batch, Reply};
use shard_core::{Coordinator, ask_slot};
use stdx::GroupId;

use super::router::Patience;
use crate::node::{ExecuteError, HOME_GROUP, Handle, random};

/// A node that runs a command in several groups.
pub(super) struct Across<'h>(pub(super) &'h Handle);

impl Coordinator for Across<'_> {
    type Error = ExecuteError;
    type Patience = Patience;

    const UNKNOWN: ExecuteError = ExecuteError::Unknown;

    fn holder(&self, slot: u16, attempt: usize) -> GroupId {
        let known = self.0.shared.shards.known();
        known.map_or(HOME_GROUP, |known| known.at(attempt).holder(slot))
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, ExecuteError> {
        self.0.ask(group, commands).await
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let handle = self.0.clone();
        self.0.transport.spawn(async move {
            if ask_slot(&Across(&handle), slot, &commands).await.is_none() {
                tracing::debug!("slot {slot} was not told that a command has ended");
            }
        });
    }

    fn patience(&self) -> Patience {
        Patience::new(self.0.shared.config.leader_wait)
    }

    async fn wait(&self, patience: &mut Patience) -> bool {
        patience.wait().await
    }

    fn unique(&self) -> [u8; 16] {
        (u128::from(random()) << 64 | u128::from(random())).to_le_bytes()
    }
}
