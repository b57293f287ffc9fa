//! Screening with AVX-512 VNNI, which multiplies 64 pairs of bytes at once. See `quantized` for why
//! the result is exact.
//!
//! A block is screened in batches of 32 points. Each is rounded, scored against all candidates, and
//! decided: most points have one contender, and nearly all others find theirs among their four best
//! scores. Only for the rest are the stored scores searched.

use std::arch::x86_64::{
    __m512, __m512i, _mm512_add_epi32, _mm512_and_si512, _mm512_cmple_epi32_mask,
    _mm512_cvtepi32_ps, _mm512_cvtps_epi32, _mm512_mask_or_epi32, _mm512_min_ps, _mm512_mul_ps,
    _mm512_or_si512, _mm512_set1_epi32, _mm512_set1_ps, _mm512_setzero_si512, _mm512_srav_epi32,
};
use std::mem::transmute;

use crate::number::{ENOUGH, ones, short};
use crate::quantized::{BATCH, Quantized, Table};
use crate::simd::Screening;

mod compare;
mod quantize;
mod score;
mod tiles;

use quantize::Rows;
use score::{GROUP, Scoring, score};
use tiles::{RANKS, TILES, Tiles, WIDTH};

/// Screening is abandoned if more than one in this many candidates is a contender.
const CONTENDER_COST: usize = 16;

/// The buffers of one block's screening.
#[derive(Debug, Default)]
pub(crate) struct Screen {
    /// The candidates, unless they are all centroids.
    table: Table,
    batch: Batch,
}

/// The buffers of a batch.
#[derive(Debug, Default)]
struct Batch {
    /// For every four coordinates, the integers of the points.
    points: Vec<Tiles>,
    /// The initial value of each candidate's score.
    starts: Vec<i32>,
    /// A spare group, then the scores of each candidate.
    scores: Vec<Tiles>,
    /// For every 32 candidates and each point of a tile, a bit for each contender.
    masks: Vec<[u32; WIDTH]>,
    /// The contenders of one point.
    contenders: Vec<u32>,
}

/// The contenders of a batch's points, as far as their best scores identify them.
struct Ranked {
    /// The centroids of each point's best scores.
    indexes: [[u32; BATCH]; RANKS],
    /// For each rank, a bit for each point whose score of that rank belongs to a contender.
    within: [u32; RANKS],
    /// The worst score that a contender can have.
    limits: Tiles,
}

/// The chosen centroids of a batch, and bounds on squared distances.
#[derive(Default)]
struct Outcome {
    index: [u32; BATCH],
    /// A lower bound for every candidate.
    floor: [f32; BATCH],
    /// An upper bound for the chosen centroid.
    upper: [f32; BATCH],
    /// A lower bound for every other one; until a point is decided, only for non-contenders.
    lower: [f32; BATCH],
}

impl Screen {
    pub(crate) fn is_available() -> bool {
        is_x86_feature_detected!("avx512vnni")
            && is_x86_feature_detected!("avx512bw")
            && is_x86_feature_detected!("bmi1")
    }

    /// Finds each point's nearest candidate and its bounds. Returns false, without a result, if
    /// there are too many contenders for that to be quicker than `f32` scores.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw,avx512vnni,avx2,fma,bmi1")]
    pub(super) fn run(&mut self, block: &mut Screening<'_>) -> bool {
        let quantized = block.centroids.quantized();
        let table = if block.candidates.len() == block.centroids.count() {
            &quantized.all
        } else {
            quantized.select(block.candidates, &mut self.table);
            &self.table
        };
        let mut budget = block.rows.len() * block.candidates.len() / CONTENDER_COST;
        let mut outcome = Outcome::default();
        for (at, rows) in block.rows.chunks(BATCH).enumerate() {
            let Some(ranked) = self.batch.rank(block, table, (at, rows), &mut outcome) else {
                return false;
            };
            if !self.batch.decide(block, rows, &ranked, &mut budget, &mut outcome) {
                return false;
            }
            for lane in 0..BATCH {
                outcome.upper[lane] = outcome.upper[lane].max(0.0).sqrt() * (1.0 + ENOUGH);
                outcome.lower[lane] = outcome.lower[lane].max(0.0).sqrt() * (1.0 - ENOUGH);
            }
            block.index.as_chunks_mut().0[at] = outcome.index;
            block.scores.floor.as_chunks_mut().0[at] = outcome.floor;
            block.scores.upper.as_chunks_mut().0[at] = outcome.upper;
            block.scores.lower.as_chunks_mut().0[at] = outcome.lower;
        }
        true
    }
}

