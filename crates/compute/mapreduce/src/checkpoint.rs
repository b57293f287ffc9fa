//! Checkpoints: finished map tasks that are kept in the output location until the job is published.
//!
//! They outlive their worker, and the job itself: a later job with the same fingerprint resumes from
//! them. This module plans them; `worker/checkpoint.rs` writes and reads them. The folder holds:
//!
//! * `plan.json`: the fingerprint, the splits and the number of partitions. A job that resumes adopts
//!   these, so it may have any number of workers;
//! * `TOKEN-mN.json`: the record that commits task N. The token is the ID of the job that wrote the
//!   plan, so that a late worker of another job cannot add to this one;
//! * the run files that these records name.
//!
//! The fingerprint covers the names and sizes of the inputs. Each task checks their contents itself.

use mapreduce_data::storage::{Storage, StorageError};
use mapreduce_data::{Digest, FunctionSpec, StreamingSpec};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, MapInput};
use crate::wire::v1::SideFile;

/// Job setting: a digest of the programs. Only jobs that have it write checkpoints.
pub(crate) const PROGRAMS: &str = "mapreduce_job_programs";
/// Job setting, as `FILE:DIGEST`: the caller's own digest of its functions. It stands for the
/// commands and for that side file, which differ from run to run.
const FINGERPRINT: &str = "mapreduce_job_fingerprint";
/// Job setting: the job may resume from the checkpoints of an earlier one.
pub(crate) const RESUME: &str = "mapreduce_job_resume";
/// Job setting: the job continues the one with this ID, whose results it only casts.
pub(crate) const CONTINUES: &str = "mapreduce_job_continues";
/// Job setting: the token in the names of its records.
pub(crate) const TOKEN: &str = "mapreduce_job_checkpoint";
/// The counter of the map tasks that were taken from an earlier job, as its group and name.
pub(crate) const REUSED: (&str, &str) = ("engine", "map tasks reused");

const FOLDER: &str = "_kontiki/checkpoint";
const PLAN: &str = "plan.json";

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
    pub(crate) fn save(&self, storage: &dyn Storage) -> Result<(), Error> {
        let json = serde_json::to_vec(self).context("cannot write the job's plan")?;
        Ok(storage.replace(&path(PLAN), &json)?)
    }
}

/// The path of a file in the folder.
pub(crate) fn path(name: &str) -> String {
    format!("{FOLDER}/{name}")
}

/// The path of the record that commits a map task.
pub(crate) fn record_path(token: &str, task: u32) -> String {
    path(&format!("{token}-m{task}.json"))
}

/// The path of the schemas that a job leaves for the one that [continues](CONTINUES) it.
pub(crate) fn schemas_path(job: &str) -> String {
    path(&format!("{job}.schemas"))
}

/// Gives a streaming job its [`PROGRAMS`]. `reduces` is set if the user has chosen their number.
pub(crate) fn enable(
    function: FunctionSpec,
    files: &[SideFile],
    reduces: Option<u32>,
) -> FunctionSpec {
    let FunctionSpec::Streaming(spec) = &function else { return function };
    let replaced = function.setting(FINGERPRINT).and_then(|it| it.split_once(':'));
    let commands = replaced.is_none().then_some((&spec.map, &spec.reduce, &spec.combine));
    let mut digest = Digest::of(serde_json::json!([commands, reduces]).to_string().as_bytes(), b"");
    for file in files.iter().filter(|file| replaced.is_none_or(|(name, _)| name != file.name)) {
        digest.add(Digest::of(file.name.as_bytes(), &file.content));
    }
    function.with_setting(PROGRAMS, &digest.to_string())
}

/// A digest of all that decides the results of a planned job's map tasks, except for the contents
/// of its inputs and the number of workers.
pub(crate) fn fingerprint(
    request: &JobRequest,
    function: &FunctionSpec,
    splits: &[MapInput],
) -> Digest {
    let mut env = match function {
        FunctionSpec::Streaming(StreamingSpec { env, .. }) => env.clone(),
        FunctionSpec::Builtin { args, .. } | FunctionSpec::Native { args, .. } => args.clone(),
    };
    env.remove(RESUME);
    let files = splits.iter().flat_map(MapInput::splits).filter(|split| split.start == 0);
    let files: Vec<_> = files.map(|it| (it.input, &it.location, it.file_len, &it.format)).collect();
    let settings =
        (request.input.encoding, request.input.split_bytes, request.options.memory_bytes);
    let all = serde_json::json!([env!("CARGO_PKG_VERSION"), env, files, settings]);
    Digest::of(all.to_string().as_bytes(), b"")
}

/// The number of map tasks that have a checkpoint.
pub(crate) fn count(storage: &dyn Storage) -> Result<usize, StorageError> {
    let names = storage.entries(FOLDER, |_| false)?;
    let is_record = |name: &&String| *name != PLAN && name.rsplit('.').next() == Some("json");
    Ok(names.iter().filter(is_record).count())
}

/// Removes all checkpoints.
pub(crate) fn clear(storage: &dyn Storage) -> Result<(), StorageError> {
    storage.remove_folder(FOLDER)
}

/// Removes the folder of a job that has failed, unless it holds finished work.
pub(crate) fn prune(storage: &dyn Storage, job: &str) -> Result<(), StorageError> {
    if count(storage)? == 0 && storage.open(&schemas_path(job))?.is_none() {
        clear(storage)?;
    }
    Ok(())
}
