//! Data whose clusters are too close, relative to its extent, for `f32` scores to separate them.

use kmeans_kernels::{Centroids, Isa, Points, Scale, State, for_each_block};
use stdx::Prng;

use crate::oracle::{blobs, check, normal, uniform};

/// GPS positions in New York and Tokyo, in districts about 1 km apart.
pub(crate) fn two_cities(prng: &mut Prng, rows: usize) -> Vec<f64> {
    let mut values = Vec::new();
    for row in 0..rows {
        for degrees in [[40.7, -74.0], [35.68, 139.7]][row % 2] {
            values.push(degrees + 0.01 * prng.index(3) as f64 + 0.002 * normal(prng));
        }
    }
    values
}

/// Blobs of three coordinates in which every hundredth row has a placeholder value.
pub(crate) fn with_sentinels(prng: &mut Prng, rows: usize, sentinel: f64) -> Vec<f64> {
    let mut values = blobs(prng, rows, 3, 8);
    for row in (3..rows).step_by(100) {
        values[3 * row] = sentinel;
    }
    values
}

#[test]
fn districts_of_two_cities() {
    let values = two_cities(&mut Prng::from_seed(1), 2000);
    check(2, &values, &values[..2 * 18], 10);
}

#[test]
fn sentinel_values() {
    for sentinel in [9999.0, 99_999_999.0, -1e15] {
        let values = with_sentinels(&mut Prng::from_seed(2), 1000, sentinel);
        check(3, &values, &values[..3 * 9], 8);
    }
}

#[test]
fn every_ratio_of_cluster_size_to_offset() {
    let mut prng = Prng::from_seed(3);
    for dimension in [1, 2, 15, 16, 40, 200] {
        for exponent in (0..26).step_by(2) {
            let offset = 2f64.powi(exponent);
            let value = |at| offset * [1.0, -0.3][at / dimension % 2] + uniform(&mut prng);
            let values: Vec<f64> = (0..150 * dimension).map(value).collect();
            check(dimension, &values, &values[..7 * dimension], 4);
        }
    }
}

#[test]
fn squares_that_underflow() {
    let mut prng = Prng::from_seed(4);
    for factor in [1e-20, 1e-23, 1e-35] {
        let values = blobs(&mut prng, 300, 3, 5);
        let values: Vec<f64> = values.into_iter().map(|x| factor * x).collect();
        check(3, &values, &values[..3 * 5], 5);
    }
}

#[test]
fn stateless_scans_choose_the_same_centroids() {
    let values = two_cities(&mut Prng::from_seed(5), 1000);
    let points = Points::from_f64(2, &values);
    let centroids = Centroids::new(2, &values[..2 * 18]);
    for isa in Isa::all_here() {
        let mut state = State::default();
        state.step(isa, &points, &centroids, Scale::new(points.magnitude(), 1000));
        let mut assigned = Vec::new();
        for_each_block(isa, &points, points.ids(), &centroids, |_, block| {
            assigned.extend_from_slice(block.indexes());
        });
        assert_eq!(assigned, state.assigned(), "{isa}");
    }
}

#[test]
fn an_outlier_does_not_defeat_the_bounds() {
    let values = with_sentinels(&mut Prng::from_seed(6), 5000, 99_999_999.0);
    let points = Points::from_f64(3, &values);
    let centroids = Centroids::new(3, &values[..3 * 9]).with_distances();
    let scale = Scale::new(points.magnitude(), 5000);
    let mut state = State::default();
    state.step(Isa::detect(), &points, &centroids, scale);
    // With identical centroids, the bounds would not be consulted.
    let mut moved = values[..3 * 9].to_vec();
    moved[0] += 1e-4;
    let centroids = Centroids::new(3, &moved).with_distances();
    let again = state.step(Isa::detect(), &points, &centroids, scale);
    assert!(again.visited < 50, "{again:?}");
}
