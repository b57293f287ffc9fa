//! Reads, writes and deletes the files of this cluster's archive.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, thread};

use anyhow::{Error, Result, ensure};
use backup::About;
use backup::archive::{Catalog, FileReader, FileWriter, Point, PointId, Position, Positions};
use kv::api::{ArchiveSource, GroupSnapshot};
use kv_core::batch::take_payload_header;
use stdx::{GroupId, LogIndex};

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
}

/// A complete full backup.
#[derive(Debug)]
pub(super) struct Full {
    pub(super) id: PointId,
    /// The last entry of each snapshot.
    pub(super) indexes: BTreeMap<GroupId, LogIndex>,
}

#[derive(Clone, Debug)]
pub(super) struct Files {
    pub(super) source: ArchiveSource,
    pub(super) folder: Folder,
    pub(super) about: About,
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
        Ok(Some(Tip { point, positions: file.positions }))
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

    /// Stores a point: the snapshots of its new groups, and each group's entries after `starts`.
    /// Returns the bytes of those entries.
    pub(super) fn write_point(
        &self,
        tip: &Tip,
        snapshots: &BTreeMap<GroupId, GroupSnapshot>,
        starts: &BTreeMap<GroupId, LogIndex>,
    ) -> Result<u64> {
        let mut bytes = 0;
        self.folder.write(&tip.point.to_string(), 0, &mut |out| {
            let mut file = FileWriter::new(out, &self.about(tip), &tip.positions)?;
            for (group, position) in &tip.positions {
                if let Some(snapshot) = snapshots.get(group) {
                    self.copy_snapshot(*group, snapshot, Duration::ZERO, &mut file)?;
                }
                let mut index = starts.get(group).copied().unwrap_or(position.index);
                while index < position.index {
                    let entries = self.source.entries(*group, index.next(), position.index);
                    let gone =
                        Discontinuity("the nodes no longer have the log since the last point");
                    for payload in entries.map_err(Error::msg)?.ok_or(gone)? {
                        index = index.next();
                        bytes += payload.len() as u64;
                        file.entry(*group, index, &payload)?;
                    }
                }
            }
            Ok(file.finish()?)
        })?;
        Ok(bytes)
    }

    /// Stores a full backup that begins after a point.
    pub(super) fn write_full(&self, tip: &Tip, data_bytes: u64) -> Result<Full> {
        let (id, mut indexes) = (tip.point.id, BTreeMap::new());
        self.folder.write(&id.full_name(), data_bytes, &mut |out| {
            let mut file = FileWriter::new(out, &self.about(tip), &Positions::new())?;
            for (group, position) in &tip.positions {
                let snapshot = self.source.snapshot(*group, position.index).map_err(Error::msg)?;
                ensure!(snapshot.index >= position.index, "a replica of {group} is behind");
                indexes.insert(*group, snapshot.index);
                self.copy_snapshot(*group, &snapshot, FULL_PAUSE, &mut file)?;
            }
            Ok(file.finish()?)
        })?;
        Ok(Full { id, indexes })
    }

    /// Deletes what no time since `horizon_ms` needs. If a file of `point` is missing, it deletes
    /// nothing and returns false.
    pub(super) fn prune(&self, point: PointId, horizon_ms: u64) -> Result<bool> {
        let names = self.folder.names()?;
        let catalog = Catalog::new(&names);
        let is_intact = catalog.is_intact(point);
        if is_intact && let Some(first) = catalog.first_needed(horizon_ms) {
            self.folder
                .remove(&names, |name| PointId::of_file(name).is_some_and(|id| id < first))?;
        }
        Ok(is_intact)
    }

    fn copy_snapshot(
        &self,
        group: GroupId,
        snapshot: &GroupSnapshot,
        pause: Duration,
        file: &mut FileWriter<'_>,
    ) -> Result<()> {
        loop {
            ensure!(self.source.is_leader(), "another node has become the archiver");
            let chunk = self.source.chunk(snapshot).map_err(Error::msg)?;
            file.snapshot_chunk(group, &chunk)?;
            if chunk.is_empty() {
                return Ok(());
            }
            thread::sleep(pause);
        }
    }

    fn about(&self, tip: &Tip) -> About {
        About { made_ms: tip.point.id.time_ms, ..self.about.clone() }
    }
}
