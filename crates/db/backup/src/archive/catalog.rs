//! What an archive can restore and what it may delete, decided from its file names without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::RangeInclusive;

use crate::archive::name::{Coverage, Point, PointId};

/// Two lines of points are rival histories if each has this many within the period of the other. A
/// deposed archiver adds fewer.
const RIVAL_POINTS_MIN: usize = 3;

/// The files of one cluster's archive.
#[derive(Debug, Default)]
pub struct Catalog {
    points: BTreeMap<PointId, Point>,
    fulls: BTreeSet<PointId>,
    /// The time of the latest lag marker.
    lag_ms: u64,
    /// For each point that can be restored, the latest full backup from which files lead to it.
    restorable: BTreeMap<PointId, PointId>,
}

/// The histories of clusters that have written to one archive at the same time, as a node and its
/// clone from a disk snapshot do.
#[derive(Debug)]
pub struct Rivals {
    /// From this time on, the archive does not tell which state is meant.
    pub since_ms: u64,
    /// The files of each history, by the first point that only it has.
    pub histories: BTreeMap<PointId, Catalog>,
}

/// The files that restore one time.
#[derive(Debug, Eq, PartialEq)]
pub struct Plan {
    /// The time of the restored state.
    pub time_ms: u64,
    /// The full backup, then the points in order.
    pub files: Vec<String>,
    /// One more point, of which only the entries up to that time are applied.
    pub partial: Option<String>,
}

impl Catalog {
    /// Ignores the names of other files.
    #[must_use]
    pub fn new(names: &[String]) -> Self {
        let mut catalog = Self::default();
        for name in names {
            catalog.points.extend(Point::parse(name).map(|point| (point.id, point)));
            catalog.fulls.extend(PointId::of_file(name).filter(|id| id.full_name() == *name));
            if let Some(id) = PointId::of_file(name).filter(|id| id.lag_name() == *name) {
                catalog.lag_ms = catalog.lag_ms.max(id.time_ms);
            }
        }
        catalog.linked()
    }

    /// Finds the restorable points.
    fn linked(mut self) -> Self {
        // For each point, the earliest ancestor after which no file is missing.
        let mut roots = BTreeMap::new();
        for point in self.points.values() {
            let root = point.parent.map_or(point.id, |it| roots.get(&it).copied().unwrap_or(it));
            roots.insert(point.id, root);
            let own = point.base.filter(|base| root <= *base && self.fulls.contains(base));
            let base = own.or_else(|| self.restorable.get(&point.parent?).copied());
            self.restorable.extend(base.map(|base| (point.id, base)));
        }
        self
    }

    /// The catalog without a full backup that is damaged.
    #[must_use]
    pub fn without_full(&self, name: &str) -> Self {
        let fulls = self.fulls.iter().copied().filter(|id| id.full_name() != name).collect();
        Self { points: self.points.clone(), fulls, lag_ms: self.lag_ms, ..Self::default() }.linked()
    }

    /// The catalog without files that cannot be used. The period of a point that is left out is a gap.
    #[must_use]
    pub fn without(&self, names: &[String]) -> Self {
        let kept = Vec::from_iter(self.files().into_iter().filter(|it| !names.contains(it)));
        Self { lag_ms: self.span().map_or(0, |it| *it.end()), ..Self::new(&kept) }
    }

    /// The names of the full backups.
    pub fn full_backups(&self) -> impl Iterator<Item = String> {
        self.fulls.iter().map(|id| id.full_name())
    }

    /// The points in unbranched lines, each in order.
    #[must_use]
    pub fn chains(&self) -> Vec<Vec<Point>> {
        let points = |line: Vec<PointId>| Vec::from_iter(line.iter().map(|it| self.points[it]));
        self.lines().into_iter().map(points).collect()
    }

    /// The rival histories, if there are any.
    #[must_use]
    pub fn rivals(&self) -> Option<Rivals> {
        let mut lines = self.lines();
        lines.retain(|line| line.len() >= RIVAL_POINTS_MIN);
        let is_within = |line: &[PointId], other: &[PointId]| {
            let start = line.partition_point(|it| Some(it) < other.first());
            line.get(start + RIVAL_POINTS_MIN - 1).is_some_and(|it| Some(it) <= other.last())
        };
        let pairs = lines
            .iter()
            .enumerate()
            .flat_map(|(nth, line)| lines[..nth].iter().map(move |other| (line, other)));
        let rivals = pairs.filter(|(line, other)| is_within(line, other) && is_within(other, line));
        // The times after a fork are in doubt, and not only those after the next point.
        let fork = |line: &[PointId]| self.points[&line[0]].parent.unwrap_or(line[0]).time_ms;
        let since_ms = rivals.map(|(line, other)| fork(line).max(fork(other))).min()?;
        let histories = lines.iter().filter_map(|line| {
            let last = line.last().filter(|it| it.time_ms >= since_ms)?;
            let points = self.ancestry(*last).map(|it| (it.id, *it)).collect();
            Some((line[0], Self { points, fulls: self.fulls.clone(), ..Self::default() }.linked()))
        });
        Some(Rivals { since_ms, histories: histories.collect() })
    }

