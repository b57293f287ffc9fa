//! The only `unsafe` code: kernels over raw rows, once for each instruction set.
//!
//! One generic kernel is written against [`Lanes`] and compiled three times, inside functions
//! that enable the instructions. Callers pass slices; what the pointers below rely on is
//! asserted here, once for each block of 64 points.
//!
//! Inner loops use plain ranges and indexes, never iterator adapters or `array::from_fn`. Parts of
//! those (`Zip::new`, for one) are not `#[inline]`, so whether they are inlined depends on the
//! codegen units and LTO setting of the build. One such call forces all accumulators out of their
//! registers and makes the kernel five times slower.
#![expect(unsafe_code, reason = "SIMD intrinsics, and functions that enable them")]
#![expect(
    clippy::inline_always,
    reason = "a kernel must be inlined into the function that enables its instructions"
)]
#![expect(
    clippy::needless_range_loop,
    reason = "iterator adapters are not inlined in every profile"
)]

use std::ops::{Range, RangeInclusive};

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::fixed::{self, Moved, distance_squared, move_rows};
use crate::isa::Isa;
use crate::points::{self, Points};
use crate::rounding::{self, Nearest, Rounding, Scores};
use crate::simd::flat::{LINE, Line};
use crate::simd::lanes::{Best, Gather, Lanes};

#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
#[cfg(target_arch = "x86_64")]
mod exact;
pub(crate) mod flat;
mod lanes;
#[cfg(target_arch = "x86_64")]
mod madd;
mod portable;
#[cfg(target_arch = "x86_64")]
mod vnni;
#[cfg(target_arch = "x86_64")]
mod x86;

#[cfg(target_arch = "x86_64")]
pub(crate) use madd::{ShortCentroids, ShortPoints};
#[cfg(target_arch = "x86_64")]
pub(crate) use vnni::Screen;

/// Centroids scored together: with four registers of points the sums fill 24 of AVX-512's 32
/// registers; with two, 12 of AVX2's 16.
const GROUP: usize = 6;
/// Screening pays from 24 coordinates on. With too many, its integers would overflow.
const SCREENED_DIMENSIONS: Range<usize> = 24..1 << 14;
/// It also needs enough candidates, each of which takes 128 bytes for its scores.
const SCREENED_CANDIDATES: RangeInclusive<usize> = 48..=1 << 16;
/// With AVX2, 16-bit scores pay from this many coordinates on. Beyond, their error bound is weak.
const SHORT_DIMENSIONS: Range<usize> = 12..1 << 14;
/// Rounding the points takes as long as some scores, and each candidate stores 256 bytes.
const SHORT_CANDIDATES: RangeInclusive<usize> = 16..=1 << 16;

/// A way to compute the scores `|c|^2 / 2 - x.c` of a block.
trait Scorer<L: Lanes> {
    /// The scores of `TILES` registers of points, from `lane` on, for the centroids in `group`.
    unsafe fn scores<const TILES: usize, const COUNT: usize>(
        &self,
        lane: usize,
        group: &[u32],
    ) -> [[L::Floats; TILES]; COUNT];
}

/// Scores in `f32`.
struct Fused<'a> {
    columns: &'a [f32],
    centroids: &'a Centroids,
}

/// The inputs and outputs of a scan of up to [`BLOCK`] points.
#[derive(Debug)]
pub(crate) struct Scan<'a> {
    /// `dimension * BLOCK` floats: the points, transposed.
    pub(crate) columns: &'a [f32],
    pub(crate) count: usize,
    pub(crate) best: &'a mut [f32; BLOCK],
    pub(crate) second: &'a mut [f32; BLOCK],
    pub(crate) index: &'a mut [u32; BLOCK],
    /// Unless it is empty, receives all scores: for each strip of 16 points, a line per candidate.
    pub(crate) stored: &'a mut [Line],
}

impl Scan<'_> {
    /// Asserts what the kernels rely on.
    fn check(&self, centroids: &Centroids, candidates: &[u32]) {
        assert!(self.count <= BLOCK, "a block has at most 64 points");
        assert!(self.columns.len() >= centroids.dimension() * BLOCK, "the columns are whole");
        let count = centroids.count();
        let largest = candidates.iter().fold(0, |largest, &at| at.max(largest));
        assert!((largest as usize) < count, "candidates are centroids");
        let lines = BLOCK / LINE * candidates.len();
        assert!(self.stored.is_empty() || self.stored.len() == lines, "all scores fit");
    }
}

