//! Screening with AVX-512 VNNI, which multiplies 64 pairs of bytes at once. See `quantized` for why
//! the result is exact.

use std::arch::x86_64::{
    __m512, _CMP_LE_OQ, _mm512_abs_ps, _mm512_add_epi32, _mm512_cmp_ps_mask, _mm512_cvtepi32_ps,
    _mm512_cvtps_epi32, _mm512_div_ps, _mm512_dpbusd_epi32, _mm512_fmadd_ps, _mm512_fnmadd_ps,
    _mm512_load_ps, _mm512_load_si512, _mm512_loadu_ps, _mm512_max_ps, _mm512_mul_ps,
    _mm512_or_si512, _mm512_set1_epi32, _mm512_set1_ps, _mm512_slli_epi32, _mm512_store_ps,
    _mm512_store_si512, _mm512_storeu_ps,
};

use crate::BLOCK;
use crate::centroids::Centroids;
use crate::number::{ENOUGH, TINY, above, below};
use crate::points::{Line, Points};
use crate::quantized::{LEVELS, OFFSET, PACKED, Quantized, SCALE_MIN};
use crate::rounding::Scores;
use crate::simd::avx512::Avx512;
use crate::simd::x86::prefetch;
use crate::simd::{Best, GROUP, Lanes as _, Screening, exact};

const WIDTH: usize = 16;
const TILES: usize = BLOCK / WIDTH;
/// An `f64` distance takes as long as about this many `f32` scores.
const EXACT_COST: usize = 8;

/// The buffers of one block's screening.
#[derive(Debug, Default)]
pub(crate) struct Screen {
    /// For every four coordinates, the integers of each tile of points.
    packed: Vec<Line>,
    /// For each candidate, the approximate scores of each tile.
    scores: Vec<Line>,
    /// The candidates that are left, each with a bit for the points that it is left for.
    left: Vec<(u32, u64)>,
}

/// What [`Screen::score`] reads and writes besides the buffers.
struct Pass<'a> {
    centroids: &'a Centroids,
    quantized: &'a Quantized,
    scales: [f32; BLOCK],
    /// The rows that are likely to be gathered next, which are prefetched meanwhile.
    ahead: &'a [f32],
    scores: &'a mut Scores,
    index: &'a mut [u32; BLOCK],
}

impl Screen {
    pub(crate) fn is_available() -> bool {
        is_x86_feature_detected!("avx512vnni")
            && is_x86_feature_detected!("bmi1")
            && is_x86_feature_detected!("popcnt")
    }

