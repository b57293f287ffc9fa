//! The threads and tasks of a node, and their shutdown.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::timeout;

use crate::api::Handle;
use crate::disk::DataDir;
use crate::replica::checkpointer::Checkpointer;
use crate::replica::inbox::Control;
use crate::replica::log_writer::LogQueue;
use crate::replica::shared::{Shared, ShutdownMode};
use crate::replica::transfer::transfer_leaderships;
use crate::replica::{fetcher, snapshot};
use crate::shards::cleanup;
use crate::shards::router::Router;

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
    pub(crate) handle: Handle,
    pub(crate) queues: Queues,
    pub(crate) running: Mutex<Option<Running>>,
}

impl Runner {
    fn shared(&self) -> &Shared {
        self.handle.node().shared()
    }

    /// Stops everything immediately, as a crash would.
    pub(crate) fn halt(&self) {
        let running = self.running.lock().take();
        let Some(running) = running else { return };
        self.shared().halted.store(true, Ordering::Release);
        self.shared().inbox.close();
        self.queues.log.close(false);
        self.queues.checkpointer.close(false);
        self.end(running);
        self.shared().stopped.send_replace(true);
    }

    /// Shuts the node down gracefully. Leadership is transferred first, so the cluster stays
    /// available.
    pub(crate) async fn shut_down(self: Arc<Self>, mode: ShutdownMode) {
        let limit = self.shared().config.shutdown_timeout;
        self.shared().leave_roster();
        let node = self.handle.node();
        match mode {
            ShutdownMode::TransferLeadership => transfer_leaderships(&node.home).await,
            ShutdownMode::Together => {}
        }
        cleanup::flush(&Router::new(node)).await;
        self.shared().shutting_down.store(true, Ordering::Release);
        self.shared().inbox.control(Control::Stop);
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
        self.shared().stopped.send_replace(true);
    }

    fn end_in_order(&self, running: Running) {
        let Running { worker, working, writer, checkpointer, fetcher, snapshots, tasks, data } =
            running;
        // Proposals in flight need the log and the peers until the worker is done.
        let _disconnected = working.recv();
        self.shared().apply_pool.close();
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
        self.shared().apply_pool.close();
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
        self.shared().io_pool.close();
        self.queues.fetches.close();
        self.queues.snapshots.close();
        join(fetcher);
        join(snapshots);
        for task in tasks {
            task.abort();
        }
        self.handle.node().transport().close();
        join(worker);
        self.shared().replicas.close();
    }
}

/// Waits for a thread. Panics inside were caught and reported there.
fn join(thread: JoinHandle<()>) {
    drop(thread.join());
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use stdx::GroupId;
    use tokio::time::timeout;

    use crate::config::{Cluster, Config, OnFatal};
    use crate::node::Node;
    use crate::shards::controller::Controller;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_replica_that_is_created_after_a_halt_does_not_keep_the_node_alive() {
        let dir = tempfile::tempdir().unwrap();
        let (data_dir, cluster) = (dir.path().join("data"), Cluster::Embedded);
        let config = Config { data_dir, cluster, on_fatal: OnFatal::Stop, ..Config::default() };
        let node = Node::start(config.validate().unwrap()).await.unwrap();
        let controller = Controller::new(node.handle().node());
        let mut alive = controller.node().shared().alive.subscribe();
        drop(node);
        controller.host(GroupId::new(2), Vec::new()).await.unwrap();
        drop(controller);
        timeout(Duration::from_secs(60), alive.changed()).await.unwrap().unwrap_err();
    }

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
        let task = tokio::spawn(node.handle().node().supervise("eviction", planted));
        let reason = node.failed().wait_for(Option::is_some).await.unwrap().clone();
        assert_eq!(reason.as_deref(), Some("the task for eviction panicked"));
        assert_eq!(task.await.unwrap(), None::<()>);
    }
}
