//! The shape of a batch in registers.

use std::arch::x86_64::__m512i;

use crate::quantized::BATCH;

/// The points in a register: a tile.
pub(super) const WIDTH: usize = 16;
/// The tiles of a batch.
pub(super) const TILES: usize = BATCH / WIDTH;
/// How many of its best scores are known for each point.
pub(super) const RANKS: usize = 4;

/// One register for each tile of a batch.
pub(super) type Tiles = [__m512i; TILES];
