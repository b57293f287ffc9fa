//! Distances and means of sparse rows, at a cost proportional to their non-zeros. Internal.
//!
//! Centering would fill a sparse row, so values stay in `f64`. Every sum has one order, by column or
//! by row, and SIMD lanes hold different centres: the result does not depend on their number.

use crate::MAGNITUDE_MAX;
use crate::number::{ones, short};

/// The centres that one pass compares with every row: a cache line for each column.
pub const LANES: usize = 8;
/// If `|x|^2 + |c|^2 - 2 x.c` is below this share of its terms, fewer than 16 of its bits are left.
const CANCELLATION: f64 = 1.0 / (1_u64 << 36) as f64;

/// Compressed sparse rows. The columns of a row ascend, and its values are within [`MAGNITUDE_MAX`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Matrix {
    ends: Vec<usize>,
    columns: Vec<u32>,
    values: Vec<f64>,
    /// The squared length of each row.
    squares: Vec<f64>,
}

/// A row of a [`Matrix`].
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    columns: &'a [u32],
    values: &'a [f64],
    square: f64,
}

impl Matrix {
    /// Takes a matrix from the front of `bytes`: the number of rows and the end of each as `u64`,
    /// then all columns as `u32` and all values as `f64`, in little-endian order.
    ///
    /// # Errors
    ///
    /// A sentence that says what is wrong.
    pub fn decode(bytes: &mut &[u8]) -> Result<Self, String> {
        let size = |bytes| usize::try_from(u64::from_le_bytes(bytes)).unwrap_or(usize::MAX);
        let rows = take(bytes, 1, size)?[0];
        let ends = take(bytes, rows, size)?;
        let count = ends.last().copied().unwrap_or(0);
        let columns = take(bytes, count, u32::from_le_bytes)?;
        let values = take(bytes, count, f64::from_le_bytes)?;
        if !ends.is_sorted() {
            return Err("the rows of the sparse matrix overlap".to_owned());
        }
        let mut matrix = Self { ends, columns, values, squares: vec![0.0; rows] };
        for at in 0..rows {
            let Row { columns, values, .. } = matrix.row(at);
            if !columns.is_sorted_by(|a, b| a < b) {
                return Err(format!("row {at}: its columns do not ascend"));
            }
            if let Some(value) = values.iter().find(|it| it.is_nan() || it.abs() > MAGNITUDE_MAX) {
                return Err(format!(
                    "row {at}: {value:e} is too large: the limit is {MAGNITUDE_MAX:e}, rescale the data"
                ));
            }
            matrix.squares[at] = square(values);
        }
        Ok(matrix)
    }

    /// The inverse of [`Self::decode`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = (self.rows() as u64).to_le_bytes().to_vec();
        bytes.extend(self.ends.iter().flat_map(|&end| (end as u64).to_le_bytes()));
        bytes.extend(self.columns.iter().flat_map(|column| column.to_le_bytes()));
        bytes.extend(self.values.iter().flat_map(|value| value.to_le_bytes()));
        bytes
    }

    /// The number of rows.
    #[must_use]
    pub const fn rows(&self) -> usize {
        self.ends.len()
    }

    /// The number of stored values.
    #[must_use]
    pub const fn stored(&self) -> usize {
        self.values.len()
    }

    /// The number of columns up to the last one with a value.
    #[must_use]
    pub fn width(&self) -> usize {
        let lasts = (0..self.rows()).filter_map(|at| self.row(at).columns.last());
        lasts.max().map_or(0, |&last| last as usize + 1)
    }

    /// One row.
    #[must_use]
    pub fn row(&self, at: usize) -> Row<'_> {
        let (start, end) = (at.checked_sub(1).map_or(0, |it| self.ends[it]), self.ends[at]);
        let (columns, values) = (&self.columns[start..end], &self.values[start..end]);
        Row { columns, values, square: self.squares[at] }
    }

    /// A copy of some rows.
    #[must_use]
    pub fn select(&self, rows: &[usize]) -> Self {
        rows.iter().map(|&at| self.row(at)).collect()
    }

    /// Scales each row to length 1. A row of zeros stays as it is.
    pub fn normalize(&mut self) {
        let mut start = 0;
        for (&end, own) in self.ends.iter().zip(&mut self.squares) {
            let (values, length) = (&mut self.values[start..end], own.sqrt());
            if length > 0.0 {
                values.iter_mut().for_each(|value| *value /= length);
                *own = square(values);
            }
            start = end;
        }
    }
}

impl<'a> FromIterator<Row<'a>> for Matrix {
    fn from_iter<I: IntoIterator<Item = Row<'a>>>(rows: I) -> Self {
        let mut matrix = Self::default();
        for row in rows {
            matrix.columns.extend_from_slice(row.columns);
            matrix.values.extend_from_slice(row.values);
            matrix.ends.push(matrix.values.len());
            matrix.squares.push(row.square);
        }
        matrix
    }
}

