//! The result files of a job: centroids, assignments, history and plots.
//!
//! Nothing in the directory changes until the job has succeeded and every file is complete.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{BufWriter, Seek as _, Write};
use std::path::{Path, PathBuf};

use serde::Serialize;

use crate::SKIPPED;
use crate::input::Dataset;
use crate::job::{JobError, Outcome};
use crate::model::Saved;
use crate::options::Options;

mod colours;
mod destination;
mod distances;
mod ids;
pub(crate) mod names;
mod overlap;
mod picture;
mod plane;
mod staging;
mod sweep;

pub use destination::Destination;
pub use distances::Distances;
pub use ids::write_by_id;
pub use overlap::{check_prediction_output, check_run_output};
use staging::Staging;
pub use staging::write_text;
pub use sweep::{Score, write_sweep};

/// Numpy's header for one column, padded to a fixed size so that it can be written last.
const NPY_HEADER_BYTES: usize = 128;

/// The directory of a job's results.
#[derive(Debug)]
pub struct Results {
    directory: PathBuf,
    /// An anonymous temporary file, so that a killed job leaves nothing behind.
    assignments: BufWriter<File>,
    path: PathBuf,
    /// Each centroid's line; empty for `.npy`.
    lines: Vec<Vec<u8>>,
    rows: u64,
    /// The names of the coordinates, if they have any.
    names: Vec<String>,
    skipped: u64,
    model: Option<Saved>,
    /// The input, if it has id columns.
    by_id: Option<Dataset>,
    distances: Option<Distances>,
    /// The assignments so far, if ids or distances are written.
    assigned: Vec<u32>,
}

/// The summary, as JSON.
#[derive(Debug, Serialize)]
struct Summary<'a> {
    rows: u64,
    skipped_rows: u64,
    /// Whether the centroids are incomplete without their `.model.json`.
    needs_model: bool,
    dimension: usize,
    k: usize,
    inertia: f64,
    converged: bool,
    iterations: usize,
    milliseconds_iterating: f64,
    best_run: u32,
    inertia_of_runs: &'a [f64],
    seed: u64,
    init: String,
    reseeded: Vec<u32>,
    empty: Vec<u32>,
    points_of_centroids: &'a [u64],
    history: &'a [crate::job::Iteration],
}

impl Results {
    /// Makes the directory, and starts the file with the assignments: one line for each point,
    /// or `.npy` if that is what the input was.
    ///
    /// # Errors
    ///
    /// If it can't be written to.
    pub fn create(directory: &Path, k: usize, binary: bool) -> Result<Self, JobError> {
        check_directory(directory)?;
        fs::create_dir_all(directory).map_err(write_error(directory))?;
        let name = if binary { names::ASSIGNMENTS_NPY } else { names::ASSIGNMENTS_CSV };
        let path = directory.join(name);
        let unnamed = tempfile::tempfile_in(directory).map_err(write_error(&path))?;
        let mut assignments = BufWriter::new(unnamed);
        let lines = if binary {
            assignments.write_all(&[0; NPY_HEADER_BYTES]).map_err(write_error(&path))?;
            Vec::new()
        } else {
            (0..k).map(|center| format!("{center}\n").into_bytes()).collect()
        };
        Ok(Self {
            directory: directory.to_path_buf(),
            assignments,
            path,
            lines,
            rows: 0,
            names: Vec::new(),
            skipped: 0,
            model: None,
            by_id: None,
            distances: None,
            assigned: Vec::new(),
        })
    }

    /// Sets the column names of `centroids.csv`.
    #[must_use]
    pub fn with_names(mut self, names: &[String]) -> Self {
        self.names = names.to_vec();
        self
    }

    /// Takes the column names, the preprocessing and the row ids from the input.
    #[must_use]
    pub fn with_dataset(mut self, dataset: &Dataset) -> Self {
        self.model = Saved::of(dataset.transform());
        let has_ids = !dataset.id_names().is_empty();
        self.by_id = has_ids.then(|| dataset.clone());
        self.with_names(dataset.names())
    }

    /// Also writes each row's distance from its centroid.
    #[must_use]
    pub fn with_distances(mut self, distances: Distances) -> Self {
        self.distances = Some(distances);
        self
    }

