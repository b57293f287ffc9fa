//! The code shared by AVX2 and AVX-512, which differ only in intrinsic names and shuffles.

use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};

/// Prefetches values into the L2 cache, so that their loading overlaps with arithmetic.
#[inline(always)]
pub(super) fn prefetch(values: &[f32]) {
    for at in 0..values.len().div_ceil(16) {
        prefetch_line(values.as_ptr().wrapping_add(16 * at));
    }
}

/// Prefetches one cache line. The address need not be valid.
#[inline(always)]
pub(super) fn prefetch_line(at: *const f32) {
    // SAFETY: every x86-64 CPU has the instruction, and it changes nothing but caches.
    unsafe { _mm_prefetch::<_MM_HINT_T1>(at.cast()) };
}

/// Implements `Lanes` with the given intrinsics, and defines the functions that enable them.
///
/// `$select` picks, in each lane, the new index where the score is less than the best, and
/// `$transposed` transposes a square of floats.
macro_rules! lanes {
    (
        $lanes:ident, width $width:literal, tiles $tiles:literal, features $features:literal,
        floats $floats:ident, indexes $indexes:ident,
        $splat:ident, $load:ident, $store:ident, $fmadd:ident, $fnmadd:ident, $min:ident, $max:ident,
        $load_indexes:ident, $store_indexes:ident, $splat_index:ident,
        $select:ident, $transposed:ident
    ) => {
        pub(super) struct $lanes;

        /// # Safety
        ///
        /// The CPU supports the instruction set, and as [`gather_lanes`].
        #[target_feature(enable = $features)]
        pub(super) unsafe fn gather(rows: &Gather, columns: &mut [f32], norms: &mut [f32; BLOCK]) {
            // SAFETY: guaranteed by the caller.
            unsafe { gather_lanes::<$lanes>(rows, columns, norms) }
        }

        /// # Safety
        ///
        /// The CPU supports the instruction set, and as [`scan_lanes`].
        #[target_feature(enable = $features)]
        pub(crate) unsafe fn scan(scan: &mut Scan<'_>, centroids: &Centroids, candidates: &[u32]) {
            // SAFETY: guaranteed by the caller.
            unsafe { scan_lanes::<$lanes, $tiles>(scan, centroids, candidates) }
        }

        #[target_feature(enable = $features)]
        pub(crate) fn accumulate(points: &Points, moved: &[Moved], factor: f64, sums: &mut [i64]) {
            move_rows(points, moved, factor, sums);
        }

        #[target_feature(enable = $features)]
        pub(crate) fn lowers(rounding: Rounding, norms: &[f32; BLOCK], stored: &mut [Line]) {
            rounding.lowers(norms, stored);
        }

        #[target_feature(enable = $features)]
        pub(crate) fn squares(
            points: &Points,
            first: usize,
            centers: &[f64],
            nearest: &[u32],
            out: &mut [f64],
        ) {
            // Callers go through the rows in order.
            let next = points.values().get((first + BLOCK) * points.dimension()..);
            let mut ahead = next.unwrap_or_default().chunks(points.dimension());
            let distance = |row: &[f32], from: &[f64]| {
                super::x86::prefetch(ahead.next().unwrap_or_default());
                exact::distance_squared(row, from)
            };
            fixed::squares(points, first, centers, nearest, out, distance);
        }

        #[target_feature(enable = $features)]
        pub(crate) fn pair_squares(
            points: &Points,
            centers: &[f64],
            pairs: &[(u32, u32)],
            out: &mut [f64],
        ) {
            let distance = |row: &[f32], from: &[f64]| exact::distance_squared(row, from);
            fixed::pair_squares(points, centers, pairs, out, distance);
        }

        #[target_feature(enable = $features)]
        pub(crate) fn sum_steps(values: &[f64], factor: f64) -> Option<u128> {
            fixed::sum_steps(values, factor)
        }

        #[target_feature(enable = $features)]
        pub(crate) fn shift_rows<const N: usize>(
            values: &[[u8; N]],
            shift: &[f64],
            out: &mut [f32],
        ) -> Option<(f32, f64)> {
            points::shift_rows(values, shift, out)
        }

        #[target_feature(enable = $features)]
        pub(crate) fn bound(rounding: Rounding, scores: &mut Scores) {
            rounding.bound(scores);
        }

        #[target_feature(enable = $features)]
        pub(crate) fn nearest(point: &[f64], centroids: &Centroids, candidates: &[u32]) -> Nearest {
            let square = |center: &[f32]| exact::distance_squared(center, point);
            rounding::nearest(centroids, candidates, square)
        }

        // SAFETY, for every block below: only called from the functions above, which enable the
        // instructions; pointers are the caller's, and no load or store needs alignment.
        impl Lanes for $lanes {
            const WIDTH: usize = $width;
            type Floats = $floats;
            type Indexes = $indexes;

            #[inline(always)]
            unsafe fn splat(value: f32) -> $floats {
                // SAFETY: see above.
                unsafe { $splat(value) }
            }

            #[inline(always)]
            unsafe fn load(from: *const f32) -> $floats {
                // SAFETY: see above.
                unsafe { $load(from) }
            }

            #[inline(always)]
            unsafe fn store(to: *mut f32, value: $floats) {
                // SAFETY: see above.
                unsafe { $store(to, value) }
            }

            #[inline(always)]
            unsafe fn subtract_product(a: $floats, b: $floats, c: $floats) -> $floats {
                // SAFETY: see above.
                unsafe { $fnmadd(a, b, c) }
            }

            #[inline(always)]
            unsafe fn load_indexes(from: *const u32) -> $indexes {
                // SAFETY: see above.
                unsafe { $load_indexes(from.cast()) }
            }

            #[inline(always)]
            unsafe fn store_indexes(to: *mut u32, value: $indexes) {
                // SAFETY: see above.
                unsafe { $store_indexes(to.cast(), value) }
            }

            #[inline(always)]
            unsafe fn keep(best: &mut Best<Self>, score: $floats, index: u32) {
                // SAFETY: see above.
                unsafe {
                    let index = $splat_index(index.cast_signed());
                    best.index = $select(score, best.score, index, best.index);
                    best.second = $min(best.second, $max(best.score, score));
                    best.score = $min(best.score, score);
                }
            }

            #[inline(always)]
            unsafe fn transpose(rows: &Gather, at: usize, to: *mut f32) -> $floats {
                let starts = &rows.starts[at..][..$width];
                // SAFETY: see above; a row may be read beyond its end.
                unsafe {
                    // Two sums, so that a multiplication need not wait for the previous one.
                    let (mut start, mut norms) = (0, [$splat(0.0); 2]);
                    while start < rows.dimension {
                        let mut r = [$splat(0.0); $width];
                        for lane in 0..$width {
                            let from = starts[lane].add(start);
                            r[lane] = $load(from);
                            super::x86::prefetch_line(from.wrapping_add(rows.ahead));
                        }
                        let (columns, to) = ($transposed(r), to.add(start * BLOCK));
                        let left = rows.dimension - start;
                        for j in 0..$width {
                            if j >= left {
                                break;
                            }
                            $store(to.add(j * BLOCK), columns[j]);
                            norms[j % 2] = $fmadd(columns[j], columns[j], norms[j % 2]);
                        }
                        start += $width;
                    }
                    $fmadd(norms[0], $splat(1.0), norms[1])
                }
            }
        }
    };
}

pub(super) use lanes;
