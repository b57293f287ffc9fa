//! Stops a node whose thread or task has failed, and restarts one that its peers can repair.

use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::os::unix::process::CommandExt as _;
use std::panic::catch_unwind;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{self, JoinHandle};
use std::{env, io};

use stdx::NodeId;

use crate::config::OnFatal;
use crate::replica::handle::ReplicaHandle;
use crate::replica::shared::Shared;
use crate::replica::state::Replica;
use crate::supervision::supervised;

/// A node has asked to be replaced by the end of its turn.
const TURN: Duration = Duration::from_secs(5);

/// Spawns a thread of the node. An error or a panic in any of them is fatal to the node.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    name: &str,
    body: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    let shared = Arc::clone(shared);
    let name = format!("n{}-{name}", shared.identity.node.get());
    thread::Builder::new().name(name.clone()).spawn(move || {
        // Unwind safety: the node stops, so no state that the body touched is used again.
        match catch_unwind(AssertUnwindSafe(body)) {
            Ok(Ok(())) => {}
            Ok(Err(error)) => fail(&shared, &error),
            Err(_) => fail(&shared, &format!("the thread {name} panicked")),
        }
    })
}

impl ReplicaHandle {
    /// Wraps a task that the node needs for as long as it runs. A panic in it is fatal to the node.
    pub(crate) fn supervise<F: Future>(
        &self,
        name: &'static str,
        task: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        let shared = Arc::clone(&self.replica.node);
        // An `async fn` would otherwise keep room for the task twice.
        supervised(name, Box::pin(task), move |reason| fail(&shared, reason))
    }
}

/// Stops the node, because continuing could violate its guarantees.
pub(crate) fn fail(shared: &Shared, reason: &str) {
    let node = shared.identity.node;
    tracing::error!("{node} cannot continue: {reason}");
    if shared.config.on_fatal == OnFatal::Abort {
        // The log collector may buffer the line above, so it is also written directly.
        let line = format!("fatal: {node} cannot continue: {reason}\n");
        write_last_line(line);
        if shared.damaged.load(Ordering::Acquire) && can_be_repaired(shared, |_| true) {
            tracing::warn!("{node} restarts to resync its unreadable data from its peers");
            let error = restart();
            tracing::error!("the restart failed: {error}");
        }
        std::process::abort();
    }
    halt(shared, reason);
}

/// Stops the node at once, and leaves it to its owner to report the reason.
pub(crate) fn halt(shared: &Shared, reason: &str) {
    shared.halted.store(true, Ordering::Release);
    shared.failed.send_replace(Some(reason.into()));
    shared.inbox.close();
}

/// Writes to stderr, but does not let a stalled reader keep a failed node alive.
fn write_last_line(line: String) {
    let (done, is_done) = std::sync::mpsc::sync_channel(1);
    let write = move || done.send(io::Write::write_all(&mut io::stderr(), line.as_bytes()));
    // There is nowhere to report a failure.
    if thread::Builder::new().spawn(write).is_ok() {
        let _unseen = is_done.recv_timeout(Duration::from_secs(1));
    }
}

/// Whether a restart could repair this node's unreadable data, with the help of the live nodes.
pub(crate) fn can_be_repaired(shared: &Shared, is_live: impl Fn(NodeId) -> bool) -> bool {
    let own = shared.identity.node;
    shared.replicas.all().iter().all(|replica| {
        let voters = &replica.published.snapshot().membership.voters;
        // Its removal is a joint consensus, in which it still counts.
        let others = voters.iter().filter(|it| **it != own && is_live(**it));
        others.count() > voters.len() / 2
    })
}

/// How long a replica that differs from its peers waits before it is repaired. Several can find that
/// out from the same entry, and each needs the others for its repair, so they take turns.
pub(crate) fn repair_delay(replica: &Replica) -> Duration {
    let (own, voters) =
        (replica.node.identity.node, &replica.published.snapshot().membership.voters);
    let turn = if replica.published.is_leading() { 0 } else { 1 + voters.range(..own).count() };
    TURN * u32::try_from(turn).unwrap_or(u32::MAX)
}

/// Re-executes the program with the same arguments. Returns only on failure.
fn restart() -> io::Error {
    let mut words = env::args_os();
    let name = words.next().unwrap_or_default();
    match env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(words).exec(),
        Err(error) => error,
    }
}
