//! Eight lanes in plain Rust, auto-vectorized for the target.

use crate::BLOCK;
use crate::simd::lanes::{Best, Gather, Lanes};

const WIDTH: usize = 8;

pub(crate) struct Portable;

impl Lanes for Portable {
    const WIDTH: usize = WIDTH;
    type Floats = [f32; WIDTH];
    type Indexes = [u32; WIDTH];

    #[inline(always)]
    unsafe fn splat(value: f32) -> Self::Floats {
        [value; WIDTH]
    }

    #[inline(always)]
    unsafe fn load(from: *const f32) -> Self::Floats {
        // SAFETY: the caller guarantees WIDTH floats at `from`; a float array has a float's
        // alignment.
        unsafe { *from.cast() }
    }

    #[inline(always)]
    unsafe fn store(to: *mut f32, value: Self::Floats) {
        // SAFETY: as `load`.
        unsafe { *to.cast() = value }
    }

    #[inline(always)]
    unsafe fn subtract_product(a: Self::Floats, b: Self::Floats, c: Self::Floats) -> Self::Floats {
        let mut sum = c;
        for lane in 0..WIDTH {
            sum[lane] = (-a[lane]).mul_add(b[lane], c[lane]);
        }
        sum
    }

    #[inline(always)]
    unsafe fn load_indexes(from: *const u32) -> Self::Indexes {
        // SAFETY: as `load`.
        unsafe { *from.cast() }
    }

    #[inline(always)]
    unsafe fn store_indexes(to: *mut u32, value: Self::Indexes) {
        // SAFETY: as `load`.
        unsafe { *to.cast() = value }
    }

    #[inline(always)]
    unsafe fn keep(best: &mut Best<Self>, score: Self::Floats, index: u32) {
        for lane in 0..WIDTH {
            let (first, score) = (best.score[lane], score[lane]);
            best.second[lane] = best.second[lane].min(first.max(score));
            if score < first {
                best.index[lane] = index;
                best.score[lane] = score;
            }
        }
    }

    #[inline(always)]
    unsafe fn transpose(rows: &Gather, at: usize, to: *mut f32) -> Self::Floats {
        let mut norms = [0.0_f32; WIDTH];
        for j in 0..rows.dimension {
            // SAFETY: the caller guarantees `dimension` floats in every row and column.
            unsafe {
                let mut x = [0.0_f32; WIDTH];
                for lane in 0..WIDTH {
                    x[lane] = *rows.starts[at + lane].add(j);
                    norms[lane] = x[lane].mul_add(x[lane], norms[lane]);
                }
                Self::store(to.add(j * BLOCK), x);
            }
        }
        norms
    }
}