    /// How many of the rows so far were skipped.
    #[must_use]
    pub const fn skipped(&self) -> u64 {
        self.skipped
    }

    /// Appends the cluster assignments of the next rows.
    ///
    /// # Errors
    ///
    /// If they can't be written.
    pub fn assign(&mut self, centers: &[u32]) -> Result<(), JobError> {
        let mut bytes = Vec::with_capacity(centers.len() * 4);
        for &center in centers {
            match self.lines.get(center as usize) {
                Some(line) => bytes.extend_from_slice(line),
                // As an `i32`, `SKIPPED` is -1 too.
                None if self.lines.is_empty() => bytes.extend_from_slice(&center.to_le_bytes()),
                None => bytes.extend_from_slice(b"-1\n"),
            }
            self.skipped += u64::from(center == SKIPPED);
        }
        if self.by_id.is_some() || self.distances.is_some() {
            self.assigned.extend_from_slice(centers);
        }
        self.rows += centers.len() as u64;
        self.assignments.write_all(&bytes).map_err(write_error(&self.path))
    }

    /// Writes all files, replaces those of an earlier job, and returns their paths.
    ///
    /// # Errors
    ///
    /// If something can't be written.
    pub fn finish(
        mut self,
        outcome: &Outcome,
        options: &Options,
    ) -> Result<Vec<PathBuf>, JobError> {
        let mut staging = Staging::new(&self.directory)?;
        self.stage_assignments(&mut staging)?;
        let plot = picture::Plot::of(outcome, &self.names);
        let centroids = header(&self.names) + &csv(&outcome.centers, outcome.dimension);
        let files = [
            (names::CENTROIDS, centroids),
            (names::ITERATIONS, iterations_csv(outcome)),
            (names::SUMMARY, summary(outcome, options, self.skipped, self.model.is_some())),
            (names::CLUSTERS, plot.scatter()),
            (names::CONVERGENCE, plot.convergence()),
        ];
        for (name, text) in files {
            staging.add_text(&self.directory.join(name), &text)?;
        }
        if let Some(model) = &self.model {
            staging.add_text(&self.directory.join(names::MODEL), &json(model))?;
        }
        if let Some(dataset) = &self.by_id {
            let path = self.directory.join(names::BY_ID);
            staging.add(&path, |file| ids::write(dataset, &self.assigned, file, &path))?;
        }
        if let Some(distances) = &self.distances {
            let is_binary = self.lines.is_empty();
            let name = if is_binary { names::DISTANCES_NPY } else { names::DISTANCES_CSV };
            let (path, centers) = (self.directory.join(name), &outcome.centers);
            staging.add(&path, |file| distances.write_to(centers, &self.assigned, file, &path))?;
        }
        staging.remove_stale(&self.directory)?;
        staging.commit()
    }

    /// Writes only the file with the assignments.
    ///
    /// # Errors
    ///
    /// If it cannot be written.
    pub fn close(&mut self) -> Result<(), JobError> {
        let mut staging = Staging::new(&self.directory)?;
        self.stage_assignments(&mut staging)?;
        staging.commit().map(|_| ())
    }

    fn stage_assignments(&mut self, staging: &mut Staging) -> Result<(), JobError> {
        let mut copy = |target: &mut File| {
            self.assignments.flush()?;
            let source = self.assignments.get_mut();
            if self.lines.is_empty() {
                source.rewind()?;
                source.write_all(&npy_header("<i4", self.rows))?;
            }
            source.rewind()?;
            std::io::copy(source, target).map(|_| ())
        };
        staging.add(&self.path, |file| copy(file).map_err(write_error(&self.path)))
    }
}

/// Refuses a URL, which would create a directory called `s3:`; see [`Destination`].
pub(crate) fn check_directory(directory: &Path) -> Result<(), JobError> {
    let shown = directory.display().to_string();
    if shown.contains("://") {
        return Err(JobError::Options(format!(
            "{shown} is a URL, and results go to a directory: copy them to the store afterwards"
        )));
    }
    Ok(())
}

fn write_error(path: &Path) -> impl FnOnce(std::io::Error) -> JobError {
    let path = path.to_path_buf();
    |source| JobError::Write { path, source }
}

