//! A region's storage: a write-ahead log, and checkpoints that keep it short.
//!
//! One thread writes the log with group commit. Another writes a fuzzy checkpoint while the region
//! keeps running: it has each key as of some moment after the checkpoint began, and the log has
//! everything since then. Merging is idempotent, so the two together give the current state.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use geo_core::{Record, State};
use parking_lot::Mutex;
use stdx::{GroupId, LogIndex, NodeId, Term};
use thiserror::Error;
use tokio::sync::watch;
use wal::{Append, Base, Identity, Log, LogEntry, Options, Spares, WalError};

use crate::actors::{Journal, Receipt, Sequence};

mod state_file;

use state_file::StateFile;

/// The capacity of the log's queue.
const QUEUE_RECORDS: usize = 4_096;
/// Records written at once.
const BATCH_BYTES: usize = 32 << 20;
/// Records read at once during recovery.
const REPLAY_BYTES: usize = 4 << 20;
/// A checkpoint is due when the log exceeds both this and the last checkpoint.
const LOG_BYTES: u64 = 64 << 20;

/// How long a failed write counts as recent. A region that is not ready may get no further writes,
/// so it cannot wait for one that succeeds.
const FAILURE_LASTS: Duration = Duration::from_secs(10);

/// How long the log's thread may wait for the disk before it counts as stalled.
const STALL: Duration = Duration::from_secs(3);

const LOG_NAME: &str = "log";

/// A region's log has one group and one term.
const GROUP: GroupId = GroupId::ZERO;
const TERM: Term = Term::new(1);
const IDENTITY: Identity = Identity { cluster: 0x6765_6f73_746f_7265, node: NodeId::new(1) };

/// A failure to open a region's data.
#[derive(Debug, Error)]
pub enum JournalError {
    /// The log cannot be opened.
    #[error("cannot open the log")]
    Log(#[from] wal::OpenError),
    /// The log's records cannot be read.
    #[error("cannot read the log")]
    Read(#[from] wal::ReadError),
    /// A system call failed.
    #[error("could not {action} {}", path.display())]
    Io {
        /// The failed action.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
    /// The file is corrupt.
    #[error(
        "{} is damaged at byte {offset}: nothing was changed; start the region with an empty \
         directory, and it resyncs from the other regions",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset of the damage.
        offset: u64,
    },
    /// A newer program wrote it.
    #[error("{} was written by a newer version: use that one", path.display())]
    Newer {
        /// The file.
        path: PathBuf,
    },
}

impl JournalError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source }
    }
}

/// The log and the checkpoint file, each written by its own thread.
#[derive(Debug)]
pub(crate) struct Disk {
    queue: SyncSender<Item>,
    state: StateFile,
    shared: Arc<Shared>,
    pub(crate) failures: Arc<Failures>,
}

/// Failed writes to the log.
#[derive(Debug, Default)]
pub(crate) struct Failures {
    count: AtomicU64,
    /// When the last write failed, if it did.
    last: Mutex<Option<Instant>>,
    /// The log accepts no more writes until it is reopened.
    is_fatal: watch::Sender<bool>,
}

impl Failures {
    /// Waits for a failure that only a restart can repair.
    pub(crate) async fn fatal(&self) {
        // The channel is never closed, since `self` holds its sender.
        let _open = self.is_fatal.subscribe().wait_for(|it| *it).await.is_ok();
    }

