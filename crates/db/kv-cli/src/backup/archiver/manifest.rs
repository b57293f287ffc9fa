//! Writes a restore point or a full backup: first its segments, on the groups' own nodes, and then
//! the file that lists them.
//!
//! A node that fails is replaced by another replica. What no node uploads, the archiver pulls into
//! its own file. It lists only segments that it has found in its own archive, so nodes that write
//! elsewhere cannot leave that archive incomplete.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::PoisonError;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result, ensure};
use backup::archive::{FileReader, FileWriter, Point, PointId, Positions, Segment, Segments};
use bytes::Bytes;
use kv_node::api::{GroupSnapshot, Upload, UploadTask, Uploaded};
use stdx::{GroupId, LogIndex, NodeId};

use super::LOG_TARGET;
use super::files::{Files, Full, Tip};

/// The most nodes that are asked for one group's data.
const CANDIDATES_MAX: usize = 3;
/// A node that has failed an upload gets no other for this long, in case its store hangs.
const AVOIDED_FOR: Duration = Duration::from_secs(60);
/// The most segments that are looked up at once.
const LOOKUPS_MAX: usize = 32;

const DEPOSED: &str = "another node has become the archiver";

/// One attempt at a file. Dropping it deletes the segments that no file can list.
pub(super) struct Manifest {
    files: Files,
    /// The point that the segments continue. The first point of a chain has no data.
    parent: Option<Point>,
    /// The random part of the segments' names. A new point takes it for its id.
    pub(super) nonce: u64,
    next_number: u64,
    stored: Vec<Segment>,
    /// The segments that may exist, but are not to be listed.
    abandoned: Vec<Segment>,
    /// The segments that were too small for a file of their own.
    inline: Vec<Bytes>,
    /// The snapshots that the archiver pulls, which are open since before the cut.
    snapshots: BTreeMap<GroupId, GroupSnapshot>,
    /// The last entry of every snapshot.
    indexes: BTreeMap<GroupId, LogIndex>,
    log_bytes: u64,
    failed: BTreeMap<NodeId, Error>,
}

impl Manifest {
    pub(super) fn new(files: &Files, parent: Option<&Tip>) -> Self {
        Self {
            files: files.clone(),
            parent: parent.map(|it| it.point),
            nonce: stdx::random_id(),
            next_number: 0,
            stored: Vec::new(),
            abandoned: Vec::new(),
            inline: Vec::new(),
            snapshots: BTreeMap::new(),
            indexes: BTreeMap::new(),
            log_bytes: 0,
            failed: BTreeMap::new(),
        }
    }

    /// Takes the snapshots of a point's new groups, and returns the last entry of each.
    pub(super) fn add_groups(&mut self, groups: &[GroupId]) -> Result<BTreeMap<GroupId, LogIndex>> {
        let task = |&group| UploadTask { group, from: LogIndex::ZERO, to: None, data_bytes: 0 };
        for UploadTask { group, from, .. } in self.delegate(groups.iter().map(task).collect())? {
            let snapshot = self.files.source.snapshot(group, from).map_err(Error::msg)?;
            self.indexes.insert(group, snapshot.index);
            self.snapshots.insert(group, snapshot);
        }
        Ok(self.indexes.clone())
    }

    /// Stores a point with each group's entries after `starts`, and adds its segments to `tip`.
    /// Returns the bytes of those entries.
    pub(super) fn write_point(
        mut self,
        tip: &mut Tip,
        starts: &BTreeMap<GroupId, LogIndex>,
    ) -> Result<u64> {
        let tasks = tip.positions.iter().filter_map(|(&group, position)| {
            let start = starts.get(&group).filter(|start| **start < position.index)?;
            Some(UploadTask { group, from: start.next(), to: Some(position.index), data_bytes: 0 })
        });
        // Segments are replayed first, so a log cannot be in one if its snapshot is not.
        let (mut pulled, others): (Vec<_>, _) =
            tasks.partition(|it| self.snapshots.contains_key(&it.group));
        pulled.extend(self.delegate(others)?);
        tip.segment_sum = self.stored.iter().fold(tip.segment_sum, |sum, it| it.add_to(sum));
        self.write(&tip.point.to_string(), tip, &tip.positions, &pulled)?;
        Ok(self.log_bytes)
    }

    /// Stores a full backup that begins after a point. `sizes` has each group's data bytes.
    pub(super) fn write_full(mut self, tip: &Tip, sizes: &BTreeMap<GroupId, u64>) -> Result<Full> {
        let tasks = tip.positions.iter().map(|(&group, position)| {
            let data_bytes = sizes.get(&group).copied().unwrap_or(0);
            UploadTask { group, from: position.index, to: None, data_bytes }
        });
        let pulled = self.delegate(tasks.collect())?;
        self.write(&tip.point.id.full_name(), tip, &Positions::new(), &pulled)?;
        Ok(Full { id: tip.point.id, indexes: take(&mut self.indexes) })
    }

