//! Extends a chain of restore points, and schedules its full backups and its retention.

use std::collections::BTreeMap;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Error, Result, anyhow, ensure};
use backup::archive::{Coverage, Point, PointId, Position, Positions};
use kv_node::api::{ArchivedBackup, Cut};
use stdx::{GroupId, LogIndex};

use super::LOG_TARGET;
use super::files::{Discontinuity, Files, Full, ROLLED_BACK, Tip};
use super::manifest::Manifest;
use super::owner::Owner;
use super::settings::ArchiveSettings;
use crate::backup::flushes;

/// The name under which failed full backups and deletions are reported.
pub(super) const FULL_BACKUPS: &str = "full backups";

/// Without changes, a point is stored after this many intervals.
const IDLE_INTERVALS: u32 = 3;
/// A period without a point is a gap if it exceeds both of these.
const GAP_INTERVALS: u32 = 5;
const GAP_MIN: Duration = Duration::from_secs(10);
/// The intervals before a failed full backup or deletion is tried again.
const RETRY_INTERVALS: u32 = 10;
/// The longest time between two listings, which delete old files and detect missing ones.
const PRUNE_PERIOD: Duration = Duration::from_hours(1);
/// A full backup is due once the log since the last one exceeds both this multiple of the data and
/// this size. That bounds what a restore replays.
const LOG_PER_DATA: u64 = 16;
const LOG_BYTES_MIN: u64 = 4 << 30;

/// The result of a background job.
enum Done {
    Full(Full),
    Pruned { is_intact: bool },
}

pub(super) struct Chain {
    files: Files,
    settings: ArchiveSettings,
    owner: Owner,
    tip: Option<Tip>,
    /// The tip is known to belong to this cluster's history.
    is_checked: bool,
    base: Option<PointId>,
    /// It becomes the base at the first point that is not behind its snapshots.
    next_base: Option<Full>,
    logged_bytes: u64,
    /// The time of the latest lag marker.
    marked_ms: u64,
    /// The number of the first flush that is not stored yet.
    next_flush: u64,
    job: Option<JoinHandle<Result<Done>>>,
    job_due: Instant,
    prune_due: Instant,
}

impl Chain {
    /// Continues from `tip`, or begins a chain.
    pub(super) fn new(files: Files, settings: ArchiveSettings, tip: Option<Tip>) -> Self {
        files.source.discard_cuts(tip.as_ref().map_or(0, |it| it.point.id.time_ms));
        Self {
            files,
            settings,
            owner: Owner::new(),
            base: tip.as_ref().and_then(|it| it.point.base),
            tip,
            is_checked: false,
            next_base: None,
            logged_bytes: 0,
            marked_ms: 0,
            next_flush: 0,
            job: None,
            job_due: Instant::now(),
            prune_due: Instant::now(),
        }
    }

    /// Stores the next point. Returns false if no cut was waiting.
    pub(super) fn extend(&mut self, has_failed: bool) -> Result<bool> {
        // The first point that can be restored does not wait for the interval.
        let is_starting =
            self.base.is_none() && self.job.as_ref().is_some_and(JoinHandle::is_finished);
        self.collect_job();
        // Nor do the points before and after a full backup that a client waits for.
        let is_awaited = self.job.is_none() && self.files.source.backup_wanted_after().is_some();
        self.mark_lag()?;
        // The points matter more, and report a store that fails.
        if let Err(error) = self.owner.check(&self.files, self.settings.archive_interval) {
            tracing::debug!(target: LOG_TARGET, "cannot check for a second archiver: {error:#}");
        }
        let source = &self.files.source;
        // An archiver that is behind skips cuts, as far as that leaves no gap.
        let step_ms = u64::try_from(self.gap_min().as_millis() / 2)?;
        let tip_ms = self.tip.as_ref().map_or(0, |it| it.point.id.time_ms);
        let queued = source.next_cut(tip_ms.saturating_add(step_ms));
        if queued.is_none() && !is_starting && !is_awaited {
            return Ok(false);
        }
        // This spares the cluster the reads for points that cannot be stored.
        if let Some(tip) =
            self.tip.as_ref().filter(|_| has_failed || !self.files.folder.is_remote())
        {
            let exists = self.files.folder.exists(&tip.point.to_string())?;
            ensure!(exists, Discontinuity("the last restore point is missing"));
        }
        let groups = source.groups().map_err(Error::msg)?;
        let positions = self.tip.iter().flat_map(|tip| &tip.positions);
        let mut starts = BTreeMap::from_iter(positions.map(|(group, it)| (*group, it.index)));
        // A new group needs a snapshot from before the cut, and one that has left has no log.
        let continues = |cut: &Cut| {
            let has_log = |group: &GroupId| starts.contains_key(group) && groups.contains(group);
            cut.date_ms > tip_ms && cut.groups.keys().all(has_log) && has_reached(cut, &starts)
        };
        let mut manifest = Manifest::new(&self.files, self.tip.as_ref());
        let handled_ms = queued.as_ref().map_or(0, |it| it.date_ms);
        let cut = if let Some(cut) = queued.filter(continues) {
            cut
        } else {
            self.new_cut(groups, &mut manifest, &mut starts)?
        };
        ensure!(has_reached(&cut, &starts), ROLLED_BACK);
        if let Some(full) = self.next_base.take_if(|it| has_reached(&cut, &it.indexes)) {
            (self.base, self.prune_due) = (Some(full.id), Instant::now());
        }
        if let Some(mut next) = self.next_point(&cut, manifest.nonce, is_awaited)? {
            self.logged_bytes += manifest.write_point(&mut next, &starts)?;
            self.announce(&next, &cut);
            (self.tip, self.is_checked) = (Some(next.clone()), true);
            self.start_job(next, &cut)?;
        }
        self.files.source.discard_cuts(handled_ms.max(cut.date_ms));
        self.store_flushes()?;
        Ok(true)
    }

