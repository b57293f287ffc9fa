//! A job as it is submitted, stored and sent to workers.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use mapreduce_core::{Config, Outcome, Plan, View};
use mapreduce_data::{
    Digest, FunctionSpec, InputOptions, OutputOptions, ShuffleCompression, Split,
};
use serde::{Deserialize, Serialize};

use crate::skipped::Skipped;

mod reads;

pub(crate) use reads::MapInput;

/// A client's job request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct JobRequest {
    /// The job's name in commands; the coordinator generates one if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// A display name.
    pub name: String,
    /// The job's functions.
    pub function: FunctionSpec,
    /// Files, directories, patterns, URLs.
    pub inputs: Vec<String>,
    /// How the inputs are found and split.
    pub input: InputOptions,
    /// Where the result goes: a directory (an absolute path that every worker reaches), or a prefix
    /// in an object store (`s3://bucket/prefix`).
    pub output: String,
    /// Whether existing output may be replaced.
    pub overwrite: bool,
    /// The number of reduce tasks.
    pub reduces: u32,
    /// Whether a table with a header is written as one file, so that no file lacks that header.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prefers_one_file: bool,
    /// The most damaged input files that are left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip_files_max: Option<NonZeroU32>,
    /// The task options.
    pub options: TaskOptions,
    /// Timeouts and failure budgets.
    pub config: Config,
}

/// The options of a job's tasks.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct TaskOptions {
    /// Memory for the data of one task.
    pub memory_bytes: u64,
    /// The output options.
    pub output: OutputOptions,
    /// Whether the shuffle is compressed.
    pub compression: ShuffleCompression,
}

/// A job as the coordinator stores it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobSpec {
    /// The version of the JSON format.
    pub(crate) format: u32,
    /// Its name in commands.
    pub(crate) id: String,
    /// The request, with its function prepared.
    pub(crate) request: JobRequest,
    /// Each map's input.
    pub(crate) splits: Vec<MapInput>,
    /// Its shape.
    pub(crate) plan: Plan,
    /// The submission time, in milliseconds since 1970.
    pub(crate) submitted_ms: u64,
    /// The last change to an input file before the job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) inputs_changed: Option<(i64, i64)>,
    /// The damaged files that no map reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) skipped_files: Vec<Skipped>,
    /// Whether the files of the reduce tasks are [published as one](crate::concatenation).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) concatenates: bool,
}

/// What a worker needs to execute an attempt, besides the assignment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Details {
    pub(crate) function: FunctionSpec,
    pub(crate) maps: u32,
    pub(crate) reduces: u32,
    pub(crate) options: TaskOptions,
    /// The output location.
    pub(crate) output: String,
    pub(crate) split: Option<Split>,
    /// The input of a map with several splits. `split` is then absent, so a worker that does not
    /// know this field refuses the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) together: Option<MapInput>,
    /// The marks of `split`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) marks: Vec<Option<u32>>,
    /// For a reduce with a checkpoint: a digest of what all maps have read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) map_inputs: Option<Digest>,
    /// Whether the attempt checks the task's determinism, and so must really run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_audit: bool,
    /// The workers' addresses, by their id in hexadecimal.
    pub(crate) addresses: BTreeMap<String, String>,
}

/// A job's lifecycle state.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It is queued.
    Queued,
    /// It is running.
    Running,
    /// It has ended.
    Ended(Outcome),
}

/// A job in a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Summary {
    /// Its name in commands.
    pub id: String,
    /// A display name.
    pub name: String,
    /// Whether that is the mapper's command line, because the user has chosen no name.
    #[serde(default)]
    pub is_command: bool,
    /// Its lifecycle state.
    pub state: State,
    /// The submission time, in milliseconds since 1970.
    pub submitted_ms: u64,
    /// The output location.
    pub output: String,
    /// The error message, if it failed.
    pub error: Option<String>,
}

/// A job's status.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Status {
    /// The job.
    pub summary: Summary,
    /// Its tasks and workers, once it runs.
    pub view: Option<View>,
    /// How long it has run under this coordinator.
    pub elapsed: Duration,
    /// The total size of its inputs.
    pub input_bytes: u64,
}

impl Details {
    /// What a map reads.
    pub(crate) fn reads(&self) -> Option<MapInput> {
        let single = self.split.clone().map(MapInput::from);
        single.map(|it| it.with_marks(self.marks.clone())).or_else(|| self.together.clone())
    }
}

impl JobSpec {
    pub(crate) fn summary(&self, state: State) -> Summary {
        let error = match &state {
            State::Ended(Outcome::Failed(error)) => Some(error.to_string()),
            _ => None,
        };
        Summary {
            id: self.id.clone(),
            name: self.request.name.clone(),
            is_command: matches!(
                &self.request.function,
                FunctionSpec::Streaming(spec) if spec.map == self.request.name
            ),
            state,
            submitted_ms: self.submitted_ms,
            output: self.request.output.clone(),
            error,
        }
    }

    pub(crate) fn input_bytes(&self) -> u64 {
        let splits = self.splits.iter().flat_map(MapInput::splits);
        splits.map(|split| split.len).sum()
    }
}

/// The Unix time in milliseconds, for display only.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX))
}

/// A new job id. Ids of one kind sort by time.
///
/// The coordinator takes a request with a known id for a retry, so a collision would lose a job.
/// With 44 random bits, that happens once in 35 million bursts of 1,000 jobs in a second.
pub(crate) fn new_id(kind: &str) -> String {
    format!("{kind}{:09x}{:011x}", wall_ms() / 1000, stdx::random_id() >> 20)
}

/// The ID under which the coordinator runs a job again.
pub(crate) fn rerun_id(id: &str) -> String {
    format!("{id}r")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn jobs_of_one_second_have_distinct_ids() {
        let ids: BTreeSet<String> = (0..1_000).map(|_| new_id("j")).collect();
        assert_eq!(ids.len(), 1_000);
    }
}