    fn write(
        &mut self,
        name: &str,
        tip: &Tip,
        positions: &Positions,
        pulled: &[UploadTask],
    ) -> Result<()> {
        let files = self.files.clone();
        // A deposed archiver may complete a point, which is brief, but no snapshot.
        let is_wanted = || files.source.is_leader();
        let mut sink = files.folder.create(name, pulled.iter().map(|it| it.data_bytes).sum())?;
        let segments = Segments { own: self.stored.clone(), total: tip.segment_sum };
        let about = files.about_at(tip.point.id);
        let mut file = FileWriter::with_segments(&mut sink, &about, positions, &segments)?;
        for (group, snapshot) in &self.snapshots {
            files.copy_snapshot(*group, snapshot, Duration::ZERO, &mut file, &is_wanted)?;
        }
        for segment in &self.inline {
            file.append(FileReader::open(&mut &segment[..])?)?;
        }
        let copied = files.copy(pulled, &mut file, &is_wanted)?;
        file.finish()?;
        self.count(copied);
        // The file may exist even if its last request fails.
        self.stored.clear();
        sink.finish()?;
        self.avoid_failed_nodes();
        Ok(())
    }

    /// Has the groups' nodes run these tasks, and returns those that are left to the archiver.
    fn delegate(&mut self, mut tasks: Vec<UploadTask>) -> Result<Vec<UploadTask>> {
        let Some(parent) = self.parent else { return Ok(tasks) };
        let (own, mut left) = (NodeId::new(self.files.about.node), Vec::new());
        loop {
            let mut shares = BTreeMap::<NodeId, Vec<UploadTask>>::new();
            for task in take(&mut tasks) {
                match self.uploader_of(task.group) {
                    Some(node) => shares.entry(node).or_default().push(task),
                    None => left.push(task),
                }
            }
            if shares.keys().all(|node| *node == own) {
                left.extend(shares.into_values().flatten());
                return Ok(left);
            }
            tasks = self.upload(parent, shares);
            ensure!(tasks.is_empty() || self.files.source.is_leader(), DEPOSED);
        }
    }

    fn uploader_of(&self, group: GroupId) -> Option<NodeId> {
        let candidates = self.files.source.uploaders(group).into_iter();
        let avoided = self.files.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        let is_avoided = |node: &NodeId| avoided.get(node).is_some_and(|it| Instant::now() < *it);
        candidates.take(CANDIDATES_MAX).find(|it| !self.failed.contains_key(it) && !is_avoided(it))
    }

    /// Runs one upload on each node, and returns the tasks of those that failed.
    fn upload(
        &mut self,
        parent: Point,
        shares: BTreeMap<NodeId, Vec<UploadTask>>,
    ) -> Vec<UploadTask> {
        let (point, nonce) = (Bytes::from(parent.to_string()), self.nonce);
        let uploads = Vec::from_iter(shares.into_iter().map(|(node, tasks)| {
            self.next_number += 1;
            (node, Upload { point: point.clone(), nonce, number: self.next_number, tasks })
        }));
        let id = PointId { time_ms: parent.id.time_ms, nonce };
        let segments = Vec::from_iter(uploads.iter().map(|it| Segment { id, number: it.1.number }));
        let results = self.files.source.upload(&uploads).into_iter();
        let mut results = Vec::from_iter(results.map(|it| it.map_err(Error::msg)));
        self.look_up(&segments, &mut results);
        let mut failed = Vec::new();
        for (((node, upload), segment), result) in uploads.into_iter().zip(segments).zip(results) {
            match result {
                Ok(uploaded) => {
                    if uploaded.inline.is_empty() {
                        self.stored.push(segment);
                    } else {
                        self.inline.push(uploaded.inline.clone());
                    }
                    self.count(uploaded);
                }
                Err(error) => {
                    self.abandoned.push(segment);
                    self.failed.insert(node, error);
                    failed.extend(upload.tasks);
                }
            }
        }
        failed
    }

    /// Fails the uploads whose segments are not in this node's archive.
    fn look_up(&self, segments: &[Segment], results: &mut [Result<Uploaded>]) {
        let folder = &self.files.folder;
        let look_up = |segment: &Segment| {
            let exists = folder.exists(&segment.to_string())?;
            ensure!(exists, "its segment is not in the leader's archive");
            Ok(())
        };
        let pairs = segments.iter().zip(results);
        let mut stored =
            Vec::from_iter(pairs.filter(|it| it.1.as_ref().is_ok_and(|it| it.inline.is_empty())));
        for pairs in stored.chunks_mut(LOOKUPS_MAX) {
            thread::scope(|scope| {
                for (segment, result) in pairs {
                    scope.spawn(move || {
                        if let Err(error) = look_up(segment) {
                            **result = Err(error);
                        }
                    });
                }
            });
        }
    }

    fn count(&mut self, uploaded: Uploaded) {
        self.log_bytes += uploaded.log_bytes;
        self.indexes.extend(uploaded.indexes);
    }

    /// Called once the file is stored, which shows that the store itself was not at fault.
    fn avoid_failed_nodes(&self) {
        let Some((node, error)) = self.failed.first_key_value() else { return };
        let nodes = Vec::from_iter(self.failed.keys().map(|it| it.get().to_string())).join(", ");
        tracing::warn!(
            target: LOG_TARGET,
            "other nodes upload to the archive in place of these: {nodes}; node {} failed: {error:#}",
            node.get()
        );
        let mut avoided = self.files.avoided.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        avoided.retain(|_, until| now < *until);
        avoided.extend(self.failed.keys().map(|node| (*node, now + AVOIDED_FOR)));
    }
}

impl Drop for Manifest {
    fn drop(&mut self) {
        let names = self.abandoned.iter().chain(&self.stored).map(Segment::to_string);
        if let Err(error) = self.files.folder.discard(names.collect()) {
            tracing::debug!(target: LOG_TARGET, "unused segments are left to retention: {error:#}");
        }
    }
}
