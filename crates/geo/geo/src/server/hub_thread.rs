//! The hub's own thread.
//!
//! Under load the hub merges and packs for tens of milliseconds at a time. On a shared worker it
//! would hold up the clients' tasks: those that have yielded there cannot be stolen.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::{io, thread};

use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::oneshot;

/// The runtime of the hub. Its thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct HubThread {
    pub(super) runtime: Handle,
    /// The number of changes that the hub has applied.
    pub(super) changes: Arc<AtomicU64>,
    _stop: Option<oneshot::Sender<()>>,
}

impl HubThread {
    /// Starts the thread, unless the caller has chosen a single-threaded runtime.
    pub(super) fn start() -> Self {
        let shared = Self { runtime: Handle::current(), changes: Arc::default(), _stop: None };
        if shared.runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return shared;
        }
        Self::spawn().unwrap_or_else(|error| {
            tracing::warn!("cannot start the hub's thread, so it runs on client threads: {error}");
            shared
        })
    }

    /// Calls a function whose tasks are to run on this thread.
    pub(super) fn enter<T>(&self, spawn: impl FnOnce() -> T) -> T {
        let _runtime = self.runtime.enter();
        spawn()
    }

    fn spawn() -> io::Result<Self> {
        let (stop, stopped) = oneshot::channel::<()>();
        let (started, runtime) = std::sync::mpsc::sync_channel(1);
        // A runtime must not be dropped in a task, so it is built on its own thread.
        let run = move || match Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => {
                if started.send(Ok(runtime.handle().clone())).is_ok() {
                    let _was_dropped = runtime.block_on(stopped).is_err();
                }
            }
            Err(error) => drop(started.send(Err(error))),
        };
        thread::Builder::new().name("geo-hub".into()).spawn(run)?;
        Ok(Self {
            runtime: runtime.recv().map_err(io::Error::other)??,
            changes: Arc::default(),
            _stop: Some(stop),
        })
    }
}