    /// Takes the snapshots of the groups that the tip lacks, and then a cut.
    fn new_cut(
        &self,
        mut groups: Vec<GroupId>,
        manifest: &mut Manifest,
        starts: &mut BTreeMap<GroupId, LogIndex>,
    ) -> Result<Cut> {
        let source = &self.files.source;
        loop {
            let is_new = |group: &GroupId| self.tip.is_some() && !starts.contains_key(group);
            let new = Vec::from_iter(groups.iter().copied().filter(is_new));
            if new.is_empty() {
                return source.cut(groups).map_err(Error::msg);
            }
            starts.extend(manifest.add_groups(&new)?);
            // A migration may have reached more groups meanwhile. A cut without them would fail,
            // and the next attempt would have even more snapshots to take.
            groups = source.groups().map_err(Error::msg)?;
        }
    }

    /// Tells the nodes, and the clients that wait for a full backup, of a stored point.
    fn announce(&self, tip: &Tip, cut: &Cut) {
        let Files { source, folder, .. } = &self.files;
        source.announce(tip.point.to_string(), cut, tip.point.base.is_some());
        if let Some(base) = tip.point.base {
            let (location, time_ms) = (folder.location().to_owned(), tip.point.id.time_ms);
            source.complete_backups(base.time_ms, ArchivedBackup { location, time_ms });
        }
    }

    fn store_flushes(&mut self) -> Result<()> {
        let (numbers, new): (Vec<_>, Vec<_>) =
            self.files.source.flushes_from(self.next_flush).into_iter().unzip();
        flushes::write(&self.files.folder, &new)?;
        self.next_flush = numbers.last().map_or(self.next_flush, |it| it + 1);
        Ok(())
    }

    /// Records that the archive is behind, so that a restore can warn of the missing writes.
    fn mark_lag(&mut self) -> Result<()> {
        let Some(tip) = &self.tip else { return Ok(()) };
        let id = PointId { time_ms: self.files.source.date_ms(), nonce: 0 };
        if between(tip.point.id.time_ms.max(self.marked_ms), id.time_ms) > self.gap_min() {
            self.files.folder.write(&id.lag_name(), Vec::new())?;
            self.marked_ms = id.time_ms;
        }
        Ok(())
    }

    fn gap_min(&self) -> Duration {
        GAP_MIN.max(self.settings.archive_interval * GAP_INTERVALS)
    }

