//! Rounding a batch of points to bytes, straight from their rows.
//!
//! Packing four rows into one register is already half of the transposition that scoring needs, so
//! this takes fewer instructions than transposing the floats alone.

use std::arch::x86_64::{
    __m512, __m512i, _MM_FROUND_NO_EXC, _mm512_add_ps, _mm512_castps_si512, _mm512_castsi512_ps,
    _mm512_cvtps_epi32, _mm512_fmadd_ps, _mm512_loadu_ps, _mm512_maskz_loadu_ps, _mm512_mul_ps,
    _mm512_packs_epi16, _mm512_packs_epi32, _mm512_range_ps, _mm512_reduce_max_ps,
    _mm512_reduce_ps, _mm512_set1_epi8, _mm512_set1_ps, _mm512_setzero_ps, _mm512_setzero_si512,
    _mm512_shuffle_f32x4, _mm512_shuffle_ps, _mm512_xor_si512,
};
use std::sync::OnceLock;

use super::{TILES, Tiles, WIDTH, floats};
use crate::number::short;
use crate::points::Points;
use crate::quantized::{BATCH, LEVELS, Rounded};

/// The lanes in a quarter of a register, and the quarters.
const QUAD: usize = 4;

/// The rows of a batch, which are loaded in chunks of one register.
pub(super) struct Rows<'a> {
    /// Invariant: each is a row of `points`. Lanes without a point repeat the last one.
    numbers: [u32; BATCH],
    points: &'a Points,
}

impl<'a> Rows<'a> {
    /// Takes 1 to 32 rows.
    #[inline(always)]
    pub(super) fn new(points: &'a Points, rows: &[u32]) -> Self {
        let numbers = rows.first_chunk().copied().unwrap_or_else(|| {
            let mut numbers = [rows[rows.len() - 1]; BATCH];
            numbers[..rows.len()].copy_from_slice(rows);
            numbers
        });
        let mut largest = 0;
        for lane in 0..BATCH {
            largest = largest.max(numbers[lane]);
        }
        assert!((largest as usize) < points.rows(), "rows are of these points");
        Self { numbers, points }
    }

    /// Rounds the rows with one scale of at least `scale_min`. Element `j` of `words` receives
    /// coordinates `4 j` to `4 j + 3` of every point.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw")]
    #[inline]
    pub(super) fn quantize(&self, scale_min: f32, words: &mut Vec<Tiles>) -> Rounded {
        let chunks = self.points.dimension().div_ceil(WIDTH);
        words.resize(chunks * QUAD, [_mm512_setzero_si512(); TILES]);
        let (words, _) = words.as_chunks_mut::<QUAD>();
        let cache = self.cache();
        let known = cache.and_then(OnceLock::get);
        if let Some(known) = known.filter(|known| known.scale >= scale_min) {
            self.round::<false>(known.scale, words);
            return *known;
        }
        let scale = self.magnitude() / LEVELS;
        let rounded = self.round::<true>(scale.max(scale_min), words);
        // A scale that the centroids imposed may be too coarse for the next ones.
        if let Some(cache) = cache.filter(|_| scale >= scale_min) {
            cache.get_or_init(|| rounded);
        }
        rounded
    }

