//! Reads, writes and deletes the files of this cluster's archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, thread};

use anyhow::{Context as _, Error, Result, ensure};
use backup::About;
use backup::archive::{
    Catalog, FileReader, FileWriter, Point, PointId, Position, Positions, Segment,
};
use kv_core::batch::take_payload_header;
use kv_node::api::{ArchiveSource, GroupSnapshot, UploadTask, Uploaded};
use stdx::{GroupId, LogIndex, NodeId};

use crate::backup::folder::Folder;

/// The pause after each MiB of a full backup, which leaves the CPU and the disk to clients.
const FULL_PAUSE: Duration = Duration::from_millis(8);

/// The entries that are searched for an archived time. A new leader's first times may be slightly
/// behind the last one of its predecessor.
const CHECKED_ENTRIES_MAX: usize = 256;

/// The error when the cluster's logs do not continue the archive.
#[derive(Debug)]
pub(super) struct Discontinuity(pub(super) &'static str);

pub(super) const ROLLED_BACK: Discontinuity = Discontinuity("the cluster's data was rolled back");

impl fmt::Display for Discontinuity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for Discontinuity {}

/// A restore point with its groups.
#[derive(Clone, Debug)]
pub(super) struct Tip {
    pub(super) point: Point,
    pub(super) positions: Positions,
    /// The checksum of the segments of the point and its ancestors.
    pub(super) segment_sum: u64,
}

/// A complete full backup.
#[derive(Debug)]
pub(super) struct Full {
    pub(super) id: PointId,
    /// The last entry of each snapshot.
    pub(super) indexes: BTreeMap<GroupId, LogIndex>,
}

/// The archive that this node's operator has configured.
#[derive(Debug)]
pub(super) struct Archive {
    pub(super) source: ArchiveSource,
    pub(super) root: Folder,
    node: u64,
    /// Kept for the connections to the store.
    files: Mutex<Option<Files>>,
}

impl Archive {
    pub(super) const fn new(source: ArchiveSource, root: Folder, node: u64) -> Self {
        Self { source, root, node, files: Mutex::new(None) }
    }

    /// The files of this node's cluster.
    pub(super) fn files(&self) -> Result<Files> {
        let id = self.source.cluster_id().context("the cluster has not drawn its id yet")?;
        let (cluster, release) = (format!("{id:016x}"), crate::VERSION.to_owned());
        let mut known = self.files.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(files) = known.as_ref().filter(|it| it.about.cluster == cluster) {
            return Ok(files.clone());
        }
        let folder = Folder::new(&self.root.path(&cluster))?.with_timeout();
        let about = About { cluster, node: self.node, made_ms: 0, release };
        let files = Files { source: self.source.clone(), folder, about, avoided: Arc::default() };
        Ok(known.insert(files).clone())
    }
}

#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) source: ArchiveSource,
    pub(super) folder: Folder,
    pub(super) about: About,
    /// The nodes that are not asked for uploads, and until when.
    pub(super) avoided: Arc<Mutex<BTreeMap<NodeId, Instant>>>,
}

impl Files {
    /// The point to continue from. The announced one saves a listing, which may take a minute.
    pub(super) fn find_tip(&self) -> Result<Option<Tip>> {
        let announced = self.source.last_point();
        let announced = announced.and_then(|it| Point::parse(str::from_utf8(&it).ok()?));
        if let Some(tip) = self.read_tip(announced)? {
            return Ok(Some(tip));
        }
        // Beside a rival history, the last point may be the other cluster's.
        let catalog = Catalog::new(&self.folder.names()?);
        self.read_tip(catalog.last().filter(|_| catalog.rivals().is_none()))
    }

    fn read_tip(&self, point: Option<Point>) -> Result<Option<Tip>> {
        let Some(point) = point else { return Ok(None) };
        let Some(mut file) = self.folder.open(&point.to_string())? else { return Ok(None) };
        let unreadable = Discontinuity("the last restore point is unreadable");
        let file = FileReader::open(&mut file).map_err(|it| Error::new(it).context(unreadable))?;
        Ok(Some(Tip { point, positions: file.positions, segment_sum: file.segments.total }))
    }

    /// Detects a cluster that was started from copies of its directories: it has written other
    /// entries, with other times, under the indexes of the archived ones.
    pub(super) fn check_history(&self, tip: &Tip, now: &Positions) -> Result<()> {
        for (group, position) in tip.positions.iter().filter(|it| now.contains_key(it.0)) {
            ensure!(self.leads_to(*group, *position)?, ROLLED_BACK);
        }
        Ok(())
    }

    /// Whether a group's log gives it the archived time at the archived index, as far as the log
    /// is retained. That time is the latest of any entry, which is nearly always the last one.
    fn leads_to(&self, group: GroupId, position: Position) -> Result<bool> {
        let mut has_earlier_time = false;
        for index in (1..=position.index.get()).rev().take(CHECKED_ENTRIES_MAX).map(LogIndex::new) {
            let entries = self.source.entries(group, index, index).map_err(Error::msg)?;
            let Some(payload) = entries.as_ref().and_then(|it| it.first()) else { break };
            // The entries of Raft itself have no time.
            let Ok(header) = take_payload_header(&mut &payload[..]) else { continue };
            if header.stamp.now_ms >= position.now_ms {
                return Ok(header.stamp.now_ms == position.now_ms);
            }
            has_earlier_time = true;
        }
        Ok(!has_earlier_time)
    }