/// Refuses an input that has another number of rows when it is read again.
fn check_rows(before: usize, now: usize) -> Result<(), JobError> {
    if now != before {
        return Err(JobError::Refused(format!(
            "the input changed during the job: it had {before} rows and now has {now}"
        )));
    }
    Ok(())
}

fn npy_header(kind: &str, rows: u64) -> Vec<u8> {
    let dictionary = format!("{{'descr': '{kind}', 'fortran_order': False, 'shape': ({rows},), }}");
    let text_bytes = NPY_HEADER_BYTES - 10;
    let mut header = b"\x93NUMPY\x01\x00".to_vec();
    header.extend(u16::try_from(text_bytes).expect("128 bytes").to_le_bytes());
    header.extend(format!("{dictionary:<width$}\n", width = text_bytes - 1).bytes());
    header
}

/// The header line. If any name could be a number, all are quoted, so that they read back as names.
fn header(names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    let needs_quotes = |name: &String| {
        name.parse::<f64>().is_ok() || name.contains([',', ';', '"', '\n', '\r', '\t', '#'])
    };
    let quoted = names.iter().any(needs_quotes);
    let name = |name: &String| match quoted {
        true => format!("\"{}\"", name.replace('"', "\"\"")),
        false => name.clone(),
    };
    let names: Vec<String> = names.iter().map(name).collect();
    names.join(",") + "\n"
}

/// Formats rows as CSV that parses back to the same numbers.
#[must_use]
pub fn csv(values: &[f64], dimension: usize) -> String {
    let mut text = String::new();
    for row in values.chunks_exact(dimension) {
        for (at, value) in row.iter().enumerate() {
            let comma = if at > 0 { "," } else { "" };
            write!(text, "{comma}{value}").expect("writing to a string cannot fail");
        }
        text.push('\n');
    }
    text
}

fn iterations_csv(outcome: &Outcome) -> String {
    let mut text = "iteration,inertia,shift,reseeded,evaluated,milliseconds\n".to_owned();
    for it in &outcome.iterations {
        let inertia = it.inertia.map(|inertia| inertia.to_string()).unwrap_or_default();
        let (reseeded, evaluated) = (it.reseeded.len(), it.evaluated);
        writeln!(
            text,
            "{},{inertia},{},{reseeded},{evaluated},{:.3}",
            it.iteration, it.shift, it.milliseconds
        )
        .expect("writing to a string cannot fail");
    }
    text
}

fn summary(outcome: &Outcome, options: &Options, skipped_rows: u64, needs_model: bool) -> String {
    let mut reseeded: Vec<u32> =
        outcome.iterations.iter().flat_map(|it| it.reseeded.clone()).collect();
    reseeded.sort_unstable();
    reseeded.dedup();
    let last = outcome.iterations.last();
    let summary = Summary {
        rows: outcome.rows,
        skipped_rows,
        needs_model,
        dimension: outcome.dimension,
        k: outcome.counts.len(),
        inertia: outcome.inertia,
        converged: outcome.converged,
        iterations: outcome.iterations.len(),
        milliseconds_iterating: outcome.iterating.as_secs_f64() * 1e3,
        best_run: outcome.best_run,
        inertia_of_runs: &outcome.runs,
        seed: options.seed,
        init: options.init.to_string(),
        reseeded,
        empty: last.map(|it| it.empty.clone()).unwrap_or_default(),
        points_of_centroids: &outcome.counts,
        history: &outcome.iterations,
    };
    json(&summary)
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string_pretty(value).expect("results are plain data") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_is_numpys() {
        let header = npy_header("<i4", 12_345);
        assert_eq!(header.len(), NPY_HEADER_BYTES);
        assert!(header.starts_with(b"\x93NUMPY\x01\x00\x76\x00{'descr': '<i4'"));
        assert_eq!(header.last(), Some(&b'\n'));
    }

    #[test]
    fn a_url_is_no_directory() {
        let error = Results::create(Path::new("s3://bucket/x"), 1, false).unwrap_err();
        let said = "s3://bucket/x is a URL, and results go to a directory";
        assert!(error.to_string().starts_with(said), "{error}");
    }

    #[test]
    fn numbers_read_back() {
        assert_eq!(csv(&[0.1, -3.0, 1e-20, 5.5], 2), "0.1,-3\n0.00000000000000000001,5.5\n");
    }
}