    /// The cache of these rows, if they are one of the consecutive batches.
    #[inline(always)]
    fn cache(&self) -> Option<&'a OnceLock<Rounded>> {
        let first = self.numbers[0] - self.numbers[0] % short(BATCH);
        let mut gaps = 0;
        for lane in 0..BATCH {
            gaps |= self.numbers[lane] ^ first.wrapping_add(short(lane));
        }
        if gaps != 0 {
            return None;
        }
        self.points.rounded(first as usize / BATCH)
    }

    /// Writes the integers. Without `MEASURE`, the norms and residuals are left at 0.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw")]
    #[inline]
    fn round<const MEASURE: bool>(&self, scale: f32, words: &mut [[Tiles; QUAD]]) -> Rounded {
        let factor = _mm512_set1_ps(scale.recip());
        let [mut norms, mut residuals] = [[0.0; BATCH]; 2];
        for tile in 0..TILES {
            let [mut norm, mut residual] = [[_mm512_setzero_ps(); QUAD]; 2];
            for quad in 0..QUAD {
                let [mut squares, mut rests] = [[_mm512_setzero_ps(); QUAD]; 2];
                self.for_each_chunk(tile * QUAD + quad, |chunk, x| {
                    let mut integers = [_mm512_setzero_si512(); QUAD];
                    for row in 0..QUAD {
                        let scaled = _mm512_mul_ps(x[row], factor);
                        integers[row] = _mm512_cvtps_epi32(scaled);
                        if MEASURE {
                            let rest = _mm512_reduce_ps::<_MM_FROUND_NO_EXC>(scaled);
                            squares[row] = _mm512_fmadd_ps(x[row], x[row], squares[row]);
                            rests[row] = _mm512_fmadd_ps(rest, rest, rests[row]);
                        }
                    }
                    words[chunk][quad][tile] = pack(integers);
                });
                if MEASURE {
                    (norm[quad], residual[quad]) = (add_lanes(squares), add_lanes(rests));
                }
            }
            if MEASURE {
                let residual = _mm512_mul_ps(add_quarters(residual), _mm512_set1_ps(scale * scale));
                norms.as_chunks_mut().0[tile] = floats(add_quarters(norm));
                residuals.as_chunks_mut().0[tile] = floats(residual);
            }
        }
        for chunk in words {
            for tile in 0..TILES {
                let mut quads = [_mm512_setzero_ps(); QUAD];
                for quad in 0..QUAD {
                    quads[quad] = _mm512_castsi512_ps(chunk[quad][tile]);
                }
                let transposed = transpose_quarters(quads);
                for word in 0..QUAD {
                    chunk[word][tile] = _mm512_castps_si512(transposed[word]);
                }
            }
        }
        Rounded { scale, norms, residuals }
    }

    /// The largest magnitude of a coordinate.
    #[target_feature(enable = "avx512f,avx512dq,avx512bw")]
    #[inline]
    fn magnitude(&self) -> f32 {
        /// The larger magnitude of the operands, without its sign.
        const LARGER: i32 = 0b1011;
        let mut largest = [_mm512_setzero_ps(); QUAD];
        for quad in 0..BATCH / QUAD {
            self.for_each_chunk(quad, |_, x| {
                for row in 0..QUAD {
                    largest[row] = _mm512_range_ps::<LARGER>(largest[row], x[row]);
                }
            });
        }
        let [a, b, c, d] = largest;
        let (low, high) = (_mm512_range_ps::<LARGER>(a, b), _mm512_range_ps::<LARGER>(c, d));
        _mm512_reduce_max_ps(_mm512_range_ps::<LARGER>(low, high))
    }

    /// Visits four rows, chunk by chunk. The last chunk is padded with zeros.
    #[inline(always)]
    fn for_each_chunk(&self, quad: usize, mut visit: impl FnMut(usize, [__m512; QUAD])) {
        let numbers = &self.numbers.as_chunks::<QUAD>().0[quad];
        let dimension = self.points.dimension();
        let mut starts = [self.points.padded().as_ptr(); QUAD];
        for row in 0..QUAD {
            starts[row] = starts[row].wrapping_add((numbers[row] as usize).wrapping_mul(dimension));
        }
        let (whole, rest) = (dimension / WIDTH, dimension % WIDTH);
        // SAFETY: both callers have AVX-512, and every lane that is loaded lies within a row.
        unsafe {
            let mut x = [_mm512_setzero_ps(); QUAD];
            for chunk in 0..whole {
                for row in 0..QUAD {
                    x[row] = _mm512_loadu_ps(starts[row].add(chunk * WIDTH));
                }
                visit(chunk, x);
            }
            if rest > 0 {
                for row in 0..QUAD {
                    x[row] = _mm512_maskz_loadu_ps((1 << rest) - 1, starts[row].add(whole * WIDTH));
                }
                visit(whole, x);
            }
        }
    }
}

/// Quarter `q` of the result holds coordinates `4 q` to `4 q + 3` of each row as unsigned bytes.
#[target_feature(enable = "avx512f,avx512bw")]
#[inline]
fn pack([a, b, c, d]: [__m512i; QUAD]) -> __m512i {
    let signed = _mm512_packs_epi16(_mm512_packs_epi32(a, b), _mm512_packs_epi32(c, d));
    // Flipping the sign bit adds `OFFSET`.
    _mm512_xor_si512(signed, _mm512_set1_epi8(i8::MIN))
}

/// Each quarter of the result holds the sums of that quarter of the four registers.
#[target_feature(enable = "avx512f")]
#[inline]
fn add_lanes([a, b, c, d]: [__m512; QUAD]) -> __m512 {
    let pairs =
        |a, b| _mm512_add_ps(_mm512_shuffle_ps::<0x88>(a, b), _mm512_shuffle_ps::<0xdd>(a, b));
    pairs(pairs(a, b), pairs(c, d))
}

/// Quarter `q` of the result is the sum of the quarters of register `q`.
#[target_feature(enable = "avx512f")]
#[inline]
fn add_quarters([a, b, c, d]: [__m512; QUAD]) -> __m512 {
    let pairs = |a, b| {
        _mm512_add_ps(_mm512_shuffle_f32x4::<0x88>(a, b), _mm512_shuffle_f32x4::<0xdd>(a, b))
    };
    pairs(pairs(a, b), pairs(c, d))
}

/// Register `q` of the result holds quarter `q` of each of the four.
#[target_feature(enable = "avx512f")]
#[inline]
fn transpose_quarters([a, b, c, d]: [__m512; QUAD]) -> [__m512; QUAD] {
    let even = |a, b| _mm512_shuffle_f32x4::<0x88>(a, b);
    let odd = |a, b| _mm512_shuffle_f32x4::<0xdd>(a, b);
    let (low, high) = ([even(a, b), even(c, d)], [odd(a, b), odd(c, d)]);
    [even(low[0], low[1]), even(high[0], high[1]), odd(low[0], low[1]), odd(high[0], high[1])]
}
