//! What the kernels need of an instruction set.

use crate::BLOCK;

/// A register of points.
pub(super) trait Lanes {
    /// How many points it holds.
    const WIDTH: usize;
    /// One `f32` for each point.
    type Floats: Copy;
    /// One index for each point.
    type Indexes: Copy;

    /// The same value in every lane.
    unsafe fn splat(value: f32) -> Self::Floats;
    /// `WIDTH` floats from memory.
    unsafe fn load(from: *const f32) -> Self::Floats;
    /// `WIDTH` floats to memory.
    unsafe fn store(to: *mut f32, value: Self::Floats);
    /// `c - a * b`, rounded once.
    unsafe fn subtract_product(a: Self::Floats, b: Self::Floats, c: Self::Floats) -> Self::Floats;
    /// `WIDTH` indexes from memory.
    unsafe fn load_indexes(from: *const u32) -> Self::Indexes;
    /// `WIDTH` indexes to memory.
    unsafe fn store_indexes(to: *mut u32, value: Self::Indexes);
    /// Keeps the two smallest scores, and the index of the smallest; the earlier one on a tie.
    unsafe fn keep(best: &mut Best<Self>, score: Self::Floats, index: u32);
    /// Writes column `j` of `WIDTH` rows to `to + j * BLOCK`, for every `j` below `dimension`.
    /// Returns their squared lengths. Rows may be read up to 15 floats beyond their end.
    unsafe fn transpose(rows: &Gather, at: usize, to: *mut f32) -> Self::Floats;
}

/// The two smallest scores so far.
pub(super) struct Best<L: Lanes + ?Sized> {
    pub(super) score: L::Floats,
    pub(super) second: L::Floats,
    pub(super) index: L::Indexes,
}

/// The rows of a block.
#[derive(Debug)]
pub(super) struct Gather {
    /// Lanes without a point repeat the last one.
    pub(super) starts: [*const f32; BLOCK],
    pub(super) count: usize,
    pub(super) dimension: usize,
    /// The prefetch distance: an offset in floats from each row.
    #[cfg_attr(not(target_arch = "x86_64"), expect(dead_code, reason = "only x86 prefetches"))]
    pub(super) ahead: usize,
}
