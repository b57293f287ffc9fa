//! One Lloyd iteration with Hamerly's bounds, and the state that it keeps for each point.

use std::ops::Range;

use crate::BLOCK;
use crate::block::Block;
use crate::centroids::{Centroids, apart};
use crate::fixed::{Moved, NOWHERE, Scale};
use crate::isa::Isa;
use crate::number::{ENOUGH, TINY, above, ones, short};
use crate::points::Points;
use crate::rounding::Rounding;
use crate::simd::{accumulate, is_screened};

/// The minimum chunk size. Points are processed in chunks that stay in the L2 cache.
const CHUNK_ROWS_MIN: usize = 8192;
/// Chunks grow to this many rows per centroid, so that groups do not become too small.
const ROWS_PER_CENTROID: usize = 256;
/// The maximum chunk size.
const CHUNK_ROWS_MAX: usize = 1 << 18;
/// Candidates are taken from a little farther than necessary, for a better lower bound.
const REACH: f32 = 1.15;
/// A pruned step that cost more than this share of a dense one was not worth it.
const WORTH: f64 = 0.8;
/// With screening, a point costs about as much as this many of its scores when it is read in order,
/// and this many when it is gathered by its group.
const SCREENED_POINT_COSTS: (f64, f64) = (80.0, 200.0);
/// From this many centroids on, a scan costs enough more than a gather to defer rows.
const DEFERRED_CENTROIDS_MIN: usize = 128;
/// After an unprofitable pruned step, bounds are skipped for one step, then two, up to this many.
const PAUSE_MAX: u8 = 8;

/// The work done by one step.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Work {
    /// Points that failed their bounds.
    pub visited: u64,
    /// Distances that were evaluated for them, of `rows * k`.
    pub evaluated: u64,
    /// Points that changed their centroid.
    pub moved: u64,
}

impl Work {
    /// Adds another step's work.
    pub const fn add(&mut self, other: Self) {
        self.visited += other.visited;
        self.evaluated += other.evaluated;
        self.moved += other.moved;
    }
}

/// Assignments, bounds and sums of one shard of points.
///
/// A cache: a fresh one gives the same assignments and sums, bit for bit.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// The coordinates of the centroids that the fields below refer to; empty before the first step.
    reference: Vec<f32>,
    scale: Option<Scale>,
    assigned: Vec<u32>,
    /// An upper bound on the distance to the point's centroid.
    upper: Vec<f32>,
    /// A lower bound on the distance to every other centroid.
    lower: Vec<f32>,
    sums: Vec<i64>,
    counts: Vec<u64>,
    /// Steps left without bounds.
    pause: u8,
    /// The length of the previous pause.
    last_pause: u8,
}

/// How one centroid and the others have moved.
#[derive(Clone, Copy, Debug)]
struct Drift {
    own: f32,
    others: f32,
    nearest: f32,
}

/// The inputs and scratch buffers of one step.
struct Step<'a> {
    points: &'a Points,
    centroids: &'a Centroids,
    factor: f64,
    rounding: Rounding,
    /// What a point costs besides its distances, in distances: in a dense step, and in a pruned one.
    point_costs: (f64, f64),
    isa: Isa,
    block: Block,
    candidates: Vec<u32>,
    /// Rows of incomplete blocks that need most centroids anyway; they share blocks at the end.
    deferred: Vec<u32>,
    moved: Vec<Moved>,
    work: Work,
}

impl Step<'_> {
    /// Whether this much pruned work for some rows is cheaper than a dense step.
    fn is_worth(&self, work: Work, rows: usize) -> bool {
        let (dense, pruned) = self.point_costs;
        let cost = work.evaluated as f64 + pruned * work.visited as f64;
        cost <= WORTH * rows as f64 * (self.centroids.count() as f64 + dense)
    }
}

