//! Preprocessing of rows between the file and the kernels.
//!
//! In order: missing values are skipped or filled in; for cosine distance the row is normalized;
//! then the median of the first rows is subtracted and each column is scaled, in `f64`, before the
//! result is rounded to `f32`. Centering keeps the digits of data far from the origin, and the
//! median, unlike the mean, is robust to outliers.

use kmeans_kernels::MAGNITUDE_MAX;
use serde::{Deserialize, Serialize};

/// The largest weight must be at least this, or its mass would overflow.
pub(crate) const WEIGHT_MIN: f64 = 1e-200;

/// What to do with a row that has a missing value.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Missing {
    /// Fail, and name the row.
    #[default]
    Refuse,
    /// Leave the row out. Its assignment is [`SKIPPED`](crate::SKIPPED).
    Skip,
    /// Use the mean of the column.
    Mean,
}

/// How columns are scaled before distances are computed.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Scaling {
    /// Not at all.
    #[default]
    None,
    /// To a standard deviation of 1.
    Standard,
    /// To a range of 1.
    MinMax,
}

/// How points are compared.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Distance {
    /// By straight-line distance.
    #[default]
    Euclidean,
    /// By angle: points and centroids are normalized to length 1 (spherical k-means).
    Cosine,
}

/// How rows are prepared for clustering.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Preprocessing {
    /// What to do with missing values.
    pub missing: Missing,
    /// How to scale the columns. Cannot be combined with cosine distance.
    pub scaling: Scaling,
    /// How points are compared.
    pub distance: Distance,
    /// Columns that identify a row. They are not coordinates.
    pub id_columns: Vec<String>,
    /// The column with each row's sample weight. It is not a coordinate.
    pub weight_column: Option<String>,
}

/// How sample weights become integer masses. Both numbers are powers of two.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Weighting {
    /// A weight times this, rounded, is a mass.
    pub(crate) factor: f64,
    /// A mass times this is a share of at most 1.
    pub(crate) unit: f64,
}

impl Weighting {
    /// Every row has mass 1.
    pub(crate) const UNIFORM: Self = Self { factor: 1.0, unit: 1.0 };

    /// The finest masses whose sum over `rows` rows stays below 2^62.
    pub(crate) fn new(largest: f64, rows: u64) -> Self {
        let bits = (rows.leading_zeros().cast_signed() - 2).min(50);
        let unit = 0.5_f64.powi(bits);
        // The power of two above `largest`: its exponent alone, doubled.
        let ceiling = 2.0 * f64::from_bits(largest.to_bits() >> 52 << 52);
        Self { factor: 1.0 / (unit * ceiling), unit }
    }

    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "clamped first")]
    pub(crate) fn mass(self, weight: f64) -> u64 {
        (weight * self.factor).round().clamp(0.0, 1.0 / self.unit) as u64
    }

    /// Converts a sum that is weighted by shares into one weighted by the input's weights.
    pub(crate) fn restore(self, sum: f64) -> f64 {
        sum / (self.factor * self.unit)
    }
}

/// The fitted preprocessing parameters, which every worker applies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Transform {
    pub(crate) missing: Missing,
    /// One for each column with [`Missing::Mean`]; otherwise empty.
    pub(crate) means: Vec<f64>,
    pub(crate) distance: Distance,
    /// Subtracted from each column.
    pub(crate) shift: Vec<f64>,
    /// Each column is then multiplied by this.
    pub(crate) factors: Vec<f64>,
    /// If set, each row is read with its sample weight after its coordinates.
    pub(crate) weighting: Option<Weighting>,
}

impl Transform {
    pub(crate) fn identity(dimension: usize) -> Self {
        Self {
            missing: Missing::Refuse,
            means: Vec::new(),
            distance: Distance::Euclidean,
            shift: vec![0.0; dimension],
            factors: vec![1.0; dimension],
            weighting: None,
        }
    }

    pub(crate) const fn dimension(&self) -> usize {
        self.shift.len()
    }

    /// How many values are read of each row.
    pub(crate) fn width(&self) -> usize {
        self.dimension() + usize::from(self.weighting.is_some())
    }

    pub(crate) fn weighting(&self) -> Weighting {
        self.weighting.unwrap_or(Weighting::UNIFORM)
    }

    /// Whether complete rows are used as they are, apart from the shift.
    pub(crate) fn is_only_shifted(&self) -> bool {
        self.distance == Distance::Euclidean && !self.is_scaled() && self.weighting.is_none()
    }

    pub(crate) fn is_scaled(&self) -> bool {
        self.factors.iter().any(|&factor| factor != 1.0)
    }

    /// Whether it does nothing but center the rows.
    pub(crate) fn is_plain(&self) -> bool {
        self.missing == Missing::Refuse && self.is_only_shifted()
    }

    /// Whether the numbers are usable: they may come from a file or another process.
    pub(crate) fn is_valid(&self) -> bool {
        let means = if self.missing == Missing::Mean { self.dimension() } else { 0 };
        let Weighting { factor, unit } = self.weighting();
        self.factors.len() == self.dimension()
            && factor > 0.0
            && (f64::EPSILON..=1.0).contains(&unit)
            && self.means.len() == means
            && self.factors.iter().all(|factor| factor.is_finite() && *factor > 0.0)
            && self.means.iter().chain(&self.shift).all(|value| value.is_finite())
    }