    /// Splits the points into unbranched lines, each in order. At a fork, the line that ends last
    /// has the common ancestors.
    fn lines(&self) -> Vec<Vec<PointId>> {
        let (mut lines, mut seen) = (Vec::new(), BTreeSet::new());
        for last in self.points.keys().rev() {
            let ids = self.ancestry(*last).map(|it| it.id);
            let mut line: Vec<_> = ids.take_while(|id| seen.insert(*id)).collect();
            line.reverse();
            lines.extend((!line.is_empty()).then_some(line));
        }
        lines
    }

    /// A point and its ancestors, up to the first that is missing.
    pub fn ancestry(&self, id: PointId) -> impl Iterator<Item = &Point> {
        successors(self.points.get(&id), |point| self.points.get(&point.parent?))
    }

    /// The latest point, restorable or not.
    #[must_use]
    pub fn last(&self) -> Option<Point> {
        self.points.values().next_back().copied()
    }

    /// The period in which the cluster is known to have run, restorable or not.
    #[must_use]
    pub fn span(&self) -> Option<RangeInclusive<u64>> {
        Some(self.points.keys().next()?.time_ms..=self.last()?.id.time_ms.max(self.lag_ms))
    }

    /// The names of all files with content.
    #[must_use]
    pub fn files(&self) -> Vec<String> {
        self.full_backups().chain(self.points.values().map(Point::to_string)).collect()
    }

    /// Whether a point can be restored, from its own full backup or from an earlier one.
    #[must_use]
    pub fn is_restorable(&self, id: PointId) -> bool {
        self.restorable.contains_key(&id)
    }

    /// Whether a point can be restored from its own full backup.
    #[must_use]
    pub fn is_intact(&self, id: PointId) -> bool {
        let base = self.points.get(&id).and_then(|it| it.base);
        base.is_some() && self.restorable.get(&id) == base.as_ref()
    }

    /// The periods that can be restored, in order. There is a gap between any two.
    #[must_use]
    pub fn ranges(&self) -> Vec<RangeInclusive<u64>> {
        let mut ranges: Vec<RangeInclusive<u64>> = Vec::new();
        for point in self.restorable_points() {
            let mut start = self.covered_since(point).unwrap_or(point.id).time_ms;
            while let Some(earlier) = ranges.pop_if(|it| it.end().saturating_add(1) >= start) {
                start = start.min(*earlier.start());
            }
            ranges.push(start..=point.id.time_ms);
        }
        ranges
    }

    /// How to restore the latest state at or before a time. `None` outside [`Self::ranges`].
    #[must_use]
    pub fn plan(&self, time_ms: u64) -> Option<Plan> {
        self.ranges().iter().find(|range| range.contains(&time_ms))?;
        let partial = self.restorable_points().find(|point| {
            let spans = |since: PointId| (since.time_ms..point.id.time_ms).contains(&time_ms);
            point.coverage == Coverage::Exact && self.covered_since(point).is_some_and(spans)
        });
        let last = match partial {
            Some(point) => self.points.get(&point.parent?)?,
            None => self.restorable_points().rfind(|point| point.id.time_ms <= time_ms)?,
        };
        let (base, chain) = (*self.restorable.get(&last.id)?, self.ancestry(last.id));
        let mut files = Vec::from_iter(chain.take_while(|it| it.id > base).map(Point::to_string));
        files.push(base.full_name());
        files.reverse();
        let time_ms = if partial.is_some() { time_ms } else { last.id.time_ms };
        Some(Plan { time_ms, files, partial: partial.map(Point::to_string) })
    }

    /// Files with an earlier id are not needed for `horizon_ms` or any later time. The latest
    /// restorable point is always kept, and so is what each rival history needs for those times.
    #[must_use]
    pub fn first_needed(&self, horizon_ms: u64) -> Option<PointId> {
        let histories = self.rivals().map(|it| it.histories).unwrap_or_default();
        let is_current = |it: &&Self| it.last().is_some_and(|it| it.id.time_ms > horizon_ms);
        let of_history = |it: &Self| {
            let first_base = it.restorable.values().min().copied();
            it.first_needed_by_one_history(horizon_ms).or(first_base)
        };
        let needed = histories.values().filter(is_current).filter_map(of_history);
        Some(needed.fold(self.first_needed_by_one_history(horizon_ms)?, Ord::min))
    }

    fn first_needed_by_one_history(&self, horizon_ms: u64) -> Option<PointId> {
        let at_horizon = self.restorable_points().rfind(|point| point.id.time_ms <= horizon_ms)?;
        let later = || self.restorable_points().filter(|point| point.id.time_ms > horizon_ms);
        let parents = later().filter_map(|point| self.points.get(&self.covered_since(point)?));
        let points = later().chain(parents).chain([at_horizon]);
        points.filter_map(|point| self.restorable.get(&point.id).copied()).min()
    }

    fn restorable_points(&self) -> impl DoubleEndedIterator<Item = &Point> {
        self.points.values().filter(|point| self.is_restorable(point.id))
    }

    /// A point's parent, if the times between the two can be restored.
    fn covered_since(&self, point: &Point) -> Option<PointId> {
        point.parent.filter(|it| point.coverage != Coverage::Gap && self.is_restorable(*it))
    }
}
