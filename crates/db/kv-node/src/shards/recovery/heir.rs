//! A survivor's part in a recovery: drives [`shard_core::succeed`].
//!
//! Each step leaves its trace in the configuration or on disk, so a restarted node continues.

use core::time::Duration;
use std::sync::Arc;
use std::{fs, io};

use engine::{Engine as _, FjallEngine};
use kv_core::{Batch, Reply, StateMachine};
use shard_core::{Configuration, Heir, succeed};
use stdx::{GroupId, NodeId};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use wal::LogReader;

use crate::config::Config;
use crate::disk::group_dir;
use crate::error::{ExecuteError, describe};
use crate::replica::inbox::{Control, Step};
use crate::replica::left::{self, Memory};
use crate::replica::{lost, stopped};
use crate::shards::ShardError;
use crate::shards::controller::Controller;
use crate::survivor::online::{end_of, open_copy, open_stopped};
use crate::survivor::{SurvivorError, run_batch};

/// The pause while other nodes take their steps, and after a failure.
const PAUSE: Duration = Duration::from_millis(200);

/// Why a step of a recovery has failed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Shards(#[from] ShardError),
    #[error(transparent)]
    Execute(#[from] ExecuteError),
    #[error(transparent)]
    Survivor(#[from] SurvivorError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the node is shutting down")]
    Ending,
}

impl Controller {
    /// Whether this node has stopped its replica of a group, and still has its files.
    pub(crate) fn has_stopped(&self, group: GroupId) -> bool {
        stopped::is_stopped(&group_dir(&self.node().config().data_dir, group))
    }

    /// Takes part in the recovery of an abandoned group until it is complete.
    pub(crate) async fn survive(self, group: GroupId) {
        let mut logged = None;
        loop {
            match self.survive_once(group).await {
                Ok(true) | Err(StepError::Ending) => return,
                Ok(false) => {}
                Err(error) => {
                    let text = describe(&error);
                    if logged.as_ref() != Some(&text) {
                        tracing::warn!("the recovery of {group} waits: {text}");
                    }
                    logged = Some(text);
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns true once nothing is left of the group on this node.
    async fn survive_once(&self, group: GroupId) -> Result<bool, StepError> {
        self.stop_replica(group).await?;
        let (own, known) = (self.node().id(), self.certain_shards().await?);
        let recovery = &known.configuration.recoveries[&group];
        let successor = recovery.successor;
        if recovery.is_done {
            return self.release(group).await.map(|()| true);
        }
        if recovery.survivors.get(&own) == Some(&None) {
            let read = move |config: &Config, log: &dyn LogReader| {
                end_of(&*open_stopped(config, group)?, log, group)
            };
            let end = self.on_disk(read).await?;
            self.configure(|it| it.stopped(group, own, end)).await?;
            tracing::info!("{own} has stopped its replica of {group} at entry {}", end.index.get());
        } else if recovery.heir().is_some_and(|(heir, _)| heir == own) {
            let open = move |config: &Config, log: &dyn LogReader| {
                open_copy(config, log, (group, successor))
            };
            let heir = HeirNode { controller: self, copy: self.on_disk(open).await? };
            let outcome = succeed(&heir, group).await;
            let copy = heir.copy;
            // Closing an engine is slow, and must be over before the successor opens it.
            blocking(move || drop(copy)).await?;
            if outcome? {
                tracing::warn!("{successor} has the slots of {group}, from the replica on {own}");
            }
        }
        Ok(false)
    }

    /// Stops this node's replica for good, and keeps its files and its log.
    async fn stop_replica(&self, group: GroupId) -> Result<(), StepError> {
        let dir = group_dir(&self.node().config().data_dir, group);
        if !self.has_stopped(group) {
            blocking(move || stopped::mark(&dir)).await??;
        }
        if self.node().shared().replicas.retire(group, true) {
            self.suspend(group).await.ok_or(StepError::Ending)?;
            self.close(group, Step::Keep).await.ok_or(StepError::Ending)?;
        }
        Ok(())
    }

    /// Deletes the stopped replica. Its mark goes last, so that a restart repeats this.
    async fn release(&self, group: GroupId) -> Result<(), StepError> {
        let dir = group_dir(&self.node().config().data_dir, group);
        let given_up = dir.clone();
        blocking(move || left::give_up(&given_up, Memory::default())).await??;
        let (answer, is_forgotten) = oneshot::channel();
        self.node().shared().inbox.control(Control::Leaving(group, Step::Forget(answer)));
        is_forgotten.await.map_err(|_| StepError::Ending)?;
        let clean_up = move || {
            left::clean_up(&dir)?;
            if lost::is_lost(&dir) {
                fs::remove_file(dir.join(lost::FILE))?;
            }
            fs::remove_file(dir.join(stopped::FILE))
        };
        Ok(blocking(clean_up).await??)
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Config, &dyn LogReader) -> Result<T, SurvivorError> + Send + 'static,
    ) -> Result<T, StepError> {
        let shared = Arc::clone(&self.node().home.replica.node);
        let log = shared.log().ok_or(StepError::Ending)?;
        Ok(blocking(move || work(&shared.config, &*log)).await??)
    }

    /// Applies a change to the latest configuration. Returns false if `change` returns `None`.
    async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration>,
    ) -> Result<bool, StepError> {
        loop {
            let known = self.certain_shards().await?;
            let Some(next) = change(&known.configuration) else { return Ok(false) };
            if self.write_shards(&known, &next, None).await? {
                return Ok(true);
            }
        }
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, StepError> {
    spawn_blocking(work).await.map_err(|error| match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        Err(_) => StepError::Ending,
    })
}

/// This node, with its copy of the abandoned group.
struct HeirNode<'c> {
    controller: &'c Controller,
    copy: Arc<FjallEngine>,
}

impl Heir for HeirNode<'_> {
    type Error = StepError;

    fn node(&self) -> NodeId {
        self.controller.node().id()
    }

    #[expect(clippy::disallowed_methods, reason = "only this task applies entries to the copy")]
    fn machine(&self) -> StateMachine {
        self.copy.view().machine().clone()
    }

    async fn apply(&self, commands: Batch) -> Result<Vec<Reply>, StepError> {
        let copy = Arc::clone(&self.copy);
        Ok(blocking(move || run_batch(&copy, 0, &commands)).await??)
    }

    async fn persist(&self) -> Result<(), StepError> {
        let copy = Arc::clone(&self.copy);
        blocking(move || copy.persist()).await?.map_err(io::Error::other)?;
        Ok(())
    }

    async fn run(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, StepError> {
        Ok(self.controller.groups.ask_with_retries(group, || commands.clone()).await?)
    }

    async fn latest(&self) -> Result<Configuration, StepError> {
        Ok(self.controller.certain_shards().await?.configuration.clone())
    }

    async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, StepError> {
        self.controller.configure(change).await
    }
}