impl State {
    /// Assigns every point to its nearest centroid and brings the sums up to date.
    ///
    /// # Panics
    ///
    /// If the points are not those of the last step, or have another dimension than the
    /// centroids.
    pub fn step(&mut self, isa: Isa, points: &Points, centroids: &Centroids, scale: Scale) -> Work {
        assert_eq!(points.dimension(), centroids.dimension(), "one space");
        let count = centroids.count();
        let usable = self.scale == Some(scale) && self.reference.len() == centroids.values().len();
        if !usable {
            *self = Self {
                scale: Some(scale),
                assigned: vec![NOWHERE; points.rows()],
                upper: vec![0.0; points.rows()],
                lower: vec![0.0; points.rows()],
                sums: vec![0; count * points.dimension()],
                counts: vec![0; count],
                ..Self::default()
            };
        }
        assert_eq!(self.assigned.len(), points.rows(), "the points are those of the last step");
        // A job asks for its last assignment several times.
        if self.reference == centroids.values() {
            return Work::default();
        }
        let mut step = Step {
            points,
            centroids,
            factor: scale.factor(),
            rounding: Rounding::new(centroids, points.norm()),
            point_costs: if is_screened(isa, points.dimension(), count) {
                SCREENED_POINT_COSTS
            } else {
                (0.0, 0.0)
            },
            isa,
            block: Block::new(isa, points.dimension()),
            candidates: Vec::with_capacity(count),
            deferred: Vec::new(),
            moved: Vec::with_capacity(BLOCK),
            work: Work::default(),
        };
        if usable && self.pause == 0 {
            let table = drifts(&self.reference, centroids);
            self.pruned(&mut step, &table);
            if step.is_worth(step.work, points.rows()) {
                self.last_pause = 0;
            } else {
                self.pause = (2 * self.last_pause).clamp(1, PAUSE_MAX);
                self.last_pause = self.pause;
            }
        } else {
            self.pause = self.pause.saturating_sub(1);
            self.dense(&mut step, 0);
        }
        centroids.values().clone_into(&mut self.reference);
        step.work
    }

    /// The centroid of each point.
    #[must_use]
    pub fn assigned(&self) -> &[u32] {
        &self.assigned
    }

    /// The sum of the points of each centroid, scaled; one row each.
    #[must_use]
    pub fn sums(&self) -> &[i64] {
        &self.sums
    }

    /// How many points each centroid has.
    #[must_use]
    pub fn counts(&self) -> &[u64] {
        &self.counts
    }

    /// Scans every point from `first` on, without pruning.
    fn dense(&mut self, step: &mut Step<'_>, first: usize) {
        let mut rows = Vec::with_capacity(BLOCK);
        for start in (first..step.points.rows()).step_by(BLOCK) {
            rows.clear();
            rows.extend(short(start)..short((start + BLOCK).min(step.points.rows())));
            self.visit_all(step, &rows);
        }
        step.work.visited += (step.points.rows() - first) as u64;
    }

    /// Compares up to 64 points with all centroids.
    fn visit_all(&mut self, step: &mut Step<'_>, rows: &[u32]) {
        let all = step.centroids.all();
        step.block.begin(rows);
        step.block.scan((step.points, rows), step.centroids, all, step.rounding);
        step.work.evaluated += rows.len() as u64 * all.len() as u64;
        self.settle(step, rows, None);
    }

    /// Scans the points that their bounds cannot prune, grouped by their centroid.
    fn pruned(&mut self, step: &mut Step<'_>, table: &[Drift]) {
        let rows = step.points.rows();
        let chunk_rows = (step.centroids.count() * ROWS_PER_CENTROID)
            .clamp(CHUNK_ROWS_MIN, CHUNK_ROWS_MAX)
            .min(rows.max(1));
        let mut survivors = vec![0; chunk_rows];
        let mut grouped = vec![0; chunk_rows];
        let mut ends = vec![0usize; step.centroids.count()];
        for start in (0..rows).step_by(chunk_rows) {
            let chunk = start..(start + chunk_rows).min(rows);
            let count = self.test(chunk, table, &mut survivors);
            let least = Work { visited: step.work.visited + count as u64, ..step.work };
            let done = rows.min(start + chunk_rows);
            if !step.is_worth(least, done) {
                return self.dense(step, start);
            }
            let survivors = &survivors[..count];
            step.work.visited += count as u64;
            if step.centroids.axis().is_none() && step.centroids.distances(0).is_none() {
                survivors.chunks(BLOCK).for_each(|rows| self.visit_all(step, rows));
                continue;
            }
            // A counting sort by centroid.
            ends.fill(0);
            for &row in survivors {
                ends[self.assigned[row as usize] as usize] += 1;
            }
            let mut total = 0;
            for end in &mut ends {
                total += *end;
                *end = total;
            }
            for &row in survivors.iter().rev() {
                let end = &mut ends[self.assigned[row as usize] as usize];
                *end -= 1;
                grouped[*end] = row;
            }
            // `ends` now holds the start of each group.
            for group in 0..ends.len() {
                let end = ends.get(group + 1).copied().unwrap_or(count);
                for rows in grouped[ends[group]..end].chunks(BLOCK) {
                    self.visit(step, group, rows);
                }
            }
            for rows in std::mem::take(&mut step.deferred).chunks(BLOCK) {
                self.visit_all(step, rows);
            }
            // Sequential row access is faster than access by group.
            if !step.is_worth(step.work, done) {
                return self.dense(step, done);
            }
        }
    }