impl Batch {
    /// Scores batch `at` of a block and derives its bounds. Returns `None` if they overflow.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw,avx512vnni,avx2,fma,bmi1")]
    fn rank(
        &mut self,
        block: &Screening<'_>,
        table: &Table,
        (at, rows): (usize, &[u32]),
        outcome: &mut Outcome,
    ) -> Option<Ranked> {
        let (quantized, count) = (block.centroids.quantized(), block.candidates.len());
        let rows = Rows::new(block.points, rows);
        let rounded = rows.quantize(quantized.point_scale_min(), &mut self.points);
        let (unit, positions) = (rounded.scale * quantized.scale, count.next_power_of_two());
        self.start(table, unit);
        // The value of one key unit. A key's error comes from its position bits, a start's from
        // rounding.
        let step = unit / (1 << quantized.headroom) as f32;
        let slack = step * positions as f32 + unit;
        let (norms, residuals) = (&rounded.norms, &rounded.residuals);
        let (mut errors, mut is_finite) = ([0.0; BATCH], true);
        for lane in 0..BATCH {
            errors[lane] =
                quantized.score_error(norms[lane], residuals[lane], block.relative) + slack;
            is_finite &= errors[lane].is_finite();
        }
        if !is_finite {
            return None;
        }
        let (half, mask) = (block.ahead.len() / 2, short(positions - 1).cast_signed());
        let scoring = Scoring {
            quantized,
            rows: &table.rows[..count.next_multiple_of(GROUP)],
            starts: &self.starts,
            points: &self.points[..quantized.words],
            position_mask: mask,
            ahead: &block.ahead[at * half..][..half],
        };
        // SAFETY: the table belongs to `quantized`.
        let keys = unsafe { score(&scoring, &mut self.scores) };
        let limits = bound(&keys, step, (norms, &errors), outcome);
        let mut ranked = Ranked::new(quantized, &keys, limits, mask);
        if count < block.centroids.count() {
            for index in ranked.indexes.as_flattened_mut() {
                *index = block.candidates[*index as usize];
            }
        }
        Some(ranked)
    }

    /// Computes the initial scores: `|c|^2 / 2` in units, and the correction.
    #[target_feature(enable = "avx512f")]
    #[inline]
    fn start(&mut self, table: &Table, unit: f32) {
        if self.scores.len() < GROUP + table.rows.len() {
            self.scores.resize(GROUP + table.rows.len(), [_mm512_setzero_si512(); TILES]);
        }
        self.starts.resize(table.rows.len(), 0);
        let (starts, _) = self.starts.as_chunks_mut::<WIDTH>();
        let halves = &table.halves.as_chunks().0[..starts.len()];
        let corrections = &table.corrections.as_chunks::<WIDTH>().0[..starts.len()];
        let factor = _mm512_set1_ps(unit.recip());
        for at in 0..starts.len() {
            let units = _mm512_cvtps_epi32(_mm512_mul_ps(register(halves[at]), factor));
            // SAFETY: both types are 64 bytes without invalid values.
            unsafe {
                let corrections = transmute::<[i32; WIDTH], __m512i>(corrections[at]);
                starts[at] =
                    transmute::<__m512i, [i32; WIDTH]>(_mm512_add_epi32(units, corrections));
            }
        }
    }

    /// Chooses the centroid of every point. Returns false if that exceeds a budget of distances.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw,avx512vnni,avx2,fma,bmi1")]
    fn decide(
        &mut self,
        block: &Screening<'_>,
        rows: &[u32],
        ranked: &Ranked,
        budget: &mut usize,
        outcome: &mut Outcome,
    ) -> bool {
        let used = u32::MAX >> (BATCH - rows.len());
        let [_, two, three, four] = ranked.within;
        let ties = compare::few(block, rows, &ranked.indexes, (two & !four & used, three), outcome);
        let rest = ties | (four & used);
        for tile in 0..TILES {
            let lanes = rest >> (tile * WIDTH) & 0xffff;
            if lanes != 0 {
                self.mark(block.candidates.len(), tile, ranked.limits[tile]);
            }
            for at in ones(lanes) {
                self.list(block.candidates, at);
                let Some(left) = budget.checked_sub(self.contenders.len()) else {
                    return false;
                };
                *budget = left;
                let lane = tile * WIDTH + at;
                compare::many(block, (rows[lane], lane), &self.contenders, outcome);
            }
        }
        true
    }

