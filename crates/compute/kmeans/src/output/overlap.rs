//! Refuses to write results over the files that a command reads.
//!
//! Files are compared, not directories as in MapReduce: `--output .` beside the input is harmless.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use mapreduce_data::{find_inputs, storage};

use super::names;
use crate::job::JobError;
use crate::model::Saved;

/// Checks that no input is a result file of a run with these values of k.
///
/// # Errors
///
/// If one is, also as part of a directory or a pattern.
pub fn check_run_output(
    inputs: &[String],
    output: &Path,
    clusters: RangeInclusive<usize>,
) -> Result<(), JobError> {
    let own = names::OF_JOB.iter().chain(&names::OF_SWEEP);
    let mut targets: Vec<PathBuf> = own.map(|name| output.join(name)).collect();
    if clusters.start() != clusters.end() {
        for k in clusters {
            targets.extend(names::OF_JOB.map(|name| output.join(format!("k-{k}/{name}"))));
        }
    }
    check(inputs, &targets)
}

/// Checks that none of the files that a prediction writes is an input or a part of the model.
///
/// # Errors
///
/// If one is, if one is a URL, or if two of them are the same file.
pub fn check_prediction_output(
    inputs: &[String],
    centroids: &str,
    targets: &[PathBuf],
) -> Result<(), JobError> {
    for (at, target) in targets.iter().enumerate() {
        if is_remote(target) {
            let target = target.display();
            return Err(JobError::Options(format!(
                "cannot write {target}: predictions go to a local file or to standard output"
            )));
        }
        if targets[..at].iter().any(|other| is_same_target(other, target)) {
            let target = target.display();
            return Err(JobError::Options(format!(
                "{target} is given for two outputs: choose another file for one"
            )));
        }
    }
    let model = Saved::path(Path::new(centroids)).display().to_string();
    check(&[inputs, &[centroids.to_owned(), model]].concat(), targets)
}

/// What all names of a file or object have in common.
#[derive(Eq, Ord, PartialEq, PartialOrd)]
enum Identity {
    File { device: u64, inode: u64 },
    Object(PathBuf),
}

impl Identity {
    /// `None` for a path that is not a regular file.
    fn of(location: &Path) -> Option<Self> {
        if is_remote(location) {
            return Some(Self::Object(location.to_path_buf()));
        }
        let metadata = fs::metadata(location).ok().filter(fs::Metadata::is_file)?;
        Some(Self::File { device: metadata.dev(), inode: metadata.ino() })
    }
}

fn is_remote(location: &Path) -> bool {
    storage::is_remote(&location.to_string_lossy())
}

/// Whether two paths name one regular file, which need not exist yet.
fn is_same_target(one: &Path, other: &Path) -> bool {
    if one.exists() {
        return Identity::of(one).is_some_and(|one| Some(one) == Identity::of(other));
    }
    std::path::absolute(one).ok() == std::path::absolute(other).ok()
}

fn check(inputs: &[String], targets: &[PathBuf]) -> Result<(), JobError> {
    let targets = targets.iter().filter_map(|target| Some((Identity::of(target)?, target)));
    let targets: BTreeMap<Identity, &PathBuf> = targets.collect();
    for input in inputs {
        // Listing a store is slow, and needless for a local output.
        let is_alike = |target: &&PathBuf| is_remote(target) == storage::is_remote(input);
        if !targets.values().any(is_alike) {
            continue;
        }
        // A pipe has no files, and reading the input reports every other error.
        for file in find_inputs(std::slice::from_ref(input)).unwrap_or_default() {
            let identity = Identity::of(Path::new(&file.location));
            if let Some(target) = identity.and_then(|identity| targets.get(&identity)) {
                return Err(JobError::Options(format!(
                    "the input {} is also the output {}: write the results somewhere else",
                    file.location,
                    target.display()
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prediction_is_not_written_to_a_store() {
        let error = check_prediction_output(&[], "c.csv", &["s3://bucket/a".into()]).unwrap_err();
        assert!(error.to_string().contains("local file"), "{error}");
    }
}
