//! Reduce tasks with several output files, in jobs without a reducer.
//!
//! One reduce task for each of 10,000 files would make the receipt grow with their square. So a task
//! lists its files, in input order. Most are the result files of map tasks, which
//! it reads only if they must be cast. The others are the small results that it has joined, and
//! written one behind the other. The worker stores the list in place of the attempt's file. The
//! manifest names all files, and the receipt has a digest of their digests.

use mapreduce_core::{Receipt, ReduceDone};
use mapreduce_data::result_files::is_parquet;
use mapreduce_data::storage::Storage;
use mapreduce_data::{Digest, input_digest};

use crate::coordinator::publish::{self, Manifest, OutputFile};
use crate::error::Error;

/// The extension of an attempt's list.
pub(crate) const EXTENSION: &str = ".list";

/// Whether a reduce task has written a list of files.
pub(crate) fn is_list(done: &ReduceDone) -> bool {
    done.file.ends_with(EXTENSION)
}

/// Whether a file is in a reduce task's list.
pub(crate) fn is_in(file: &OutputFile, done: &ReduceDone) -> bool {
    file.attempt_file.rsplit_once('-').is_some_and(|(list, _)| list == done.file)
}

/// The digest of a list. That of lines is the same however they are divided into files.
pub(crate) fn digest(list: &str, files: &[Digest]) -> Digest {
    match is_parquet(list.trim_end_matches(EXTENSION)) {
        true => input_digest(files),
        false => files.iter().fold(Digest::EMPTY, |sum, file| sum.plus(*file)),
    }
}

/// Replaces the lists among the reduce tasks' own files by their entries, and gives all files their
/// final names, which number them in input order.
pub(crate) fn collect(
    storage: &dyn Storage,
    job: &str,
    receipt: &Receipt,
    own: Vec<OutputFile>,
) -> Result<Vec<OutputFile>, Error> {
    let mut files: Vec<OutputFile> = Vec::new();
    for (reduce, own) in receipt.reduces.iter().zip(own) {
        if !is_list(&reduce.done) {
            let extension = if is_parquet(&own.name) { publish::PARQUET } else { "" };
            files.push(OutputFile { name: extension.to_owned(), ..own });
            continue;
        }
        let path = publish::attempt_path(&reduce.done.file);
        let Some(list) = publish::read_json::<Vec<OutputFile>>(storage, &path)? else {
            // Another coordinator may have published the job, which removes the lists.
            let manifest: Option<Manifest> = publish::read_json(storage, publish::MANIFEST)?;
            let own = manifest.filter(|it| it.job == job).map(|it| it.files);
            return own.ok_or_else(|| publish::taken(storage.location()));
        };
        files.extend(list);
    }
    let digits = files.len().saturating_sub(1).to_string().len();
    let width = if files.iter().any(|file| file.name.starts_with('-')) {
        digits
    } else if files.len() == receipt.reduces.len() {
        1
    } else {
        // A script that expects one file for each slot must fail rather than read a part.
        digits.max(2)
    };
    for (number, file) in files.iter_mut().enumerate() {
        file.name = format!("{}{number:0width$}{}", publish::OUTPUT_PREFIX, file.name);
    }
    Ok(files)
}
