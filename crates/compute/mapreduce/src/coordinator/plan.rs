//! Validates a submitted job, splits its inputs and claims its output.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use mapreduce_core::Plan;
use mapreduce_data::storage::{self, Storage};
use mapreduce_data::{
    Cancel, FunctionSpec, InputError, InputOptions, Registry, Split, group_splits,
    group_splits_into, limits as data_limits, plan_files, plan_inputs, prepare, settings,
};
use serde_json::json;

use crate::checkpoint::{Change, Fingerprint, Layout};
use crate::coordinator::{publish, row_ranges};
use crate::error::{Context as _, Error};
use crate::skipped::{self, Skipped};
use crate::spec::{JobRequest, JobSpec, MapInput, new_id, wall_ms};
use crate::wire::v1::SideFile;
use crate::{checkpoint, concatenation, formats, marks, side_files};

/// Job setting: the mapper may be slow, so its tasks should be many. The value is the least input of
/// one, in bytes.
const TASK_BYTES_MIN: &str = "mapreduce_job_task_bytes_min";
/// The tasks that such a job has for each slot. An interruption costs at most one of them.
const TASKS_PER_SLOT: u64 = 32;
/// With a large input, it has one for each so many bytes instead, up to [`TASKS_MAX`].
const TASK_BYTES: u64 = 64 << 20;
/// The receipt grows with the product of the map and reduce tasks.
const TASKS_MAX: u64 = 1_024;
/// In a job without a reducer, a smaller result of a map task is joined with its neighbors.
const RESULT_BYTES_MIN: u64 = 8 << 20;
/// A batch job without a reducer has a reduce task for each so many bytes of input, up to
/// [`FILES_MAX`], and at least one for each slot.
const FILE_BYTES: u64 = 512 << 20;
const FILES_MAX: u64 = 128;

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
    let (splits, options, skipped_files) = find_inputs(&request)?;
    refuse_own_output(&*storage, &splits)?;
    let (mut function, splits, is_one_file) =
        plan_function(&mut request, registry, &splits, &options)?;
    let tasks = map_tasks(&function, splits.clone(), &options)?;
    let is_map_only = request.reduces == 0 || function.is_convert();
    request.reduces = match function.setting(checkpoint::NO_REDUCER) {
        Some(_) => batch_files(&request, &tasks),
        None if is_map_only => map_only_files(&request, tasks.len()),
        None => request.reduces,
    };
    let (mut layout, mut kept) = (Layout::new(tasks), None);
    if let Some(fingerprint) = Fingerprint::of(&request, &function)? {
        let (token, reduces) = (id.clone(), request.reduces);
        let fresh =
            checkpoint::Plan { token, fingerprint, change: None, is_mixed: false, layout, reduces };
        let work = resumed(fresh, &*storage, &function, (&splits, &options))?;
        let [map, reduce] = work.fingerprint.keys().map(|key| key.to_string());
        function = function
            .with_setting(checkpoint::TOKEN, &work.token)
            .with_setting(checkpoint::MAP_KEY, &map)
            .with_setting(checkpoint::REDUCE_KEY, &reduce);
        request.reduces = work.reduces;
        if work.is_mixed {
            request.config.audit_permille = 0;
        }
        (layout, kept) = (work.layout.clone(), Some(work));
    }
    function = with_layout(function, &layout, is_map_only);
    if has_result_files(&function) && function.setting(settings::RESULT_BYTES_MIN).is_none() {
        function = function.with_setting(settings::RESULT_BYTES_MIN, &RESULT_BYTES_MIN.to_string());
    }
    let maps = u32::try_from(layout.tasks.len()).context("too many splits")?;
    // The output is touched last, when nothing about the job itself can fail any more.
    request.function = claim(&*storage, (&id, request.overwrite), kept.as_ref(), function, files)?;
    let splits = marks::add(layout.tasks.into_iter().map(|task| task.input).collect());
    let plan = Plan { maps, reduces: request.reduces, seed: stdx::random_id() };
    let (format, concatenates) = (formats::JOB, is_one_file && plan.reduces > 1);
    Ok(JobSpec {
        format,
        id,
        request,
        inputs_changed: marks::last_change(&splits),
        splits,
        plan,
        submitted_ms: wall_ms(),
        skipped_files,
        concatenates,
    })
}