    /// Describes an error of the log, and reports it if it is fatal.
    fn describe(&self, error: &WalError) -> Arc<str> {
        let text = stdx::error::describe(error);
        if matches!(error, WalError::Poisoned(_)) && !*self.is_fatal.borrow() {
            tracing::error!("the region cannot continue: {text}");
            self.is_fatal.send_replace(true);
        }
        text.into()
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    pub(crate) fn is_recent(&self) -> bool {
        self.last.lock().is_some_and(|at| at.elapsed() < FAILURE_LASTS)
    }

    /// Records the outcome of a write, and logs the start and the end of a series of failures. One
    /// success does not end it: on a full disk, small writes still fit while large ones fail.
    fn note(&self, outcome: &Result<(), Arc<str>>) {
        let mut last = self.last.lock();
        if let Err(error) = outcome {
            self.count.fetch_add(1, Ordering::Relaxed);
            if last.replace(Instant::now()).is_none() {
                tracing::warn!("cannot write the log, so writes fail: {error}");
            }
        } else if last.take_if(|at| at.elapsed() >= FAILURE_LASTS).is_some() {
            tracing::info!("the log is writable again");
        }
    }
}

#[derive(Debug, Default)]
struct Shared {
    position: AtomicU64,
    /// Bytes logged since the last checkpoint began, and the size of that checkpoint.
    log_bytes: AtomicU64,
    state_bytes: AtomicU64,
    is_writing_state: AtomicBool,
    /// When a checkpoint was last abandoned. Each attempt takes what is left of a full disk.
    abandoned: Mutex<Option<Instant>>,
    /// When the log's thread began its current step.
    busy_since: Mutex<Option<Instant>>,
}

enum Item {
    Record(Bytes, Receipt, Sequence),
    /// A checkpoint of this size covers every record up to this index.
    Compact(LogIndex, u64),
}

/// Opens a region's directory, and recovers its state.
pub(crate) fn open(dir: &Path, seed: u64) -> Result<(Arc<Disk>, State), JournalError> {
    let mut state = State::new(seed);
    let state_bytes = state_file::load(dir, &mut state)?;
    let opened = wal::open(&dir.join(LOG_NAME), Options::new(IDENTITY))?;
    let (mut first, mut last) = (LogIndex::new(1), LogIndex::ZERO);
    if let Some(group) = opened.groups.get(&GROUP) {
        (first, last) = (group.base.index.next(), group.last_index);
    }
    if state_bytes == 0 && first > LogIndex::new(1) {
        let why = "it is missing, and the log has only the writes since: put it back, or start \
                   the region with an empty directory, and it resyncs from the other regions";
        let missing = io::Error::new(io::ErrorKind::NotFound, why);
        return Err(JournalError::io("read", &dir.join(state_file::NAME))(missing));
    }
    let reader = opened.log.reader();
    let (mut next, mut log_bytes) = (first, 0);
    while next <= last {
        let entries = reader.entries(GROUP, next, last, REPLAY_BYTES)?;
        for entry in entries {
            log_bytes += entry.payload.len() as u64;
            let record = Record::decode(&entry.payload).map_err(|_| JournalError::Damaged {
                path: dir.join(LOG_NAME),
                offset: entry.index.get(),
            })?;
            state.apply(record);
            next = entry.index.next();
        }
    }
    let shared = Arc::new(Shared {
        position: AtomicU64::new(last.get()),
        log_bytes: AtomicU64::new(log_bytes),
        state_bytes: AtomicU64::new(state_bytes),
        ..Shared::default()
    });
    let (queue, items) = sync_channel(QUEUE_RECORDS);
    let failures = Arc::<Failures>::default();
    let writer = Writer {
        failures: Arc::clone(&failures),
        log: opened.log,
        last,
        may_release: false,
        shared: Arc::downgrade(&shared),
    };
    let spawned =
        thread::Builder::new().name("geo-disk".to_owned()).spawn(move || writer.run(&items));
    spawned.map_err(JournalError::io("start a thread for", dir))?;
    let state_file = StateFile::start(dir, queue.clone(), Arc::downgrade(&shared))?;
    let disk = Disk { queue, state: state_file, failures, shared };
    Ok((Arc::new(disk), state))
}

impl Shared {
    /// Ends a checkpoint. It has a size unless it was abandoned.
    fn end_state(&self, bytes: Option<u64>) {
        match bytes {
            Some(bytes) => self.state_bytes.store(bytes, Ordering::Relaxed),
            None => *self.abandoned.lock() = Some(Instant::now()),
        }
        self.is_writing_state.store(false, Ordering::Relaxed);
    }
}

impl Journal for Disk {
    fn append(&self, record: Bytes, receipt: Receipt) -> Result<(), Receipt> {
        self.append_in(&Sequence::default(), record, receipt)
    }

