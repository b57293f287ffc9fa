//! What an archiver needs from the cluster: consistent cuts, log entries and snapshots.
//!
//! The archiver runs on a thread of the home group's leader. It has the groups' own nodes
//! [`upload`] their data, and pulls from any replica what they cannot. Writes never wait for it:
//! nodes only retain a bounded amount of log ([`state`]).

pub(crate) mod client;
mod cut;
pub(crate) mod handle;
mod idle;
mod on_demand;
pub(crate) mod request;
pub(crate) mod session;
pub(crate) mod state;
mod upload;

use core::sync::atomic::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use stdx::{ByteSize, GroupId, LogIndex, NodeId};
use tokio::runtime;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::archive::handle::ArchiveHandle;
use crate::config::Cluster;
use crate::diagnosis::report::Flush;
use crate::diagnosis::state::Recorder;
use client::{Client, Link};
pub use request::{ArchiveError, ArchivedBackup, Cut, GroupState, Upload, UploadTask, Uploaded};
use request::{Progress, Request};
pub use upload::Uploader;

/// The cluster, for an archiver. Calls block, so they must be made outside the runtime.
#[derive(Clone, Debug)]
pub struct ArchiveSource {
    recorder: Arc<Recorder>,
    client: Client,
    runtime: runtime::Handle,
    /// Whether cuts are allowed. Locked during one.
    is_open: Arc<Mutex<bool>>,
}

/// A group's snapshot that is being read.
#[derive(Debug)]
pub struct GroupSnapshot {
    /// Its last entry.
    pub index: LogIndex,
    link: Arc<Mutex<Link>>,
}

impl ArchiveSource {
    /// Makes this node retain its log for the archive, up to `backlog_max`.
    pub(crate) fn new(
        archive: ArchiveHandle,
        recorder: Arc<Recorder>,
        backlog_max: ByteSize,
    ) -> Self {
        archive.state.enable(backlog_max);
        Self {
            recorder,
            client: Client::new(archive),
            runtime: runtime::Handle::current(),
            is_open: Arc::new(Mutex::new(true)),
        }
    }

