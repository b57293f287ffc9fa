//! A queue of bytes on disk, between the source's connection and the target's.
//!
//! The source disconnects a replica whose output buffer overflows. So the replication stream is
//! received at the source's pace, also while the dump is being loaded.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::error::{Error, Result};

/// The size of the file. It is emptied whenever the reader has caught up.
const SPOOL_BYTES_MAX: u64 = 64 << 30;

const READ_BYTES_MAX: usize = 256 << 10;

pub(crate) struct Spool {
    file: File,
    directory: PathBuf,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    read: u64,
    written: u64,
    /// The reason why nothing more will be written.
    end: Option<Error>,
    successor: Option<Successor>,
}

/// The stream of a shard's next primary.
pub(crate) struct Successor {
    pub(crate) spool: Arc<Spool>,
    /// The offset after which it begins. The earlier stream may have gone further.
    pub(crate) offset: u64,
    pub(crate) address: String,
    pub(crate) run_id: Option<String>,
}

impl Spool {
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        Ok(Self {
            file: temporary_file(directory)?,
            directory: directory.to_owned(),
            state: Mutex::default(),
            changed: Notify::new(),
        })
    }

    pub(crate) fn append(&self, bytes: &[u8]) -> Result {
        let mut state = self.state.lock();
        if state.written > SPOOL_BYTES_MAX {
            let message = "the target has not caught up with the source within 64 GiB of writes";
            return Err(Error::new(message).with_hint("import while the source is less busy"));
        }
        let written = self.file.write_all_at(bytes, state.written);
        written.map_err(disk_error)?;
        state.written += bytes.len() as u64;
        self.changed.notify_one();
        Ok(())
    }

    /// Makes the reader fail once it has read everything.
    pub(crate) fn close(&self, error: Error) {
        self.state.lock().end = Some(error);
        self.changed.notify_one();
    }

    /// Another, empty spool in the same directory.
    pub(crate) fn sibling(&self) -> Result<Self> {
        Self::new(&self.directory)
    }

    /// As [`Self::close`], but the reader can then go on with another stream.
    pub(crate) fn close_for(&self, successor: Successor, error: Error) {
        self.state.lock().successor = Some(successor);
        self.close(error);
    }

    /// The next stream, once this one has been read to its end.
    pub(crate) fn take_successor(&self) -> Option<Successor> {
        let mut state = self.state.lock();
        let is_read = state.read == state.written;
        state.successor.take_if(|_| is_read)
    }

    pub(crate) fn unread(&self) -> u64 {
        let state = self.state.lock();
        state.written - state.read
    }

    /// Waits for bytes, appends them to `out` and returns their number. It is safe to cancel.
    pub(crate) async fn read(&self, out: &mut BytesMut) -> Result<u64> {
        loop {
            match self.take(out)? {
                0 => self.changed.notified().await,
                count => return Ok(count),
            }
        }
    }

    fn take(&self, out: &mut BytesMut) -> Result<u64> {
        let mut state = self.state.lock();
        let unread = usize::try_from(state.written - state.read).unwrap_or(usize::MAX);
        let (start, count) = (out.len(), unread.min(READ_BYTES_MAX));
        if count == 0 {
            return state.end.clone().map_or(Ok(0), Err);
        }
        out.resize(start + count, 0);
        let read = self.file.read_exact_at(&mut out[start..], state.read);
        read.map_err(disk_error)?;
        state.read += count as u64;
        if state.read == state.written {
            self.file.set_len(0).map_err(disk_error)?;
            (state.read, state.written) = (0, 0);
        }
        Ok(count as u64)
    }
}

/// A file without a name, which disappears with the process.
pub(crate) fn temporary_file(directory: &Path) -> Result<File> {
    tempfile::tempfile_in(directory).map_err(disk_error)
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(crate) fn disk_error(error: io::Error) -> Error {
    Error::new(format!("cannot use a temporary file: {error}"))
        .with_hint("--spool-dir names a directory with room for the dump and the writes behind it")
}
