//! File locks that allow one `kontiki up` per directory at a time.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use cli_base::note;
use rustix::io::{FdFlags, fcntl_setfd};

use crate::error::Hint;

/// Locked by `kontiki up`.
const PARENT_FILE: &str = "up.lock";
/// Locked as long as any of its nodes runs: they inherit the lock.
const NODES_FILE: &str = "nodes.lock";
/// The files that may exist in a directory before it is initialized.
pub(crate) const LOCK_FILES: [&str; 2] = [PARENT_FILE, NODES_FILE];

/// A process that was just killed releases its lock after a short delay.
const PARENT_TIMEOUT: Duration = Duration::from_millis(500);
/// Nodes whose parent was killed detect that and shut down gracefully.
const NODES_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(20);

/// The exclusive lock on a cluster's directory.
#[derive(Debug)]
pub(crate) struct Claim {
    _parent: File,
    nodes: File,
}

impl Claim {
    /// Refused while another `kontiki up` runs there. Waits for the nodes of one that was killed.
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        let failed = || {
            Hint::new(
                format!("cannot lock {}", directory.display()),
                "choose a --data-dir that you may write to",
            )
        };
        let open = |name| {
            let mut options = File::options();
            options.create(true).truncate(false).write(true);
            options.open(directory.join(name)).with_context(failed)
        };
        let parent = open(PARENT_FILE)?;
        ensure!(
            lock(&parent, PARENT_TIMEOUT).with_context(failed)?,
            Hint::new(
                format!("another `kontiki up` is running the cluster in {}", directory.display()),
                "use that cluster, or stop it with Ctrl-C first; a second one needs its own --data-dir and ports"
            )
        );
        let nodes = open(NODES_FILE)?;
        if !lock(&nodes, Duration::ZERO).with_context(failed)? {
            note!("waiting for the nodes of a `kontiki up` that was killed: they are stopping");
            ensure!(
                lock(&nodes, NODES_TIMEOUT).with_context(failed)?,
                Hint::new(
                    format!(
                        "nodes of a `kontiki up` that was killed still run in {}",
                        directory.display()
                    ),
                    "try again soon; if they never stop, kill the processes `kontiki serve --as-child`"
                )
            );
        }
        Ok(Self { _parent: parent, nodes })
    }

    /// Makes child processes started from now on inherit the nodes' lock, until they exit.
    pub(crate) fn pass_on(&self) -> Result<()> {
        fcntl_setfd(&self.nodes, FdFlags::empty()).context("cannot pass a lock on to the nodes")
    }
}

/// Returns true if the lock was acquired within the timeout.
fn lock(file: &File, timeout: Duration) -> io::Result<bool> {
    let deadline = Instant::now() + timeout;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(true),
            Err(TryLockError::WouldBlock) if Instant::now() >= deadline => return Ok(false),
            Err(TryLockError::WouldBlock) => sleep(PAUSE),
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}
