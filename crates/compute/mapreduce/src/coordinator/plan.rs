//! Validates a submitted job, splits its inputs and claims its output.

use std::collections::BTreeSet;
use std::path::Path;

use mapreduce_core::Plan;
use mapreduce_data::storage::{self, Storage};
use mapreduce_data::{
    Cancel, FunctionSpec, Registry, Split, group_splits, group_splits_into, limits as data_limits,
    plan_job, plan_waves, settings,
};

use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, JobSpec, MapInput, new_id, wall_ms};
use crate::wire::v1::SideFile;
use crate::{limits, side_files};

/// Plans a job's inputs and prepares its output directory.
pub(crate) fn plan(
    mut request: JobRequest,
    files: &[SideFile],
    registry: &Registry,
) -> Result<JobSpec, Error> {
    check_limits(&request)?;
    side_files::check(files)?;
    let id = request.id.take().unwrap_or_else(|| new_id("j"));
    if !publish::is_id(&id) {
        return Err(Error::new("a job's name must be at most 32 lowercase letters and digits"));
    }
    let storage = storage::open(&request.output)?;
    if storage.directory().is_some_and(Path::is_relative) {
        return Err(Error::new("the output directory must be an absolute path"));
    }
    // Resolve the job's code first, so that an unknown job touches nothing.
    let function = request.function.resolve(registry);
    function.context(format!("cannot run the job `{}`", request.function.label()))?;
    let splits = find_inputs(&request)?;
    refuse_own_output(&*storage, &splits)?;
    let (partitions, cancel) = (request.reduces.max(1), Cancel::new());
    let planned =
        plan_job(&request.function, registry, &splits, &request.input, partitions, &cancel);
    let (mut function, splits) = planned.context("cannot plan the job")?;
    // A query engine takes up to a second to start, so the files of a batch job share few tasks.
    let groups = match function.has_batches() {
        true => group_splits_into(splits, &request.input, request.input.splits_min),
        false => group_splits(splits, &request.input),
    };
    let splits: Result<Vec<MapInput>, _> = groups.into_iter().map(MapInput::try_from).collect();
    let splits = splits.context("cannot assign the inputs to map tasks")?;
    let maps = u32::try_from(splits.len()).context("too many splits")?;
    if function.has_batches() {
        function = function.with_setting(settings::MAPS, &maps.to_string());
    }
    if request.reduces == 0 || function.is_convert() {
        function = function.with_setting(settings::MAP_ONLY, &maps.to_string());
        let slots = u32::try_from(request.input.splits_min).unwrap_or(u32::MAX);
        let files = if request.reduces == 0 { slots } else { request.reduces };
        request.reduces = maps.min(files).clamp(1, data_limits::PARTITIONS_MAX);
    }
    // The output is touched last, when nothing about the job itself can fail any more.
    publish::prepare(&*storage, &id, request.overwrite)?;
    request.function = side_files::stage(&*storage, function, files).inspect_err(|_| {
        if let Err(error) = publish::abandon(&*storage, &id) {
            tracing::warn!("cannot release the output: {}", error.line());
        }
    })?;
    let is_plain = splits.iter().all(|input| input.single().is_some());
    let plan = Plan { maps, reduces: request.reduces, seed: stdx::random_id() };
    Ok(JobSpec {
        format: if request.function.has_schema() {
            limits::FORMAT_TYPES
        } else if request.function.has_settings() {
            limits::FORMAT_SETTINGS
        } else if is_plain {
            limits::FORMAT
        } else {
            limits::FORMAT_TOGETHER
        },
        id,
        request,
        splits,
        plan,
        submitted_ms: wall_ms(),
    })
}

fn check_limits(request: &JobRequest) -> Result<(), Error> {
    if request.reduces > data_limits::PARTITIONS_MAX {
        let max = data_limits::PARTITIONS_MAX;
        return Err(Error::new(format!("--reduces must be at most {max}")));
    }
    let is_map_only = matches!(&request.function, FunctionSpec::Streaming(spec) if spec.reduce.is_none() && spec.combine.is_none());
    if request.reduces == 0 && !is_map_only {
        return Err(Error::new(
            "--reduces 0 runs a map-only job: use it with --map, and without --reduce or --combine",
        ));
    }
    let least = data_limits::MEMORY_BYTES_MIN;
    if request.options.memory_bytes < least {
        let least = stdx::ByteSize::bytes(least);
        return Err(Error::new(format!("--memory must be {least} or more")));
    }
    if request.input.split_bytes == 0 {
        return Err(Error::new("--split-size must be greater than 0"));
    }
    Ok(())
}

fn find_inputs(request: &JobRequest) -> Result<Vec<Split>, Error> {
    plan_waves(&request.inputs, &request.input).map_err(|error| {
        let advice = error.advice();
        let error = Error::new("cannot use the inputs").because(error);
        match advice {
            Some(advice) => error.hint(advice),
            None => error,
        }
    })
}

/// Refuses an input that is inside the output, which overwriting would delete.
fn refuse_own_output(storage: &dyn Storage, splits: &[Split]) -> Result<(), Error> {
    let output = storage.location();
    // Check folders, not files: thousands of files share a few folders.
    let folder =
        |split: &Split| split.location.rsplit_once('/').map(|(folder, _)| folder.to_owned());
    let folders: BTreeSet<String> = splits.iter().filter_map(folder).collect();
    let is_within = |folder: &String| match storage.directory().map(Path::canonicalize) {
        Some(Ok(output)) => {
            Path::new(folder).canonicalize().is_ok_and(|folder| folder.starts_with(&output))
        }
        // There is no such directory yet.
        Some(Err(_)) => false,
        // By segments, because `s3://bucket//out` is `s3://bucket/out`.
        None => Path::new(folder).starts_with(output),
    };
    match folders.iter().find(|folder| is_within(folder)) {
        Some(folder) => Err(Error::new(format!("the input {folder} is in the output {output}"))
            .hint("choose another --output")),
        None => Ok(()),
    }
}
