//! Checkpoints: finished tasks that are kept in the output location until the job is published.
//!
//! They outlive their worker, and the job itself: a later job resumes from them. This module stores
//! the plan; `worker/checkpoint.rs` writes and reads the tasks. The folder holds:
//!
//! * `plan.json`: the [`Fingerprint`], the [`Layout`] and the number of partitions. A job that resumes
//!   adopts the last two as far as it can, so it may have any number of workers;
//! * `STAGE.plan`: the same for each version of the mapper that has run, by its [`MAP_KEY`];
//! * `TOKEN-TASK.STAGE.INPUT.json`: the record that commits a task. The token is the ID of the last
//!   job that started afresh, so that a late worker of an earlier job cannot add to this one. The
//!   other two are digests of the stage's code and the task's input, so other code replaces nothing;
//! * the results that these records name, with their result files;
//! * `keep`, if the folder outlasts the job's success.
//!
//! That digest covers the names and sizes of the inputs. Each task checks their contents itself.

mod fingerprint;
mod layout;
mod opened;

use std::io::BufReader;

use mapreduce_core::Stage;
use mapreduce_data::FunctionSpec;
use mapreduce_data::storage::{Storage, StorageError};
use serde::{Deserialize, Serialize};

use crate::error::{Context as _, Error};

pub(crate) use fingerprint::{Change, Fingerprint, enable};
pub(crate) use layout::{Layout, Task};
pub(crate) use opened::OpenedFile;

/// Job setting: the [`Fingerprint`] of the programs. Only jobs that have it write checkpoints.
pub(crate) const PROGRAMS: &str = "mapreduce_job_checkpoint_programs";
/// Job settings: the digests of all that decides the results of a stage, besides its input.
pub(crate) const MAP_KEY: &str = "mapreduce_job_checkpoint_map_key";
pub(crate) const REDUCE_KEY: &str = "mapreduce_job_checkpoint_reduce_key";
/// Job setting: earlier tasks are reused even if their code, or a file that they read, has changed.
pub(crate) const TRUST: &str = "mapreduce_job_checkpoint_trust";
/// Job setting, as JSON: the [label](Layout) of each map task, unless that is its position.
pub(crate) const LABELS: &str = "mapreduce_job_checkpoint_labels";
/// Job setting: the job may resume from the checkpoints of an earlier one.
pub(crate) const RESUME: &str = "mapreduce_job_checkpoint_resume";
/// Job setting: the job continues the one with this ID, whose results it only casts.
pub(crate) const CONTINUES: &str = "mapreduce_job_continues";
/// Job setting: the token in the names of its records.
pub(crate) const TOKEN: &str = "mapreduce_job_checkpoint_token";
/// Job setting: its tasks store nothing.
pub(crate) const DISABLED: &str = "mapreduce_job_checkpoint_disabled";
/// Job setting: the checkpoints outlast the job's success.
pub(crate) const KEEP: &str = "mapreduce_job_checkpoint_keep";
/// Job setting: a digest of the types to which the mappers cast their results. It is in no key,
/// because a result that was stored without it can still be cast by the reduce tasks.
pub(crate) const RESULT_TYPES: &str = "mapreduce_job_checkpoint_result_types";
/// Job setting: this batch job's output is what its mappers return.
pub(crate) const NO_REDUCER: &str = "mapreduce_job_no_reducer";

const FOLDER: &str = "_kontiki/checkpoint";
const PLAN: &str = "plan.json";
const VERSION_SUFFIX: &str = ".plan";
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
    pub(crate) token: String,
    pub(crate) fingerprint: Fingerprint,
    /// What differs from the plan before it.
    pub(crate) change: Option<Change>,
    /// Whether a task that runs again may rightly differ from its stored result.
    pub(crate) is_mixed: bool,
    pub(crate) layout: Layout,
    pub(crate) reduces: u32,
}

impl Plan {
    /// The stored plan; `None` also if it is in the format of another release.
    pub(crate) fn read(storage: &dyn Storage) -> Result<Option<Self>, Error> {
        Self::read_file(storage, PLAN)
    }

