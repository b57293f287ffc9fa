//! The threads and tasks of a node, and their shutdown.

use core::panic::AssertUnwindSafe;
use core::time::Duration;
use std::panic::catch_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::thread::{self, JoinHandle};

use parking_lot::Mutex;
use raft::PeerProgress;
use tokio::task::{AbortHandle, JoinSet, spawn_blocking};
use tokio::time::timeout;

use crate::config::OnFatal;
use crate::disk::DataDir;
use crate::node::checkpointer::Checkpointer;
use crate::node::handle::ReplicaHandle;
use crate::node::inbox::Control;
use crate::node::log_writer::LogQueue;
use crate::node::replica::Replica;
use crate::node::shared::{Shared, ShutdownMode};
use crate::node::status::Role;
use crate::node::{fetcher, repair};
use crate::shards::cleanup;
use crate::shards::router::Router;
use crate::snapshot;
use crate::supervision::supervised;
use crate::transport::Transport;

/// Spawns a thread of the node. An error or a panic in any of them is fatal to the node.
pub(crate) fn spawn(
    shared: &Arc<Shared>,
    name: &str,
    body: impl FnOnce() -> Result<(), String> + Send + 'static,
) -> std::io::Result<JoinHandle<()>> {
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
pub(super) fn fail(shared: &Shared, reason: &str) {
    let node = shared.identity.node;
    tracing::error!("{node} cannot continue: {reason}");
    if shared.config.on_fatal == OnFatal::Abort {
        // The log collector may buffer the line above, so it is also written directly.
        let line = format!("fatal: {node} cannot continue: {reason}\n");
        write_last_line(line);
        if shared.damaged.load(Ordering::Acquire) && repair::is_possible(shared, |_| true) {
            tracing::warn!("{node} restarts to resync its unreadable data from its peers");
            let error = repair::restart();
            tracing::error!("the restart failed: {error}");
        }
        std::process::abort();
    }
    shared.halted.store(true, Ordering::Release);
    shared.failed.send_replace(Some(reason.into()));
    shared.inbox.close();
}

/// Writes to stderr, but does not let a stalled reader keep a failed node alive.
fn write_last_line(line: String) {
    let (done, is_done) = std::sync::mpsc::sync_channel(1);
    let write =
        move || done.send(std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()));
    // There is nowhere to report a failure.
    if thread::Builder::new().spawn(write).is_ok() {
        let _unseen = is_done.recv_timeout(Duration::from_secs(1));
    }
}

/// The resources that a shutdown must stop.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) worker: JoinHandle<()>,
    /// Disconnects when the worker has stopped. Its thread ends later, with the transport.
    pub(crate) working: Receiver<()>,
    pub(crate) writer: JoinHandle<()>,
    pub(crate) checkpointer: JoinHandle<()>,
    pub(crate) fetcher: JoinHandle<()>,
    pub(crate) snapshots: JoinHandle<()>,
    pub(crate) tasks: Vec<AbortHandle>,
    /// Must be the last field: dropping it unlocks the directory.
    pub(crate) data: DataDir,
}

/// The threads' input queues.
#[derive(Debug)]
pub(crate) struct Queues {
    pub(crate) log: Arc<LogQueue>,
    pub(crate) fetches: Arc<fetcher::Queue>,
    pub(crate) snapshots: Arc<snapshot::Queue>,
    pub(crate) checkpointer: Arc<Checkpointer>,
}

/// Owns a node's threads until it is shut down or halted.
#[derive(Debug)]
pub(crate) struct Runner {
    /// The home group's replica.
    pub(crate) home: Arc<Replica>,
    pub(crate) transport: Transport,
    pub(crate) queues: Queues,
    pub(crate) running: Mutex<Option<Running>>,
}

impl Runner {
    /// Stops everything immediately, as a crash would.
    pub(crate) fn halt(&self) {
        let running = self.running.lock().take();
        let Some(running) = running else { return };
        self.home.node.halted.store(true, Ordering::Release);
        self.home.node.inbox.close();
        self.queues.log.close(false);
        self.queues.checkpointer.close(false);
        self.end(running);
        self.home.node.stopped.send_replace(true);
    }

