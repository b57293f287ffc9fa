//! Runs an upload that an archiver has asked this node for.
//!
//! The archiver polls for the result, so a node that hangs is noticed at once, however long an
//! upload takes. An upload is abandoned when its session ends.

use core::fmt;
use core::time::Duration;
use std::sync::{Arc, OnceLock, Weak};
use std::thread;

use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use crate::archive::request::{ArchiveError, Upload, Uploaded};

/// The most uploads that a node runs at once: those of a point and of a full backup, and abandoned
/// ones that wait for the store.
const UPLOADS_MAX: usize = 8;

/// How long a request waits for the result.
const POLL_TIME: Duration = Duration::from_millis(500);

/// Writes segments to the archive that this node's operator has configured. Internal.
pub trait Uploader: fmt::Debug + Send + Sync {
    /// Blocks until the segment is durable. It gives up once `is_wanted` returns false.
    ///
    /// # Errors
    ///
    /// The reason, for the archiver's log.
    fn upload(&self, upload: &Upload, is_wanted: &dyn Fn() -> bool) -> Result<Uploaded, String>;
}

#[derive(Debug)]
pub(super) struct Uploads {
    /// Weak, because an uploader refers to the node.
    pub(super) uploader: OnceLock<Weak<dyn Uploader>>,
    permits: Arc<Semaphore>,
}

impl Default for Uploads {
    fn default() -> Self {
        Self { uploader: OnceLock::new(), permits: Arc::new(Semaphore::new(UPLOADS_MAX)) }
    }
}

impl Uploads {
    pub(super) fn start(&self, upload: Upload) -> Result<RunningUpload, ArchiveError> {
        let uploader = self.uploader.get().and_then(Weak::upgrade);
        let uploader = uploader.ok_or_else(|| ArchiveError::new("it runs without --archive"))?;
        let permit = Arc::clone(&self.permits).try_acquire_owned();
        let permit = permit.map_err(|_| ArchiveError::new("its earlier uploads still run"))?;
        let (sender, result) = oneshot::channel();
        // At a shutdown, the runtime would wait for a blocking task whose store hangs.
        thread::Builder::new().name("archive-upload".to_owned()).spawn(move || {
            let uploaded = uploader.upload(&upload, &|| !sender.is_closed());
            drop(permit);
            // The archiver may have given up.
            drop(sender.send(uploaded));
        })?;
        Ok(RunningUpload(result))
    }
}

/// Dropping it abandons the upload.
#[derive(Debug)]
pub(super) struct RunningUpload(oneshot::Receiver<Result<Uploaded, String>>);

impl RunningUpload {
    /// Waits briefly for the result. It must not be called again once that has arrived.
    pub(super) async fn poll(&mut self) -> Result<Option<Uploaded>, ArchiveError> {
        let Ok(result) = timeout(POLL_TIME, &mut self.0).await else { return Ok(None) };
        result?.map(Some).map_err(ArchiveError::new)
    }
}