    /// Updates a chunk's bounds by the centroids' drift, and lists the points that they cannot
    /// prune.
    fn test(&mut self, chunk: Range<usize>, table: &[Drift], survivors: &mut [u32]) -> usize {
        let mut count = 0;
        let assigned = &self.assigned[chunk.clone()];
        let uppers = &mut self.upper[chunk.clone()][..assigned.len()];
        let lowers = &mut self.lower[chunk.clone()][..assigned.len()];
        for at in 0..assigned.len() {
            let (upper, lower) = (&mut uppers[at], &mut lowers[at]);
            let drift = table[assigned[at] as usize];
            let up = (*upper + drift.own) * (1.0 + ENOUGH);
            let low = (*lower - drift.others).max(drift.nearest - up) * (1.0 - ENOUGH);
            let low = low.max(0.0);
            *upper = up;
            *lower = low;
            survivors[count] = short(chunk.start + at);
            let decided = low > up * (1.0 + ENOUGH) + TINY;
            count += usize::from(!decided);
        }
        count
    }

    /// Scans up to 64 points of one centroid, against only the nearby centroids if that suffices.
    fn visit(&mut self, step: &mut Step<'_>, group: usize, rows: &[u32]) {
        step.block.begin(rows);
        step.block.scan((step.points, rows), step.centroids, &[short(group)], step.rounding);
        let own = *step.block.uppers();
        let farthest = own[..rows.len()].iter().fold(0.0f32, |a, &b| a.max(b));
        // By the triangle inequality, a centroid beyond this is farther than the current one for
        // every point of the block.
        let reach = 2.0 * farthest * REACH;
        let (centroids, count) = (step.centroids, step.centroids.count());
        let beyond = if let Some(axis) = centroids.axis() {
            axis.within(centroids.row(group), reach, &mut step.candidates);
            reach
        } else {
            let distances = centroids.distances(group).expect("rows are grouped only with them");
            within(distances, reach, &mut step.candidates)
        };
        if rows.len() < BLOCK
            && count >= DEFERRED_CENTROIDS_MIN
            && step.candidates.len() as f64 > WORTH * count as f64
        {
            return step.deferred.extend_from_slice(rows);
        }
        step.work.evaluated += rows.len() as u64 * (step.candidates.len() as u64 + 1);
        if step.candidates.len() > 1 {
            step.block.scan((step.points, rows), step.centroids, &step.candidates, step.rounding);
        }
        self.settle(step, rows, Some((&own, beyond)));
    }

    /// Stores the bounds of some rows. Returns a bit for each row whose centroid is not its target.
    fn store(
        &mut self,
        rows: &[u32],
        targets: &[u32],
        uppers: &[f32; BLOCK],
        lowers: &[f32; BLOCK],
    ) -> u64 {
        let (first, targets, mut changed) = (rows[0], &targets[..rows.len()], 0);
        let mut gaps = 0;
        for (lane, row) in rows.iter().enumerate() {
            gaps |= row ^ first.wrapping_add(short(lane));
        }
        if rows.len() == BLOCK && gaps == 0 {
            let range = first as usize..first as usize + BLOCK;
            self.upper[range.clone()].copy_from_slice(uppers);
            self.lower[range.clone()].copy_from_slice(lowers);
            return differences(&self.assigned[range], targets);
        }
        for lane in 0..rows.len() {
            let at = rows[lane] as usize;
            self.upper[at] = uppers[lane];
            self.lower[at] = lowers[lane];
            changed |= u64::from(self.assigned[at] != targets[lane]) << lane;
        }
        changed
    }

