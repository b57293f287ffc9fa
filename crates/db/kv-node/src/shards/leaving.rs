//! Removes this node's replica of a group that has moved to other nodes.
//!
//! 1. The replica is suspended: it takes part in nothing and gets no requests. Waiting requests are
//!    retried elsewhere.
//! 2. Only then is group 0 asked whether the group is still placed elsewhere. If it had been
//!    reassigned to this node, what the replica acknowledged since would be lost.
//! 3. The state that a future replica of the group must start from is persisted: see `left.rs`.
//! 4. Deleting the `GROUP` file commits the removal. Log, engine and snapshots follow; the next
//!    start removes whatever a crash leaves of them.

use core::time::Duration;

use stdx::GroupId;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::disk::group_dir;
use crate::error::describe;
use crate::replica::inbox::{Control, Step};
use crate::replica::left::{Memory, clean_up, give_up};
use crate::shards::controller::Controller;

/// The pause before retrying a query to group 0 or a write to disk.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Controller {
    /// Leaves a group that, as far as this node knows, is placed elsewhere. The replica resumes if
    /// that turns out to be wrong.
    pub(crate) async fn leave(self, group: GroupId) {
        let own = self.node().id();
        let shared = self.node().shared();
        if !shared.replicas.retire(group, true) {
            return;
        }
        // A node that is stopping detects its removal again after a restart.
        let Some(memory) = self.suspend(group).await else { return };
        let known = loop {
            match self.certain_shards().await {
                Ok(known) => break known,
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        };
        let groups = &known.configuration.groups;
        if groups.get(&group).is_some_and(|it| it.hosts().any(|node| node == own)) {
            shared.inbox.control(Control::Leaving(group, Step::Resume));
            shared.replicas.retire(group, false);
            return;
        }
        let dir = group_dir(&shared.config.data_dir, group);
        loop {
            let place = dir.clone();
            match spawn_blocking(move || give_up(&place, memory)).await {
                Ok(Ok(())) => break,
                Ok(Err(error)) => tracing::warn!("{own} can't leave {group} yet: {error}"),
                // The node is stopping.
                Err(_) => return,
            }
            sleep(RETRY_PAUSE).await;
        }
        if self.close(group, Step::Forget).await.is_none() {
            return;
        }
        match spawn_blocking(move || clean_up(&dir)).await {
            Ok(Ok(())) => tracing::info!("{own} has left {group}"),
            Ok(Err(error)) => {
                tracing::warn!(
                    "{own} has left {group}, whose files stay until the next start: {error}"
                );
            }
            Err(error) => tracing::warn!("{own} has left {group}: {}", describe(&error)),
        }
    }

    /// Suspends a retired replica. `None` if the node is stopping.
    pub(super) async fn suspend(&self, group: GroupId) -> Option<Memory> {
        let (answer, rests) = oneshot::channel();
        self.node().shared().inbox.control(Control::Leaving(group, Step::Rest(answer)));
        rests.await.ok()
    }

    /// Ends a suspended replica with this step, and waits until its engine is closed. `None` if the
    /// node is stopping.
    pub(super) async fn close(
        &self,
        group: GroupId,
        step: fn(oneshot::Sender<()>) -> Step,
    ) -> Option<()> {
        let (shared, (answer, is_done)) = (self.node().shared(), oneshot::channel());
        shared.inbox.control(Control::Leaving(group, step(answer)));
        let replica = shared.replicas.remove(group);
        if let Some(replica) = &replica {
            replica.waiters.close();
        }
        is_done.await.ok()?;
        if let Some(replica) = replica {
            let mut used = replica.used.subscribe();
            // This may close an engine, which is slow.
            drop(spawn_blocking(move || drop(replica)));
            // An error means that the last user has dropped the replica.
            while used.changed().await.is_ok() {}
        }
        Some(())
    }
}
