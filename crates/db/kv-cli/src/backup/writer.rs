//! The thread that verifies, compresses and writes a backup.

use std::io::{self, ErrorKind};
use std::{iter, thread};

use anyhow::{Context as _, Result, anyhow, ensure};
use backup::{About, Contents, Copied, CopyError};
use bytes::Bytes;
use io_formats::progress::Cancel;
use tokio::sync::{mpsc, oneshot};

use super::place::Place;
use crate::error::{Hint, is_broken_pipe};
use crate::serve::Signals;

/// The name of this module in log lines and in `--log-level` filters.
const LOG_TARGET: &str = "kontiki::backup";

/// The capacity of the queue of chunks to write.
pub const CHUNKS_MAX: usize = 16;
/// Niceness of the thread that verifies and compresses chunks, so that a local node has priority.
const NICENESS: i32 = 5;

pub(super) const INTERRUPTED: &str = "interrupted: no backup was written";

/// A backup that is being written.
#[derive(Debug)]
pub struct Writer {
    chunks: mpsc::Sender<Option<Bytes>>,
    cancel: Cancel,
    written: oneshot::Receiver<Result<Copied>>,
}

impl Writer {
    /// Starts writing a snapshot of about `bytes` bytes.
    ///
    /// # Errors
    ///
    /// If the thread cannot be started.
    pub fn start(place: Place, force: bool, bytes: u64, about: About) -> Result<Self> {
        let (chunks, received) = mpsc::channel(CHUNKS_MAX);
        let (done, written) = oneshot::channel();
        let cancel = Cancel::new();
        let seen = cancel.clone();
        // The runtime would wait for a blocking task, also for one whose upload hangs.
        let run = move || drop(done.send(write(&place, force, bytes, &about, received, &seen)));
        (thread::Builder::new().name("backup".to_owned()).spawn(run))
            .context("cannot start the writer")?;
        Ok(Self { chunks, cancel, written })
    }

    /// Queues a chunk; `None` ends the snapshot. False if the writer has failed: [`Self::finish`]
    /// then says why.
    pub async fn send(&self, chunk: Option<Bytes>) -> bool {
        self.chunks.send(chunk).await.is_ok()
    }

    /// Waits for a stop signal, abandons the backup, and returns the error for that.
    pub async fn interrupted(&self, signals: &mut Signals) -> anyhow::Error {
        signals.asked().await;
        self.cancel.cancel();
        anyhow!(INTERRUPTED)
    }

    /// Waits until the backup is published or removed. A stop signal abandons it if that is still
    /// possible, and a second one ends the wait.
    ///
    /// # Errors
    ///
    /// If the snapshot is damaged or incomplete, or the backup cannot be written.
    pub async fn finish(self, signals: &mut Signals) -> Result<Copied> {
        drop(self.chunks);
        let stopped = async {
            if !self.cancel.is_cancelled() {
                signals.asked().await;
                self.cancel.cancel();
            }
            signals.insisted().await;
        };
        tokio::select! {
            written = self.written => match written.context("the writer failed")? {
                // For other commands, a closed pipe means that the reader has all it wants.
                Err(error) if is_broken_pipe(&error) => {
                    Err(anyhow!("the backup is incomplete: its reader has closed the pipe"))
                }
                written => written,
            },
            () = stopped => Err(anyhow!("interrupted twice: the backup may or may not exist")),
        }
    }
}

fn write(
    place: &Place,
    force: bool,
    bytes: u64,
    about: &About,
    mut received: mpsc::Receiver<Option<Bytes>>,
    cancel: &Cancel,
) -> Result<Copied> {
    // Affects only the calling thread (see setpriority(2)). Refused if the thread is already nicer.
    if let Err(error) = rustix::process::setpriority_process(None, NICENESS) {
        tracing::debug!(target: LOG_TARGET, %error, "cannot lower the priority of the backup writer");
    }
    let mut chunks = iter::from_fn(|| match received.blocking_recv() {
        Some(chunk) => chunk.map(Ok),
        None => Some(Err(io::Error::other("the snapshot is incomplete"))),
    });
    write_chunks(place, force, bytes, about, &mut chunks, cancel)
}

/// Writes and publishes the backup of a snapshot of about `bytes` bytes.
pub(super) fn write_chunks(
    place: &Place,
    force: bool,
    bytes: u64,
    about: &About,
    chunks: &mut dyn Iterator<Item = io::Result<Bytes>>,
    cancel: &Cancel,
) -> Result<Copied> {
    let mut target = place.create(force, bytes)?;
    let copied = backup::copy(about, chunks, &mut target).map_err(|error| match error {
        CopyError::Io(error) => unwritten(error),
        CopyError::Snapshot(error) => anyhow!(error).context("the node sent a damaged snapshot"),
        CopyError::Longer => anyhow!("the node sent trailing data after the snapshot"),
    })?;
    target.prepare()?;
    // Another backup may have taken the name meanwhile, and an upload would replace it.
    place.check(force)?;
    ensure!(!cancel.is_cancelled(), INTERRUPTED);
    match target.finish() {
        Err(error) if !is_stored(place, about, &copied) => Err(error),
        _ => Ok(copied),
    }
}

/// Whether an object is this backup. A store may fail a request that it has executed, and the retry
/// then finds that the object exists, or that the upload does not. Objects appear atomically, so
/// the header is enough.
fn is_stored(place: &Place, about: &About, copied: &Copied) -> bool {
    let is_this =
        |it: Contents<Box<dyn io::Read>>| it.about() == about && it.revision() == copied.revision;
    matches!(place, Place::Object { .. })
        && place.open().is_ok_and(|(object, _)| Contents::open(object).is_ok_and(is_this))
}

fn unwritten(error: io::Error) -> anyhow::Error {
    let hint = match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Hint::new(
            "no space for the backup: the partial backup was removed",
            "free some space, or choose another location",
        ),
        ErrorKind::BrokenPipe => return error.into(),
        _ => return anyhow!(error).context("cannot write the backup"),
    };
    anyhow!(error).context(hint)
}
