//! Remembers corruption across a restart.
//!
//! A node repairs itself when its start finds corruption, but a lazy open reads no records. So the
//! read that finds it leaves a marker file, which makes the next open read everything.
//!
//! Checksums do not show a record that differs from those of the other replicas, but a script's delta
//! that does not fit does. The file `DIVERGED` then lists the slots that must not be read, one per
//! line, until the node has replaced the engine.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use kv_core::{SLOT_COUNT, SlotSet, hash_slot};
use parking_lot::Mutex;

use crate::disk::file_error;
use crate::error::EngineError;

const MARKER: &str = "VERIFY";

/// The file that exists in the directory of an engine which differs from its peers.
pub const DIVERGED: &str = "DIVERGED";

/// The state of one generation.
#[derive(Debug)]
pub(crate) struct Damage {
    is_found: AtomicBool,
    marker: PathBuf,
    /// Whether `diverged` has any slot, for readers that must take no lock.
    has_diverged: AtomicBool,
    diverged: Mutex<SlotSet>,
    /// The file lacks some of `diverged`.
    is_unsaved: AtomicBool,
    /// See [`crate::Options::created_ms`].
    created_ms: u64,
}

impl Damage {
    pub(crate) fn new(engine_dir: &Path, created_ms: u64) -> Self {
        let listed = fs::read_to_string(engine_dir.join(DIVERGED)).unwrap_or_default();
        let slots = listed.lines().filter_map(|it| it.parse().ok()).filter(|it| *it < SLOT_COUNT);
        let diverged: SlotSet = slots.collect();
        Self {
            is_found: AtomicBool::new(false),
            marker: engine_dir.join(MARKER),
            has_diverged: AtomicBool::new(!diverged.is_empty()),
            diverged: Mutex::new(diverged),
            is_unsaved: AtomicBool::new(false),
            created_ms,
        }
    }

    /// Records that a script's delta does not fit the records of a key.
    #[cold]
    pub(crate) fn report_divergence(&self, key: &[u8], date_ms: u64) {
        let (slot, mut diverged) = (hash_slot(key), self.diverged.lock());
        if date_ms < self.created_ms || diverged.contains(slot) {
            return;
        }
        diverged.insert(slot);
        tracing::error!(
            slot,
            "a collection differs between this replica and the one that ran a script, so this one \
             serves no reads of that slot until it has copied the data again"
        );
        self.is_unsaved.store(true, Ordering::Release);
        drop(diverged);
        if let Err(error) = self.save_divergence() {
            tracing::warn!(%error, "cannot record the difference until the next checkpoint");
        }
        self.has_diverged.store(true, Ordering::Release);
    }

    /// Must succeed before a checkpoint. Until then a restart finds the difference in the log again.
    pub(crate) fn save_divergence(&self) -> Result<(), EngineError> {
        let diverged = self.diverged.lock();
        if self.is_unsaved.load(Ordering::Acquire) {
            let (path, lines) = (self.marker.with_file_name(DIVERGED), diverged.iter());
            let text = Vec::from_iter(lines.map(|it| it.to_string())).join("\n");
            files::replace(&path, text.as_bytes()).map_err(file_error("write", &path))?;
            self.is_unsaved.store(false, Ordering::Release);
        }
        Ok(())
    }

    #[inline]
    pub(crate) fn has_diverged(&self) -> bool {
        self.has_diverged.load(Ordering::Acquire)
    }

    /// Whether a key's slot may differ from that of the other replicas.
    #[inline]
    pub(crate) fn is_diverged(&self, key: &[u8]) -> bool {
        self.has_diverged() && self.diverged.lock().contains(hash_slot(key))
    }

    /// Records that a read found corruption.
    pub(crate) fn report(&self) {
        if self.is_found() {
            return;
        }
        // Written before the flag is set, which may restart the process. Not synced: a later read
        // would detect the damage again.
        if let Err(error) = fs::write(&self.marker, "") {
            tracing::warn!(path = %self.marker.display(), %error, "cannot record corruption");
        }
        self.is_found.store(true, Ordering::Release);
    }

    /// Whether corruption was found since the open.
    pub(crate) fn is_found(&self) -> bool {
        self.is_found.load(Ordering::Acquire)
    }

    /// Whether corruption was found since [`Self::clear`], by any process.
    pub(crate) fn is_suspected(&self) -> bool {
        self.marker.exists()
    }

    /// Records that everything was read without an error.
    pub(crate) fn clear(&self) -> io::Result<()> {
        match fs::remove_file(&self.marker) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }
}