impl Row<'_> {
    /// The squared length.
    #[must_use]
    pub const fn square(self) -> f64 {
        self.square
    }

    /// The squared distance, from the differences of the coordinates.
    #[must_use]
    pub fn distance_squared(self, other: Self) -> f64 {
        let (mut left, mut right, mut total) = (0, 0, 0.0);
        while let (Some(a), Some(b)) = (self.columns.get(left), other.columns.get(right)) {
            let x = if a <= b { self.values[left] } else { 0.0 };
            let y = if b <= a { other.values[right] } else { 0.0 };
            total += (x - y) * (x - y);
            left += usize::from(a <= b);
            right += usize::from(b <= a);
        }
        total + square(&self.values[left..]) + square(&other.values[right..])
    }
}

/// One column of a [`Tile`].
#[derive(Clone, Copy, Debug, Default)]
#[repr(align(64))]
pub struct Column([f64; LANES]);

/// Up to [`LANES`] centres, transposed into a table that is zero before and afterwards.
#[derive(Debug)]
pub struct Tile<'a> {
    table: &'a mut [Column],
    centers: Vec<Row<'a>>,
}

impl<'a> Tile<'a> {
    /// The tile of the centres from `first` on. The table must be as wide as centres and points.
    pub fn new(table: &'a mut [Column], centers: &'a Matrix, first: usize) -> Self {
        let centers: Vec<_> =
            (first..centers.rows()).take(LANES).map(|at| centers.row(at)).collect();
        for (lane, center) in centers.iter().enumerate() {
            for (&column, &value) in center.columns.iter().zip(center.values) {
                table[column as usize].0[lane] = value;
            }
        }
        Self { table, centers }
    }

    /// The squared distances of a row from the centres; infinite in unused lanes.
    #[must_use]
    pub fn squares(&self, row: Row<'_>) -> [f64; LANES] {
        let mut products = [0.0; LANES];
        for (&column, &value) in row.columns.iter().zip(row.values) {
            let Column(centers) = &self.table[column as usize];
            for lane in 0..LANES {
                products[lane] += value * centers[lane];
            }
        }
        let mut squares = [f64::INFINITY; LANES];
        for (lane, &center) in self.centers.iter().enumerate() {
            let terms = row.square + center.square;
            squares[lane] = terms - 2.0 * products[lane];
            if squares[lane] < CANCELLATION * terms {
                squares[lane] = row.distance_squared(center);
            }
        }
        squares
    }
}

impl Drop for Tile<'_> {
    fn drop(&mut self) {
        for &column in self.centers.iter().flat_map(|center| center.columns) {
            self.table[column as usize] = Column::default();
        }
    }
}

/// Scratch space for a sum of rows. It is zero between calls.
#[derive(Clone, Debug)]
pub struct Accumulator {
    sums: Vec<f64>,
    /// A bit for each column that has a sum.
    used: Vec<u64>,
}

impl Accumulator {
    /// For rows of up to `width` columns.
    #[must_use]
    pub fn new(width: usize) -> Self {
        Self { sums: vec![0.0; width], used: vec![0; width.div_ceil(64)] }
    }

    /// The weighted mean of some rows with positive weights, as a matrix of one row.
    pub fn mean(&mut self, points: &Matrix, weights: &[f64], rows: &[usize]) -> Matrix {
        let (sums, used, mut total) = (&mut self.sums[..], &mut self.used[..], 0.0);
        for &at in rows {
            let (row, weight) = (points.row(at), weights[at]);
            for (&column, &value) in row.columns.iter().zip(row.values) {
                sums[column as usize] += weight * value;
                used[column as usize / 64] |= 1 << (column % 64);
            }
            total += weight;
        }
        let (mut columns, mut values) = (Vec::new(), Vec::new());
        for (word, bits) in used.iter_mut().enumerate() {
            for column in ones(std::mem::take(bits)).map(|bit| 64 * word + bit) {
                columns.push(short(column));
                values.push(std::mem::take(&mut sums[column]) / total);
            }
        }
        Matrix { ends: vec![values.len()], squares: vec![square(&values)], columns, values }
    }
}

fn square(values: &[f64]) -> f64 {
    values.iter().fold(0.0, |total, value| total + value * value)
}

fn take<T, const N: usize>(
    bytes: &mut &[u8],
    count: usize,
    read: impl Fn([u8; N]) -> T,
) -> Result<Vec<T>, &'static str> {
    let front =
        bytes.split_off(..count.saturating_mul(N)).ok_or("the sparse matrix is truncated")?;
    Ok(front.as_chunks().0.iter().copied().map(read).collect())
}