    /// Finds each point's nearest candidate and its bounds. Returns false, without a result, if too
    /// many candidates are left for that to be quicker than `f32` scores.
    ///
    /// # Safety
    ///
    /// The instructions are here; `columns` holds `dimension * BLOCK` floats; there are 1 to
    /// `BLOCK` rows; the candidates are centroids.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    pub(super) unsafe fn run(&mut self, screening: Screening<'_>) -> bool {
        let Screening {
            points,
            rows,
            columns,
            centroids,
            candidates,
            relative,
            scores,
            index,
        } = screening;
        let (quantized, tiles) = (centroids.quantized(), rows.len().div_ceil(WIDTH));
        let (scales, mut errors) = self.prepare(columns, centroids, candidates.len(), tiles);
        let mut is_finite = true;
        for lane in 0..BLOCK {
            errors[lane] = quantized.score_error(scores.norms[lane], errors[lane], relative);
            is_finite &= errors[lane].is_finite();
        }
        if !is_finite {
            return false;
        }
        (scores.best, scores.second) = ([f32::INFINITY; BLOCK], [f32::INFINITY; BLOCK]);
        let mut pass = Pass {
            centroids,
            quantized,
            scales,
            ahead: following(points, rows),
            scores,
            index,
        };
        // SAFETY: passed on from the caller; the buffers were sized above.
        unsafe {
            match tiles {
                1 => self.score_all::<1>(&mut pass, candidates),
                2 => self.score_all::<2>(&mut pass, candidates),
                3 => self.score_all::<3>(&mut pass, candidates),
                _ => self.score_all::<TILES>(&mut pass, candidates),
            }
        }
        let (limits, uncertain) = bound(scores, &errors, rows.len());
        if uncertain == 0 {
            return true;
        }
        let pairs = self.select(candidates, &limits, uncertain);
        if pairs * 2 * EXACT_COST > rows.len() * candidates.len() {
            return false;
        }
        self.decide((points, rows), centroids, uncertain, scores, index);
        true
    }

    /// Sizes the buffers and packs the points. Returns what [`Self::quantize`] does, for all tiles.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    fn prepare(
        &mut self,
        columns: &[f32],
        centroids: &Centroids,
        candidates: usize,
        tiles: usize,
    ) -> ([f32; BLOCK], [f32; BLOCK]) {
        let (dimension, zero) = (centroids.dimension(), Line([0.0; WIDTH]));
        self.packed.resize(dimension.div_ceil(PACKED) * TILES, zero);
        if self.scores.len() < candidates * TILES {
            self.scores.resize(candidates * TILES, zero);
        }
        let (mut scales, mut residuals) = ([0.0; BLOCK], [0.0; BLOCK]);
        for tile in 0..tiles {
            let (scale, residual) = self.quantize(&columns[..dimension * BLOCK], tile);
            store(&mut scales, tile, scale);
            store(&mut residuals, tile, residual);
        }
        (scales, residuals)
    }

    /// Packs a tile of points. Returns their scales and the squared lengths of their residuals.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    #[inline]
    fn quantize(&mut self, columns: &[f32], tile: usize) -> (__m512, __m512) {
        let (columns, _) = columns.as_chunks::<BLOCK>();
        let mut largest = _mm512_set1_ps(SCALE_MIN * LEVELS);
        for column in columns {
            largest = _mm512_max_ps(largest, _mm512_abs_ps(load(column, tile)));
        }
        let scale = _mm512_div_ps(largest, _mm512_set1_ps(LEVELS));
        let factor = _mm512_div_ps(_mm512_set1_ps(1.0), scale);
        let mut residual = _mm512_set1_ps(0.0);
        for word in 0..columns.len().div_ceil(PACKED) {
            let mut packed = _mm512_set1_epi32(0);
            for byte in 0..PACKED {
                packed = _mm512_slli_epi32::<8>(packed);
                // A centroid is 0 where a point has no coordinate.
                if let Some(column) = columns.get(PACKED * word + PACKED - 1 - byte) {
                    let x = load(column, tile);
                    let integer = _mm512_cvtps_epi32(_mm512_mul_ps(x, factor));
                    let rest = _mm512_fnmadd_ps(_mm512_cvtepi32_ps(integer), scale, x);
                    residual = _mm512_fmadd_ps(rest, rest, residual);
                    let unsigned = _mm512_add_epi32(integer, _mm512_set1_epi32(OFFSET));
                    packed = _mm512_or_si512(packed, unsigned);
                }
            }
            // SAFETY: a line is one aligned register.
            unsafe {
                _mm512_store_si512((&raw mut self.packed[word * TILES + tile]).cast(), packed);
            }
        }
        (scale, residual)
    }

    /// # Safety
    ///
    /// As for [`Self::run`], with buffers of the right size.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    unsafe fn score_all<const USED: usize>(&mut self, pass: &mut Pass<'_>, candidates: &[u32]) {
        let share = (pass.ahead.len() * GROUP / candidates.len()).next_multiple_of(WIDTH);
        let (mut at, mut shares) = (0, pass.ahead.chunks(share.max(WIDTH)));
        // SAFETY: passed on from the caller; each group lies within the candidates.
        unsafe {
            while at + GROUP <= candidates.len() {
                prefetch(shares.next().unwrap_or_default());
                self.score::<USED, GROUP>(pass, candidates, at);
                at += GROUP;
            }
            while at < candidates.len() {
                self.score::<USED, 1>(pass, candidates, at);
                at += 1;
            }
        }
    }

    /// Scores `USED` tiles against `COUNT` candidates from `first` on.
    ///
    /// # Safety
    ///
    /// As for [`Self::score_all`], and there are that many candidates.
    #[inline(always)]
    unsafe fn score<const USED: usize, const COUNT: usize>(
        &mut self,
        pass: &mut Pass<'_>,
        candidates: &[u32],
        first: usize,
    ) {
        let (quantized, words) = (pass.quantized, self.packed.len() / TILES);
        // SAFETY: candidates are centroids, whose rows have `words` elements; `packed` has `words`
        // times `TILES` lines, and `scores` has `TILES` for each candidate.
        unsafe {
            let group = candidates.as_ptr().add(first);
            let mut rows = [quantized.values.as_ptr(); COUNT];
            let mut sums = [[_mm512_set1_epi32(0); USED]; COUNT];
            for c in 0..COUNT {
                let at = *group.add(c) as usize;
                rows[c] = rows[c].add(at * words);
                sums[c] = [_mm512_set1_epi32(*quantized.starts.get_unchecked(at)); USED];
            }
            let mut lines = self.packed.as_ptr();
            for word in 0..words {
                let mut x = [_mm512_set1_epi32(0); USED];
                for tile in 0..USED {
                    x[tile] = _mm512_load_si512(lines.add(tile).cast());
                }
                for c in 0..COUNT {
                    let value = _mm512_set1_epi32(*rows[c].add(word));
                    for tile in 0..USED {
                        sums[c][tile] = _mm512_dpbusd_epi32(sums[c][tile], x[tile], value);
                    }
                }
                lines = lines.add(TILES);
            }
            // Read by a tile number that is not constant, the sums would live on the stack.
            let out = self.scores.as_mut_ptr().add(first * TILES);
            for c in 0..COUNT {
                for tile in 0..USED {
                    _mm512_store_si512(out.add(c * TILES + tile).cast(), sums[c][tile]);
                }
            }
            for tile in 0..USED {
                let lane = tile * WIDTH;
                let scale = Avx512::load(pass.scales.as_ptr().add(lane));
                let mut best = Best::<Avx512> {
                    score: Avx512::load(pass.scores.best.as_ptr().add(lane)),
                    second: Avx512::load(pass.scores.second.as_ptr().add(lane)),
                    index: Avx512::load_indexes(pass.index.as_ptr().add(lane)),
                };
                for c in 0..COUNT {
                    let at = *group.add(c) as usize;
                    let own = _mm512_set1_ps(*quantized.scales.get_unchecked(at));
                    let half = _mm512_set1_ps(*pass.centroids.halves().get_unchecked(at));
                    let sum = _mm512_load_si512(out.add(c * TILES + tile).cast());
                    let product = _mm512_mul_ps(_mm512_cvtepi32_ps(sum), own);
                    let score = _mm512_fnmadd_ps(product, scale, half);
                    _mm512_store_ps(out.add(c * TILES + tile).cast(), score);
                    Avx512::keep(&mut best, score, *group.add(c));
                }
                Avx512::store(pass.scores.best.as_mut_ptr().add(lane), best.score);
                Avx512::store(pass.scores.second.as_mut_ptr().add(lane), best.second);
                Avx512::store_indexes(pass.index.as_mut_ptr().add(lane), best.index);
            }
        }
    }

    /// Lists the candidates whose scores are within the limits of uncertain points. Returns the
    /// number of such pairs.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    fn select(&mut self, candidates: &[u32], limits: &[f32; BLOCK], uncertain: u64) -> usize {
        let (scores, _) = self.scores[..candidates.len() * TILES].as_chunks::<TILES>();
        self.left.resize(candidates.len(), (0, 0));
        let (mut count, mut pairs) = (0, 0);
        for at in 0..scores.len() {
            let mut lanes = 0;
            for tile in 0..TILES {
                // SAFETY: a line is one aligned register.
                let score = unsafe { _mm512_load_ps(scores[at][tile].0.as_ptr()) };
                let within = _mm512_cmp_ps_mask::<_CMP_LE_OQ>(score, load(limits, tile));
                lanes |= u64::from(within) << (tile * WIDTH);
            }
            lanes &= uncertain;
            self.left[count] = (candidates[at], lanes);
            count += usize::from(lanes != 0);
            pairs += lanes.count_ones() as usize;
        }
        self.left.truncate(count);
        pairs
    }

    /// Compares the candidates that are left in `f64`; the first one wins a tie.
    #[target_feature(enable = "avx512f,avx512dq,avx512vnni,avx2,fma,bmi1,popcnt")]
    fn decide(
        &self,
        (points, rows): (&Points, &[u32]),
        centroids: &Centroids,
        mut uncertain: u64,
        scores: &mut Scores,
        index: &mut [u32; BLOCK],
    ) {
        let (mut best, mut second) = ([f64::INFINITY; BLOCK], [f64::INFINITY; BLOCK]);
        for &(candidate, mut lanes) in &self.left {
            let center = centroids.row(candidate as usize);
            while lanes != 0 {
                let lane = lanes.trailing_zeros() as usize;
                lanes &= lanes - 1;
                let square = exact::distance_squared(center, points.row(rows[lane] as usize));
                index[lane] =
                    std::hint::select_unpredictable(square < best[lane], candidate, index[lane]);
                second[lane] = second[lane].min(best[lane].max(square));
                best[lane] = best[lane].min(square);
            }
        }
        while uncertain != 0 {
            let lane = uncertain.trailing_zeros() as usize;
            uncertain &= uncertain - 1;
            scores.upper[lane] = above(best[lane].sqrt()) + TINY;
            scores.lower[lane] = scores.lower[lane].min(below(second[lane].sqrt()));
        }
    }
}

