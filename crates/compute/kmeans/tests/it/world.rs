//! A directory of input files, and jobs that are checked to be the same for any split.

use std::fs;
use std::path::PathBuf;

use kmeans::output::Results;
use kmeans::{
    Dataset, Init, Isa, JobError, Missing, Model, Options, Outcome, Prediction, Preprocessing,
    Reading,
};

use crate::bits;

pub(crate) struct World {
    directory: tempfile::TempDir,
    pub(crate) reading: Reading,
    pub(crate) preprocessing: Preprocessing,
}

pub(crate) fn words(text: &str) -> Vec<String> {
    text.split(',').map(str::to_owned).collect()
}

impl World {
    pub(crate) fn new(missing: Missing) -> Self {
        Self {
            directory: tempfile::tempdir().unwrap(),
            reading: Reading::default(),
            preprocessing: Preprocessing { missing, ..Preprocessing::default() },
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, bytes: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), bytes).unwrap();
        self.path(name).display().to_string()
    }

    /// A result file of the last job.
    pub(crate) fn result(&self, name: &str) -> String {
        fs::read_to_string(self.path("out").join(name)).unwrap()
    }

    /// Clusters some text, starting from its first `k` points.
    pub(crate) fn fit(&self, text: &str, k: usize) -> Result<(Outcome, Vec<i32>), JobError> {
        self.fit_file(&self.write("points.csv", text), k)
    }

    pub(crate) fn dataset(&self, input: &str) -> Result<Dataset, JobError> {
        Ok(Dataset::inspect_with(&[input.to_owned()], &self.reading, &self.preprocessing)?)
    }

    pub(crate) fn fit_file(&self, input: &str, k: usize) -> Result<(Outcome, Vec<i32>), JobError> {
        let dataset = self.dataset(input)?;
        let mut results = Results::create(&self.path("out"), k, false)?.with_dataset(&dataset);
        let options = |mappers| Options {
            k,
            mappers,
            tolerance: 0.0,
            init: Init::First,
            ..Options::default()
        };
        let run =
            |mappers| kmeans::local::fit(&dataset, &options(mappers), Isa::detect(), &mut |_| {});
        let summary = |result: &Result<(Outcome, Vec<u32>), JobError>| match result {
            Ok((outcome, assigned)) => Ok((bits(&outcome.centers), assigned.clone())),
            Err(error) => Err(error.to_string()),
        };
        let whole = run(1);
        for mappers in [2, 3, 17] {
            assert_eq!(summary(&run(mappers)), summary(&whole), "{mappers} mappers");
        }
        let (outcome, assigned) = whole?;
        results.assign(&assigned)?;
        results.finish(&outcome, &options(1))?;
        Ok((outcome, assigned.into_iter().map(u32::cast_signed).collect()))
    }

    /// Assigns points to the centroids of the last job.
    pub(crate) fn predict(&self, input: &str) -> Result<Prediction, JobError> {
        let model = Model::read(&self.path("out/centroids.csv").display().to_string())?;
        let dataset =
            Dataset::inspect_for(&[input.to_owned()], &self.reading, &self.preprocessing, &model)?;
        kmeans::predict(&dataset, model.centroids(), 2, Isa::detect())
    }
}

#[track_caller]
pub(crate) fn fails<T: std::fmt::Debug>(result: Result<T, JobError>, part: &str) {
    let text = result.unwrap_err().to_string();
    assert!(text.contains(part), "{text}");
}

#[track_caller]
pub(crate) fn close(found: &[f64], expected: &[f64]) {
    let is_close = |(a, b): (&f64, &f64)| (a - b).abs() <= 1e-5 * b.abs().max(1e-3);
    let same = found.len() == expected.len() && found.iter().zip(expected).all(is_close);
    assert!(same, "{found:?}, expected {expected:?}");
}