    /// Copies snapshots and logs from the groups' replicas, from this node's if it has one.
    pub(super) fn copy(
        &self,
        tasks: &[UploadTask],
        file: &mut FileWriter<'_>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<Uploaded> {
        let mut copied = Uploaded::default();
        for &UploadTask { group, from, to, .. } in tasks {
            if let Some(to) = to {
                copied.log_bytes += self.copy_log(group, from, to, file)?;
            } else {
                let snapshot = self.source.snapshot(group, from).map_err(Error::msg)?;
                ensure!(snapshot.index >= from, "a replica of {group} is behind");
                copied.indexes.insert(group, snapshot.index);
                self.copy_snapshot(group, &snapshot, FULL_PAUSE, file, is_wanted)?;
            }
        }
        Ok(copied)
    }

    /// Returns the bytes of the entries `from..=to`.
    fn copy_log(
        &self,
        group: GroupId,
        mut from: LogIndex,
        to: LogIndex,
        file: &mut FileWriter<'_>,
    ) -> Result<u64> {
        let mut bytes = 0;
        while from <= to {
            let entries = self.source.entries(group, from, to).map_err(Error::msg)?;
            let gone = Discontinuity("the nodes no longer have the log since the last point");
            for payload in entries.ok_or(gone)? {
                file.entry(group, from, &payload)?;
                (from, bytes) = (from.next(), bytes + payload.len() as u64);
            }
        }
        Ok(bytes)
    }

    pub(super) fn copy_snapshot(
        &self,
        group: GroupId,
        snapshot: &GroupSnapshot,
        pause: Duration,
        file: &mut FileWriter<'_>,
        is_wanted: &dyn Fn() -> bool,
    ) -> Result<()> {
        loop {
            ensure!(is_wanted(), "another node has become the archiver");
            let chunk = self.source.chunk(snapshot).map_err(Error::msg)?;
            file.snapshot_chunk(group, &chunk)?;
            if chunk.is_empty() {
                return Ok(());
            }
            thread::sleep(pause);
        }
    }

    /// Deletes what no time since `horizon_ms` needs. If a file of `tip` is missing, it deletes
    /// nothing and returns false.
    pub(super) fn prune(&self, tip: &Tip, horizon_ms: u64) -> Result<bool> {
        let names = self.folder.names()?;
        let (catalog, hours) = (Catalog::new(&names), self.folder.names_in(Segment::FOLDER)?);
        let is_intact =
            catalog.is_intact(tip.point.id) && self.has_all_segments(tip, &catalog, &hours)?;
        if is_intact && let Some(first) = catalog.first_needed(horizon_ms) {
            self.folder
                .remove(&names, |name| PointId::of_file(name).is_some_and(|id| id < first))?;
            // A point's segments have the time of its parent.
            let parent = catalog.ancestry(first).next().and_then(|it| it.parent);
            self.prune_segments(&hours, parent.unwrap_or(first).time_ms)?;
        }
        Ok(is_intact)
    }

    /// Whether the segments of a point's full backup and of the points since then exist. The late
    /// write of a failed upload also makes this false, which costs one full backup.
    fn has_all_segments(&self, tip: &Tip, catalog: &Catalog, hours: &[String]) -> Result<bool> {
        let Some(base) = tip.point.base else { return Ok(false) };
        let Some(mut full) = self.folder.open(&base.full_name())? else { return Ok(false) };
        let Ok(full) = FileReader::open(&mut full).map(|it| it.segments) else { return Ok(false) };
        let points = catalog.ancestry(tip.point.id).take_while(|it| it.id > base);
        let nonces = BTreeSet::from_iter(points.map(|it| it.id.nonce));
        let (mut missing, mut sum) = (BTreeSet::from_iter(full.own), full.total);
        let first_hour = Segment::hour_of(base.time_ms);
        for hour in hours.iter().filter(|it| **it >= first_hour) {
            let names = self.folder.names_in(&format!("{}/{hour}", Segment::FOLDER))?;
            for segment in names.iter().filter_map(|name| Segment::parse(name)) {
                missing.remove(&segment);
                if nonces.contains(&segment.id.nonce) {
                    sum = segment.add_to(sum);
                }
            }
        }
        Ok(missing.is_empty() && sum == tip.segment_sum)
    }

    /// Deletes the segments before a time, also unfinished ones and those that no file lists.
    fn prune_segments(&self, hours: &[String], first_ms: u64) -> Result<()> {
        let first_hour = Segment::hour_of(first_ms);
        let is_old = |name: &String| PointId::of_file(name).is_some_and(|it| it.time_ms < first_ms);
        for hour in hours.iter().filter(|it| it.parse::<u64>().is_ok() && **it <= first_hour) {
            let folder = format!("{}/{hour}", Segment::FOLDER);
            if *hour < first_hour {
                self.folder.remove_folder(&folder)?;
            } else {
                let old = self.folder.names_in(&folder)?.into_iter().filter(is_old);
                let paths = Vec::from_iter(old.map(|name| format!("{folder}/{name}")));
                self.folder.remove(&paths, |_| true)?;
            }
        }
        Ok(())
    }

    pub(super) fn about_at(&self, id: PointId) -> About {
        About { made_ms: id.time_ms, ..self.about.clone() }
    }
}
