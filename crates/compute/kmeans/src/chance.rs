//! Random choices of rows, for dense and sparse points.
//!
//! A row's draw is a pure function of a seed, a round and the row number, so sampling does not
//! depend on the partitioning.

use std::collections::BinaryHeap;

use stdx::Prng;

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

    /// A sample without replacement, in proportion to the weights if there are any: the smallest
    /// keys and their rows, in ascending order.
    pub(crate) fn sample(
        self,
        weights: impl Iterator<Item = Option<f64>>,
        count: usize,
    ) -> impl Iterator<Item = (f64, usize)> {
        let mut heap = BinaryHeap::with_capacity(count + 1);
        for (row, weight) in weights.enumerate() {
            let key = match weight {
                None => (self.bits(row) >> 11) as f64,
                Some(weight) => (1.0 - self.unit(row)).ln().abs() / weight,
            };
            // Non-negative floats sort like their bit patterns.
            let entry = (key.to_bits(), row);
            if heap.len() < count {
                heap.push(entry);
            } else if heap.peek().is_some_and(|largest| entry < *largest) {
                heap.pop();
                heap.push(entry);
            }
        }
        heap.into_sorted_vec().into_iter().map(|(key, row)| (f64::from_bits(key), row))
    }

    /// The winning key and row of an exponential race with keys `-ln(draw) / share`. A row wins with
    /// a probability proportional to its share, however the rows are partitioned.
    pub(crate) fn race(self, shares: impl Iterator<Item = f64>) -> Option<(f64, usize)> {
        let mut best = (f64::INFINITY, 0);
        for (row, share) in shares.enumerate() {
            // A draw is below 1 and has 53 bits, so `1 - draw` is exact and never 0; and as
            // `-ln(u) >= 1 - u`, the draw alone rules most rows out without a logarithm.
            let draw = self.unit(row);
            if share > 0.0 && draw < best.0 * share {
                let time = -(1.0 - draw).ln() / share;
                if time < best.0 {
                    best = (time, row);
                }
            }
        }
        best.0.is_finite().then_some(best)
    }
}

/// A distinct seed for each run.
pub(crate) fn seed_of(seed: u64, run: u32) -> u64 {
    bits(seed, 0, u64::from(run))
}

/// The samples for each centre of greedy k-means++.
pub(crate) fn trials(k: usize) -> u64 {
    2 + u64::from(k.ilog2())
}

/// Greedy k-means++ among rows in this process. In each round, `sample` draws some rows in proportion
/// to their shares, and `squares` gives the squared distances of all rows from each of those.
pub(crate) fn greedy(
    weights: &[f64],
    k: usize,
    first: usize,
    mut sample: impl FnMut(u64, &[f64]) -> Vec<usize>,
    mut squares: impl FnMut(&[usize]) -> Vec<Vec<f64>>,
) -> Vec<usize> {
    let (mut chosen, mut nearest) = (vec![first], squares(&[first]).remove(0));
    for round in 1..k as u64 {
        let shares: Vec<f64> = nearest.iter().zip(weights).map(|(n, w)| n * w).collect();
        let rows = sample(round, &shares);
        let trials = squares(&rows).into_iter().zip(rows).map(|(mut closer, row)| {
            closer.iter_mut().zip(&nearest).for_each(|(new, old)| *new = new.min(*old));
            (closer.iter().zip(weights).map(|(n, w)| n * w).sum::<f64>(), row, closer)
        });
        let best = trials.min_by(|a, b| a.0.total_cmp(&b.0));
        let (_, row, closer) = best.expect("there is at least one trial");
        chosen.push(row);
        nearest = closer;
    }
    chosen
}

/// Chooses `k` of the candidates of k-means|| by [`greedy`].
pub(crate) fn choose(
    weights: &[f64],
    k: usize,
    seed: u64,
    squares: impl FnMut(&[usize]) -> Vec<Vec<f64>>,
) -> Vec<usize> {
    let mut prng = Prng::from_seed(seed);
    let first = pick(weights, weights.iter().sum(), &mut prng);
    let sample = |_, shares: &[f64]| {
        let total = shares.iter().sum();
        (0..trials(k)).map(|_| pick(shares, total, &mut prng)).collect()
    };
    greedy(weights, k, first, sample, squares)
}

/// 64 random bits for a row.
pub(crate) const fn bits(seed: u64, round: u64, row: u64) -> u64 {
    Draws::new(seed, round, row).bits(0)
}

/// An index with a probability proportional to its share.
fn pick(shares: &[f64], total: f64, prng: &mut Prng) -> usize {
    let mut left = (prng.next_u64() >> 11) as f64 / (1u64 << 53) as f64 * total;
    for (at, share) in shares.iter().enumerate() {
        left -= share;
        if left < 0.0 {
            return at;
        }
    }
    shares.len() - 1
}

/// The finalizer of `SplitMix64`.
#[inline]
pub(crate) const fn mix(mut z: u64) -> u64 {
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