    fn append_in(
        &self,
        sequence: &Sequence,
        record: Bytes,
        receipt: Receipt,
    ) -> Result<(), Receipt> {
        let offered = self.queue.try_send(Item::Record(record, receipt, sequence.clone()));
        match offered {
            Err(
                TrySendError::Full(Item::Record(_, receipt, _))
                | TrySendError::Disconnected(Item::Record(_, receipt, _)),
            ) => Err(receipt),
            _ => Ok(()),
        }
    }

    fn is_stalled(&self) -> bool {
        self.shared.busy_since.lock().is_some_and(|at| at.elapsed() >= STALL)
    }

    fn wants_checkpoint(&self) -> bool {
        let log = self.shared.log_bytes.load(Ordering::Relaxed);
        let state = self.shared.state_bytes.load(Ordering::Relaxed);
        log > LOG_BYTES.max(state)
            && !self.shared.is_writing_state.load(Ordering::Relaxed)
            && self.shared.abandoned.lock().is_none_or(|at| at.elapsed() >= FAILURE_LASTS)
    }

    fn position(&self) -> u64 {
        self.shared.position.load(Ordering::Acquire)
    }

    fn begin_checkpoint(&self, position: u64) {
        self.shared.log_bytes.store(0, Ordering::Relaxed);
        // Set first, because a checkpoint that fails at once clears it.
        self.shared.is_writing_state.store(true, Ordering::Relaxed);
        if !self.state.begin(position) {
            self.shared.end_state(None);
        }
    }

    fn add_to_checkpoint(&self, record: &Bytes) -> bool {
        self.state.add(record)
    }

    fn end_checkpoint(&self) {
        if !self.state.end() {
            self.shared.end_state(None);
        }
    }
}

struct Writer {
    log: Box<dyn Log>,
    last: LogIndex,
    /// The log may have more files to release. Each blocks writes for some milliseconds.
    may_release: bool,
    shared: Weak<Shared>,
    failures: Arc<Failures>,
}

impl Writer {
    /// Runs until all senders are dropped.
    fn run(mut self, items: &Receiver<Item>) {
        let mut waiting = None;
        while let Some(item) = waiting.take().or_else(|| self.next(items)) {
            self.set_busy(true);
            match item {
                Item::Record(record, receipt, sequence) => {
                    let mut bytes = record.len();
                    let mut records = vec![(record, receipt, sequence)];
                    while bytes < BATCH_BYTES
                        && let Ok(item) = items.try_recv()
                    {
                        if let Item::Record(record, receipt, sequence) = item {
                            bytes += record.len();
                            records.push((record, receipt, sequence));
                        } else {
                            waiting = Some(item);
                            break;
                        }
                    }
                    self.write(records);
                }
                Item::Compact(position, bytes) => self.compact(position, bytes),
            }
            if self.may_release {
                self.release_file();
            }
        }
    }

    /// Waits for the next item, and releases old files meanwhile.
    fn next(&mut self, items: &Receiver<Item>) -> Option<Item> {
        while self.may_release {
            self.set_busy(true);
            match items.try_recv() {
                Ok(item) => return Some(item),
                Err(TryRecvError::Empty) => self.release_file(),
                Err(TryRecvError::Disconnected) => return None,
            }
        }
        self.set_busy(false);
        items.recv().ok()
    }

    fn set_busy(&self, is_busy: bool) {
        if let Some(shared) = self.shared.upgrade() {
            *shared.busy_since.lock() = is_busy.then(Instant::now);
        }
    }

    /// Releases one obsolete log file, if there is any.
    fn release_file(&mut self) {
        self.may_release = self.log.give_back(Spares::Keep).unwrap_or_else(|error| {
            let error = self.failures.describe(&error);
            tracing::warn!("cannot release old log files: {error}");
            false
        });
    }