    /// Shuts the node down gracefully. Leadership is transferred first, so the cluster stays
    /// available.
    pub(crate) async fn shut_down(self: Arc<Self>, mode: ShutdownMode) {
        let limit = self.home.node.config.shutdown_timeout;
        self.home.node.leave_roster();
        let home =
            ReplicaHandle { replica: Arc::clone(&self.home), transport: self.transport.clone() };
        match mode {
            ShutdownMode::TransferLeadership => transfer_leaderships(&home).await,
            ShutdownMode::Together => {}
        }
        cleanup::flush(&Router::new(&home)).await;
        self.home.node.shutting_down.store(true, Ordering::Release);
        self.home.node.inbox.control(Control::Stop);
        let running = self.running.lock().take();
        if let Some(running) = running {
            let runner = Arc::clone(&self);
            let ended = spawn_blocking(move || runner.end_in_order(running));
            if timeout(limit, ended).await.is_err() {
                tracing::warn!(
                    "the shutdown timed out; changes since the last checkpoint will be replayed from the log"
                );
            }
        }
        self.home.node.stopped.send_replace(true);
    }

    fn end_in_order(&self, running: Running) {
        let Running { worker, working, writer, checkpointer, fetcher, snapshots, tasks, data } =
            running;
        // Proposals in flight need the log and the peers until the worker is done.
        let _disconnected = working.recv();
        self.home.node.apply_pool.close();
        self.queues.log.close(true);
        join(writer);
        self.queues.checkpointer.close(true);
        join(checkpointer);
        self.finish(worker, fetcher, snapshots, &tasks);
        drop(data);
    }

    fn end(&self, running: Running) {
        let Running { worker, working, writer, checkpointer, fetcher, snapshots, tasks, data } =
            running;
        let _disconnected = working.recv();
        self.home.node.apply_pool.close();
        join(writer);
        join(checkpointer);
        self.finish(worker, fetcher, snapshots, &tasks);
        drop(data);
    }

    fn finish(
        &self,
        worker: JoinHandle<()>,
        fetcher: JoinHandle<()>,
        snapshots: JoinHandle<()>,
        tasks: &[AbortHandle],
    ) {
        self.home.node.io_pool.close();
        self.queues.fetches.close();
        self.queues.snapshots.close();
        join(fetcher);
        join(snapshots);
        for task in tasks {
            task.abort();
        }
        self.transport.close();
        join(worker);
        self.home.node.replicas.clear();
    }
}

/// Transfers the leadership of every group that this node leads.
pub(crate) async fn transfer_leaderships(home: &ReplicaHandle) {
    let config = &home.node().config;
    // A transfer that takes longer than an election gains nothing.
    let limit = config.raft.election_timeout_max.min(config.shutdown_timeout / 2);
    let replicas = home.node().replicas.all().into_iter();
    let groups =
        replicas.map(|replica| ReplicaHandle { replica, transport: home.transport.clone() });
    groups.map(|group| transfer_leadership(group, limit)).collect::<JoinSet<()>>().join_all().await;
}

/// Transfers a group's leadership, if this node leads and another voter is reachable.
async fn transfer_leadership(handle: ReplicaHandle, limit: Duration) {
    let (group, snapshot) = (handle.replica.group, handle.replica.published.snapshot());
    // Raft still counts on a voter that stopped a moment ago, and would wait for it.
    let live = handle.transport.live_nodes();
    let voters = snapshot.progress.iter().filter(|peer| peer.voter);
    let (up, down): (Vec<&PeerProgress>, Vec<_>) = voters.partition(|peer| live.contains(&peer.id));
    let best = up.iter().max_by_key(|peer| (!peer.unfit, peer.matched));
    let Some(best) = best.filter(|_| snapshot.role == Role::Leader) else {
        return;
    };
    let to = (!down.is_empty()).then_some(best.id);
    match timeout(limit, handle.transfer(to)).await {
        Ok(Ok(leader)) => tracing::info!("transferred leadership to {leader}"),
        Ok(Err(error)) => tracing::warn!("could not transfer the leadership of {group}: {error}"),
        Err(_) => tracing::warn!("could not transfer the leadership of {group} in time"),
    }
}

/// Waits for a thread. Panics inside were caught and reported there.
fn join(thread: JoinHandle<()>) {
    drop(thread.join());
}

#[cfg(test)]
mod tests {
    use crate::config::{Cluster, Config, OnFatal};
    use crate::node::Node;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_panic_in_a_lasting_task_stops_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, cluster) = (dir.path().join("data"), Cluster::Embedded);
        let config = Config { data_dir, cluster, on_fatal: OnFatal::Stop, ..Config::default() };
        let node = Node::start(config.validate().unwrap()).await.unwrap();
        let planted = async {
            tokio::task::yield_now().await;
            panic!("planted");
        };
        let task = tokio::spawn(node.handle().home().supervise("eviction", planted));
        let reason = node.failed().wait_for(Option::is_some).await.unwrap().clone();
        assert_eq!(reason.as_deref(), Some("the task for eviction panicked"));
        assert_eq!(task.await.unwrap(), None::<()>);
    }
}
