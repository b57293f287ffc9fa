//! What an archive can restore and what it may delete, decided from its file names without I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::successors;
use std::ops::RangeInclusive;

use crate::archive::name::{Coverage, Point, PointId};

/// The files of one cluster's archive.
#[derive(Debug, Default)]
pub struct Catalog {
    points: BTreeMap<PointId, Point>,
    fulls: BTreeSet<PointId>,
    /// The time of the latest lag marker.
    lag_ms: u64,
    /// The points whose full backup exists, and every file since.
    restorable: BTreeSet<PointId>,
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
        // For each point, the earliest ancestor after which no file is missing.
        let mut roots = BTreeMap::new();
        for point in catalog.points.values() {
            let root = point.parent.map_or(point.id, |it| roots.get(&it).copied().unwrap_or(it));
            roots.insert(point.id, root);
            if point.base.is_some_and(|base| root <= base && catalog.fulls.contains(&base)) {
                catalog.restorable.insert(point.id);
            }
        }
        catalog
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
        let fulls = self.fulls.iter().map(|id| id.full_name());
        fulls.chain(self.points.values().map(Point::to_string)).collect()
    }

    /// Whether all files of a point exist.
    #[must_use]
    pub fn is_restorable(&self, id: PointId) -> bool {
        self.restorable.contains(&id)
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
        let base = last.base?;
        let chain = successors(Some(last), |point| self.points.get(&point.parent?));
        let mut files = Vec::from_iter(chain.take_while(|it| it.id > base).map(Point::to_string));
        files.push(base.full_name());
        files.reverse();
        let time_ms = if partial.is_some() { time_ms } else { last.id.time_ms };
        Some(Plan { time_ms, files, partial: partial.map(Point::to_string) })
    }

    /// Files with an earlier id are not needed for `horizon_ms` or any later time. The latest
    /// restorable point is always kept.
    #[must_use]
    pub fn first_needed(&self, horizon_ms: u64) -> Option<PointId> {
        let at_horizon = self.restorable_points().rfind(|point| point.id.time_ms <= horizon_ms)?;
        let later = || self.restorable_points().filter(|point| point.id.time_ms > horizon_ms);
        let parents = later().filter_map(|point| self.points.get(&self.covered_since(point)?));
        later().chain(parents).chain([at_horizon]).filter_map(|point| point.base).min()
    }

    fn restorable_points(&self) -> impl DoubleEndedIterator<Item = &Point> {
        self.points.values().filter(|point| self.is_restorable(point.id))
    }

    /// A point's parent, if the times between the two can be restored.
    fn covered_since(&self, point: &Point) -> Option<PointId> {
        point.parent.filter(|it| point.coverage != Coverage::Gap && self.is_restorable(*it))
    }
}
