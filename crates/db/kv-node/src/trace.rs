//! The trace: a file that describes a node's actions in plain sentences, for learning Raft or
//! comparing with the original course system.
//!
//! Callers queue a [`Record`] under a short lock; a separate thread formats and writes the lines.
//! If it falls behind, records are dropped and the file says how many. A write error ends the
//! trace, not the node.

mod narrator;

use core::mem;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use parking_lot::{Condvar, Mutex};
use stdx::NodeId;

use narrator::Narrator;
pub(crate) use narrator::Record;

/// The limits on queued records, and on the memory that they retain.
const RECORDS_MAX: usize = 1 << 16;
const RECORD_BYTES_MAX: usize = 64 << 20;

/// Text is buffered up to this size for one write.
const WRITE_BYTES: usize = 64 << 10;

/// At this size the file is rotated to `.old`.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The handle to the trace's thread, which stops when this is dropped.
#[derive(Debug)]
pub(crate) struct Trace {
    queue: Arc<Queue>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Queue {
    state: Mutex<State>,
    notifier: Condvar,
}

#[derive(Debug, Default)]
struct State {
    records: Vec<Record>,
    /// The memory that the records retain.
    bytes: usize,
    dropped: u64,
    /// The trace has ended.
    closed: bool,
}

impl Trace {
    /// Opens a file for appending, or creates it.
    pub(crate) fn open(path: &Path, node: NodeId) -> io::Result<Self> {
        let file = TraceFile::open(path.to_path_buf())?;
        let queue = Arc::<Queue>::default();
        let theirs = Arc::clone(&queue);
        let name = format!("n{}-trace", node.get());
        let thread = thread::Builder::new()
            .name(name)
            .spawn(move || write(&theirs, file, Narrator::new(node)))?;
        Ok(Self { queue, thread: Some(thread) })
    }

    /// Queues records, in order.
    pub(crate) fn tell(&self, records: impl IntoIterator<Item = Record>) {
        let mut records = records.into_iter().peekable();
        if records.peek().is_none() {
            return;
        }
        let mut state = self.queue.state.lock();
        if state.closed {
            return;
        }
        for record in records {
            state.add(record);
        }
        drop(state);
        self.queue.notifier.notify_one();
    }
}

impl Drop for Trace {
    fn drop(&mut self) {
        self.queue.state.lock().closed = true;
        self.queue.notifier.notify_one();
        if let Some(thread) = self.thread.take() {
            // A panic in that thread has been printed, and does not affect the node.
            drop(thread.join());
        }
    }
}

impl State {
    fn add(&mut self, record: Record) {
        let bytes = self.bytes + record.bytes();
        if self.records.len() >= RECORDS_MAX || bytes > RECORD_BYTES_MAX {
            self.dropped += 1;
            return;
        }
        self.bytes = bytes;
        self.records.push(record);
    }
}

impl Queue {
    /// Waits for records. Returns how many were dropped after them, and whether they are the last.
    fn take(&self, records: &mut Vec<Record>) -> (u64, bool) {
        let mut state = self.state.lock();
        while state.records.is_empty() && !state.closed {
            self.notifier.wait(&mut state);
        }
        mem::swap(&mut state.records, records);
        state.bytes = 0;
        (mem::take(&mut state.dropped), state.closed)
    }
}

/// The trace's thread.
fn write(queue: &Queue, mut file: TraceFile, mut narrator: Narrator) {
    let (mut records, mut text) = (Vec::new(), String::new());
    loop {
        let (dropped, last) = queue.take(&mut records);
        let mut written = Ok(());
        for record in records.drain(..) {
            narrator.tell(&record, &mut text);
            if text.len() >= WRITE_BYTES {
                written = written.and_then(|()| file.write(&mut text));
            }
        }
        if dropped > 0 {
            // Writing to a string can't fail.
            let _ = writeln!(text, "({dropped} events were dropped here)");
        }
        if let Err(error) = written.and_then(|()| file.write(&mut text)) {
            let path = file.path.display();
            tracing::warn!("could not write {path}: {error}; the trace ends here");
            let mut state = queue.state.lock();
            state.closed = true;
            state.records = Vec::new();
            return;
        }
        if last {
            return;
        }
    }
}

#[derive(Debug)]
struct TraceFile {
    path: PathBuf,
    file: File,
    bytes: u64,
}

impl TraceFile {
    fn open(path: PathBuf) -> io::Result<Self> {
        let file = File::options().create(true).append(true).open(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, file, bytes })
    }

    /// Writes the text and clears it.
    fn write(&mut self, text: &mut String) -> io::Result<()> {
        self.file.write_all(text.as_bytes())?;
        self.bytes += text.len() as u64;
        text.clear();
        if self.bytes >= FILE_BYTES_MAX {
            let mut old = self.path.clone().into_os_string();
            old.push(".old");
            fs::rename(&self.path, old)?;
            *self = Self::open(self.path.clone())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_reach_the_file_and_a_restart_appends_to_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.txt");
        for _ in 0..2 {
            let trace = Trace::open(&path, NodeId::new(1)).unwrap();
            trace.tell([Record::Unreachable(NodeId::new(2))]);
        }
        let line = "Error occurred while sending RPC to Node 2.\n";
        assert_eq!(fs::read_to_string(&path).unwrap(), line.repeat(2));
    }

    #[test]
    fn what_does_not_fit_is_counted() {
        let mut state = State::default();
        let read = |bytes| Record::Read(vec![0; bytes].into());
        state.add(read(RECORD_BYTES_MAX));
        state.add(read(1));
        assert_eq!((state.records.len(), state.dropped), (1, 1));
        let mut state = State::default();
        for _ in 0..RECORDS_MAX + 3 {
            state.add(Record::LeaseWait);
        }
        assert_eq!(state.dropped, 3);

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.txt");
        let queue = Queue::default();
        *queue.state.lock() = State { closed: true, ..state };
        let file = TraceFile::open(path.clone()).unwrap();
        write(&queue, file, Narrator::new(NodeId::new(1)));
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), RECORDS_MAX + 1);
        assert!(text.ends_with("\n(3 events were dropped here)\n"));
    }

    #[test]
    fn a_long_file_is_put_aside() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dump.txt");
        let mut file = TraceFile::open(path.clone()).unwrap();
        file.bytes = FILE_BYTES_MAX - 1;
        file.write(&mut "first\n".to_owned()).unwrap();
        file.write(&mut "second\n".to_owned()).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second\n");
        let old = dir.path().join("dump.txt.old");
        assert_eq!(fs::read_to_string(old).unwrap(), "first\n");
    }
}
