//! Checkpoints: finished tasks that are kept in the output location until the job is published.
//!
//! They outlive their worker, and the job itself: a later job with the same fingerprint resumes from
//! them. This module plans them; `worker/checkpoint.rs` writes and reads them. The folder holds:
//!
//! * `plan.json`: the fingerprint, the splits and the number of partitions. A job that resumes adopts
//!   these, so it may have any number of workers;
//! * `TOKEN-TASK.json`: the record that commits a task. The token is the ID of the job that wrote
//!   the plan, so that a late worker of another job cannot add to this one;
//! * the results that these records name, with their result files;
//! * `keep`, if later steps of a chain follow. The client then removes the folder after the last.
//!
//! The fingerprint covers the names and sizes of the inputs. Each task checks their contents itself.

use mapreduce_core::{Stage, TaskId};
use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{Digest, FunctionSpec, Split, StreamingSpec, settings};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error};
use crate::side_files::LargeFile;
use crate::spec::{JobRequest, MapInput};
use crate::wire::v1::SideFile;

/// Job setting: a digest of the programs. Only jobs that have it write checkpoints.
pub(crate) const PROGRAMS: &str = "mapreduce_job_checkpoint_programs";
/// Job setting, as `FILE:DIGEST`: the caller's own digest of its functions. It stands for the
/// commands and for that side file, which differ from run to run.
const FINGERPRINT: &str = "mapreduce_job_fingerprint";
/// Job setting: the job may resume from the checkpoints of an earlier one.
pub(crate) const RESUME: &str = "mapreduce_job_checkpoint_resume";
/// Job setting: the job continues the one with this ID, whose results it only casts.
pub(crate) const CONTINUES: &str = "mapreduce_job_continues";
/// Job setting: the token in the names of its records.
pub(crate) const TOKEN: &str = "mapreduce_job_checkpoint_token";
/// Job setting: its tasks store nothing.
pub(crate) const DISABLED: &str = "mapreduce_job_checkpoint_disabled";
/// Job setting: later steps follow, so the checkpoints outlast the job's success.
pub(crate) const KEEP: &str = "mapreduce_job_checkpoint_keep";
/// Job setting: this batch job's output is what its mappers return.
pub(crate) const NO_REDUCER: &str = "mapreduce_job_no_reducer";

const FOLDER: &str = "_kontiki/checkpoint";
const PLAN: &str = "plan.json";
const KEEP_MARKER: &str = "keep";

/// The group and name of the counter of a stage's tasks that were taken from an earlier job.
pub(crate) const fn reused(stage: Stage) -> (&'static str, &'static str) {
    match stage {
        Stage::Map => ("engine", "map tasks reused"),
        Stage::Reduce => ("engine", "reduce tasks reused"),
    }
}

/// How a job divides its work.
#[derive(Debug, Deserialize, Serialize)]
pub(crate) struct Plan {
    pub(crate) fingerprint: Digest,
    pub(crate) token: String,
    pub(crate) splits: Vec<MapInput>,
    pub(crate) reduces: u32,
}

impl Plan {
    /// The plan of an unfinished job that this one may continue.
    pub(crate) fn earlier(
        &self,
        storage: &dyn Storage,
        function: &FunctionSpec,
    ) -> Result<Option<Self>, Error> {
        let is_continued = function.setting(CONTINUES).is_some();
        if !is_continued && function.setting(RESUME).is_none() {
            return Ok(None);
        }
        let Some(file) = storage.open(&path(PLAN))? else {
            return match is_continued {
                true => Err(Error::new("the job's finished tasks were removed from its output")),
                false => Ok(None),
            };
        };
        match serde_json::from_reader::<_, Self>(std::io::BufReader::new(file)) {
            Ok(plan) => {
                Ok(Some(plan).filter(|it| is_continued || it.fingerprint == self.fingerprint))
            }
            // A plan in another release's format is of no use, but a failed read must not cost work.
            Err(error) if !error.is_io() && !is_continued => Ok(None),
            Err(error) => Err(error).context("cannot read the plan of the interrupted job"),
        }
    }

    /// Stores the plan in a claimed output that has no other.
    pub(crate) fn save(&self, storage: &dyn Storage, function: &FunctionSpec) -> Result<(), Error> {
        if function.setting(KEEP).is_some() {
            storage.replace(&path(KEEP_MARKER), b"")?;
        }
        let json = serde_json::to_vec(self).context("cannot write the job's plan")?;
        Ok(storage.replace(&path(PLAN), &json)?)
    }
}

