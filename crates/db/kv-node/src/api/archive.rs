//! The archiver's access to the cluster, and its metric.

use std::sync::Arc;

use exposition::Exposition;
use stdx::ByteSize;

use crate::api::admin::Admin;
use crate::api::monitor::Monitor;
use crate::archive::ArchiveSource;
use crate::archive::client::Client;
use crate::archive::request::{ArchiveError, ArchivedBackup};

impl Admin {
    /// Makes this node retain up to `backlog_max` of log that is not archived yet.
    #[must_use]
    pub fn archive_source(&self, backlog_max: ByteSize) -> ArchiveSource {
        ArchiveSource::new(self.archive.clone(), Arc::clone(&self.recorder), backlog_max)
    }

    /// Has the archiver take a full backup now, and waits until it can be restored. It has every
    /// write that was acknowledged before.
    ///
    /// # Errors
    ///
    /// When the cluster has no archive, or the backup fails.
    pub async fn backup_to_archive(&self) -> Result<ArchivedBackup, ArchiveError> {
        Client::new(self.archive.clone()).backup().await
    }
}

impl Monitor {
    /// Appends the archive's lag, if this node has an archive.
    pub fn collect_archive(&self, text: &mut Exposition) {
        if let Some(lag) = self.archive.lag() {
            let help = "Age of the latest restore point that this node knows, or else its uptime.";
            text.one("kontiki_archive_lag_seconds", "gauge", help, lag.as_secs_f64());
        }
    }
}