/// Claims a job's output, and stores its plan and side files there. Returns its final function.
fn claim(
    storage: &dyn Storage,
    (id, overwrite): (&str, bool),
    kept: Option<&checkpoint::Plan>,
    function: FunctionSpec,
    files: &[SideFile],
) -> Result<FunctionSpec, Error> {
    let continues = |work: &checkpoint::Plan| {
        work.token != id && matches!(work.change, None | Some(Change::Reducer))
    };
    if kept.is_some_and(continues) {
        publish::succeed_run(storage)?;
    }
    publish::prepare(storage, id, overwrite)?;
    let stage = || {
        if let Some(work) = kept {
            if work.token == id {
                checkpoint::clear(storage)?;
            }
            work.save(storage, &function)?;
        }
        side_files::stage(storage, function, files)
    };
    stage().inspect_err(|_| {
        if let Err(error) = publish::abandon(storage, id) {
            tracing::warn!("cannot release the output: {}", error.line());
        }
    })
}

/// The plan of a job with checkpoints, given the one that it would have without an earlier job.
fn resumed(
    fresh: checkpoint::Plan,
    storage: &dyn Storage,
    function: &FunctionSpec,
    (splits, options): (&[Split], &InputOptions),
) -> Result<checkpoint::Plan, Error> {
    if function.setting(checkpoint::CONTINUES).is_some() {
        let earlier = checkpoint::Plan::read(storage)?;
        let earlier = earlier.map(|plan| checkpoint::Plan { change: None, ..plan });
        return earlier
            .ok_or_else(|| Error::new("the job's finished tasks were removed from its output"));
    }
    if function.setting(checkpoint::RESUME).is_none() {
        return Ok(fresh);
    }
    let is_trusted = function.setting(checkpoint::TRUST).is_some();
    let Some(earlier) = checkpoint::Plan::earlier(storage, &fresh.fingerprint, is_trusted)? else {
        return Ok(fresh);
    };
    fresh.resume(earlier, is_trusted, |layout| {
        let adapted = layout.adapted(splits, |added| map_tasks(function, added, options))?;
        // Only a streaming job knows the ranks of added tasks.
        let is_streaming = matches!(function, FunctionSpec::Streaming(_));
        Ok(adapted.filter(|adapted| is_streaming || adapted == layout))
    })
}

/// Tells the tasks their places among the others.
fn with_layout(mut function: FunctionSpec, layout: &Layout, is_map_only: bool) -> FunctionSpec {
    let (tasks, originals) = (&layout.tasks, layout.originals);
    let labels: Vec<u32> = tasks.iter().map(|task| task.label).collect();
    let added = tasks.iter().filter(|task| task.label >= originals);
    let ranks: BTreeMap<_, _> = added.map(|task| (task.label, task.rank)).collect();
    let is_relabelled = labels.iter().zip(0..).any(|(label, position)| *label != position);
    for (name, value) in [
        (settings::MAPS, function.has_batches().then(|| originals.to_string())),
        (settings::MAP_ONLY, is_map_only.then(|| originals.to_string())),
        (settings::ROW_RANGES, row_ranges::setting(tasks)),
        (settings::RANKS, (!ranks.is_empty()).then(|| json!(ranks).to_string())),
        (checkpoint::LABELS, is_relabelled.then(|| json!(labels).to_string())),
    ] {
        if let Some(value) = value {
            function = function.with_setting(name, &value);
        }
    }
    function
}