/// The inputs and outputs of a screening of up to [`BLOCK`] rows.
#[cfg(target_arch = "x86_64")]
#[derive(Debug)]
pub(crate) struct Screening<'a> {
    pub(crate) points: &'a Points,
    pub(crate) rows: &'a [u32],
    /// The rows that are likely to be gathered next, which are prefetched meanwhile.
    pub(crate) ahead: &'a [f32],
    pub(crate) centroids: &'a Centroids,
    /// In ascending order.
    pub(crate) candidates: &'a [u32],
    /// The relative error of an `f32` sum over the coordinates.
    pub(crate) relative: f32,
    pub(crate) scores: &'a mut Scores,
    pub(crate) index: &'a mut [u32; BLOCK],
}

/// Whether this CPU uses screening for this dimension and number of candidates.
pub(crate) fn is_screened(isa: Isa, dimension: usize, candidates: usize) -> bool {
    #[cfg(target_arch = "x86_64")]
    let is_available = isa == Isa::Avx512 && Screen::is_available();
    #[cfg(not(target_arch = "x86_64"))]
    let is_available = isa == Isa::Avx512;
    is_available
        && SCREENED_DIMENSIONS.contains(&dimension)
        && SCREENED_CANDIDATES.contains(&candidates)
}

/// Whether this instruction set uses 16-bit scores for this dimension and number of candidates.
pub(crate) fn is_short(isa: Isa, dimension: usize, candidates: usize) -> bool {
    isa == Isa::Avx2
        && SHORT_DIMENSIONS.contains(&dimension)
        && SHORT_CANDIDATES.contains(&candidates)
}

/// As [`scan`], with 16-bit scores. `points` has a buffer, and the points' squared lengths.
///
/// # Panics
///
/// If this CPU lacks AVX2.
#[cfg(target_arch = "x86_64")]
pub(crate) fn scan_short(
    scan: &mut Scan<'_>,
    points: (&mut ShortPoints, &[f32; BLOCK]),
    centroids: &Centroids,
    candidates: &[u32],
) {
    assert!(Isa::Avx2.is_here(), "the CPU has these instructions");
    scan.check(centroids, candidates);
    // SAFETY: the instructions and the arguments were just checked.
    unsafe { madd::scan(scan, points, centroids, candidates) }
}

/// Assigns the points of a block by screening; false if that did not pay.
///
/// # Panics
///
/// Unless the block [`is_screened`].
#[cfg(target_arch = "x86_64")]
pub(crate) fn screen(isa: Isa, screen: &mut Screen, mut screening: Screening<'_>) -> bool {
    let (dimension, candidates) = (screening.points.dimension(), screening.candidates.len());
    assert!(is_screened(isa, dimension, candidates), "the CPU screens this shape");
    // SAFETY: the instructions were just detected.
    unsafe { screen.run(&mut screening) }
}

/// Runs [`points::shift_rows`] with the widest instructions.
pub(crate) fn shift_rows<const N: usize>(
    values: &[[u8; N]],
    shift: &[f64],
    out: &mut [f32],
) -> Option<(f32, f64)> {
    // SAFETY: the instructions were detected; the code inside is safe.
    unsafe {
        match Isa::detect() {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::shift_rows(values, shift, out),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::shift_rows(values, shift, out),
            _ => points::shift_rows(values, shift, out),
        }
    }
}

/// Runs [`Rounding::lowers`] with the widest instructions.
pub(crate) fn lowers(isa: Isa, rounding: Rounding, norms: &[f32; BLOCK], stored: &mut [Line]) {
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::lowers(rounding, norms, stored),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::lowers(rounding, norms, stored),
            _ => rounding.lowers(norms, stored),
        }
    }
}

/// For the rows from `first` on, writes the [`distance_squared`] of each
/// from the centre that `nearest` names.
///
/// # Panics
///
/// If this CPU lacks the instructions, `out` is too short, or a row or a centre does not exist.
pub fn distances_squared(
    isa: Isa,
    points: &Points,
    first: usize,
    centers: &[f64],
    nearest: &[u32],
    out: &mut [f64],
) {
    assert!(isa.is_here(), "the CPU has these instructions");
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::squares(points, first, centers, nearest, out),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::squares(points, first, centers, nearest, out),
            _ => fixed::squares(points, first, centers, nearest, out, distance_squared),
        }
    }
}

/// For each pair of a row and the index of a centre, writes their [`distance_squared`].
///
/// # Panics
///
/// If this CPU lacks the instructions, `out` is too short, or a row or a centre does not exist.
pub fn pair_distances_squared(
    isa: Isa,
    points: &Points,
    centers: &[f64],
    pairs: &[(u32, u32)],
    out: &mut [f64],
) {
    assert!(isa.is_here(), "the CPU has these instructions");
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::pair_squares(points, centers, pairs, out),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::pair_squares(points, centers, pairs, out),
            _ => fixed::pair_squares(points, centers, pairs, out, distance_squared),
        }
    }
}

