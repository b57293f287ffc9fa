//! The inner loop of screening: integer scores, and the best four of each point.
//!
//! A score is ranked as a key: shifted left, with the candidate's position in its low bits. Minimum
//! and maximum then carry the position along. The multiplications occupy only half of the vector
//! units, so each group of candidates is ranked while the next one is multiplied.

use std::arch::x86_64::{
    __m512i, _mm512_add_epi32, _mm512_dpbusd_epi32, _mm512_max_epi32, _mm512_min_epi32,
    _mm512_set1_epi32, _mm512_sllv_epi32, _mm512_ternarylogic_epi32,
};

use super::tiles::{RANKS, TILES, Tiles};
use crate::number::short;
use crate::quantized::{Quantized, WORDS_MIN};
use crate::simd::x86::prefetch_line;

/// Candidates that are scored together.
pub(super) const GROUP: usize = 4;
/// Ranking a group takes this many steps, each as long as two words of multiplications.
const STEPS: usize = GROUP / 2 * TILES;
const _: () = assert!(2 * STEPS == WORDS_MIN);

/// The input of [`score`].
pub(super) struct Scoring<'a> {
    pub(super) quantized: &'a Quantized,
    /// Where each candidate begins in `quantized.values`; whole groups.
    pub(super) rows: &'a [usize],
    /// The initial value of each candidate's score.
    pub(super) starts: &'a [i32],
    /// For every four coordinates, the integers of the points.
    pub(super) points: &'a [Tiles],
    /// The bits of a key that hold the position.
    pub(super) position_mask: i32,
    /// Memory that is needed next, and is prefetched meanwhile.
    pub(super) ahead: &'a [f32],
}

/// The smallest keys so far. Keys come in pairs, and the larger of a pair can only be among the
/// best four together with the smaller, so two of the larger ones are enough.
struct Ranking {
    smaller: [[__m512i; RANKS]; TILES],
    larger: [[__m512i; RANKS / 2]; TILES],
    /// The position of the next candidate.
    position: __m512i,
    position_mask: __m512i,
    headroom: __m512i,
}

/// Writes the scores of all candidates to `scores[GROUP..]`, and returns each point's smallest keys
/// in ascending order.
///
/// # Safety
///
/// Every element of `rows` is the start of a row of `quantized`.
#[target_feature(enable = "avx512f,avx512vnni")]
pub(super) unsafe fn score(input: &Scoring<'_>, scores: &mut [Tiles]) -> [[__m512i; RANKS]; TILES] {
    let (quantized, points) = (input.quantized, input.points);
    assert!(points.len() == quantized.words && points.len() >= WORDS_MIN);
    let (groups, _) = input.rows.as_chunks::<GROUP>();
    let scores = &mut scores.as_chunks_mut::<GROUP>().0[..=groups.len()];
    let starts = &input.starts.as_chunks::<GROUP>().0[..groups.len()];
    let stride = input.ahead.len().div_ceil(STEPS * groups.len()).min(16);
    let mut ahead = input.ahead.as_ptr();
    let mut ranking = Ranking::new(input);
    // The first group has no predecessor to rank.
    scores[0] = [[_mm512_set1_epi32(quantized.worst_score()); TILES]; GROUP];
    for group in 0..groups.len() {
        let mut rows = [quantized.values.as_ptr(); GROUP];
        let mut sums = [[_mm512_set1_epi32(0); TILES]; GROUP];
        for c in 0..GROUP {
            rows[c] = rows[c].wrapping_add(groups[group][c]);
            sums[c] = [_mm512_set1_epi32(starts[group][c]); TILES];
        }
        let mut multiply = |word: usize| {
            for c in 0..GROUP {
                // SAFETY: `word` is an index of `points`, and a row has as many elements.
                let value = _mm512_set1_epi32(unsafe { *rows[c].add(word) });
                for tile in 0..TILES {
                    sums[c][tile] = _mm512_dpbusd_epi32(sums[c][tile], points[word][tile], value);
                }
            }
        };
        for word in WORDS_MIN..points.len() {
            multiply(word);
        }
        // Last, and without a branch: the compiler would move the ranking past a later loop.
        for step in 0..STEPS {
            multiply(2 * step);
            ranking.step(&scores[group], step);
            multiply(2 * step + 1);
            prefetch_line(ahead);
            ahead = ahead.wrapping_add(stride);
        }
        scores[group + 1] = sums;
    }
    for step in 0..STEPS {
        ranking.step(&scores[groups.len()], step);
    }
    for tile in 0..TILES {
        for key in ranking.larger[tile] {
            insert(&mut ranking.smaller[tile], key);
        }
    }
    ranking.smaller
}

impl Ranking {
    #[target_feature(enable = "avx512f")]
    #[inline]
    fn new(input: &Scoring<'_>) -> Self {
        let worst = _mm512_set1_epi32(i32::MAX);
        Self {
            smaller: [[worst; RANKS]; TILES],
            larger: [[worst; RANKS / 2]; TILES],
            position: _mm512_set1_epi32(-short(GROUP).cast_signed()),
            position_mask: _mm512_set1_epi32(input.position_mask),
            headroom: _mm512_set1_epi32(input.quantized.headroom.cast_signed()),
        }
    }

    /// Ranks two candidates of a group for one tile.
    #[target_feature(enable = "avx512f")]
    #[inline]
    fn step(&mut self, scores: &[Tiles; GROUP], step: usize) {
        /// Takes the bits of the second operand where the third has ones, else those of the first.
        const BLEND: i32 = 0xd8;
        let (pair, tile) = (step / TILES, step % TILES);
        let mut keys = [self.position; 2];
        keys[1] = _mm512_add_epi32(self.position, _mm512_set1_epi32(1));
        for c in 0..2 {
            let shifted = _mm512_sllv_epi32(scores[2 * pair + c][tile], self.headroom);
            keys[c] = _mm512_ternarylogic_epi32::<BLEND>(shifted, keys[c], self.position_mask);
        }
        insert(&mut self.smaller[tile], _mm512_min_epi32(keys[0], keys[1]));
        insert(&mut self.larger[tile], _mm512_max_epi32(keys[0], keys[1]));
        if tile == TILES - 1 {
            self.position = _mm512_add_epi32(self.position, _mm512_set1_epi32(2));
        }
    }
}

/// Inserts a key into each lane's ascending list, which drops its largest.
#[target_feature(enable = "avx512f")]
#[inline]
fn insert<const N: usize>(list: &mut [__m512i; N], mut key: __m512i) {
    for rank in 0..N {
        (list[rank], key) = (_mm512_min_epi32(list[rank], key), _mm512_max_epi32(list[rank], key));
    }
}