    /// Whether this node should archive now.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.client.is_leader()
    }

    /// The cluster's unique id, once it has one.
    #[must_use]
    pub fn cluster_id(&self) -> Option<u64> {
        let node = self.client.archive.node.shared();
        // A cluster that grew from a single node has a random number instead of a name.
        let is_named = matches!(node.config.cluster, Cluster::Static { .. });
        let number = (!is_named).then_some(node.identity.cluster);
        node.enrolment.id.get().or(number)
    }

    /// The name of the latest restore point that this node was told of.
    #[must_use]
    pub fn last_point(&self) -> Option<Bytes> {
        self.client.archive.state.last_point()
    }

    /// The groups that a cut must include now.
    ///
    /// # Errors
    ///
    /// When the slot configuration cannot be read.
    pub fn groups(&self) -> Result<Vec<GroupId>, ArchiveError> {
        let client = self.client.clone();
        self.run(async move { cut::groups(&client).await })
    }

    /// The state of these groups at one instant during the call.
    ///
    /// # Errors
    ///
    /// When a group does not answer, or the groups have changed.
    pub fn cut(&self, groups: Vec<GroupId>) -> Result<Cut, ArchiveError> {
        let (client, is_open) = (self.client.clone(), Arc::clone(&self.is_open));
        self.run(async move {
            let is_open = is_open.lock().await;
            if !*is_open {
                return Err(ArchiveError::new("the node is shutting down"));
            }
            cut::take(&client, &groups).await
        })
    }

    /// Keeps a cut until it can be stored. If others are waiting, all nodes keep it, for the next
    /// archiver.
    pub fn queue(&self, cut: Cut) {
        let (node, state) = (&self.client.archive.node, &self.client.archive.state);
        if state.queue(cut.clone(), node.shared().applied_bytes.load(Ordering::Relaxed)) > 1 {
            self.client.tell_peers(&Request::Cut(cut));
        }
    }

    /// The latest queued cut up to a date, or else the earliest.
    #[must_use]
    pub fn next_cut(&self, until_ms: u64) -> Option<Cut> {
        self.client.archive.state.next_cut(until_ms)
    }

    /// Removes the queued cuts up to a date.
    pub fn discard_cuts(&self, until_ms: u64) {
        self.client.archive.state.discard_cuts(until_ms);
    }

    /// Sets or clears the problem of one part of the archiver, for the node's status.
    pub fn report(&self, part: &'static str, problem: Option<String>) {
        let mut problems = self.client.archive.state.problems.lock();
        problems.remove(part);
        problems.extend(problem.map(|problem| (part, problem)));
    }

    /// The flushes that this node has learnt of, from a number on, with their numbers.
    #[must_use]
    pub fn flushes_from(&self, first: u64) -> Vec<(u64, Flush)> {
        self.recorder.flushes_from(first)
    }

    /// The cluster's date.
    #[must_use]
    pub fn date_ms(&self) -> u64 {
        self.client.archive.node.home.replica.date_ms()
    }

    /// The payloads of at least one of the committed entries `from..=to`. `None` if every live
    /// replica has compacted the first.
    ///
    /// # Errors
    ///
    /// When no replica of the group answers.
    pub fn entries(
        &self,
        group: GroupId,
        from: LogIndex,
        to: LogIndex,
    ) -> Result<Option<Vec<Bytes>>, ArchiveError> {
        let client = self.client.clone();
        self.run(async move { client.entries(group, from, to).await })
    }

    /// Opens a snapshot that contains the entry `from`.
    ///
    /// # Errors
    ///
    /// When no replica of the group can send one.
    pub fn snapshot(&self, group: GroupId, from: LogIndex) -> Result<GroupSnapshot, ArchiveError> {
        let client = self.client.clone();
        let (index, link) = self.run(async move { client.snapshot(group, from).await })?;
        Ok(GroupSnapshot { index, link: Arc::new(Mutex::new(link)) })
    }

    /// The next chunk of a snapshot. The last one is empty.
    ///
    /// # Errors
    ///
    /// When the link to the replica fails.
    pub fn chunk(&self, snapshot: &GroupSnapshot) -> Result<Bytes, ArchiveError> {
        let (archive, link) = (self.client.archive.clone(), Arc::clone(&snapshot.link));
        self.run(async move { link.lock().await.ask(&archive, Request::Chunk).await })
    }

    /// Lets archivers ask this node for uploads, for as long as the caller keeps the uploader.
    pub fn serve_uploads(&self, uploader: &Arc<dyn Uploader>) {
        self.client.archive.state.uploads.uploader.get_or_init(|| Arc::downgrade(uploader));
    }

    /// The nodes that can upload a group's data, its leader first.
    #[must_use]
    pub fn uploaders(&self, group: GroupId) -> Vec<NodeId> {
        self.client.leader_first(group)
    }

    /// Runs these uploads at the same time, and returns their results in order.
    #[must_use]
    pub fn upload(&self, uploads: &[(NodeId, Upload)]) -> Vec<Result<Uploaded, ArchiveError>> {
        let tasks = Vec::from_iter(uploads.iter().cloned().map(|(node, upload)| {
            let client = self.client.clone();
            self.runtime.spawn(async move { client.upload(node, upload).await })
        }));
        tasks.into_iter().map(|task| self.runtime.block_on(task)?).collect()
    }

    /// The date after which a full backup must begin, if a client waits for one.
    #[must_use]
    pub fn backup_wanted_after(&self) -> Option<u64> {
        self.client.archive.state.on_demand.lock().wanted_after(self.date_ms())
    }

    /// Answers the clients that asked for a full backup before this one began.
    pub fn complete_backups(&self, began_ms: u64, backup: ArchivedBackup) {
        self.client.archive.state.on_demand.lock().complete(began_ms, backup);
    }

    /// Tells the clients that wait for a full backup why there is none.
    pub fn fail_backups(&self, reason: &str) {
        self.client.archive.state.on_demand.lock().fail(reason);
    }

    /// Tells all nodes of a stored point, so that they may compact their logs up to it.
    pub fn announce(&self, point: String, cut: &Cut, is_restorable: bool) {
        let indexes: BTreeMap<_, _> = cut.groups.iter().map(|(id, it)| (*id, it.index)).collect();
        let age_ms = self.date_ms().saturating_sub(cut.date_ms);
        let progress = Progress { point: point.into(), is_restorable, age_ms, indexes };
        let (node, state) = (&self.client.archive.node, &self.client.archive.state);
        state.advance(progress.clone(), node.shared().applied_bytes.load(Ordering::Relaxed));
        self.client.announce(&progress);
    }

    /// Waits for the current cut and refuses others, so that a shutdown leaves no group paused.
    pub async fn close(&self) {
        // A pause has expired by then.
        let limit = self.client.archive.node.config().leader_wait / 2;
        if let Ok(mut is_open) = timeout(limit, self.is_open.lock()).await {
            *is_open = false;
        }
    }

    /// Runs a task. Polling it on this thread would panic once the runtime has shut down.
    fn run<T: Send + 'static>(
        &self,
        task: impl Future<Output = Result<T, ArchiveError>> + Send + 'static,
    ) -> Result<T, ArchiveError> {
        self.runtime.block_on(self.runtime.spawn(task))?
    }
}