/// Runs [`fixed::sum_steps`] with the widest instructions.
pub(crate) fn sum_steps(isa: Isa, values: &[f64], factor: f64) -> Option<u128> {
    assert!(isa.is_here(), "the CPU has these instructions");
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::sum_steps(values, factor),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::sum_steps(values, factor),
            _ => fixed::sum_steps(values, factor),
        }
    }
}

/// Transposes rows into `columns` and computes their squared lengths.
pub(crate) fn gather(
    isa: Isa,
    points: &Points,
    rows: &[u32],
    columns: &mut [f32],
    norms: &mut [f32; BLOCK],
) {
    let dimension = points.dimension();
    assert!(!rows.is_empty() && rows.len() <= BLOCK, "a block has 1 to 64 points");
    assert!(columns.len() >= dimension * BLOCK, "the columns fit");
    let mut numbers = [rows[rows.len() - 1]; BLOCK];
    numbers[..rows.len()].copy_from_slice(rows);
    let mut starts = [points.padded().as_ptr(); BLOCK];
    for lane in 0..BLOCK {
        let row = numbers[lane] as usize;
        assert!(row < points.rows(), "rows are of these points");
        starts[lane] = starts[lane].wrapping_add(row.wrapping_mul(dimension));
    }
    let rows = Gather { starts, count: rows.len(), dimension, ahead: points.following(rows).len() };
    // SAFETY: every start is a row of `points`, whose buffer extends 16 floats beyond its last row;
    // `columns` was checked to hold every column; `Isa` guarantees that the CPU supports `isa`.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::gather(&rows, columns, norms),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::gather(&rows, columns, norms),
            _ => gather_lanes::<portable::Portable>(&rows, columns, norms),
        }
    }
}

/// Scores the points of a block against some centroids, in the order given.
pub(crate) fn scan(isa: Isa, scan: &mut Scan<'_>, centroids: &Centroids, candidates: &[u32]) {
    scan.check(centroids, candidates);
    // SAFETY: columns, candidates and the lane arrays were just checked; the CPU supports `isa`.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::scan(scan, centroids, candidates),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::scan(scan, centroids, candidates),
            _ => scan_lanes::<portable::Portable, 1>(scan, centroids, candidates),
        }
    }
}

/// Runs [`Rounding::bound`] with the widest instructions.
pub(crate) fn bound(isa: Isa, rounding: Rounding, scores: &mut Scores) {
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::bound(rounding, scores),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::bound(rounding, scores),
            _ => rounding.bound(scores),
        }
    }
}

/// Runs [`rounding::nearest`] with the widest instructions.
pub(crate) fn nearest(
    isa: Isa,
    point: &[f64],
    centroids: &Centroids,
    candidates: &[u32],
) -> Nearest {
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::nearest(point, centroids, candidates),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::nearest(point, centroids, candidates),
            _ => rounding::nearest(centroids, candidates, |row| distance_squared(row, point)),
        }
    }
}

/// Moves rows from the sums of their old centroids to those of their new ones.
pub(crate) fn accumulate(
    isa: Isa,
    points: &Points,
    moved: &[Moved],
    factor: f64,
    sums: &mut [i64],
) {
    // SAFETY: the CPU supports `isa`; the code inside is safe.
    unsafe {
        match isa {
            #[cfg(target_arch = "x86_64")]
            Isa::Avx512 => avx512::accumulate(points, moved, factor, sums),
            #[cfg(target_arch = "x86_64")]
            Isa::Avx2 => avx2::accumulate(points, moved, factor, sums),
            _ => move_rows(points, moved, factor, sums),
        }
    }
}

/// # Safety
///
/// Each start has `dimension` floats and 15 more; `columns` holds `dimension * BLOCK`.
#[inline(always)]
unsafe fn gather_lanes<L: Lanes>(rows: &Gather, columns: &mut [f32], norms: &mut [f32; BLOCK]) {
    let mut lane = 0;
    while lane < rows.count {
        // SAFETY: `lane + WIDTH` is at most BLOCK, a multiple of every width.
        unsafe {
            let norm = L::transpose(rows, lane, columns.as_mut_ptr().add(lane));
            L::store(norms.as_mut_ptr().add(lane), norm);
        }
        lane += L::WIDTH;
    }
}

/// # Safety
///
/// As checked by [`scan`].
#[inline(always)]
unsafe fn scan_lanes<L: Lanes, const TILES: usize>(
    scan: &mut Scan<'_>,
    centroids: &Centroids,
    candidates: &[u32],
) {
    let fused = Fused { columns: scan.columns, centroids };
    // SAFETY: guaranteed by the caller.
    unsafe { scan_with::<L, TILES>(scan, &fused, candidates) }
}