    /// Applies the result of a scan. With `limit`, the scan left out centroids that are `limit.1`
    /// or farther from the old one, which is at most `limit.0` away.
    fn settle(&mut self, step: &mut Step<'_>, rows: &[u32], limit: Option<(&[f32; BLOCK], f32)>) {
        let uppers = step.block.uppers();
        let mut lowers = *step.block.lowers();
        if let Some((own, beyond)) = limit {
            for lane in 0..BLOCK {
                lowers[lane] = lowers[lane].min((beyond - own[lane]).max(0.0) * (1.0 - ENOUGH));
            }
        }
        let targets = step.block.indexes();
        let changed = self.store(rows, targets, uppers, &lowers);
        step.moved.clear();
        for lane in ones(changed) {
            let (row, target) = (rows[lane], targets[lane]);
            let source = std::mem::replace(&mut self.assigned[row as usize], target);
            self.counts[target as usize] += 1;
            if source != NOWHERE {
                self.counts[source as usize] -= 1;
            }
            step.moved.push(Moved { row, source, target });
        }
        step.work.moved += step.moved.len() as u64;
        accumulate(step.isa, step.points, &step.moved, step.factor, &mut self.sums);
    }
}

/// Lists the centroids up to `reach` from one, whose own distance is 0, and returns the distance of
/// the nearest other.
fn within(distances: &[f32], reach: f32, candidates: &mut Vec<u32>) -> f32 {
    /// Distances are compared this many at a time, since most are out of reach.
    const LANES: usize = 16;
    let (chunks, rest) = distances.as_chunks::<LANES>();
    let (mut beyond, mut last) = ([f32::INFINITY; LANES], [f32::INFINITY; LANES]);
    last[..rest.len()].copy_from_slice(rest);
    candidates.clear();
    for at in 0..=chunks.len() {
        let (chunk, mut near) = (chunks.get(at).unwrap_or(&last), 0_u32);
        for lane in 0..LANES {
            let is_far = chunk[lane] > reach;
            let far = if is_far { chunk[lane] } else { f32::INFINITY };
            beyond[lane] = if far < beyond[lane] { far } else { beyond[lane] };
            near |= u32::from(!is_far) << lane;
        }
        let found = ones(near).map(|lane| at * LANES + lane);
        candidates.extend(found.filter(|&at| at < distances.len()).map(short));
    }
    beyond.into_iter().fold(f32::INFINITY, f32::min)
}

/// A bit for each place at which two blocks differ.
fn differences(a: &[u32], b: &[u32]) -> u64 {
    /// Multiplying by this gathers the lowest bits of eight bytes in the highest byte.
    const GATHER: u64 = 0x0102_0408_1020_4080;
    let (a, b, mut flags) = (&a[..BLOCK], &b[..BLOCK], [0; BLOCK]);
    for lane in 0..BLOCK {
        flags[lane] = u8::from(a[lane] != b[lane]);
    }
    let (eights, mut bits) = (flags.as_chunks().0, 0);
    for (at, eight) in eights.iter().enumerate() {
        bits |= u64::from_le_bytes(*eight).wrapping_mul(GATHER) >> 56 << (8 * at);
    }
    bits
}

/// How far each centroid has moved, and how far any other has.
fn drifts(old: &[f32], new: &Centroids) -> Vec<Drift> {
    let count = new.count();
    let rows = old.chunks_exact(new.dimension()).enumerate();
    let moves: Vec<f32> = rows.map(|(at, old)| above(apart(old, new.row(at)))).collect();
    let farthest = (0..count).fold(0, |a, b| if moves[b] > moves[a] { b } else { a });
    let rest = moves.iter().enumerate().filter(|(at, _)| *at != farthest);
    let second = rest.fold(0.0f32, |most, (_, &drift)| most.max(drift));
    let drift = |at: usize| Drift {
        own: moves[at],
        others: if at == farthest { second } else { moves[farthest] },
        nearest: new.nearest(at),
    };
    (0..count).map(drift).collect()
}
