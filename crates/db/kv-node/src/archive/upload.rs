//! Runs an upload that an archiver has asked this node for.
//!
//! The archiver polls for the result, so a node that hangs is noticed at once, however long an
//! upload takes. An upload is abandoned when its session ends, or when it makes no progress.

use core::fmt;
use core::sync::atomic::{AtomicBool, Ordering};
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

/// An upload of logs fails after this long without progress, because all later points wait for it.
const LOG_STALL_MAX: Duration = Duration::from_secs(20);
/// The same for snapshots, whose checkpoint and final sync take longer.
const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(300);

/// Writes segments to the archive that this node's operator has configured.
pub trait Uploader: fmt::Debug + Send + Sync {
    /// Blocks until the segment is durable. It calls `is_wanted` whenever it makes progress, and
    /// gives up once that returns false.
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
        let is_log = upload.tasks.iter().all(|it| it.to.is_some());
        let stall_max = if is_log { LOG_STALL_MAX } else { SNAPSHOT_STALL_MAX };
        let ((sender, result), has_progressed) = (oneshot::channel(), Arc::<AtomicBool>::default());
        let progress = Arc::clone(&has_progressed);
        // At a shutdown, the runtime would wait for a blocking task whose store hangs.
        thread::Builder::new().name("archive-upload".to_owned()).spawn(move || {
            let uploaded = uploader.upload(&upload, &|| {
                progress.store(true, Ordering::Relaxed);
                !sender.is_closed()
            });
            drop(permit);
            // The archiver may have given up.
            drop(sender.send(uploaded));
        })?;
        Ok(RunningUpload { result, has_progressed, stalled: Duration::ZERO, stall_max })
    }
}

/// Dropping it abandons the upload.
#[derive(Debug)]
pub(super) struct RunningUpload {
    result: oneshot::Receiver<Result<Uploaded, String>>,
    /// Since the last poll.
    has_progressed: Arc<AtomicBool>,
    stalled: Duration,
    stall_max: Duration,
}

impl RunningUpload {
    /// Waits briefly for the result. It must not be called again once that has arrived.
    pub(super) async fn poll(&mut self) -> Result<Option<Uploaded>, ArchiveError> {
        if let Ok(result) = timeout(POLL_TIME, &mut self.result).await {
            return result?.map(Some).map_err(ArchiveError::new);
        }
        let has_progressed = self.has_progressed.swap(false, Ordering::Relaxed);
        self.stalled = if has_progressed { Duration::ZERO } else { self.stalled + POLL_TIME };
        match self.stalled < self.stall_max {
            true => Ok(None),
            false => Err(ArchiveError::new("its write to the archive hangs")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_upload_fails_only_once_it_makes_no_progress() {
        let ((_sender, result), progress) = (oneshot::channel(), Arc::<AtomicBool>::default());
        let (has_progressed, stall_max) = (Arc::clone(&progress), LOG_STALL_MAX);
        let mut upload =
            RunningUpload { result, has_progressed, stalled: Duration::ZERO, stall_max };
        for _ in 0..100 {
            progress.store(true, Ordering::Relaxed);
            assert!(matches!(upload.poll().await, Ok(None)));
        }
        let began = tokio::time::Instant::now();
        while matches!(upload.poll().await, Ok(None)) {
            assert!(began.elapsed() < LOG_STALL_MAX);
        }
        assert_eq!(began.elapsed(), LOG_STALL_MAX);
    }
}