    /// The stored plan that a job with this fingerprint resumes: that of its own mapper, or else the
    /// last. If the user trusts all tasks, it is the one with the same options that has most of them.
    pub(crate) fn earlier(
        storage: &dyn Storage,
        own: &Fingerprint,
        is_trusted: bool,
    ) -> Result<Option<Self>, Error> {
        let names = storage.entries(FOLDER, |_| false)?;
        let [own_key, _] = own.keys().map(|key| key.to_string());
        let keys = names.iter().filter_map(|name| name.strip_suffix(VERSION_SUFFIX));
        let mut keys: Vec<&str> = keys.filter(|key| is_trusted || *key == own_key).collect();
        keys.sort_by_cached_key(|key| names.iter().filter(|name| name.contains(key)).count());
        for key in keys.iter().rev() {
            let plan = Self::read_file(storage, &format!("{key}{VERSION_SUFFIX}"))?;
            if let Some(plan) = plan
                && own.change_from(&plan.fingerprint) != Some(Change::Options)
            {
                return Ok(Some(plan));
            }
        }
        Self::read(storage)
    }

    fn read_file(storage: &dyn Storage, name: &str) -> Result<Option<Self>, Error> {
        let Some(file) = storage.open(&path(name))? else { return Ok(None) };
        match serde_json::from_reader(BufReader::new(file)) {
            Ok(plan) => Ok(Some(plan)),
            // A failed read must not cost work.
            Err(error) if error.is_io() => Err(error).context("cannot read the earlier job's plan"),
            Err(_) => Ok(None),
        }
    }

    /// Takes over as much of an earlier plan as is valid. `adapt` fits its layout to the present
    /// inputs, unless no task is left of it.
    pub(crate) fn resume(
        self,
        earlier: Self,
        is_trusted: bool,
        adapt: impl FnOnce(&Layout) -> Result<Option<Layout>, Error>,
    ) -> Result<Self, Error> {
        let own = &self.fingerprint;
        let is_mixed = earlier.is_mixed || is_trusted || own.tuning != earlier.fingerprint.tuning;
        let fingerprint = if is_trusted { own.with_code_of(&earlier.fingerprint) } else { *own };
        let change = fingerprint.change_from(&earlier.fingerprint);
        let adapted = match change {
            None | Some(Change::Reducer) => adapt(&earlier.layout)?,
            Some(Change::Options | Change::Mapper) => None,
        };
        let (layout, reduces) =
            adapted.map_or((self.layout, self.reduces), |layout| (layout, earlier.reduces));
        Ok(Self { token: earlier.token, fingerprint, change, is_mixed, layout, reduces })
    }

    /// Stores the plan in a claimed output.
    pub(crate) fn save(&self, storage: &dyn Storage, function: &FunctionSpec) -> Result<(), Error> {
        match function.setting(KEEP) {
            Some(_) => storage.replace(&path(KEEP_MARKER), b"")?,
            None => storage.remove(&[&path(KEEP_MARKER)])?,
        }
        let json = serde_json::to_vec(self).context("cannot write the job's plan")?;
        let [key, _] = self.fingerprint.keys();
        storage.replace(&path(&format!("{key}{VERSION_SUFFIX}")), &json)?;
        Ok(storage.replace(&path(PLAN), &json)?)
    }
}

/// The path of a file in the folder.
pub(crate) fn path(name: &str) -> String {
    format!("{FOLDER}/{name}")
}

/// The path of the schemas that a job leaves for the one that [continues](CONTINUES) it.
pub(crate) fn schemas_path(job: &str) -> String {
    path(&format!("{job}.schemas"))
}

/// The number of tasks that have a checkpoint.
pub(crate) fn count(storage: &dyn Storage) -> Result<usize, StorageError> {
    Ok(records(storage)?.len())
}

/// The names of the tasks' records.
fn records(storage: &dyn Storage) -> Result<Vec<String>, StorageError> {
    let mut names = storage.entries(FOLDER, |_| false)?;
    names.retain(|name| name != PLAN && name.rsplit('.').next() == Some("json"));
    Ok(names)
}

/// Removes all checkpoints.
pub(crate) fn clear(storage: &dyn Storage) -> Result<(), StorageError> {
    storage.remove_folder(FOLDER)
}

/// Removes the folder of a job that has been published, unless it is to be kept.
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
