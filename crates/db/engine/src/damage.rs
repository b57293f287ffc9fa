//! Remembers corruption across a restart.
//!
//! A node repairs itself when its start finds corruption, but a lazy open reads no records. So the
//! read that finds it leaves a marker file, which makes the next open read everything.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::{fs, io};

const MARKER: &str = "VERIFY";

/// The state of one generation.
#[derive(Debug)]
pub(crate) struct Damage {
    is_found: AtomicBool,
    marker: PathBuf,
}

impl Damage {
    pub(crate) fn new(engine_dir: &Path) -> Self {
        Self { is_found: AtomicBool::new(false), marker: engine_dir.join(MARKER) }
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

/// Logs that a script's delta does not fit a key's records. Checksums cannot tell whose are
/// damaged, so nothing is repaired. Every further script on the key may repeat this, hence the
/// backoff.
#[cold]
pub(crate) fn report_divergence(key: &[u8]) {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let count = COUNT.fetch_add(1, Ordering::Relaxed) + 1;
    if count.is_power_of_two() {
        tracing::error!(
            slot = kv_core::hash_slot(key),
            count,
            "a collection differs between this replica and the one that ran a script; run \
             `kontiki verify` to find the damaged replica"
        );
    }
}
