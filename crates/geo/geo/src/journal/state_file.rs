//! The checkpoint file, which allows the log to be compacted.
//!
//! A separate thread writes it in pieces and with pauses, because log writes wait for the same
//! disk.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Instant;

use bytes::Bytes;
use geo_core::{Record, State};
use stdx::LogIndex;

use crate::journal::{Item, JournalError, Shared};

/// The magic number. Its last byte is the version.
const MAGIC: &[u8; 8] = b"KTGEO\0\0\x01";
pub(super) const NAME: &str = "state";
const NAME_STAGED: &str = "state.new";

/// The most memory reserved for a record before it is read: its length may be damaged.
const READ_BYTES: u64 = 4 << 20;

/// The limit on queued records. The begin and end markers have room beyond it.
const PIECES_MAX: usize = 16;

/// Loads the checkpoint into a state, and returns its size.
pub(super) fn load(dir: &Path, state: &mut State) -> Result<u64, JournalError> {
    let staged = dir.join(NAME_STAGED);
    if let Err(error) = fs::remove_file(&staged)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(JournalError::io("remove", &staged)(error));
    }
    let path = dir.join(NAME);
    let mut file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(JournalError::io("read", &path)(error)),
    };
    // One record at a time: the whole file would double the memory of a start.
    let mut read = |count: u64| {
        let mut bytes = Vec::with_capacity(count.min(READ_BYTES) as usize);
        let outcome = (&mut file).take(count).read_to_end(&mut bytes);
        outcome.map_err(JournalError::io("read", &path))?;
        Ok::<_, JournalError>(Some(bytes).filter(|bytes| bytes.len() as u64 == count))
    };
    let damaged = |offset| JournalError::Damaged { path: path.clone(), offset };
    let mut offset = MAGIC.len() as u64;
    let magic = read(offset)?.filter(|magic| magic[..7] == MAGIC[..7]);
    if magic.ok_or_else(|| damaged(0))?[7] != MAGIC[7] {
        return Err(JournalError::Newer { path: path.clone() });
    }
    loop {
        let length = read(4)?.and_then(|bytes| bytes.try_into().ok());
        let length = u64::from(u32::from_le_bytes(length.ok_or_else(|| damaged(offset))?));
        if length == 0 {
            // The end marker is written last, so the file is complete.
            return read(1)?.map_or(Ok(offset + 4), |_| Err(damaged(offset + 4)));
        }
        let record = read(length)?.and_then(|bytes| Record::decode(&bytes).ok());
        state.load(record.ok_or_else(|| damaged(offset))?);
        offset += 4 + length;
    }
}

/// The handle of the thread that writes checkpoints.
#[derive(Debug)]
pub(super) struct StateFile {
    pieces: SyncSender<Piece>,
    waiting: Arc<AtomicUsize>,
}

#[derive(Debug)]
enum Piece {
    /// The checkpoint will cover every record up to this index.
    Begin(LogIndex),
    Record(Bytes),
    End,
}

impl StateFile {
    /// Starts the thread. It sends `log` the position up to which to compact.
    pub(super) fn start(
        dir: &Path,
        log: SyncSender<Item>,
        shared: Weak<Shared>,
    ) -> Result<Self, JournalError> {
        let (pieces, coming) = sync_channel(PIECES_MAX + 2);
        let waiting = Arc::<AtomicUsize>::default();
        let writer = Writer {
            dir: dir.to_owned(),
            staged: None,
            waiting: Arc::clone(&waiting),
            log,
            shared,
        };
        let spawned =
            thread::Builder::new().name("geo-state".to_owned()).spawn(move || writer.run(&coming));
        spawned.map_err(JournalError::io("start a thread for", dir))?;
        Ok(Self { pieces, waiting })
    }

    /// Begins a checkpoint. Returns false if the previous one is incomplete.
    pub(super) fn begin(&self, position: u64) -> bool {
        let piece = Piece::Begin(LogIndex::new(position));
        self.pieces.try_send(piece).is_ok()
    }

