//! Projection onto the first two principal components of a sample.

/// A projection plane.
#[derive(Debug)]
pub(super) struct Plane {
    mean: Vec<f64>,
    axes: [Vec<f64>; 2],
    /// The explained share of the variance.
    pub(super) share: f64,
}

/// Enough iterations to find a direction to three digits if the eigenvalue gap is 5 %.
const ITERATIONS_MAX: usize = 100;
/// A direction that these few do not find shows about as much variance as the one that they do.
const ITERATIONS_MIN: usize = 12;
/// Between those limits, the iterations for one direction read about this many values.
const WORK_VALUES: usize = 1 << 22;
/// The directions are found from about this many values, which stay in the CPU's cache, but from no
/// fewer rows than [`FITTED_ROWS_MIN`].
const FITTED_VALUES: usize = 1 << 18;
const FITTED_ROWS_MIN: usize = 256;

impl Plane {
    /// Two dimensions stay as they are; one is drawn on a line.
    pub(super) fn of<T: Copy + Into<f64>>(sample: &[T], dimension: usize) -> Self {
        let unit = |at: usize| (0..dimension).map(|j| f64::from(u8::from(j == at))).collect();
        let mut plane = Self { mean: vec![0.0; dimension], axes: [unit(0), unit(1)], share: 1.0 };
        if dimension <= 2 || sample.is_empty() {
            return plane;
        }
        let rows = sample.len() / dimension;
        for row in sample.chunks_exact(dimension) {
            plane.mean.iter_mut().zip(row).for_each(|(sum, x)| *sum += (*x).into());
        }
        plane.mean.iter_mut().for_each(|sum| *sum /= rows as f64);
        let fitted = (FITTED_VALUES / dimension).max(FITTED_ROWS_MIN);
        let mut centred = Vec::new();
        for at in spread(rows, fitted) {
            let row = &sample[at * dimension..][..dimension];
            centred.extend(plane.centred(row));
        }
        let first = principal(&centred, dimension, None);
        let second = principal(&centred, dimension, Some(&first));
        plane.axes = [first, second];
        let (mut seen, mut total) = (0.0, 0.0);
        for row in sample.chunks_exact(dimension) {
            centred.clear();
            centred.extend(plane.centred(row));
            seen += plane.axes.iter().map(|axis| dot(&centred, axis).powi(2)).sum::<f64>();
            total += dot(&centred, &centred);
        }
        plane.share = if total > 0.0 { seen / total } else { 1.0 };
        plane
    }

    /// Projects rows.
    pub(super) fn project_all<T: Copy + Into<f64>>(&self, values: &[T]) -> Vec<[f64; 2]> {
        values.chunks_exact(self.mean.len()).map(|row| self.project(row)).collect()
    }

    fn project<T: Copy + Into<f64>>(&self, row: &[T]) -> [f64; 2] {
        let centred: Vec<f64> = self.centred(row).collect();
        self.axes.each_ref().map(|axis| dot(&centred, axis))
    }

    fn centred<T: Copy + Into<f64>>(&self, row: &[T]) -> impl Iterator<Item = f64> {
        row.iter().zip(&self.mean).map(|(x, mean)| (*x).into() - mean)
    }
}

/// Up to `count` of so many rows, one from each stretch. A fixed stride would meet only some of the
/// clusters in a table whose rows take turns.
fn spread(rows: usize, count: usize) -> impl Iterator<Item = usize> {
    let (count, mut prng) = (count.min(rows), stdx::Prng::from_seed(0));
    (0..count).map(move |at| {
        let [start, end] = [at, at + 1].map(|it| it * rows / count);
        start + prng.index(end - start)
    })
}

fn dot(a: &[f64], b: &[f64]) -> f64 {
    // Eight sums, so that an addition need not wait for the previous one.
    let ((a, a_rest), (b, b_rest)) = (a.as_chunks::<8>(), b.as_chunks::<8>());
    let mut sums = [0.0; 8];
    for (a, b) in a.iter().zip(b) {
        for at in 0..8 {
            sums[at] += a[at] * b[at];
        }
    }
    let rest = a_rest.iter().zip(b_rest).map(|(a, b)| a * b);
    sums.into_iter().chain(rest).sum()
}

/// The direction of the largest variance, orthogonal to another: power iteration, from a start
/// that no symmetry of the data is likely to share.
fn principal(centred: &[f64], dimension: usize, other: Option<&Vec<f64>>) -> Vec<f64> {
    let mut axis: Vec<f64> = (0..dimension).map(|j| 1.0 + 1.0 / (j as f64 + 2.0)).collect();
    for _ in 0..(WORK_VALUES / centred.len()).clamp(ITERATIONS_MIN, ITERATIONS_MAX) {
        let mut next = vec![0.0; dimension];
        for row in centred.chunks_exact(dimension) {
            let along = dot(row, &axis);
            next.iter_mut().zip(row).for_each(|(next, x)| *next += along * x);
        }
        if let Some(other) = other {
            let along = dot(&next, other);
            next.iter_mut().zip(other).for_each(|(next, x)| *next -= along * x);
        }
        let length = dot(&next, &next).sqrt();
        if length == 0.0 {
            break;
        }
        axis = next.into_iter().map(|x| x / length).collect();
    }
    // The sign is arbitrary: make it the same on every machine.
    let largest = axis.iter().fold(0.0f64, |most, x| if x.abs() > most.abs() { *x } else { most });
    if largest < 0.0 {
        axis.iter_mut().for_each(|x| *x = -*x);
    }
    axis
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_directions_are_found() {
        // A flat cross in the plane of (1, 1, 0) and (0, 0, 1).
        let mut sample = Vec::new();
        for step in -10..=10 {
            let t = f64::from(step);
            sample.extend([5.0 + t, 5.0 + t, 2.0]);
            sample.extend([5.0, 5.0, 2.0 + t / 2.0]);
        }
        let plane = Plane::of(&sample, 3);
        assert!(plane.share > 0.999);
        let [x, y] = plane.project(&[6.0, 6.0, 2.0]);
        assert!((x.abs() - 2f64.sqrt()).abs() < 1e-6, "{x}");
        assert!(y.abs() < 1e-6, "{y}");
    }

    #[test]
    fn clusters_in_many_dimensions_stay_apart_although_few_rows_are_fitted() {
        let (dimension, mut prng) = (1_024, stdx::Prng::from_seed(1));
        // Four clusters take turns. They are the corners of a rectangle in the first two columns.
        let mut value = |at: usize| match (at / dimension, at % dimension) {
            (row, 0) => (row % 2 * 20) as f64,
            (row, 1) => (row / 2 % 2 * 10) as f64,
            _ => prng.index(100) as f64 / 100.0,
        };
        let sample: Vec<f64> = (0..1_024 * dimension).map(&mut value).collect();
        let plane = Plane::of(&sample, dimension);
        assert!(plane.axes[0][0] > 0.99 && plane.axes[1][1] > 0.99);
        // The rectangle has a variance of 125, and the noise one of 85.
        assert!((plane.share - 125.0 / 210.0).abs() < 0.01, "{}", plane.share);
    }

    #[test]
    fn two_dimensions_stay_as_they_are() {
        assert_eq!(Plane::of(&[1.0, 2.0], 2).project(&[3.0, 4.0]), [3.0, 4.0]);
        assert_eq!(Plane::of(&[1.0], 1).project(&[3.0]), [3.0, 0.0]);
    }
}
