//! One schema for the Parquet files of a batch job.
//!
//! Reduce tasks do not wait for each other, so each writes the types of its own results. If those
//! differ, the coordinator does not publish them. It moves them among the checkpoints, beside a list
//! of their schemas, and ends the job with [`SCHEMAS_DIFFER`]. The client then submits a job that
//! [continues](checkpoint::CONTINUES) it. Each of its reduce tasks gets that list and the earlier
//! file, which its program casts instead of calling the reducer again.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;

use mapreduce_core::Receipt;
use mapreduce_data::storage::{Move, Storage, StorageError};
use mapreduce_data::{FunctionSpec, TaskError, parquet_metadata};

use crate::checkpoint;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};

/// Job setting: the job's program can cast its results in this way.
const ONE_SCHEMA: &str = "mapreduce_job_one_schema";
/// The error with which the first job ends.
pub(crate) const SCHEMAS_DIFFER: &str = "the reduce tasks wrote different schemas";
/// The file in a reduce attempt's directory that its program casts.
pub(crate) const RESULT: &str = "result.parquet";
/// The key of the Arrow schema in a Parquet footer.
const ARROW_SCHEMA: &str = "ARROW:schema";

/// Fails with [`SCHEMAS_DIFFER`] if a job's files need a cast. A successor can repeat it.
pub(crate) fn check(
    storage: &dyn Storage,
    job: &str,
    function: &FunctionSpec,
    receipt: &Receipt,
) -> Result<(), Error> {
    let applies = function.setting(ONE_SCHEMA).is_some()
        && function.setting(checkpoint::CONTINUES).is_none()
        && receipt.reduces.len() > 1;
    // After the commit point the files may have their final names, and without the claim they may
    // be gone. Publishing deals with both.
    if !applies
        || publish::publisher(storage)?.as_deref() == Some(job)
        || publish::claimant(storage)?.as_deref() != Some(job)
    {
        return Ok(());
    }
    let files = (0..).zip(&receipt.reduces).map(|(partition, reduce)| Move {
        from: publish::attempt_path(&reduce.done.file),
        to: result_path(job, partition),
        bytes: reduce.done.output.bytes,
    });
    let files: Vec<Move> = files.collect();
    let list = checkpoint::schemas_path(job);
    if storage.open(&list)?.is_none() {
        let mut footers = Vec::new();
        for file in &files {
            let location = format!("{}/{}", storage.location().trim_end_matches('/'), file.from);
            let footer = parquet_metadata(&location, file.bytes);
            let footer = footer.context("cannot read the schema of a result")?;
            footers.extend((!footers.contains(&footer)).then_some(footer));
        }
        let schemas: BTreeSet<_> = footers.iter().map(|it| it.get(ARROW_SCHEMA)).collect();
        if schemas.len() == 1 {
            return Ok(());
        }
        storage
            .replace(&list, &serde_json::to_vec(&footers).context("cannot list the schemas")?)?;
    }
    storage.place(&files)?;
    Err(Error::new(SCHEMAS_DIFFER))
}

/// Copies what the job `earlier` left for a reduce task into its attempt's directory.
pub(crate) fn fetch(
    storage: &dyn Storage,
    earlier: &str,
    partition: u32,
    dir: &Path,
) -> Result<(), TaskError> {
    fetch_file(storage, checkpoint::schemas_path(earlier), &dir.join("schemas.json"))?;
    fetch_file(storage, result_path(earlier, partition), &dir.join(RESULT))
}

/// Copies a file from the output location.
pub(crate) fn fetch_file(storage: &dyn Storage, name: String, to: &Path) -> Result<(), TaskError> {
    let location = storage.location().to_owned();
    let mut source = storage.open(&name)?.ok_or(StorageError::Missing { location, name })?;
    let copied = File::create(to).and_then(|mut file| io::copy(&mut source, &mut file));
    let failed = |source| TaskError::Disk { path: to.into(), action: "copy a result to", source };
    copied.map(drop).map_err(failed)
}

fn result_path(job: &str, partition: u32) -> String {
    checkpoint::path(&format!("{job}-r{partition}.parquet"))
}
