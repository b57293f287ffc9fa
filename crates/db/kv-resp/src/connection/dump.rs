//! `SYNC`: sends a dump of the whole cluster, framed as in Redis's diskless replication.

use core::time::Duration;
use std::io::{self, Write};
use std::sync::Arc;
use std::thread;

use backup::export::{Destination, export};
use stdx::error::describe;
use tokio::sync::mpsc;

use crate::error::{CommandError, FromNode as _};
use crate::random;
use crate::session::Frontend;

/// The queue between the converting thread and the connection.
const CHUNKS_MAX: usize = 4;
const CHUNK_BYTES_MAX: usize = 512 << 10;

/// A client that takes longer for one chunk is disconnected, which releases the snapshot.
pub(super) const CHUNK_TIME_MAX: Duration = Duration::from_secs(60);

/// A part of the dump; `None` once it is complete.
type Chunk = io::Result<Option<Vec<u8>>>;

/// A dump that is being converted.
pub(super) struct Dump {
    chunks: mpsc::Receiver<Chunk>,
    delimiter: String,
}

impl Dump {
    /// The start of the reply.
    pub(super) fn head(&self) -> String {
        format!("$EOF:{}\r\n", self.delimiter)
    }

    /// The next part; `None` at the end. After an error the delimiter is never sent.
    pub(super) async fn next_part(&mut self) -> io::Result<Option<Vec<u8>>> {
        let Some(chunk) = self.chunks.recv().await else { return Ok(None) };
        let chunk = chunk.inspect_err(|it| tracing::warn!("a dump failed: {}", describe(it)))?;
        Ok(Some(chunk.unwrap_or_else(|| self.delimiter.clone().into_bytes())))
    }
}

/// Starts a dump.
pub(super) async fn begin(frontend: &Frontend) -> Result<Dump, CommandError> {
    let busy = CommandError::fixed("TRYAGAIN this node is sending too many dumps: try another one");
    let permit = Arc::clone(&frontend.dumps).try_acquire_owned().map_err(|_| busy)?;
    frontend.handle.database().backup_barrier().await.map_err(CommandError::of_read)?;
    let source = frontend.handle.admin().backup().await.map_err(CommandError::generic)?;
    let scratch = frontend.handle.admin().data_dir().to_owned();
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let convert = move || {
        let (_permit, mut sink) = (permit, Sink(sender));
        let snapshot = source.snapshot().map_err(io::Error::other);
        let unknown = Destination::default();
        let done = snapshot.and_then(|mut it| export(&mut it, &mut sink, &scratch, unknown));
        // The client may be gone.
        drop(sink.0.blocking_send(done.map(|_| None)));
    };
    thread::Builder::new().name("dump".to_owned()).spawn(convert).map_err(CommandError::generic)?;
    Ok(Dump { chunks: receiver, delimiter: random::hex(40) })
}

struct Sink(mpsc::Sender<Chunk>);

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES_MAX)];
        self.0.blocking_send(Ok(Some(chunk.to_vec()))).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
