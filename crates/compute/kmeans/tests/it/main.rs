//! End-to-end jobs in one process. Results match scikit-learn; seeding, empty clusters and
//! mini-batches do not depend on the input split; bad input is rejected with its location.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod bad_input;
mod divisions;
mod formats;
mod lists;
mod precision;
mod preprocessing;
mod results;
mod rows;
mod saved;
mod scikit_learn;
mod weights;
mod world;

use std::path::{Path, PathBuf};

use kmeans::{Dataset, Init, Isa, JobError, Options, Outcome};

/// A file of testdata/.
fn testdata(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/testdata").join(name)
}

/// Converts paths to the strings that the library takes.
fn names(paths: &[PathBuf]) -> Vec<String> {
    let name = |path: &PathBuf| path.display().to_string();
    paths.iter().map(name).collect()
}

fn fit(input: &[PathBuf], options: &Options) -> Result<(Outcome, Vec<u32>), JobError> {
    let dataset = Dataset::inspect(&names(input))?;
    kmeans::local::fit(&dataset, options, Isa::detect(), &mut |_| {})
}

/// Clusters one of scikit-learn's data sets from its fixed centroids, until convergence.
fn fixture(name: &str, k: usize, parts: usize) -> (Outcome, Vec<u32>) {
    let options = Options {
        k,
        mappers: parts,
        tolerance: 0.0,
        init: Init::File(testdata(&format!("{name}-start.csv"))),
        ..Options::default()
    };
    fit(&[testdata(&format!("{name}.csv"))], &options).unwrap()
}

fn bits(values: &[f64]) -> Vec<u64> {
    values.iter().map(|value| value.to_bits()).collect()
}