    fn write(&mut self, mut records: Vec<(Bytes, Receipt, Sequence)>) {
        for (_, receipt, sequence) in records.extract_if(.., |it| it.2.failure.get().is_some()) {
            receipt(Err(sequence.failure.get().cloned().unwrap_or_default()));
        }
        if records.is_empty() {
            return;
        }
        let mut entries = Vec::with_capacity(records.len());
        let mut bytes = 0;
        for (record, ..) in &records {
            bytes += record.len() as u64;
            entries.push(LogEntry {
                index: self.last.plus(entries.len() as u64 + 1),
                term: TERM,
                kind: 0,
                payload: record.clone(),
            });
        }
        let appended = self.log.append(&[Append::entries(GROUP, &entries)]);
        let outcome = match appended.and_then(|()| self.log.sync_data()) {
            Ok(()) => {
                self.last = self.last.plus(entries.len() as u64);
                Ok(())
            }
            Err(error) => Err(self.failures.describe(&error)),
        };
        self.failures.note(&outcome);
        self.may_release = outcome.is_ok();
        for (_, receipt, sequence) in records {
            if let Err(error) = &outcome {
                sequence.failure.get_or_init(|| Arc::clone(error));
            }
            receipt(outcome.clone());
        }
        if let Some(shared) = self.shared.upgrade() {
            // After the callbacks, since readers of the position rely on them having run.
            shared.position.store(self.last.get(), Ordering::Release);
            shared.log_bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Compacts the log up to a checkpoint of this size.
    fn compact(&mut self, position: LogIndex, bytes: u64) {
        let base = Base { index: position, term: TERM, data: Bytes::new() };
        let cut = self.log.compact(GROUP, base);
        let cut = cut.and_then(|()| self.log.sync_data());
        self.may_release = cut.is_ok();
        if let Err(error) = &cut {
            let error = self.failures.describe(error);
            tracing::warn!("cannot compact the log, so it keeps growing: {error}");
        }
        if let Some(shared) = self.shared.upgrade() {
            shared.end_state(cut.is_ok().then_some(bytes));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use geo_core::{Change, Entry, Key, Origin, Space, Stamp, Time};

    use super::*;

    fn record(time: u64, name: &'static str) -> Record {
        let stamp = Stamp { time: Time::of_millis(time), origin: Origin::from_raw(9) };
        let entry = Entry { stamp, seen: Time::ZERO, value: Some("v".into()) };
        let name = name.into();
        let space = Space::Value;
        Record {
            changes: vec![Change::new(Key { space, name }, entry)],
            known: [(stamp.origin, stamp.time)].into_iter().collect(),
            ..Record::default()
        }
    }

    fn append(disk: &Disk, record: &Record) {
        let (done, is_done) = sync_channel(1);
        let receipt = move |outcome| done.send(outcome).unwrap();
        assert!(disk.append(record.encode(), Box::new(receipt)).is_ok());
        is_done.recv().unwrap().unwrap();
    }

    fn reopen(dir: &Path, disk: Arc<Disk>) -> Result<(Arc<Disk>, State), JournalError> {
        drop(disk);
        // The log's thread releases the lock when it ends.
        loop {
            match open(dir, 0) {
                Err(JournalError::Log(wal::OpenError::InUse { .. })) => thread::yield_now(),
                opened => return opened,
            }
        }
    }

    fn checkpoint(disk: &Disk, record: &Record) {
        disk.begin_checkpoint(disk.position());
        assert!(disk.add_to_checkpoint(&record.encode()));
        disk.end_checkpoint();
        while disk.shared.is_writing_state.load(Ordering::Relaxed) {
            thread::yield_now();
        }
    }

    #[test]
    fn a_record_after_a_failed_one_of_its_sequence_is_not_logged() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, _) = open(dir.path(), 0).unwrap();
        let sequence = Sequence::default();
        sequence.failure.set("no space".into()).unwrap();
        let (done, is_done) = sync_channel(1);
        let receipt = Box::new(move |outcome| done.send(outcome).unwrap());
        assert!(disk.append_in(&sequence, record(1, "a").encode(), receipt).is_ok());
        append(&disk, &record(2, "b"));
        assert_eq!(is_done.recv().unwrap(), Err("no space".into()));
        assert_eq!(reopen(dir.path(), disk).unwrap().0.position(), 1);
    }

    #[test]
    fn a_log_is_stalled_only_while_a_step_takes_long() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, _) = open(dir.path(), 0).unwrap();
        // A receipt runs within the step of its write.
        let ((done, is_done), shared) = (sync_channel(1), Arc::clone(&disk));
        let receipt = move |_| {
            let began = *shared.shared.busy_since.lock();
            *shared.shared.busy_since.lock() = began.and_then(|at| at.checked_sub(STALL));
            done.send(shared.is_stalled()).unwrap();
        };
        let record = record(1, "a").encode();
        assert!(disk.append(record, Box::new(receipt)).is_ok());
        assert!(is_done.recv().unwrap());
        testkit::eventually("the step ends", || !disk.is_stalled());
    }

