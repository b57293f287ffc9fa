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

/// The other tests would also pass if every 16-bit scan gave up.
#[cfg(target_arch = "x86_64")]
#[test]
fn short_scores_are_within_their_bound_and_decide_blocks() {
    use crate::simd::ShortCentroids;
    use crate::simd::flat::{self, LINE};

    let mut prng = Prng::from_seed(2);
    for dimension in [12, 13, 32, 129, 1536].into_iter().filter(|_| Isa::Avx2.is_here()) {
        for round in 0..12 {
            let mut make = |count: usize| match round {
                0 => (0..count * dimension).map(|_| uniform(&mut prng)).collect(),
                _ => rows(&mut prng, count, dimension),
            };
            let points = Points::from_f64(dimension, &make(BLOCK - round));
            let centroids = Centroids::new(dimension, &make(101));
            let (mut block, ids) = (Block::new(Isa::Avx2, dimension), Vec::from_iter(points.ids()));
            block.begin(&ids);
            block.gather(&points, &ids);
            let rounding = Rounding::new(&centroids, points.norm());
            assert!(block.scan_short(&centroids, centroids.all(), rounding) || round > 0);
            let dot = |a: &[f32], b: &[f32]| -> f64 {
                a.iter().zip(b).map(|(a, b)| f64::from(*a) * f64::from(*b)).sum()
            };
            for (lane, at) in (0..ids.len()).flat_map(|lane| (0..101).map(move |at| (lane, at))) {
                let (x, c) = (points.row(lane), centroids.row(at));
                let found = flat::values(&block.stored)[flat::in_strips(lane, 101) + at * LINE];
                let (half, lengths) = (dot(c, c) / 2.0, (dot(x, x) * dot(c, c)).sqrt());
                let error = f64::from(ShortCentroids::error(dimension)) * lengths
                    + f64::from(rounding.relative) * (half + lengths);
                assert!((f64::from(found) - (half - dot(x, c))).abs() <= error, "{dimension}");
            }
            check(Isa::Avx2, &points, &ids, &centroids, centroids.all());
        }
    }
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
