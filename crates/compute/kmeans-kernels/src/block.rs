//! Up to 64 points, transposed, with the nearest centroid of each and bounds on its distances.

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::isa::Isa;
use crate::points::Points;
use crate::rounding::{Rounding, Scores};
use crate::simd::{Scan, bound, gather, nearest, scan};
#[cfg(target_arch = "x86_64")]
use crate::simd::{Screen, Screening, is_screened, screen};

/// After a block whose screening left too many candidates, this many are not screened.
#[cfg(target_arch = "x86_64")]
const SCREENING_BACKOFF: u8 = 31;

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
    /// The buffers for screening, and the number of blocks to go without it.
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
        if !std::mem::replace(&mut self.is_gathered, true) {
            gather(self.isa, points, rows, &mut self.columns, &mut self.scores.norms);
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
        };
        scan(self.isa, &mut lanes, centroids, candidates);
        bound(self.isa, rounding, &mut self.scores);
        if self.scores.certain == [true; BLOCK] {
            return;
        }
        for lane in 0..self.count {
            if !self.scores.certain[lane] {
                self.resolve(lane, centroids, candidates);
            }
        }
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