    #[test]
    fn a_failed_checkpoint_frees_its_space() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, _) = open(dir.path(), 0).unwrap();
        append(&disk, &record(1, "a"));
        fs::create_dir(dir.path().join("state")).unwrap();
        checkpoint(&disk, &record(1, "a"));
        assert!(!dir.path().join("state.new").exists());
    }

    #[test]
    fn a_compacted_log_is_refused_without_its_checkpoint() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, _) = open(dir.path(), 0).unwrap();
        append(&disk, &record(1, "a"));
        // The position follows the receipt, so only a restart is sure to have it.
        let (disk, _) = reopen(dir.path(), disk).unwrap();
        checkpoint(&disk, &record(1, "a"));
        fs::remove_file(dir.path().join("state")).unwrap();
        let error = reopen(dir.path(), disk).map(drop).unwrap_err();
        assert!(error.to_string().ends_with("state"), "{error}");
    }

    #[test]
    fn a_failed_write_is_reported_while_it_is_recent() {
        let failures = Failures::default();
        failures.note(&Err("no space left on device".into()));
        assert_eq!((failures.is_recent(), failures.count()), (true, 1));
        failures.note(&Ok(()));
        assert_eq!((failures.is_recent(), failures.count()), (true, 1));
        *failures.last.lock() = Instant::now().checked_sub(FAILURE_LASTS);
        failures.note(&Ok(()));
        assert_eq!((*failures.last.lock(), failures.count()), (None, 1));
    }

    #[test]
    fn records_and_states_come_back() {
        let dir = tempfile::tempdir().unwrap();
        let (disk, state) = open(dir.path(), 0).unwrap();
        assert!(state.table.is_empty());
        append(&disk, &record(1, "a"));
        append(&disk, &record(2, "b"));
        let (disk, state) = reopen(dir.path(), disk).unwrap();
        assert_eq!((state.table.len(), disk.position()), (2, 2));

        let mut whole = record(1, "a");
        whole.changes.extend(record(2, "b").changes);
        whole.known = state.known.clone();
        checkpoint(&disk, &whole);
        append(&disk, &record(3, "c"));
        let (disk, again) = reopen(dir.path(), disk).unwrap();
        assert_eq!((again.table.len(), disk.position()), (3, 3));
        assert_eq!(again.known.time(Origin::from_raw(9)), Time::of_millis(3));

        let path = dir.path().join("state");
        let mut bytes = fs::read(&path).unwrap();
        bytes[40] ^= 1;
        fs::write(&path, bytes).unwrap();
        drop(disk);
        let error = state_file::load(dir.path(), &mut State::new(0)).unwrap_err();
        assert!(matches!(error, JournalError::Damaged { .. }), "{error}");
    }
}
