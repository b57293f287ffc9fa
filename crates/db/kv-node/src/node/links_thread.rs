//! The thread that runs the outbound links.
//!
//! Tasks of the main runtime read the engines, so all its threads may wait for one long command.
//! Raft messages must be sent meanwhile, and only a link's task can write an encrypted one.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

use crate::replica::failure::spawn;
use crate::replica::shared::Shared;

/// Starts the thread. It drops its tasks and ends when `closed` is set or its sender is dropped.
pub(super) fn start(shared: &Arc<Shared>, mut closed: watch::Receiver<bool>) -> io::Result<Handle> {
    let (report, started) = sync_channel(1);
    // The caller is a task, which must not drop a runtime.
    let run = move || {
        let reported = match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => report.send(Ok(runtime.handle().clone())).map(|()| {
                runtime.block_on(async { drop(closed.wait_for(|it| *it).await) });
            }),
            Err(error) => report.send(Err(error)),
        };
        reported.map_err(|error| error.to_string())
    };
    let _detached = spawn(shared, "links", run)?;
    started.recv().map_err(io::Error::other)?
}