/// The block after consecutive rows; nothing after others.
fn following<'a>(points: &'a Points, rows: &[u32]) -> &'a [f32] {
    let (first, dimension) = (rows[0] as usize, points.dimension());
    if rows[rows.len() - 1] as usize + 1 != first + BLOCK {
        return &[];
    }
    let range = (first + BLOCK) * dimension..(first + 2 * BLOCK) * dimension;
    points.values().get(range).unwrap_or_default()
}

/// Derives distance bounds from approximate scores. Returns the worst score that may belong to each
/// point's nearest centroid, and a bit for each point that has two such scores. The lower bound of
/// such a point covers only the centroids beyond that limit.
#[inline(always)]
fn bound(scores: &mut Scores, errors: &[f32; BLOCK], count: usize) -> ([f32; BLOCK], u64) {
    let (mut limits, mut uncertain) = ([0.0; BLOCK], 0);
    for lane in 0..BLOCK {
        let (norm, best, error) = (scores.norms[lane], scores.best[lane], errors[lane]);
        limits[lane] = best + 2.0 * error;
        let far = scores.second[lane].max(limits[lane]);
        scores.upper[lane] = (norm + 2.0 * (best + error)).max(0.0).sqrt() * (1.0 + ENOUGH);
        scores.lower[lane] = (norm + 2.0 * (far - error)).max(0.0).sqrt() * (1.0 - ENOUGH);
    }
    for lane in 0..BLOCK {
        uncertain |= u64::from(scores.second[lane] <= limits[lane]) << lane;
    }
    (limits, uncertain & (u64::MAX >> (BLOCK - count)))
}

#[target_feature(enable = "avx512f")]
#[inline]
fn load(lanes: &[f32; BLOCK], tile: usize) -> __m512 {
    // SAFETY: the slice is one register long.
    unsafe { _mm512_loadu_ps(lanes[tile * WIDTH..][..WIDTH].as_ptr()) }
}

#[target_feature(enable = "avx512f")]
#[inline]
fn store(lanes: &mut [f32; BLOCK], tile: usize, value: __m512) {
    // SAFETY: the slice is one register long.
    unsafe { _mm512_storeu_ps(lanes[tile * WIDTH..][..WIDTH].as_mut_ptr(), value) }
}
