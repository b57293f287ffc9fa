//! Up to 64 points, transposed, with the nearest centroid of each and bounds on its distances.

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::isa::Isa;
use crate::points::Points;
use crate::rounding::{Rounding, Scores};
use crate::simd::flat::{LINE, Line};
use crate::simd::{Scan, bound, gather, lowers, nearest, scan};
#[cfg(target_arch = "x86_64")]
use crate::simd::{Screen, Screening, ShortCentroids, ShortPoints};
#[cfg(target_arch = "x86_64")]
use crate::simd::{is_screened, is_short, scan_short, screen};

/// After a block whose screening left too many candidates, this many are not screened.
#[cfg(target_arch = "x86_64")]
const SCREENING_BACKOFF: u8 = 31;
/// 16-bit scores do not pay if more than one in this many must be compared in `f64`.
#[cfg(target_arch = "x86_64")]
const CONTENDER_COST: usize = 24;
/// Searching the stored scores of a point costs as much as this many products for each.
#[cfg(target_arch = "x86_64")]
const SEARCH_PRODUCTS: usize = 64;

/// A block of points and the result of the last scan.
#[derive(Debug)]
pub struct Block {
    isa: Isa,
    columns: Vec<f32>,
    count: usize,
    /// Whether `columns` and the norms are those of the block's rows.
    is_gathered: bool,
    scores: Scores,
    index: [u32; BLOCK],
    /// Scratch space for the point of a near tie.
    point: Vec<f64>,
    /// All scores of a scan that keeps them.
    stored: Vec<Line>,
    /// The buffer for 16-bit scores, and the contenders of a near tie among them.
    #[cfg(target_arch = "x86_64")]
    short: (ShortPoints, Vec<u32>),
    /// The buffers for screening, and the number of blocks to go without any integers.
    #[cfg(target_arch = "x86_64")]
    screen: (Screen, u8),
}

impl Block {
    /// An empty block.
    ///
    /// # Panics
    ///
    /// If this CPU lacks the instructions.
    #[must_use]
    pub fn new(isa: Isa, dimension: usize) -> Self {
        assert!(isa.is_here(), "the CPU has these instructions");
        Self {
            isa,
            columns: vec![0.0; dimension * BLOCK],
            count: 0,
            is_gathered: false,
            scores: Scores {
                norms: [0.0; BLOCK],
                best: [0.0; BLOCK],
                second: [0.0; BLOCK],
                floor: [0.0; BLOCK],
                upper: [0.0; BLOCK],
                lower: [0.0; BLOCK],
                certain: [false; BLOCK],
            },
            index: [0; BLOCK],
            point: vec![0.0; dimension],
            stored: Vec::new(),
            #[cfg(target_arch = "x86_64")]
            short: Default::default(),
            #[cfg(target_arch = "x86_64")]
            screen: Default::default(),
        }
    }

    /// Begins a new block of 1 to 64 rows. They are transposed by the first scan that needs that.
    pub(crate) const fn begin(&mut self, rows: &[u32]) {
        (self.count, self.is_gathered) = (rows.len(), false);
    }

    /// Finds the nearest of some centroids, which are given in the order of their indexes, for the
    /// rows of the block.
    pub(crate) fn scan(
        &mut self,
        (points, rows): (&Points, &[u32]),
        centroids: &Centroids,
        candidates: &[u32],
        rounding: Rounding,
    ) {
        debug_assert!(rows.len() == self.count && points.dimension() == self.point.len());
        #[cfg(target_arch = "x86_64")]
        if is_screened(self.isa, points.dimension(), candidates.len()) {
            let screening = Screening {
                points,
                rows,
                ahead: points.following(rows),
                centroids,
                candidates,
                relative: rounding.relative,
                scores: &mut self.scores,
                index: &mut self.index,
            };
            let (buffers, backoff) = &mut self.screen;
            if *backoff == 0 && screen(self.isa, buffers, screening) {
                return;
            }
            *backoff = backoff.checked_sub(1).unwrap_or(SCREENING_BACKOFF);
        }
        self.gather(points, rows);
        #[cfg(target_arch = "x86_64")]
        if is_short(self.isa, points.dimension(), candidates.len()) {
            if self.screen.1 == 0 && self.scan_short(centroids, candidates, rounding) {
                return;
            }
            self.screen.1 = self.screen.1.checked_sub(1).unwrap_or(SCREENING_BACKOFF);
        }
        let isa = self.isa;
        self.score(0, rounding, |lanes, _| scan(isa, lanes, centroids, candidates));
        if self.scores.certain == [true; BLOCK] {
            return;
        }
        for lane in 0..self.count {
            if !self.scores.certain[lane] {
                self.resolve(lane, centroids, candidates);
            }
        }
    }

    /// Lower bounds on the distances of 1 to 64 rows from all centroids: for each strip of 16 rows,
    /// a line per centroid. Also sets [`Self::lowers`].
    pub(crate) fn all_lowers(
        &mut self,
        (points, rows): (&Points, &[u32]),
        centroids: &Centroids,
        rounding: Rounding,
    ) -> &[Line] {
        self.begin(rows);
        self.gather(points, rows);
        let (isa, all) = (self.isa, centroids.all());
        self.score(all.len(), rounding, |lanes, _| scan(isa, lanes, centroids, all));
        let stored = &mut self.stored[..BLOCK / LINE * all.len()];
        lowers(isa, rounding, &self.scores.norms, stored);
        stored
    }