/// # Safety
///
/// As checked by [`scan`], for the points and centroids of `scorer`.
#[inline(always)]
unsafe fn scan_with<L: Lanes, const TILES: usize>(
    scan: &mut Scan<'_>,
    scorer: &impl Scorer<L>,
    candidates: &[u32],
) {
    let mut lane = 0;
    // SAFETY: a tile starts below `count`, so it ends within BLOCK.
    unsafe {
        while lane + (TILES - 1) * L::WIDTH < scan.count {
            scan_tiles::<L, TILES>(scan, lane, scorer, candidates);
            lane += TILES * L::WIDTH;
        }
        while lane < scan.count {
            scan_tiles::<L, 1>(scan, lane, scorer, candidates);
            lane += L::WIDTH;
        }
    }
}

/// # Safety
///
/// `lane + TILES * WIDTH <= BLOCK`, and as [`scan_with`].
#[inline(always)]
unsafe fn scan_tiles<L: Lanes, const TILES: usize>(
    scan: &mut Scan<'_>,
    lane: usize,
    scorer: &impl Scorer<L>,
    candidates: &[u32],
) {
    let mut done = 0;
    // SAFETY: guaranteed by the caller, and every group ends within the candidates.
    unsafe {
        while candidates.len() - done >= GROUP {
            scan_group::<L, TILES, GROUP>(scan, lane, scorer, (candidates, done));
            done += GROUP;
        }
        if candidates.len() - done >= 4 {
            scan_group::<L, TILES, 4>(scan, lane, scorer, (candidates, done));
            done += 4;
        }
        if candidates.len() - done >= 2 {
            scan_group::<L, TILES, 2>(scan, lane, scorer, (candidates, done));
            done += 2;
        }
        if candidates.len() > done {
            scan_group::<L, TILES, 1>(scan, lane, scorer, (candidates, done));
        }
    }
}

/// # Safety
///
/// There are `COUNT` candidates from `first` on, and as [`scan_tiles`].
#[inline(always)]
unsafe fn scan_group<L: Lanes, const TILES: usize, const COUNT: usize>(
    scan: &mut Scan<'_>,
    lane: usize,
    scorer: &impl Scorer<L>,
    (candidates, first): (&[u32], usize),
) {
    // SAFETY: lanes end within BLOCK, and `stored` has a line for each strip and candidate.
    unsafe {
        let group = candidates.get_unchecked(first..);
        let sums = scorer.scores::<TILES, COUNT>(lane, group);
        if !scan.stored.is_empty() {
            let stored = scan.stored.as_mut_ptr().add(first).cast::<f32>();
            for tile in 0..TILES {
                let to = stored.add(flat::in_strips(lane + tile * L::WIDTH, candidates.len()));
                for c in 0..COUNT {
                    L::store(to.add(c * LINE), sums[c][tile]);
                }
            }
        }
        for tile in 0..TILES {
            let at = lane + tile * L::WIDTH;
            let mut best = Best::<L> {
                score: L::load(scan.best.as_ptr().add(at)),
                second: L::load(scan.second.as_ptr().add(at)),
                index: L::load_indexes(scan.index.as_ptr().add(at)),
            };
            for c in 0..COUNT {
                L::keep(&mut best, sums[c][tile], *group.get_unchecked(c));
            }
            L::store(scan.best.as_mut_ptr().add(at), best.score);
            L::store(scan.second.as_mut_ptr().add(at), best.second);
            L::store_indexes(scan.index.as_mut_ptr().add(at), best.index);
        }
    }
}

impl<L: Lanes> Scorer<L> for Fused<'_> {
    #[inline(always)]
    unsafe fn scores<const TILES: usize, const COUNT: usize>(
        &self,
        lane: usize,
        group: &[u32],
    ) -> [[L::Floats; TILES]; COUNT] {
        let dimension = self.centroids.dimension();
        let values = self.centroids.values().as_ptr();
        let halves = self.centroids.halves();
        // SAFETY: candidates are below the number of centroids, so their rows are in `values`;
        // columns hold `dimension * BLOCK` floats; lanes end within BLOCK.
        unsafe {
            let mut rows = [values; COUNT];
            let mut sums = [[L::splat(0.0); TILES]; COUNT];
            for c in 0..COUNT {
                let at = *group.get_unchecked(c) as usize;
                rows[c] = values.add(at * dimension);
                sums[c] = [L::splat(*halves.get_unchecked(at)); TILES];
            }
            let mut column = self.columns.as_ptr().add(lane);
            for j in 0..dimension {
                let mut x = [L::splat(0.0); TILES];
                for tile in 0..TILES {
                    x[tile] = L::load(column.add(tile * L::WIDTH));
                }
                for c in 0..COUNT {
                    let value = L::splat(*rows[c].add(j));
                    for tile in 0..TILES {
                        sums[c][tile] = L::subtract_product(x[tile], value, sums[c][tile]);
                    }
                }
                column = column.wrapping_add(BLOCK);
            }
            sums
        }
    }
}
