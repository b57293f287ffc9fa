//! Internal: the arithmetic of k-means: exact assignment with SIMD and bounds, and
//! order-independent sums.
//!
//! # What is computed
//!
//! Points and centroids are rows of `f32`. A point goes to the centroid with the smallest `f64`
//! distance ([`distance_squared`]); ties go to the lowest index. The fast path computes the score
//! `|c|^2 / 2 - x.c` in `f32` and bounds its rounding error. Only points whose two best scores are
//! within that bound are compared in `f64`.
//!
//! # Why the result is the same everywhere
//!
//! * **The assignment is exact**, so it does not depend on the instruction set.
//! * **Sums are integers.** Coordinates are scaled by one power of two and rounded to 64-bit
//!   integers ([`Scale`]). Integer addition is associative: any split of the rows among any
//!   number of workers gives the same sums, and a point that moves can be subtracted without
//!   drift. With a million rows the step is 2^-42 of the largest coordinate.
//! * **Bounds only skip work with a certain outcome.** [`State`] keeps Hamerly's two bounds for
//!   each point, rounded outwards. Losing the state costs time and nothing else.
//!
//! # Where the time goes
//!
//! Rows are gathered and transposed 64 at a time into a buffer in the L1 cache ([`Block`]), one
//! point per SIMD lane, and scored against six centroids at a time with all accumulators in
//! registers. Points that fail their bounds are grouped by centroid, so that a block needs only the
//! centroids near its own: for separated clusters that is two or three, whatever k is. No distance
//! matrix is stored. With many coordinates and centroids, a CPU with AVX-512 VNNI first screens the
//! centroids with 8-bit integers, and compares distances only for the few that are left. With
//! only AVX2, the scores themselves come from 16-bit integers, with a wider error bound.

mod axis;
mod block;
mod centroids;
mod fixed;
mod isa;
mod number;
mod points;
#[cfg(target_arch = "x86_64")]
mod quantized;
mod rounding;
mod simd;
pub mod sparse;
mod state;

pub use block::{Block, for_each_block};
pub use centroids::Centroids;
pub use fixed::{Exact, Scale, add_rows, distance_squared};
pub use isa::Isa;
pub use number::{narrow, to_f64};
pub use points::Points;
pub use simd::{distances_squared, pair_distances_squared};
pub use state::{State, Work};

/// How many points are transposed and scored together.
pub const BLOCK: usize = 64;

/// Coordinates whose magnitude exceeds this are refused: their squares would overflow.
pub const MAGNITUDE_MAX: f64 = 1e15;