    fn gather(&mut self, points: &Points, rows: &[u32]) {
        if !std::mem::replace(&mut self.is_gathered, true) {
            gather(self.isa, points, rows, &mut self.columns, &mut self.scores.norms);
        }
    }

    /// Runs a kernel, which gets the squared lengths and stores the scores of `stored` candidates.
    /// Then derives the bounds.
    fn score(
        &mut self,
        stored: usize,
        rounding: Rounding,
        kernel: impl FnOnce(&mut Scan<'_>, &[f32; BLOCK]),
    ) {
        let lines = BLOCK / LINE * stored;
        if self.stored.len() < lines {
            self.stored.resize(lines, Line([0.0; LINE]));
        }
        self.scores.best = [f32::INFINITY; BLOCK];
        self.scores.second = [f32::INFINITY; BLOCK];
        self.index = [0; BLOCK];
        let mut lanes = Scan {
            columns: &self.columns,
            count: self.count,
            best: &mut self.scores.best,
            second: &mut self.scores.second,
            index: &mut self.index,
            stored: &mut self.stored[..lines],
        };
        kernel(&mut lanes, &self.scores.norms);
        bound(self.isa, rounding, &mut self.scores);
    }

    /// Scans with 16-bit scores. Returns false, without a result, if they leave too many near ties.
    #[cfg(target_arch = "x86_64")]
    fn scan_short(
        &mut self,
        centroids: &Centroids,
        candidates: &[u32],
        rounding: Rounding,
    ) -> bool {
        let (dimension, count) = (centroids.dimension(), candidates.len());
        let rounding = rounding.widened(ShortCentroids::error(dimension));
        let (mut points, mut contenders) = std::mem::take(&mut self.short);
        self.score(count, rounding, |lanes, norms| {
            scan_short(lanes, (&mut points, norms), centroids, candidates);
        });
        // In products of two coordinates. A few ties in a small block are no reason to back off.
        let (mut spent, budget) = (0, BLOCK * count * dimension);
        for lane in 0..self.count {
            if self.scores.certain[lane] {
                continue;
            }
            let best = self.scores.best[lane];
            let margin = rounding.margin(self.scores.norms[lane], best);
            let lines = &self.stored[lane / LINE * count..][..count];
            contenders.clear();
            for (Line(scores), &candidate) in lines.iter().zip(candidates) {
                // False for NaN.
                let is_farther = scores[lane % LINE] - best > margin;
                if !is_farther {
                    contenders.push(candidate);
                }
            }
            spent += count * SEARCH_PRODUCTS + contenders.len() * dimension * CONTENDER_COST;
            if spent > budget {
                break;
            }
            // This bound holds for all but the best score, which is a contender's.
            let others = self.scores.lower[lane];
            self.resolve(lane, centroids, &contenders);
            self.scores.lower[lane] = self.scores.lower[lane].min(others);
        }
        self.short = (points, contenders);
        spent <= budget
    }

    /// Decides a near tie in `f64`.
    fn resolve(&mut self, lane: usize, centroids: &Centroids, candidates: &[u32]) {
        for j in 0..self.point.len() {
            self.point[j] = f64::from(self.columns[j * BLOCK + lane]);
        }
        let found = nearest(self.isa, &self.point, centroids, candidates);
        self.index[lane] = found.index;
        self.scores.upper[lane] = found.upper;
        self.scores.lower[lane] = found.lower;
    }

    /// The chosen centroid of each point.
    #[must_use]
    pub fn indexes(&self) -> &[u32] {
        &self.index[..self.count]
    }

    /// For each point, a lower bound on its squared distance from every centroid.
    #[must_use]
    pub fn floors(&self) -> &[f32] {
        &self.scores.floor[..self.count]
    }

    /// Upper bounds on the distances to the chosen centroids.
    pub(crate) const fn uppers(&self) -> &[f32; BLOCK] {
        &self.scores.upper
    }

    /// Lower bounds on the distances to the other centroids of the scan.
    pub(crate) const fn lowers(&self) -> &[f32; BLOCK] {
        &self.scores.lower
    }
}

/// Finds the nearest centroid of some rows, block by block, without keeping any state.
pub fn for_each_block(
    isa: Isa,
    points: &Points,
    rows: impl Iterator<Item = u32>,
    centroids: &Centroids,
    mut visit: impl FnMut(&[u32], &Block),
) {
    let mut block = Block::new(isa, points.dimension());
    let rounding = Rounding::new(centroids, points.norm());
    let mut ids = Vec::with_capacity(BLOCK);
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        ids.clear();
        ids.extend(rows.by_ref().take(BLOCK));
        block.begin(&ids);
        block.scan((points, &ids), centroids, centroids.all(), rounding);
        visit(&ids, &block);
    }
}

#[cfg(test)]
mod tests;