/// The path of a file in the folder.
pub(crate) fn path(name: &str) -> String {
    format!("{FOLDER}/{name}")
}

/// The path of the record that commits a task.
pub(crate) fn record_path(token: &str, task: TaskId) -> String {
    path(&format!("{token}-{task}.json"))
}

/// The token of the stored plan.
pub(crate) fn token(storage: &dyn Storage) -> Result<Option<String>, Error> {
    #[derive(Deserialize)]
    struct Head {
        token: String,
    }
    let plan = storage.open(&path(PLAN))?.map(std::io::BufReader::new);
    let head = plan.map(serde_json::from_reader::<_, Head>).transpose();
    Ok(head.context("cannot read the job's plan")?.map(|head| head.token))
}

/// The path of the schemas that a job leaves for the one that [continues](CONTINUES) it.
pub(crate) fn schemas_path(job: &str) -> String {
    path(&format!("{job}.schemas"))
}

/// Gives a job its [`PROGRAMS`]. `reduces` is set if the user has chosen their number.
pub(crate) fn enable(
    function: &FunctionSpec,
    (files, large): (&[SideFile], &[LargeFile]),
    reduces: Option<u32>,
) -> FunctionSpec {
    let replaced = function.setting(FINGERPRINT).and_then(|it| it.split_once(':'));
    let code = match function {
        FunctionSpec::Streaming(_) if replaced.is_some() => serde_json::Value::Null,
        FunctionSpec::Streaming(spec) => serde_json::json!([spec.map, spec.reduce, spec.combine]),
        FunctionSpec::Builtin { name, .. } | FunctionSpec::Native { name, .. } => {
            name.as_str().into()
        }
    };
    let mut digest = Digest::of(serde_json::json!([code, reduces]).to_string().as_bytes(), b"");
    let counts = |name: &str| replaced.is_none_or(|(replaced, _)| replaced != name);
    for file in files.iter().filter(|file| counts(&file.name)) {
        digest.add(Digest::of(file.name.as_bytes(), &file.content));
    }
    for file in large.iter().filter(|file| counts(&file.name)) {
        digest.add(Digest::of(file.name.as_bytes(), &file.digest.to_bytes()));
    }
    function.with_setting(PROGRAMS, &digest.to_string())
}

/// A digest of all that decides the results of a planned job's tasks, except for the contents
/// of its inputs and the number of workers.
///
/// `splits` are not yet assigned to tasks: how many tasks share one depends on the workers.
pub(crate) fn fingerprint(
    request: &JobRequest,
    function: &FunctionSpec,
    splits: &[Split],
) -> Digest {
    let mut env = match function {
        FunctionSpec::Streaming(StreamingSpec { env, .. }) => env.clone(),
        FunctionSpec::Builtin { args, .. } | FunctionSpec::Native { args, .. } => args.clone(),
    };
    // `PROGRAMS` covers the large files.
    env.retain(|name, _| ![RESUME, DISABLED, settings::LARGE_FILES].contains(&name.as_str()));
    let files = splits.iter().filter(|split| split.start == 0);
    let files: Vec<_> = files.map(|it| (it.input, &it.location, it.file_len, &it.format)).collect();
    let JobRequest { input, options, .. } = request;
    let settings =
        (input.encoding, input.split_bytes, options.memory_bytes, options.output.separator);
    let all = serde_json::json!([env!("CARGO_PKG_VERSION"), env, files, settings]);
    Digest::of(all.to_string().as_bytes(), b"")
}

/// The number of tasks that have a checkpoint.
pub(crate) fn count(storage: &dyn Storage) -> Result<usize, StorageError> {
    let names = storage.entries(FOLDER, |_| false)?;
    let is_record = |name: &&String| *name != PLAN && name.rsplit('.').next() == Some("json");
    Ok(names.iter().filter(is_record).count())
}

/// Removes all checkpoints.
pub(crate) fn clear(storage: &dyn Storage) -> Result<(), StorageError> {
    storage.remove_folder(FOLDER)
}

/// Removes the folder of a job that has been published, unless later steps follow.
pub(crate) fn finish(storage: &dyn Storage) -> Result<(), StorageError> {
    if storage.open(&path(KEEP_MARKER))?.is_none() {
        clear(storage)?;
    }
    Ok(())
}

/// Removes the folder of a job that has failed, unless it holds finished work.
pub(crate) fn prune(storage: &dyn Storage, job: &str) -> Result<(), StorageError> {
    if count(storage)? == 0 && storage.open(&schemas_path(job))?.is_none() {
        clear(storage)?;
    }
    Ok(())
}
