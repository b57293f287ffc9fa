//! Shapes with enough coordinates and centroids for 8-bit screening or 16-bit scores.

use kmeans_kernels::{Centroids, Isa, Points, Scale, State, Work};
use stdx::Prng;

use crate::oracle::{blobs, check, normal, uniform};

#[test]
fn points_without_structure() {
    let mut prng = Prng::from_seed(1);
    for (rows, dimension, k) in [(700, 64, 64), (333, 67, 101), (300, 258, 131)] {
        let values: Vec<f64> = (0..rows * dimension).map(|_| normal(&mut prng)).collect();
        check(dimension, &values, &values[..k * dimension], 4);
    }
}

#[test]
fn blobs_at_every_scale_and_offset() {
    let mut prng = Prng::from_seed(2);
    let values = blobs(&mut prng, 200, 65, 30);
    for (factor, offset) in
        [(1.0, 0.0), (1.0, 40.0), (1.0, 1e5), (1e13, 0.0), (1e-17, 0.0), (1e-35, 0.0)]
    {
        let values: Vec<f64> = values.iter().map(|x| factor * x + offset).collect();
        check(65, &values, &values[..70 * 65], 3);
    }
}

/// Rounding errors in the same direction reach the error bound, which random ones never do.
#[test]
fn errors_that_add_up() {
    let (mut prng, dimension) = (Prng::from_seed(3), 64);
    let mut values = Vec::new();
    for _ in 0..600 {
        let (level, error) = (prng.index(100) as f64, [-0.49, 0.49][prng.index(2)]);
        values.push(127.0);
        values.extend(std::iter::repeat_n(level + error, dimension - 1));
    }
    let mut start = values[..8 * dimension].to_vec();
    start.extend((0..120 * dimension).map(|_| 100.0 * uniform(&mut prng)));
    check(dimension, &values, &start, 3);
}

#[test]
fn ties_and_zeros() {
    let (mut prng, dimension) = (Prng::from_seed(4), 72);
    let bit = |_| f64::from(u8::from(prng.chance(1, 2)));
    let mut values: Vec<f64> = (0..400 * dimension).map(bit).collect();
    values[5 * dimension..7 * dimension].fill(0.0);
    values[390 * dimension..].fill(0.0);
    let mut start = values[..100 * dimension].to_vec();
    start.extend_from_within(..20 * dimension);
    check(dimension, &values, &start, 3);
}

/// Several chunks of rows, so that a step switches between pruned and dense midway.
#[test]
fn long_runs_agree_with_plain_lloyd() {
    let (mut prng, dimension, k) = (Prng::from_seed(5), 25, 50);
    let mut values = blobs(&mut prng, 14_000, dimension, 40);
    values.extend((0..13_000 * dimension).map(|_| 3.0 * uniform(&mut prng)));
    let points = Points::from_f64(dimension, &values);
    let scale = Scale::new(points.magnitude(), points.rows() as u64);
    let mut centers = values[13_970 * dimension..][..k * dimension].to_vec();
    // The second instruction set uses no integers.
    let isas = [Isa::detect(), Isa::Portable];
    let mut state = State::default();
    for _ in 0..8 {
        let centroids = Centroids::new(dimension, &centers).with_distances();
        let mut plain = State::default();
        state.step(isas[0], &points, &centroids, scale);
        plain.step(isas[1], &points, &centroids, scale);
        assert_eq!(state.assigned(), plain.assigned());
        assert_eq!(state.sums(), plain.sums());
        let again = state.step(isas[0], &points, &centroids, scale);
        assert_eq!(again, Work::default());
        for (at, center) in centers.iter_mut().enumerate() {
            *center = scale.mean(state.sums()[at], state.counts()[at / dimension].max(1));
        }
    }
}