/// Lets the job inspect its inputs, and settles the request's number of reduce tasks. Also returns
/// whether the output must be one file.
fn plan_function(
    request: &mut JobRequest,
    registry: &Registry,
    splits: &[Split],
    options: &InputOptions,
) -> Result<(FunctionSpec, Vec<Split>, bool), Error> {
    const FAILED: &str = "cannot plan the job";
    let cancel = Cancel::new();
    let (function, splits) =
        plan_inputs(&request.function, registry, splits, options, &cancel).context(FAILED)?;
    let layout = function.resolve(registry).context(FAILED)?.output_layout();
    let is_one_file = request.prefers_one_file && layout.is_some_and(|layout| layout.has_header);
    let bytes: u64 = splits.iter().filter(|it| it.start == 0).map(|it| it.file_len).sum();
    if is_one_file && bytes < concatenation::INPUT_BYTES_MIN {
        request.reduces = 1;
    }
    let function = prepare(&function, registry, &splits, request.reduces.max(1), &cancel);
    Ok((function.context(FAILED)?, splits, is_one_file))
}

/// Whether the map tasks of a planned job can write output files themselves.
fn has_result_files(function: &FunctionSpec) -> bool {
    let names = [settings::MAP_ONLY, checkpoint::NO_REDUCER];
    matches!(function, FunctionSpec::Streaming(_))
        && names.iter().any(|name| function.setting(name).is_some())
}

/// Assigns the splits to map tasks.
fn map_tasks(
    function: &FunctionSpec,
    splits: Vec<Split>,
    options: &InputOptions,
) -> Result<Vec<MapInput>, Error> {
    // A query engine takes up to a second to start, so the files of a batch job share few tasks.
    let groups = match function.has_batches() {
        true => group_splits_into(splits, options, options.splits_min),
        false => group_splits(splits, options),
    };
    let groups = row_ranges::divide(groups, options, function);
    let groups = groups.context("cannot plan the job")?;
    let splits: Result<Vec<MapInput>, _> = groups.into_iter().map(MapInput::try_from).collect();
    splits.context("cannot assign the inputs to map tasks")
}

/// The number of reduce tasks of a job that keeps its rows in input order.
fn map_only_files(request: &JobRequest, maps: usize) -> u32 {
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let files =
        if request.reduces == 0 { count(request.input.splits_min) } else { request.reduces };
    count(maps).min(files).clamp(1, data_limits::PARTITIONS_MAX)
}

/// The number of reduce tasks of a batch job without a reducer.
fn batch_files(request: &JobRequest, tasks: &[MapInput]) -> u32 {
    let files = tasks.iter().flat_map(MapInput::splits).map(|it| (&it.location, it.file_len));
    let bytes: u64 = files.collect::<BTreeSet<_>>().iter().map(|(_, len)| len).sum();
    let wanted = (bytes / FILE_BYTES).min(FILES_MAX).max(request.reduces.into());
    u32::try_from(wanted.min(tasks.len() as u64)).unwrap_or(u32::MAX).max(1)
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

/// The job's splits, the options with which they were cut, and the files that it leaves out.
fn find_inputs(request: &JobRequest) -> Result<(Vec<Split>, InputOptions, Vec<Skipped>), Error> {
    let mut options = request.input.clone();
    let least = request.function.setting(TASK_BYTES_MIN).map(str::parse::<u64>).transpose();
    let least = least.context(format!("{TASK_BYTES_MIN} is not a number"))?;
    let unusable = |error: InputError| {
        let advice = error.advice();
        let error = Error::new("cannot use the inputs").because(error);
        match advice {
            Some(advice) => error.hint(advice),
            None => error,
        }
    };
    let mut files = mapreduce_data::find_inputs(&request.inputs).map_err(unusable)?;
    let skipped = skipped::remove_damaged(&mut files, &options, request.skip_files_max)?;
    if let Some(least) = least {
        let total: u64 = files.iter().map(|file| file.len).sum();
        let tasks = TASKS_PER_SLOT.saturating_mul(options.splits_min.max(1) as u64);
        let tasks = tasks.max((total / TASK_BYTES).min(TASKS_MAX));
        options.split_bytes = options.split_bytes.min(least.max(total.div_ceil(tasks)));
    }
    Ok((plan_files(files, &options).map_err(unusable)?, options, skipped))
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
