//! What decides the results of a job's tasks, besides their input.

use mapreduce_data::{Digest, FunctionSpec, StreamingSpec, settings};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::checkpoint::{DISABLED, KEEP, PROGRAMS, RESULT_TYPES, RESUME, TRUST};
use crate::error::{Context as _, Error};
use crate::side_files::LargeFile;
use crate::spec::JobRequest;
use crate::wire::v1::SideFile;

/// Job setting, as `FILE:OPTIONS:TUNING:MAP:REDUCE`: the caller's own digests of its functions.
/// They stand for the commands and for that side file, which differ from run to run.
const STATED: &str = "mapreduce_job_fingerprint";
/// The settings that change how a task is computed, but not whether its result is right.
const TUNING: [&str; 8] = [
    settings::FRACTIONS,
    settings::SCAN_BYTES,
    settings::SKIP_MAX,
    "mapreduce_input_row_number",
    "mapreduce_job_divides_row_groups",
    "mapreduce_job_reports_rows",
    "mapreduce_job_resident",
    "mapreduce_job_task_bytes_min",
];

/// The digests of a job's parts. The number of workers is in none of them.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Fingerprint {
    options: Digest,
    /// The sizes of memory, splits and batches. No task's key covers them.
    pub(super) tuning: Digest,
    map: Digest,
    reduce: Digest,
}

/// The first part of a job that differs from an earlier one's.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Change {
    Options,
    Mapper,
    Reducer,
}

impl Fingerprint {
    /// That of a request, whose function may have been planned as `function`. `None` if the job has
    /// no checkpoints.
    pub(crate) fn of(request: &JobRequest, function: &FunctionSpec) -> Result<Option<Self>, Error> {
        let Some(json) = function.setting(PROGRAMS) else { return Ok(None) };
        let own: Self = serde_json::from_str(json).context("the job's fingerprint is invalid")?;
        let (FunctionSpec::Streaming(StreamingSpec { env, .. })
        | FunctionSpec::Builtin { args: env, .. }
        | FunctionSpec::Native { args: env, .. }) = function;
        // `PROGRAMS` covers the large files.
        let ignored =
            [STATED, PROGRAMS, RESUME, TRUST, KEEP, DISABLED, RESULT_TYPES, settings::LARGE_FILES];
        let env = env.iter().filter(|(name, _)| !ignored.contains(&name.as_str()));
        let (tuning, env): (Vec<_>, Vec<_>) =
            env.partition(|(name, _)| TUNING.contains(&name.as_str()));
        let JobRequest { input, options, .. } = request;
        let version = env!("CARGO_PKG_VERSION");
        let formats = (&input.format, input.encoding, options.output.separator);
        Ok(Some(Self {
            options: digest(&json!([own.options, version, env, formats])),
            tuning: digest(&json!([own.tuning, tuning, input.split_bytes, options.memory_bytes])),
            ..own
        }))
    }

    /// The keys of the map and the reduce stage.
    pub(crate) fn keys(&self) -> [Digest; 2] {
        let map = digest(&json!([self.options, self.map]));
        [map, digest(&json!([map, self.reduce]))]
    }

    /// The fingerprint of a job whose user vouches that its code is as good as another's.
    pub(crate) const fn with_code_of(&self, other: &Self) -> Self {
        Self { map: other.map, reduce: other.reduce, ..*self }
    }

    pub(crate) fn change_from(&self, earlier: &Self) -> Option<Change> {
        [
            (Change::Options, self.options != earlier.options),
            (Change::Mapper, self.map != earlier.map),
            (Change::Reducer, self.reduce != earlier.reduce),
        ]
        .into_iter()
        .find_map(|(change, differs)| differs.then_some(change))
    }
}

/// Gives a job its [`PROGRAMS`]. `reduces` is set if the user has chosen their number.
pub(crate) fn enable(
    function: &FunctionSpec,
    (files, large): (&[SideFile], &[LargeFile]),
    reduces: Option<u32>,
) -> FunctionSpec {
    let stated: Vec<&str> = function.setting(STATED).unwrap_or_default().split(':').collect();
    let (replaced, [options, tuning, map, reduce]) = match (stated.as_slice(), function) {
        (&[file, options, tuning, map, reduce], _) => {
            (Some(file), [options, tuning, map, reduce].map(|it| json!(it)))
        }
        (_, FunctionSpec::Streaming(spec)) => (
            None,
            [json!(stated), json!(null), json!([spec.map, spec.combine]), json!(spec.reduce)],
        ),
        (_, FunctionSpec::Builtin { name, .. } | FunctionSpec::Native { name, .. }) => {
            (None, [json!(name), json!(null), json!(null), json!(null)])
        }
    };
    // Any program may read any side file, so they count as the mapper's.
    let mut map = digest(&map);
    for file in files.iter().filter(|file| replaced != Some(&file.name)) {
        map.add(Digest::of(file.name.as_bytes(), &file.content));
    }
    for file in large.iter().filter(|file| replaced != Some(&file.name)) {
        map.add(Digest::of(file.name.as_bytes(), &file.digest.to_bytes()));
    }
    let options = digest(&json!([options, reduces]));
    let own = Fingerprint { options, tuning: digest(&tuning), map, reduce: digest(&reduce) };
    function.with_setting(PROGRAMS, &json!(own).to_string())
}

fn digest(value: &serde_json::Value) -> Digest {
    Digest::of(value.to_string().as_bytes(), b"")
}
