//! Checks every kernel's choices and bounds against `f64` distances, for generated shapes and
//! values.

use stdx::Prng;

use super::Block;
use crate::number::short;
use crate::rounding::Rounding;
use crate::simd::is_screened;
use crate::{BLOCK, Centroids, Isa, Points, distance_squared};

fn uniform(prng: &mut Prng) -> f64 {
    (prng.next_u64() >> 11) as f64 / (1u64 << 52) as f64 - 1.0
}

/// Generates rows of one of several kinds, each a hard case for some step.
fn rows(prng: &mut Prng, count: usize, dimension: usize) -> Vec<f64> {
    let (kind, mut values) = (prng.index(7), Vec::new());
    for _ in 0..count {
        let (level, sign) = (prng.index(100) as f64, [-1.0, 1.0][prng.index(2)]);
        let length = 10_f64.powf(2.0 * uniform(prng));
        if kind == 6 && !values.is_empty() && prng.chance(2, 3) {
            // Nearly or exactly the previous row.
            let start = values.len();
            values.extend_from_within(start - dimension..);
            values[start] += [0.0, 1e-7, 1e-4][prng.index(3)];
            continue;
        }
        values.extend((0..dimension).map(|j| match kind {
            // Ties.
            0 => prng.index(2) as f64,
            // Rounding errors that all point the same way.
            1 if j == 0 => 1.0,
            1 => (level + 0.49 * sign) / 127.0,
            // The largest integer scores.
            2 => sign * (1.0 - 0.01 * prng.index(2) as f64),
            3 => length * uniform(prng),
            _ => uniform(prng),
        }));
    }
    values
}

/// Scans some rows and checks the result. Returns whether screening produced it.
fn check(isa: Isa, points: &Points, rows: &[u32], centroids: &Centroids, some: &[u32]) -> bool {
    let mut block = Block::new(isa, points.dimension());
    block.begin(rows);
    let rounding = Rounding::new(centroids, points.norm());
    block.scan((points, rows), centroids, some, rounding);
    for (lane, &row) in rows.iter().enumerate() {
        let point = points.row(row as usize).iter();
        let point: Vec<f64> = point.copied().map(f64::from).collect();
        let square = |&at: &u32| (distance_squared(centroids.row(at as usize), &point), at);
        let mut squares: Vec<_> = some.iter().map(square).collect();
        squares.sort_by(|a, b| a.0.total_cmp(&b.0));
        let ((best, index), (second, _)) = (squares[0], squares[1]);
        assert_eq!(block.indexes()[lane], index, "{isa}, row {row}");
        assert!(f64::from(block.floors()[lane]) <= best, "{isa}, row {row}");
        let (upper, lower) = (block.uppers()[lane], block.lowers()[lane]);
        assert!(f64::from(upper) >= best.sqrt(), "{isa}, row {row}");
        assert!(f64::from(lower) <= second.sqrt(), "{isa}, row {row}");
    }
    !block.is_gathered
}

#[test]
fn choices_are_exact_and_bounds_hold() {
    let (mut screened, mut eligible) = (0, 0);
    for seed in 0..150 {
        let mut prng = Prng::from_seed(seed);
        let dimension = [1 + prng.index(23), 24 + prng.index(45), 32, 128][prng.index(4)];
        let factor = [1.0, 1.0, 1e-9, 1e-15, 1e-20, 1e10][prng.index(6)];
        let mut values = rows(&mut prng, 2 * BLOCK, dimension);
        values.iter_mut().for_each(|value| *value *= factor);
        let points = Points::from_f64(dimension, &values);
        // Each set of centroids runs against the point cache that the previous sets left.
        for ratio in [[1.0, 30.0, 0.2], [30.0, 0.01, 1.0]][prng.index(2)] {
            let count = [2 + prng.index(46), 48 + prng.index(90), 64][prng.index(3)];
            let mut centers = rows(&mut prng, count, dimension);
            centers.iter_mut().for_each(|value| *value *= factor * ratio);
            let centroids = Centroids::new(dimension, &centers);
            let (mut some, is_all) = (centroids.all().to_vec(), prng.chance(2, 3));
            some.retain(|&at| is_all || at < 2 || prng.chance(3, 4));
            let rows: Vec<u32> = match prng.index(4) {
                0 => (0..=prng.index(BLOCK)).map(|_| short(prng.index(2 * BLOCK))).collect(),
                1 => (5..short(6 + prng.index(BLOCK))).collect(),
                _ => (short(BLOCK)..short(2 * BLOCK)).collect(),
            };
            for isa in Isa::all_here() {
                eligible += usize::from(is_screened(isa, dimension, some.len()));
                screened += usize::from(check(isa, &points, &rows, &centroids, &some));
            }
        }
    }
    assert!(3 * screened >= eligible, "{screened} of {eligible}");
}

/// With this many, a key's position overwrites low bits of its score.
#[test]
fn thousands_of_candidates() {
    let mut prng = Prng::from_seed(1);
    for (dimension, count) in [(24, 5000), (300, 300)] {
        let values: Vec<f64> = (0..(count + 40) * dimension).map(|_| uniform(&mut prng)).collect();
        let (centers, values) = values.split_at(count * dimension);
        let (points, centroids) =
            (Points::from_f64(dimension, values), Centroids::new(dimension, centers));
        let (isa, rows) = (Isa::detect(), points.ids().collect::<Vec<_>>());
        let screened = check(isa, &points, &rows, &centroids, centroids.all());
        assert_eq!(screened, is_screened(isa, dimension, count));
    }
}
