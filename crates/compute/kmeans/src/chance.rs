//! Counter-based random numbers: a pure function of a seed, a round and a row number.
//!
//! Every worker gets the same draw for a row, so sampling does not depend on the partitioning.

/// The increment of `SplitMix64`.
const GAMMA: u64 = 0x9e37_79b9_7f4a_7c15;

/// The draws of all rows in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draws(u64);

impl Draws {
    /// For the rows from `first` on, which are then counted from 0.
    pub(crate) const fn new(seed: u64, round: u64, first: u64) -> Self {
        Self(mix(seed.wrapping_add(mix(round))).wrapping_add(first.wrapping_mul(GAMMA)))
    }

    /// 64 random bits for a row.
    #[inline]
    pub(crate) const fn bits(self, row: usize) -> u64 {
        mix(self.0.wrapping_add((row as u64).wrapping_mul(GAMMA)))
    }

    /// A number in `0..1`, with 53 bits.
    #[inline]
    pub(crate) const fn unit(self, row: usize) -> f64 {
        (self.bits(row) >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// 64 random bits for a row.
pub(crate) const fn bits(seed: u64, round: u64, row: u64) -> u64 {
    Draws::new(seed, round, row).bits(0)
}

/// The finalizer of `SplitMix64`.
#[inline]
const fn mix(mut z: u64) -> u64 {
    z = z.wrapping_add(GAMMA);
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_chosen_about_as_often_as_they_should() {
        for seed in 0..5 {
            let hits = (0..100_000).filter(|&row| Draws::new(seed, 3, 0).unit(row) < 0.1).count();
            assert!((9_500..10_500).contains(&hits), "{hits}");
            let other = (0..100_000).filter(|&row| bits(seed, 1, row) == bits(seed, 2, row));
            assert_eq!(other.count(), 0);
        }
    }
}
