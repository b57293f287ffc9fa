//! The lifecycle of a command's process: its runtime, its readiness line and its stop signals.

use std::time::Duration;

use anyhow::{Context as _, Result};
use monitor::{StopSignal, StopSignals};
use rustix::process::{self, Resource, getrlimit, setrlimit};
use tokio::time::{Instant, timeout_at};

/// A signal that follows another within this time is its duplicate.
pub const DUPLICATE_WINDOW: Duration = Duration::from_millis(100);

/// The prefix of the line that a server prints when it is ready.
pub const READY: &str = "ready";

/// The signals that ask a program to stop.
#[derive(Debug)]
pub struct Signals(StopSignals);

impl Signals {
    /// Installs the handlers of SIGINT, SIGTERM and SIGHUP.
    ///
    /// # Errors
    ///
    /// If the system refuses a handler.
    pub fn new() -> Result<Self> {
        let signals = StopSignals::install().context("cannot install signal handlers")?;
        Ok(Self(signals))
    }

    /// Waits for a stop signal.
    pub async fn asked(&mut self) {
        self.next().await;
    }

    /// Waits for a stop signal, and returns it.
    pub async fn next(&mut self) -> process::Signal {
        match self.0.next().await {
            StopSignal::Interrupt => process::Signal::INT,
            StopSignal::Terminate => process::Signal::TERM,
            StopSignal::Hangup => process::Signal::HUP,
        }
    }

    /// After [`Self::asked`]: waits for a second signal. Signals immediately after the first are
    /// ignored, because `timeout` sends one to the process and another to its group.
    pub async fn insisted(&mut self) {
        let end = Instant::now() + DUPLICATE_WINDOW;
        while timeout_at(end, self.asked()).await.is_ok() {}
        self.asked().await;
    }
}

/// Raises a server's open-file limit to the hard limit (getrlimit(2)). Every client needs a file
/// descriptor, and shells default to 1,024.
pub fn allow_many_files() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        tracing::warn!("cannot raise the limit of open files: {error}");
    }
}

/// Starts a runtime with one worker thread per CPU.
///
/// # Errors
///
/// If its threads cannot be started.
pub fn runtime() -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .context("cannot start the threads that serve connections")
}