    /// Adds a record. Returns false if the queue is full.
    pub(super) fn add(&self, record: &Bytes) -> bool {
        if self.waiting.load(Ordering::Acquire) >= PIECES_MAX {
            return false;
        }
        self.waiting.fetch_add(1, Ordering::AcqRel);
        let added = self.pieces.try_send(Piece::Record(record.clone())).is_ok();
        if !added {
            self.waiting.fetch_sub(1, Ordering::AcqRel);
        }
        added
    }

    /// Marks the checkpoint as complete. Returns false if the writer has stopped.
    pub(super) fn end(&self) -> bool {
        self.pieces.try_send(Piece::End).is_ok()
    }
}

struct Writer {
    dir: PathBuf,
    staged: Option<Staged>,
    waiting: Arc<AtomicUsize>,
    log: SyncSender<Item>,
    shared: Weak<Shared>,
}

/// An incomplete checkpoint.
struct Staged {
    file: File,
    position: LogIndex,
    bytes: u64,
    unsynced: usize,
}

impl Writer {
    /// Runs until all senders are dropped.
    fn run(mut self, pieces: &Receiver<Piece>) {
        while let Ok(piece) = pieces.recv() {
            let is_record = matches!(piece, Piece::Record(_));
            let Some(shared) = self.shared.upgrade() else {
                return;
            };
            if let Err(error) = self.write(piece) {
                tracing::warn!("cannot write a checkpoint, so the log keeps growing: {error}");
                self.staged = None;
                // On a full disk it holds the space that the log needs. It may not exist.
                let _is_absent = fs::remove_file(self.dir.join(NAME_STAGED)).is_err();
                shared.end_state(None);
            }
            if is_record {
                self.waiting.fetch_sub(1, Ordering::AcqRel);
            }
        }
    }

    fn write(&mut self, piece: Piece) -> io::Result<()> {
        match piece {
            Piece::Begin(position) => {
                let mut file = File::create(self.dir.join(NAME_STAGED))?;
                file.write_all(MAGIC)?;
                self.staged =
                    Some(Staged { file, position, bytes: MAGIC.len() as u64, unsynced: 0 });
            }
            Piece::Record(record) => {
                // The remaining records of a failed checkpoint are discarded.
                if let Some(staged) = &mut self.staged {
                    staged.add(&record)?;
                }
            }
            Piece::End => {
                if let Some(staged) = self.staged.take() {
                    self.finish(staged)?;
                }
            }
        }
        Ok(())
    }

    /// Replaces the previous checkpoint.
    fn finish(&self, mut staged: Staged) -> io::Result<()> {
        staged.file.write_all(&0_u32.to_le_bytes())?;
        staged.file.sync_all()?;
        let path = self.dir.join(NAME);
        let before = match File::options().write(true).open(&path) {
            Ok(before) => Some(before),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        fs::rename(self.dir.join(NAME_STAGED), &path)?;
        files::sync_names_around(&path)?;
        let cut = self.log.send(Item::Compact(staged.position, staged.bytes));
        cut.map_err(|_| io::Error::other("the log writer has stopped"))?;
        if let Some(Err(error)) = before.map(|before| files::let_go(&before)) {
            tracing::warn!("cannot release the previous checkpoint gradually: {error}");
        }
        Ok(())
    }
}

impl Staged {
    fn add(&mut self, record: &[u8]) -> io::Result<()> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        self.file.write_all(&length.to_le_bytes())?;
        for piece in record.chunks(files::PIECE_BYTES) {
            self.file.write_all(piece)?;
            self.unsynced += piece.len();
            if self.unsynced >= files::PIECE_BYTES {
                let begun = Instant::now();
                self.file.sync_data()?;
                files::rest(begun.elapsed());
                self.unsynced = 0;
            }
        }
        self.bytes += u64::from(length) + 4;
        Ok(())
    }
}
