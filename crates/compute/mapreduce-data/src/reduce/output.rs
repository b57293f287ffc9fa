//! The output file of a reduce task.

use std::fs::File;
use std::io::{self, Write as _};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::{self, JoinHandle};

use crate::counters::Counters;
use crate::digest::{Digest, StreamDigest};
use crate::error::{Stopped, TaskError};
use crate::function::Output;
use crate::progress::Progress;
use crate::task::{Durability, ReduceTask};

/// The size of a write.
const WRITE_BYTES: usize = 512 << 10;
/// The bytes between two background syncs. A smaller file stays in the page cache.
const SYNC_BYTES: u64 = 16 << 20;

/// Writes lines.
#[derive(Debug)]
pub(crate) struct Lines<'a> {
    task: &'a ReduceTask,
    progress: &'a Progress,
    file: File,
    buffer: Vec<u8>,
    written: Written,
    /// The digest of binary output, which has no lines.
    binary: Option<StreamDigest>,
    /// The records already reported as progress.
    reported: u64,
    /// The bytes written since the last background sync began.
    unsynced: u64,
    syncer: Option<Syncer>,
    failure: Option<TaskError>,
}

/// The totals of the output.
#[derive(Clone, Debug, Default)]
pub(crate) struct Written {
    pub(crate) bytes: u64,
    pub(crate) records: u64,
    pub(crate) digest: Digest,
    pub(crate) counters: Counters,
}

impl<'a> Lines<'a> {
    pub(crate) fn create(task: &'a ReduceTask, progress: &'a Progress) -> Result<Self, TaskError> {
        let file = File::create(&task.output)
            .map_err(|error| TaskError::disk(&task.output, "create", error))?;
        Ok(Self {
            task,
            progress,
            file,
            buffer: Vec::with_capacity(WRITE_BYTES + 4_096),
            written: Written::default(),
            binary: None,
            reported: 0,
            unsynced: 0,
            syncer: None,
            failure: None,
        })
    }

    /// Takes the error that stopped the reducer, if any.
    pub(crate) fn take_failure(&mut self) -> Option<TaskError> {
        self.failure.take()
    }

    #[inline]
    fn end_line(&mut self) -> Result<(), Stopped> {
        self.buffer.push(b'\n');
        self.write_if_full()
    }

    /// Counts the lines in the buffer. Doing so line by line would stall on the bytes just written.
    /// A quoted field with line feeds counts as several lines, as it does for `verify`.
    fn count_lines(&mut self) {
        let mut start = 0;
        for end in memchr::memchr_iter(b'\n', &self.buffer) {
            let line = &self.buffer[start..end];
            self.written.digest.add(Digest::of_joined(line, line.len()));
            self.written.records += 1;
            start = end + 1;
        }
    }

    #[inline]
    fn write_if_full(&mut self) -> Result<(), Stopped> {
        if self.buffer.len() >= WRITE_BYTES {
            self.write_out().map_err(|error| {
                self.failure.get_or_insert(error);
                Stopped
            })?;
        }
        Ok(())
    }

    fn write_out(&mut self) -> Result<(), TaskError> {
        if self.binary.is_none() {
            self.count_lines();
        }
        self.file
            .write_all(&self.buffer)
            .map_err(|error| TaskError::disk(&self.task.output, "write", error))?;
        let len = self.buffer.len() as u64;
        self.written.bytes += len;
        Progress::add(&self.progress.output_bytes, len);
        Progress::add(&self.progress.output_records, self.written.records - self.reported);
        self.reported = self.written.records;
        self.buffer.clear();
        self.unsynced += len;
        if self.unsynced >= SYNC_BYTES && self.task.options.durability == Durability::Synced {
            self.unsynced = 0;
            let syncer = match self.syncer.take() {
                Some(syncer) => syncer,
                None => Syncer::start(&self.file).map_err(|error| self.unsyncable(error))?,
            };
            syncer.wake();
            self.syncer = Some(syncer);
        }
        Ok(())
    }

    fn unsyncable(&self, error: io::Error) -> TaskError {
        TaskError::disk(&self.task.output, "sync", error)
    }

    pub(crate) fn finish(mut self) -> Result<Written, TaskError> {
        if let Some(failure) = self.failure.take() {
            // The reducer swallowed this error instead of returning it.
            return Err(failure);
        }
        self.write_out()?;
        if self.task.options.durability == Durability::Synced {
            let synced = match self.syncer.take() {
                Some(syncer) => syncer.finish(),
                None => self.file.sync_data(),
            };
            synced.map_err(|error| self.unsyncable(error))?;
        }
        if let Some(binary) = &self.binary {
            self.written.digest = binary.finish();
        }
        Ok(self.written)
    }
}

/// Syncs a file on a background thread while it is written, so that I/O overlaps with the reducer
/// and the final sync is short. The thread exits on drop.
#[derive(Debug)]
struct Syncer {
    wake: SyncSender<()>,
    thread: JoinHandle<io::Result<()>>,
}

impl Syncer {
    fn start(file: &File) -> io::Result<Self> {
        // The clone shares the file's writeback error state, so no error is lost between the two.
        let file = file.try_clone()?;
        let (wake, woken) = sync_channel(1);
        let thread = thread::Builder::new().name("sync".to_owned()).spawn(move || {
            for () in woken {
                sync_and_evict(&file)?;
            }
            sync_and_evict(&file)
        })?;
        Ok(Self { wake, thread })
    }

    fn wake(&self) {
        // A pending wakeup covers later writes too; a failed thread reports its error in `finish`.
        let _awake = self.wake.try_send(());
    }

    /// Waits until all data is durable.
    fn finish(self) -> io::Result<()> {
        drop(self.wake);
        let ended = self.thread.join();
        ended.unwrap_or_else(|_| Err(io::Error::other("the sync thread panicked")))
    }
}

/// Syncs a file and drops it from the page cache, so that a large output recycles a few pages
/// instead of displacing the map output that later reducers need. In a virtual machine, a write to
/// recycled pages also takes a quarter of the CPU time.
fn sync_and_evict(file: &File) -> io::Result<()> {
    file.sync_data()?;
    // The data is durable whether or not the file system takes the advice.
    #[cfg(target_os = "linux")]
    let _advisory = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    Ok(())
}

impl Output for Lines<'_> {
    #[inline]
    fn write(&mut self, key: &[u8], value: &[u8]) -> Result<(), Stopped> {
        self.buffer.extend_from_slice(key);
        if !value.is_empty() {
            self.buffer.push(self.task.options.separator);
            self.buffer.extend_from_slice(value);
        }
        self.end_line()
    }

    fn write_line(&mut self, line: &[u8]) -> Result<(), Stopped> {
        self.buffer.extend_from_slice(line);
        self.end_line()
    }

    fn write_parts(&mut self, parts: &[&[u8]]) -> Result<(), Stopped> {
        for part in parts {
            self.buffer.extend_from_slice(part);
        }
        self.end_line()
    }

    fn write_binary(&mut self, bytes: &[u8], records: u64) -> Result<(), Stopped> {
        self.binary.get_or_insert_with(StreamDigest::new).update(bytes);
        self.written.records += records;
        self.buffer.extend_from_slice(bytes);
        self.write_if_full()
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.written.counters.add(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.progress.set_status(text);
    }
}
