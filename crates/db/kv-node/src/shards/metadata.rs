//! Reads the users and the code without waiting for the keys of the home group (group 1), and keeps
//! group 0's copy of them up to date. [`shard_core::metadata`] has the protocol.

use core::time::Duration;

use group_core::Freshness;
use kv_core::{ReplyError, SystemRecords};
use listen::Boxed;
use shard_core::CONTROLLER;
use shard_core::metadata::{Header, Update};
use tokio::time::{sleep, timeout};

use crate::accounts::permissions::AGE_MAX;
use crate::error::{ReadError, describe};
use crate::replica::handle::ReplicaHandle;
use crate::replica::inbox::ReadScope;
use crate::replica::staleness::PROOF_WAIT;
use crate::shards::ShardError;
use crate::shards::backoff::{Backoff, PERIOD};
use crate::shards::controller::{Controller, INITIAL_VOTERS};
use crate::shards::handle::NodeHandle;

/// The pause between a new node's attempts to reach a leader.
const SETTLE_PAUSE: Duration = Duration::from_millis(100);

impl NodeHandle {
    /// Whether this node's view of the users is at most [`AGE_MAX`] old, without asking a peer.
    pub(crate) fn users_are_fresh_now(&self) -> bool {
        let are_fresh = self.is_metadata_within(AGE_MAX);
        if are_fresh {
            self.permissions.settle();
        }
        are_fresh
    }

    /// As [`Self::users_are_fresh_now`], but asks the leader if necessary.
    pub(crate) async fn users_are_fresh(&self) -> bool {
        if !self.permissions.are_in_use() || self.users_are_fresh_now() {
            return true;
        }
        let confirmed = Box::pin(self.confirm_metadata(ReadScope::Everything));
        let is_proven = matches!(timeout(PROOF_WAIT, confirmed).await, Ok(Ok(())));
        if is_proven {
            self.permissions.settle();
        }
        is_proven
    }

    /// The users and the code, as far as this node knows.
    pub(crate) fn metadata(&self) -> SystemRecords {
        self.shards.metadata.or(|| self.home.replica.system_records())
    }

    /// Whether [`Self::metadata`] and the permissions are at most this old, without asking a peer.
    pub(crate) fn is_metadata_within(&self, age: Duration) -> bool {
        let (copy, freshness) = (&self.shards.metadata, Freshness::Within(age));
        match copy.is_complete().then(|| self.shared().replicas.get(CONTROLLER)).flatten() {
            // The proof may be newer than the copy's withdrawal.
            Some(controller) => {
                controller.basis(freshness).is_some_and(|it| it.covers_everything())
                    && copy.is_complete()
            }
            None => self.home.replica.basis(freshness).is_some_and(|it| it.covers_everything()),
        }
    }

    /// Waits until [`Self::metadata`] and the permissions have every acknowledged change. `scope` is
    /// that of the home group's barrier, which is needed only without a complete copy.
    pub(crate) async fn confirm_metadata(&self, scope: ReadScope) -> Result<(), ReadError> {
        // After a restart, the copy may be in the part of group 0's log that is not applied yet.
        let mut controller = self.of_group(CONTROLLER);
        if controller.is_none() {
            self.home.barrier_of(scope).await?;
            // A new node is about to replay group 0's log, and with it the old copies.
            if self.home.replica.system_records().get(INITIAL_VOTERS).is_some() {
                controller = Some(Box::pin(Controller::new(self).wait_for_controller()).await?);
            }
        }
        if let Some(controller) = controller {
            controller.read_barrier().await?;
            if let Some(copy) = self.shards.metadata.applied(&controller.replica.system_records()) {
                self.permissions.applied(&copy);
                return Ok(());
            }
            self.home.barrier_of(scope).await?;
        }
        // The thread that applies does this too, but perhaps a moment later.
        self.permissions.applied(&self.home.replica.system_records());
        Ok(())
    }

    /// Waits until every node will find the changes that the home group has committed to the users
    /// and the code. A change is acknowledged only after this.
    pub(crate) fn publish_metadata(&self) -> Boxed<'_, Result<(), ShardError>> {
        Box::pin(async move {
            self.home.read_barrier().await?;
            let records = self.home.replica.system_records();
            self.permissions.applied(&records);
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
    let mut backoff = Backoff::new(node.config().execute_timeout);
    loop {
        node.shards.metadata.applied(&controller.certain_records().await?);
        let copied = node.shards.metadata.latest();
        match copied.header() {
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
pub(super) async fn keep_copy(node: &NodeHandle, handle: &ReplicaHandle) {
    let (controller, mut leadership) =
        (Controller::new(node), handle.replica.published.watch_leadership());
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

/// Confirms the users as soon as there is a leader, so that the first clients need not wait.
pub(crate) async fn settle_users(node: NodeHandle) {
    while !node.users_are_fresh().await {
        sleep(SETTLE_PAUSE).await;
    }
}
