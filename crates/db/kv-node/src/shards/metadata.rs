//! Reads the users and the code without waiting for the keys of the home group (group 1), and keeps
//! group 0's copy of them up to date. [`shard_core::metadata`] has the protocol.

use core::time::Duration;

use group_core::Freshness;
use kv_core::{ReplyError, SystemRecords};
use listen::Boxed;
use shard_core::CONTROLLER;
use shard_core::metadata::{Header, Update};
use tokio::time::sleep;

use crate::error::{ReadError, describe};
use crate::node::handle::ReplicaHandle;
use crate::node::inbox::ReadScope;
use crate::shards::ShardError;
use crate::shards::backoff::{Backoff, PERIOD};
use crate::shards::controller::{Controller, INITIAL_VOTERS};

impl ReplicaHandle {
    /// The users and the code, as far as this node knows. The handle is the home group's.
    pub(crate) fn metadata(&self) -> SystemRecords {
        self.node().metadata.or(|| self.replica.system_records())
    }

    /// Whether [`Self::metadata`] and the permissions are at most this old, without asking a peer.
    pub(crate) fn is_metadata_within(&self, age: Duration) -> bool {
        let (copy, freshness) = (&self.node().metadata, Freshness::Within(age));
        match copy.is_complete().then(|| self.node().replicas.get(CONTROLLER)).flatten() {
            // The proof may be newer than the copy's withdrawal.
            Some(controller) => {
                controller.basis(freshness).is_some_and(|it| it.covers_everything())
                    && copy.is_complete()
            }
            None => self.replica.basis(freshness).is_some_and(|it| it.covers_everything()),
        }
    }

    /// Waits until [`Self::metadata`] and the permissions have every acknowledged change. `scope` is
    /// that of the home group's barrier, which is needed only without a complete copy.
    pub(crate) async fn confirm_metadata(&self, scope: ReadScope) -> Result<(), ReadError> {
        let node = self.node();
        // After a restart, the copy may be in the part of group 0's log that is not applied yet.
        let mut controller = self.of_group(CONTROLLER);
        if controller.is_none() {
            self.barrier_of(scope).await?;
            // A new node is about to replay group 0's log, and with it the old copies.
            if self.replica.system_records().get(INITIAL_VOTERS).is_some() {
                controller = Some(Box::pin(Controller::new(self).wait_for_controller()).await?);
            }
        }
        if let Some(controller) = controller {
            controller.read_barrier().await?;
            if let Some(copy) = node.metadata.applied(&controller.replica.system_records()) {
                node.permissions.applied(&copy);
                return Ok(());
            }
            self.barrier_of(scope).await?;
        }
        // The thread that applies does this too, but perhaps a moment later.
        node.permissions.applied(&self.replica.system_records());
        Ok(())
    }

    /// Waits until every node will find the changes that the home group has committed to the users
    /// and the code. A change is acknowledged only after this.
    pub(crate) fn publish_metadata(&self) -> Boxed<'_, Result<(), ShardError>> {
        Box::pin(async move {
            self.read_barrier().await?;
            let records = self.replica.system_records();
            self.node().permissions.applied(&records);
            match records.get(INITIAL_VOTERS) {
                Some(_) => update_copy(&Controller::new(self), records.revision()).await,
                None => Ok(()),
            }
        })
    }
}

/// Brings the copy to at least this revision of the home group.
async fn update_copy(controller: &Controller, revision: u64) -> Result<(), ShardError> {
    let (node, home) = (controller.node(), controller.groups.home()?);
    let mut backoff = Backoff::new(node.config.execute_timeout);
    loop {
        let copied = controller.certain_records().await?;
        node.metadata.applied(&copied);
        match Header::of(&copied) {
            Some(header) if header.revision >= revision => return Ok(()),
            _ => home.barrier_of(ReadScope::SystemRecords).await?,
        }
        let records = home.replica.system_records();
        let Some(update) = Update::next(&copied, &records) else { return Ok(()) };
        let write =
            async |it: Update| controller.groups.change_records(CONTROLLER, it.change()).await;
        let written = match write(update).await {
            Err(ShardError::Refused(ReplyError::TooLarge)) => {
                write(Update::withdrawal(&copied, &records)).await
            }
            written => written,
        };
        if !matches!(written, Ok(true)) && !backoff.wait().await {
            return written.and(Err(ShardError::Contended));
        }
    }
}

/// Creates the copy, and adds the changes whose writers have failed, whenever this node leads
/// group 0.
pub(super) async fn keep_copy(handle: &ReplicaHandle) {
    let (controller, mut leadership) =
        (Controller::new(handle), handle.replica.published.watch_leadership());
    // The handle owns the sender.
    while leadership.wait_for(|it| it.serves).await.is_ok() {
        let Ok(home) = controller.groups.home() else { return };
        let revision = home.replica.system_records().revision();
        let copied = Header::of(&handle.replica.system_records());
        let is_due = copied.is_none_or(|header| header.revision < revision);
        if is_due && let Err(error) = update_copy(&controller, revision).await {
            tracing::debug!("cannot copy the users and the code: {}", describe(&error));
        }
        sleep(PERIOD).await;
    }
}
