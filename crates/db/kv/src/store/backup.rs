//! Snapshots and restores of an embedded store. A cluster has the `Admin` service for both.

use std::io::Read;

use kv_core::{Batch, Command, Reply, Restore, RestoreStep};
use tokio::task::spawn_blocking;

use crate::store::{Backend, Store, StoreError};
use kv_node::node::Handle;

impl Store {
    /// Opens a snapshot stream of an embedded store, with every write that was acknowledged before.
    /// Writes continue meanwhile. Reading the stream blocks.
    ///
    /// # Errors
    ///
    /// When the store is a cluster, or cannot write a checkpoint.
    pub async fn snapshot(&self) -> Result<Box<dyn Read + Send>, StoreError> {
        let handle = self.node()?;
        handle.database().backup_barrier().await.map_err(unavailable)?;
        let source = handle.admin().backup().await.map_err(unavailable)?;
        let snapshot = spawn_blocking(move || source.snapshot()).await;
        Ok(snapshot.map_err(unavailable)?.map_err(unavailable)?)
    }

    /// Runs one step of the restore `id` in an embedded store. [`RestoreStep`] lists the replies.
    ///
    /// # Errors
    ///
    /// When the store is a cluster, or cannot be written.
    pub async fn restore(&self, id: u64, step: RestoreStep<'_>) -> Result<Reply, StoreError> {
        let mut batch = Batch::new();
        batch.push(&Command::Restore(Restore { id, step }));
        // The log must not get an entry that cannot be applied.
        if let Err(error) = Command::decode(&mut batch.bytes()) {
            let what = format!("this release cannot restore the backup: {error}").into();
            return Err(StoreError::Invalid { what });
        }
        let replies = self.node()?.database().execute(batch).await;
        Ok(replies.map_err(unavailable)?.pop().unwrap_or(Reply::Nil))
    }

    fn node(&self) -> Result<Handle, StoreError> {
        match &self.backend {
            Backend::Embedded(store) => store.handle(),
            Backend::Remote(_) => Err(StoreError::Invalid {
                what: "the store is a cluster: use its own backup and restore".into(),
            }),
        }
    }
}

fn unavailable(error: impl core::fmt::Display) -> StoreError {
    let what = error.to_string().into();
    StoreError::Unavailable { what }
}
