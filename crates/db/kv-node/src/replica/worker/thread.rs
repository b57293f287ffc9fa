//! The Raft thread's runtime: the worker is one task, and each inbound link another.

use std::panic::resume_unwind;
use std::sync::mpsc::SyncSender;

use tokio::runtime::Builder;
use tokio::sync::mpsc;

use super::Worker;
use crate::transport::{Inbound, serve_inbound};

/// Runs the worker, and drops `working` when it has stopped.
///
/// The links are served until the transport is closed. Their forwarded writes are refused as not
/// executed meanwhile, whereas a broken link would leave the outcome unknown.
pub(crate) fn run(
    worker: Worker,
    links: mpsc::Receiver<Inbound>,
    working: SyncSender<()>,
) -> Result<(), String> {
    let runtime = Builder::new_current_thread().enable_io().build();
    let failed = |error| format!("cannot start the Raft thread: {error}");
    let runtime = runtime.map_err(failed)?;
    let keepalives = worker.start_keepalives().map_err(failed)?;
    let transport = worker.transport.clone();
    runtime.spawn(transport.supervise("inbound links", serve_inbound(transport.clone(), links)));
    // As a task it runs after the links that were woken before it; `block_on` would put it first.
    let worked = runtime.block_on(runtime.spawn(worker.run()));
    worked.unwrap_or_else(|error| resume_unwind(error.into_panic()))?;
    drop((keepalives, working));
    runtime.block_on(transport.closed());
    Ok(())
}
