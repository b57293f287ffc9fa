//! Views a buffer of aligned cache lines as floats.

/// A cache line.
#[repr(C, align(64))]
#[derive(Clone, Copy, Debug)]
pub(crate) struct Line(pub(crate) [f32; 16]);

pub(crate) const LINE: usize = 16;

/// All floats of the lines.
#[inline]
pub(crate) fn values(lines: &[Line]) -> &[f32] {
    // SAFETY: `Line` is `repr(C)` around 16 floats and has no padding: its size is its
    // alignment.
    unsafe { std::slice::from_raw_parts(lines.as_ptr().cast(), lines.len() * LINE) }
}

/// All floats of the lines, mutably.
#[inline]
pub(crate) fn values_mut(lines: &mut [Line]) -> &mut [f32] {
    // SAFETY: as above, and the borrow is unique.
    unsafe { std::slice::from_raw_parts_mut(lines.as_mut_ptr().cast(), lines.len() * LINE) }
}

/// The offset in floats of a lane's first value, where each strip of 16 lanes has `lines`
/// consecutive lines.
#[inline(always)]
pub(crate) const fn in_strips(lane: usize, lines: usize) -> usize {
    (lane - lane % LINE).wrapping_mul(lines).wrapping_add(lane % LINE)
}