    /// The point of a cut, unless it would only repeat a recent one and no client waits for it.
    fn next_point(&self, cut: &Cut, nonce: u64, is_awaited: bool) -> Result<Option<Tip>> {
        let states = cut.groups.iter();
        let positions: Positions =
            states.map(|(id, it)| (*id, Position { index: it.index, now_ms: it.now_ms })).collect();
        let id = PointId { time_ms: cut.date_ms, nonce };
        let mut point = Point { id, parent: None, base: self.base, coverage: Coverage::Gap };
        let Some(tip) = &self.tip else {
            return Ok(Some(Tip { point, positions, segment_sum: 0 }));
        };
        if !self.is_checked {
            self.files.check_history(tip, &positions)?;
        }
        let (parent, interval) = (tip.point.id, self.settings.archive_interval);
        let ahead = between(id.time_ms, parent.time_ms);
        ensure!(ahead < GAP_MIN, Discontinuity("the cluster's clock was set back"));
        let (age, is_idle) = (between(parent.time_ms, id.time_ms), positions == tip.positions);
        if is_idle && !is_awaited && self.base == tip.point.base && age < interval * IDLE_INTERVALS
        {
            return Ok(None);
        }
        (point.parent, point.id.time_ms) = (Some(parent), id.time_ms.max(parent.time_ms + 1));
        if positions.len() == 1 && tip.positions.len() == 1 {
            point.coverage = Coverage::Exact;
        } else if is_idle || age <= self.gap_min() {
            point.coverage = Coverage::Step;
        }
        Ok(Some(Tip { point, positions, segment_sum: tip.segment_sum }))
    }

    /// Starts a deletion or a full backup if one is due. Points continue meanwhile.
    fn start_job(&mut self, tip: Tip, cut: &Cut) -> Result<()> {
        let (now, id) = (Instant::now(), tip.point.id);
        let is_wanted = self.files.source.backup_wanted_after().is_some_and(|it| it < id.time_ms);
        if self.job.is_some() || self.next_base.is_some() || now < self.job_due && !is_wanted {
            return Ok(());
        }
        let sizes = BTreeMap::from_iter(cut.groups.iter().map(|(id, it)| (*id, it.data_bytes)));
        let data_bytes: u64 = sizes.values().sum();
        let (files, builder) =
            (self.files.clone(), thread::Builder::new().name("archive-job".into()));
        let age = self.base.map(|base| between(base.time_ms, id.time_ms));
        if self.base.is_some() && now >= self.prune_due && !is_wanted {
            self.prune_due = now + PRUNE_PERIOD;
            let retention_ms = u64::try_from(self.settings.archive_retention.as_millis())?;
            let horizon_ms = id.time_ms.saturating_sub(retention_ms);
            let job =
                move || files.prune(&tip, horizon_ms).map(|is_intact| Done::Pruned { is_intact });
            self.job = Some(builder.spawn(job)?);
        } else if is_wanted
            || age.is_none_or(|age| age >= self.settings.archive_full_interval)
            || self.logged_bytes >= LOG_BYTES_MIN.max(data_bytes.saturating_mul(LOG_PER_DATA))
        {
            let job =
                move || Manifest::new(&files, Some(&tip)).write_full(&tip, &sizes).map(Done::Full);
            self.job = Some(builder.spawn(job)?);
        }
        Ok(())
    }

    fn collect_job(&mut self) {
        let Some(job) = self.job.take_if(|job| job.is_finished()) else { return };
        self.files.source.report(FULL_BACKUPS, None);
        match job.join().unwrap_or_else(|_| Err(anyhow!("its thread panicked"))) {
            Ok(Done::Full(full)) => {
                let path = self.files.folder.path(&full.id.full_name());
                tracing::info!(target: LOG_TARGET, "archived a full backup: {path}");
                (self.next_base, self.logged_bytes) = (Some(full), 0);
            }
            Ok(Done::Pruned { is_intact: true }) => {}
            Ok(Done::Pruned { is_intact: false }) => {
                tracing::warn!(target: LOG_TARGET, "the archive lacks files: taking a full backup");
                self.base = None;
            }
            Err(error) => {
                let problem =
                    format!("a full backup or a deletion in the archive failed: {error:#}");
                tracing::warn!(target: LOG_TARGET, "{problem}");
                self.files.source.fail_backups(&problem);
                self.files.source.report(FULL_BACKUPS, Some(problem));
                self.job_due = Instant::now() + self.settings.archive_interval * RETRY_INTERVALS;
            }
        }
    }
}

fn has_reached(cut: &Cut, indexes: &BTreeMap<GroupId, LogIndex>) -> bool {
    cut.groups.iter().all(|(group, it)| indexes.get(group).is_none_or(|index| it.index >= *index))
}

const fn between(earlier_ms: u64, later_ms: u64) -> Duration {
    Duration::from_millis(later_ms.saturating_sub(earlier_ms))
}
