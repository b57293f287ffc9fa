//! Each row's distance from its centroid.
//!
//! The input is read again, so the distances have the precision of its numbers and not that of the
//! `f32` points that the mappers hold.

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::path::Path;

use super::staging::write_file;
use super::{check_rows, npy_header, write_error};
use crate::input::Dataset;
use crate::job::JobError;

/// An input whose distances will be written after its rows have been assigned.
#[derive(Clone, Debug)]
pub struct Distances(Dataset);

impl Distances {
    /// Records the input's version. Call it before the rows are assigned.
    ///
    /// # Errors
    ///
    /// If the input cannot be read.
    pub fn of(dataset: &Dataset) -> Result<Self, JobError> {
        let mut dataset = dataset.clone();
        dataset.prepare_rereading()?;
        Ok(Self(dataset))
    }

    /// Writes one line for each row, or an array if the name ends with `.npy`. A skipped row has NaN.
    ///
    /// # Errors
    ///
    /// If the input cannot be read again or has changed, or the file cannot be written.
    pub fn write(&self, centers: &[f64], assigned: &[u32], path: &Path) -> Result<(), JobError> {
        write_file(path, |file| self.write_to(centers, assigned, file, path))
    }

    pub(super) fn write_to(
        &self,
        centers: &[f64],
        assigned: &[u32],
        file: &File,
        path: &Path,
    ) -> Result<(), JobError> {
        let Self(dataset) = self;
        let centers: Vec<&[f64]> = centers.chunks_exact(dataset.dimension()).collect();
        let factors = &dataset.transform().factors;
        let is_binary = path.extension().is_some_and(|it| it == "npy");
        let mut out = BufWriter::new(file);
        let mut written: io::Result<()> = match is_binary {
            true => out.write_all(&npy_header("<f8", assigned.len() as u64)),
            false => Ok(()),
        };
        let mut rows = 0;
        dataset.read_points(|point| {
            let center = assigned.get(rows).and_then(|at| centers.get(*at as usize));
            let found = point.zip(center).map_or(f64::NAN, |(a, b)| distance(a, b, factors));
            if written.is_ok() {
                written = match is_binary {
                    true => out.write_all(&found.to_le_bytes()),
                    false => writeln!(out, "{found}"),
                };
            }
            rows += 1;
            written.is_ok()
        })?;
        written.and_then(|()| out.flush()).map_err(write_error(path))?;
        dataset.check_unchanged()?;
        check_rows(assigned.len(), rows)
    }
}

/// The Euclidean distance after scaling, whose square counts in the inertia.
fn distance(point: &[f64], center: &[f64], factors: &[f64]) -> f64 {
    let terms = point.iter().zip(center).zip(factors);
    terms.map(|((x, center), factor)| ((x - center) * factor).powi(2)).sum::<f64>().sqrt()
}