    /// Finds the contenders of all points of a tile among the stored scores.
    #[target_feature(enable = "avx512f")]
    #[inline]
    fn mark(&mut self, count: usize, tile: usize, limits: __m512i) {
        self.masks.clear();
        for scores in self.scores[GROUP..][..count].chunks(u32::BITS as usize) {
            let (mut mask, mut bit) = (_mm512_setzero_si512(), _mm512_set1_epi32(1));
            for scores in scores {
                let within = _mm512_cmple_epi32_mask(scores[tile], limits);
                mask = _mm512_mask_or_epi32(mask, within, mask, bit);
                bit = _mm512_add_epi32(bit, bit);
            }
            self.masks.push(integers(mask));
        }
    }

    /// Lists the contenders of one point of the tile, after [`Self::mark`].
    #[inline(always)]
    fn list(&mut self, candidates: &[u32], lane: usize) {
        self.contenders.clear();
        // Two words at a time: the end of each inner loop is a mispredicted branch.
        for (at, masks) in self.masks.chunks(2).enumerate() {
            let high = masks.get(1).map_or(0, |masks| masks[lane]);
            for position in ones(u64::from(high) << u32::BITS | u64::from(masks[0][lane])) {
                self.contenders.push(candidates[64 * at + position]);
            }
        }
    }
}

impl Ranked {
    /// Unpacks keys; `indexes` are still positions among the candidates. `limits` are keys.
    #[target_feature(enable = "avx512f")]
    #[inline]
    fn new(
        quantized: &Quantized,
        keys: &[[__m512i; RANKS]; TILES],
        limits: Tiles,
        mask: i32,
    ) -> Self {
        let mut ranked = Self { indexes: [[0; BATCH]; RANKS], within: [0; RANKS], limits };
        let mask = _mm512_set1_epi32(mask);
        let headroom = _mm512_set1_epi32(quantized.headroom.cast_signed());
        for tile in 0..TILES {
            for rank in 0..RANKS {
                let key = keys[tile][rank];
                ranked.indexes[rank].as_chunks_mut().0[tile] =
                    integers(_mm512_and_si512(key, mask));
                let within = u32::from(_mm512_cmple_epi32_mask(key, limits[tile]));
                ranked.within[rank] |= within << (tile * WIDTH);
            }
            ranked.limits[tile] = _mm512_srav_epi32(_mm512_or_si512(limits[tile], mask), headroom);
        }
        ranked
    }
}

/// Derives the bounds of a batch from its best keys, in which 1 is worth `step`. Returns the
/// largest key that a contender can have.
#[target_feature(enable = "avx512f")]
#[inline]
fn bound(
    keys: &[[__m512i; RANKS]; TILES],
    step: f32,
    (norms, errors): (&[f32; BATCH], &[f32; BATCH]),
    outcome: &mut Outcome,
) -> Tiles {
    /// The largest `f32` that is an `i32`.
    const KEY_MAX: f32 = (i32::MAX - 127) as f32;
    let mut largest = [_mm512_setzero_si512(); TILES];
    for tile in 0..TILES {
        let best = floats(_mm512_cvtepi32_ps(keys[tile][0]));
        let second = floats(_mm512_cvtepi32_ps(keys[tile][1]));
        let mut limits = [0.0; WIDTH];
        for at in 0..WIDTH {
            let lane = tile * WIDTH + at;
            let (norm, best, error) = (norms[lane], best[at] * step, errors[lane]);
            limits[at] = best + 2.0 * error;
            outcome.floor[lane] = norm + 2.0 * (best - error);
            outcome.upper[lane] = norm + 2.0 * (best + error);
            outcome.lower[lane] = norm + 2.0 * ((second[at] * step).max(limits[at]) - error);
        }
        let limits = _mm512_mul_ps(register(limits), _mm512_set1_ps(step.recip()));
        largest[tile] = _mm512_cvtps_epi32(_mm512_min_ps(limits, _mm512_set1_ps(KEY_MAX)));
    }
    largest
}

#[inline(always)]
const fn register(lanes: [f32; WIDTH]) -> __m512 {
    // SAFETY: both types are 64 bytes without invalid values.
    unsafe { transmute(lanes) }
}

#[inline(always)]
const fn floats(register: __m512) -> [f32; WIDTH] {
    // SAFETY: as above.
    unsafe { transmute(register) }
}

#[inline(always)]
const fn integers(register: __m512i) -> [u32; WIDTH] {
    // SAFETY: as above.
    unsafe { transmute(register) }
}