    /// The coordinates of a row, filled in and normalized in `buffer` if they change; `None` if the
    /// row is skipped.
    pub(crate) fn prepare<'a>(&self, row: &'a [f64], buffer: &'a mut [f64]) -> Option<&'a [f64]> {
        let has_missing = self.missing != Missing::Refuse && row.iter().any(|value| value.is_nan());
        if has_missing && self.missing == Missing::Skip {
            return None;
        }
        let row = &row[..self.dimension()];
        if !has_missing && self.distance == Distance::Euclidean {
            return Some(row);
        }
        buffer.copy_from_slice(row);
        for (value, mean) in buffer.iter_mut().zip(&self.means) {
            if value.is_nan() {
                *value = *mean;
            }
        }
        if self.distance == Distance::Cosine {
            normalize(buffer);
        }
        Some(buffer)
    }

    /// Moves a shift that is so far from the centroids that they would be rounded together. Any
    /// other stays, so that the training data gets the same rounding and the same labels again.
    pub(crate) fn keep_shift_near(&mut self, centers: &[f64]) {
        const SPREADS_MAX: f64 = 1_024.0;
        let range = |at: usize| {
            let column = centers[at..].iter().step_by(self.dimension());
            column.fold((f64::MAX, f64::MIN), |(low, high), it| (low.min(*it), high.max(*it)))
        };
        let ranges: Vec<(f64, f64)> = (0..self.dimension()).map(range).collect();
        let columns = ranges.iter().zip(&self.factors);
        let widths = columns.clone().map(|((low, high), factor)| (high - low) * factor);
        let spread = widths.fold(0.0, f64::max);
        for (shift, ((low, high), factor)) in self.shift.iter_mut().zip(columns) {
            let nearest = shift.max(*low).min(*high);
            if spread > 0.0 && (*shift - nearest).abs() * factor > SPREADS_MAX * spread {
                *shift = nearest;
            }
        }
    }

    /// Converts rows from the units of the input to those of the kernels.
    pub(crate) fn encode(&self, values: &[f64]) -> Vec<f64> {
        let columns = self.shift.iter().zip(&self.factors).cycle();
        let pairs = values.iter().zip(columns);
        pairs.map(|(&value, (&shift, &factor))| encode(value, shift, factor)).collect()
    }

    /// The inverse of [`Self::encode`].
    pub(crate) fn decode(&self, values: &[f64]) -> Vec<f64> {
        let columns = self.shift.iter().zip(&self.factors).cycle();
        let pairs = values.iter().zip(columns);
        pairs.map(|(value, (shift, factor))| value / factor + shift).collect()
    }

    /// For cosine distance, moves encoded centroids back to length 1.
    pub(crate) fn project(&self, centers: &mut [f64]) {
        if self.distance != Distance::Cosine {
            return;
        }
        for center in centers.chunks_exact_mut(self.dimension()) {
            let mut decoded = self.decode(center);
            // Normalizing twice could change the last bit, and the job would never converge.
            if (length(&decoded) - 1.0).abs() > 1e-12 {
                normalize(&mut decoded);
                center.copy_from_slice(&self.encode(&decoded));
            }
        }
    }
}

/// One coordinate in the units of the kernels. Only a model's scaling, applied to very different
/// data, can reach the limit.
#[inline]
pub(crate) fn encode(value: f64, shift: f64, factor: f64) -> f64 {
    ((value - shift) * factor).clamp(-2.0 * MAGNITUDE_MAX, 2.0 * MAGNITUDE_MAX)
}

fn length(row: &[f64]) -> f64 {
    row.iter().map(|value| value * value).sum::<f64>().sqrt()
}

/// A row of zeros has no direction and stays as it is.
fn normalize(row: &mut [f64]) {
    let length = length(row);
    if length > 0.0 {
        row.iter_mut().for_each(|value| *value /= length);
    }
}

/// Running statistics of one column (Welford's algorithm).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Statistics {
    pub(crate) count: u64,
    pub(crate) mean: f64,
    squares: f64,
    range: Option<(f64, f64)>,
}

impl Statistics {
    pub(crate) fn add(&mut self, value: f64) {
        self.count += 1;
        let delta = value - self.mean;
        self.mean += delta / self.count as f64;
        self.squares += delta * (value - self.mean);
        let (low, high) = self.range.unwrap_or((value, value));
        self.range = Some((low.min(value), high.max(value)));
    }

    /// The standard deviation over `rows` rows, of which those not added hold the mean.
    pub(crate) fn deviation(&self, rows: u64) -> f64 {
        (self.squares / rows.max(1) as f64).sqrt()
    }

    /// The column's scale factor. A constant column is not scaled.
    pub(crate) fn factor(&self, scaling: Scaling, rows: u64) -> f64 {
        let spread = match scaling {
            Scaling::None => 1.0,
            Scaling::Standard => self.deviation(rows),
            Scaling::MinMax => self.range.map_or(0.0, |(low, high)| high - low),
        };
        // Values such as 0.3 and 0.1 + 0.2 differ only by rounding.
        let noise = 4.0 * f64::EPSILON * self.mean.abs();
        if spread.is_normal() && self.range.is_none_or(|(low, high)| high - low > noise) {
            1.0 / spread
        } else {
            1.0
        }
    }
}
