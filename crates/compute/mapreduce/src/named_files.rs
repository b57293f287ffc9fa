//! Output files that are named after the inputs of a batch job without a reducer.
//!
//! One reduce task for each of 10,000 inputs would make the receipt grow with their square. So a
//! task's program writes several Parquet files one behind the other, and lists them in its
//! directory. The worker stores each separately, and the list in place of the attempt's file. The
//! manifest names them all, and the receipt has the digest of their concatenation.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use mapreduce_core::{Receipt, ReduceDone};
use mapreduce_data::storage::Storage;
use mapreduce_data::{Cancel, Durability, Progress, TaskError};

use crate::coordinator::publish::{self, Manifest, OutputFile};
use crate::error::Error;
use crate::transfer;

/// Job setting: the output is divided in this way.
pub(crate) const SETTING: &str = "mapreduce_job_keeps_names";
/// The extension of an attempt's list.
pub(crate) const EXTENSION: &str = ".list";
/// The program's list: the name, bytes and rows of each file.
const WRITTEN: &str = "files.json";
/// A file's name may have 255 bytes, with its prefix and extension.
const NAME_BYTES_MAX: usize = 200;

/// Whether a reduce task has written a list of files.
pub(crate) fn is_list(done: &ReduceDone) -> bool {
    done.file.ends_with(EXTENSION)
}

/// Whether a file is in a reduce task's list.
pub(crate) fn is_in(file: &OutputFile, done: &ReduceDone) -> bool {
    file.attempt_file.rsplit_once('-').is_some_and(|(list, _)| list == done.file)
}

/// Divides `whole`, which is in the attempt's directory, and stores its files and then their list.
/// Returns the paths of all.
pub(crate) fn deliver(
    storage: &dyn Storage,
    (list, whole): (&str, &Path),
    durability: Durability,
    progress: &Progress,
    cancel: &Cancel,
) -> Result<Vec<String>, TaskError> {
    let failed = |source| TaskError::Disk { path: whole.to_owned(), action: "divide", source };
    let written = fs::read(whole.with_file_name(WRITTEN)).map_err(failed)?;
    let written: Vec<(String, u64, u64)> =
        serde_json::from_slice(&written).map_err(|error| failed(error.into()))?;
    let (source, mut files) = (File::open(whole).map_err(failed)?, Vec::new());
    for (number, (name, bytes, records)) in written.into_iter().enumerate() {
        let attempt_file = format!("{list}-{number}");
        let path = publish::attempt_path(&attempt_file);
        let draft = storage.draft(&path, whole.parent().unwrap_or(whole));
        let copy = || -> io::Result<_> {
            let (mut part, mut target) = ((&source).take(bytes), File::create(&draft)?);
            let digest = transfer::copy_hashed(&mut part, &mut target, &Progress::new(), cancel)?;
            if durability == Durability::Synced && storage.directory().is_some() {
                target.sync_data()?;
            }
            Ok(digest.to_string())
        };
        let digest = copy().map_err(failed)?;
        storage.deliver(&path, &draft, progress, cancel)?;
        progress.set_status(&format!("stored {} files", number + 1));
        let name = name[..name.floor_char_boundary(NAME_BYTES_MAX)].replace(['/', '\0'], "_");
        files.push(OutputFile { name, attempt_file, bytes, records, digest });
    }
    let json = serde_json::to_vec(&files).map_err(|error| failed(error.into()))?;
    storage.replace(&publish::attempt_path(list), &json)?;
    let names = files.iter().map(|file| file.attempt_file.as_str()).chain([list]);
    Ok(names.map(publish::attempt_path).collect())
}

/// The files of all lists under their final names, which sort in input order.
pub(crate) fn collect(
    storage: &dyn Storage,
    job: &str,
    receipt: &Receipt,
) -> Result<Vec<OutputFile>, Error> {
    let mut files: Vec<OutputFile> = Vec::new();
    for reduce in &receipt.reduces {
        let path = publish::attempt_path(&reduce.done.file);
        let Some(list) = publish::read_json::<Vec<OutputFile>>(storage, &path)? else {
            // Another coordinator may have published the job, which removes the lists.
            let manifest: Option<Manifest> = publish::read_json(storage, publish::MANIFEST)?;
            let own = manifest.filter(|it| it.job == job).map(|it| it.files);
            return own.ok_or_else(|| publish::taken(storage.location()));
        };
        files.extend(list);
    }
    let width = files.len().saturating_sub(1).to_string().len();
    for (number, file) in files.iter_mut().enumerate() {
        let (prefix, extension) = (publish::OUTPUT_PREFIX, publish::PARQUET);
        file.name = format!("{prefix}{number:0width$}-{}{extension}", file.name);
    }
    Ok(files)
}
