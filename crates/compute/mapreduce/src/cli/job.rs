//! Command-line arguments that describe a job.

use std::num::NonZeroU32;
use std::path::Path;
use std::time::Duration;

use clap::{Args, ValueEnum};
use mapreduce_core::Config;
use mapreduce_data::{
    CsvOptions, Durability, Encoding, Format, FunctionSpec, InputOptions, OutputOptions, Registry,
    ShuffleCompression, settings, storage,
};
use stdx::ByteSize;

use crate::cli::absolute;
use crate::cli::step::StepArgs;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, TaskOptions};
use crate::wire::v1::SideFile;
use crate::{checkpoint, side_files};

/// A `groupby` task emits each of its groups once, so larger splits shrink the shuffle: from ten
/// million pairs to two for 1 GB with a million groups. Such a task still takes about a second.
/// Tasks of `top` and of batch jobs have a fixed cost too: their best rows, and a query engine.
const LARGE_SPLIT_BYTES: u64 = 512 << 20;

/// What to run, on what, with which limits.
#[derive(Args, Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag of its own")]
pub(crate) struct JobArgs {
    #[command(flatten)]
    first: StepArgs,
    /// Run another job on the output, such as --then 'top --arg by=2'; may be repeated. Earlier
    /// steps write beside the output, to _NAME.steps/1, 2, ...
    #[arg(long, value_name = "JOB", allow_hyphen_values = true)]
    then: Vec<String>,
    /// Files, directories, patterns; may be repeated
    #[arg(long, short, required = true, num_args = 1.., value_name = "PATH")]
    input: Vec<String>,
    /// Output directory or object store prefix (s3://, gs://, az://). Must be empty or not exist,
    /// unless --overwrite is given
    #[arg(long, short, value_name = "DIR|URL")]
    output: String,
    /// Replace an earlier job's output once this job has succeeded
    #[arg(long)]
    overwrite: bool,
    /// Reuse the finished tasks of an interrupted job with this output, where their input, command,
    /// options and --file files are unchanged. Changes to other files are not noticed. A built-in or
    /// Rust job keeps its tasks only if it was started with --resume too
    #[arg(long)]
    resume: bool,
    /// With --resume: reuse tasks even if the commands or --file files have changed
    #[arg(long, requires = "resume")]
    trust_tasks: bool,
    /// Keep the tasks after the job has succeeded. With --resume and --overwrite, it then computes
    /// only what is new or changed
    #[arg(long, conflicts_with = "no_checkpoints")]
    keep_tasks: bool,
    /// Do not keep finished tasks in the output. The job is faster if it shuffles much data, but
    /// cannot be resumed
    #[arg(long)]
    no_checkpoints: bool,
    /// Input format [default: by extension: .csv, .tsv, .jsonl, .parquet, otherwise text]
    #[arg(long, value_name = "FORMAT")]
    format: Option<FormatName>,
    /// Text encoding, such as utf-16le or windows-1252; `bytes` reads any file as it is
    /// [default: UTF-8, or what a byte order mark says]
    #[arg(long, default_value = "auto", hide_default_value = true, value_name = "NAME")]
    encoding: Encoding,
    /// Input size of one map task [default: 64 MiB; 512 MiB for groupby, top and --batches]
    #[arg(long, value_name = "SIZE")]
    split_size: Option<ByteSize>,
    /// Memory limit of one task; more data spills to disk
    #[arg(long, default_value = "256 MiB", value_name = "SIZE")]
    memory: ByteSize,
    /// Separator between key and value in the output: one character, or `tab`
    #[arg(long, default_value = "tab", value_name = "CHAR")]
    separator: String,
    /// Do not sync the output to disk
    #[arg(long)]
    no_sync: bool,
    /// Display name [default: the job's name]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    limits: LimitArgs,
}

/// One job of a chain, ready to be submitted.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) request: JobRequest,
    pub(crate) files: Vec<SideFile>,
    pub(crate) large: Vec<side_files::LargeFile>,
    /// Whether the user wants its checkpoints after the job's success.
    pub(crate) keeps_tasks: bool,
}

/// How failures are handled.
#[derive(Args, Clone, Debug)]
struct LimitArgs {
    /// Skip up to N records that cannot be decoded, or on which a built-in, Rust or Python mapper
    /// fails twice. The output lists them in `_kontiki/skipped.jsonl`
    #[arg(long, default_value_t = 0, value_name = "N")]
    skip_bad_records: u32,
    /// Skip up to N input files that are damaged or in another format, and list them there too.
    /// Parquet and compressed files are read once more to find them
    #[arg(long, default_value_t = 0, value_name = "N")]
    skip_bad_files: u32,
    /// Fail the job after N user-code errors in one task
    #[arg(long, default_value_t = 4, value_name = "N")]
    max_failures: u32,
    /// Wait this long after a program's first error in a task, four times as long after the second,
    /// and 16 times as long after each further one
    #[arg(long, default_value = "250ms", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    retry_delay: f64,
    /// Fail the job after N failures outside user code in one task
    #[arg(long, default_value_t = 16, value_name = "N")]
    max_worker_failures: u32,
    /// Fraction of tasks (0 to 1) to rerun on another worker to check determinism
    #[arg(long, default_value_t = 0.02, value_name = "PART")]
    audit: f64,
    /// Disable speculative execution of slow tasks
    #[arg(long)]
    no_backups: bool,
    /// Consider a worker lost after this long without a heartbeat
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    lease: f64,
    /// Fail an attempt after this long without progress
    #[arg(long, default_value = "10m", value_name = "DURATION", value_parser = stdx::duration::seconds)]
    task_timeout: f64,
    /// Fail the job after this long without any worker [default: 60s, or 1h with --on]
    #[arg(long, value_name = "DURATION", value_parser = stdx::duration::seconds)]
    no_worker_timeout: Option<f64>,
    /// Fail the job if it runs longer than this; a restart of the coordinator resets the time
    #[arg(long, value_name = "DURATION", value_parser = stdx::duration::seconds)]
    deadline: Option<f64>,
}

/// What input consists of.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum FormatName {
    /// Lines.
    Text,
    /// Delimited fields, which may be quoted.
    Csv,
    /// JSON Lines.
    Jsonl,
    /// Rows of a Parquet file, each as JSON.
    Parquet,
    /// Whole files, each as a row with its `path` and its `data`.
    Files,
}

impl JobArgs {
    /// The jobs to run, in order. `slots` is the number of concurrent tasks, if that is known.
    pub(crate) fn into_steps(self, registry: &Registry, slots: u32) -> Result<Vec<Step>, Error> {
        let mut steps = vec![self.first.clone()];
        for text in &self.then {
            steps.push(StepArgs::parse_step(text)?);
        }
        let expand =
            |(at, step): (_, StepArgs)| step.expand(registry, || at == 0 && self.reads_parquet());
        let steps: Vec<StepArgs> = steps.into_iter().enumerate().flat_map(expand).collect();
        let output = located(&self.output)?;
        let is_bucket = storage::is_remote(&output) && Path::new(&output).iter().count() <= 2;
        if steps.len() > 1 && is_bucket {
            return Err(Error::new(format!(
                "{output} is a whole bucket, and earlier steps write beside the output"
            ))
            .hint("add a prefix to --output, as in s3://bucket/result"));
        }
        let mut jobs: Vec<Step> = Vec::new();
        for (number, step) in (1..).zip(&steps) {
            let mut request = self.request(step, registry, slots)?;
            if let Some(previous) = jobs.last_mut() {
                let resolved = request.function.resolve(registry);
                resolved.context(format!("cannot run step {number} (`{}`)", request.name))?;
                self.narrow(&mut previous.request, &request.function);
                request.inputs = vec![previous.request.output.clone()];
                request.skip_files_max = None;
                (request.input.format, request.input.encoding) = (None, Encoding::Bytes);
            }
            if number < steps.len() {
                request.output = step_output(&output, number);
                request.overwrite = true;
                request.prefers_one_file = false;
                request.options.output.separator = b'\t';
            }
            let (files, large) = side_files::read(&mut request.function, &step.files)?;
            // The other jobs run as fast as their checkpoints could be written.
            if self.resume
                || self.keep_tasks
                || matches!(request.function, FunctionSpec::Streaming(_))
            {
                let function =
                    checkpoint::enable(&request.function, (&files, &large), step.reduces);
                request.function = self.with_checkpoint_options(function, number < steps.len());
            }
            jobs.push(Step { request, files, large, keeps_tasks: self.keep_tasks });
        }
        Ok(jobs)
    }

    /// Whether all inputs are Parquet files. The coordinator reports those that cannot be found.
    fn reads_parquet(&self) -> bool {
        match self.format {
            Some(format) => matches!(format, FormatName::Parquet),
            None => mapreduce_data::find_inputs(&self.input)
                .is_ok_and(|files| files.iter().all(|file| file.guess().0 == Format::Parquet)),
        }
    }

    fn with_checkpoint_options(&self, function: FunctionSpec, has_next: bool) -> FunctionSpec {
        let options = [
            (checkpoint::RESUME, self.resume),
            (checkpoint::DISABLED, self.no_checkpoints),
            (checkpoint::TRUST, self.trust_tasks),
            (checkpoint::KEEP, has_next || self.keep_tasks),
        ];
        let chosen = options.into_iter().filter(|(_, is_set)| *is_set);
        chosen.fold(function, |function, (name, _)| function.with_setting(name, "true"))
    }

    /// Waits as long as a scheduler's queue may take, unless the user set a timeout.
    pub(crate) fn expect_queue(&mut self) {
        self.limits.no_worker_timeout.get_or_insert_with(|| launch::QUEUE_SECONDS.into());
    }

    /// Lets a step write only what the next one needs.
    fn narrow(&self, request: &mut JobRequest, next: &FunctionSpec) {
        let Some(function) = request.function.narrowed_for(next) else { return };
        request.function = function;
        if request.inputs.iter().all(|input| input.ends_with(".parquet")) {
            request.input.split_bytes = self.split_bytes(next);
        }
    }

    fn split_bytes(&self, function: &FunctionSpec) -> u64 {
        let is_large = function.has_batches()
            || matches!(function, FunctionSpec::Builtin { name, .. } if name == "groupby" || name == "top");
        match self.split_size {
            Some(size) => size.get(),
            // Each skipped record restarts its task twice, so those tasks stay short.
            None if is_large && self.limits.skip_bad_records == 0 => LARGE_SPLIT_BYTES,
            None => InputOptions::default().split_bytes,
        }
    }

    fn request(
        &self,
        step: &StepArgs,
        registry: &Registry,
        slots: u32,
    ) -> Result<JobRequest, Error> {
        let mut function = step.function(registry)?;
        let allowed = self.limits.skip_bad_records;
        if allowed > 0 && !matches!(function, FunctionSpec::Native { .. }) {
            // A row that contradicts a plan from the first rows would be skipped as a bad one.
            function = function.with_setting(settings::SCAN_BYTES, &u64::MAX.to_string());
        }
        if allowed > 0 && matches!(function, FunctionSpec::Streaming(_)) {
            function = function.with_setting(settings::SKIP_MAX, &allowed.to_string());
        }
        let output = located(&self.output)?;
        let input: Result<Vec<String>, Error> =
            self.input.iter().map(|i| locate_input(i)).collect();
        let format = self.format.map(|format| match format {
            FormatName::Text => Format::Text,
            FormatName::Csv => Format::Csv(CsvOptions::default()),
            FormatName::Jsonl => Format::JsonLines,
            FormatName::Parquet => Format::Parquet,
            FormatName::Files => Format::Files,
        });
        let separator = match self.separator.as_bytes() {
            b"tab" => b'\t',
            [one] => *one,
            _ => return Err(Error::new("--separator must be one character, or tab")),
        };
        let durability = if self.no_sync { Durability::Cached } else { Durability::Synced };
        let split_bytes = self.split_bytes(&function);
        Ok(JobRequest {
            id: None,
            name: self.name.clone().unwrap_or_else(|| function.label()),
            function,
            inputs: input?,
            input: InputOptions {
                format,
                split_bytes,
                splits_min: slots as usize,
                encoding: self.encoding,
            },
            output,
            overwrite: self.overwrite,
            reduces: step.reduces.unwrap_or(slots),
            prefers_one_file: step.reduces.is_none(),
            skip_files_max: NonZeroU32::new(self.limits.skip_bad_files),
            options: TaskOptions {
                memory_bytes: self.memory.get(),
                output: OutputOptions { separator, durability },
                compression: ShuffleCompression::default(),
            },
            config: self.limits.config()?,
        })
    }
}

/// The output of an earlier step. The underscore hides it from jobs that read the parent directory.
fn step_output(output: &str, number: usize) -> String {
    let output = output.trim_end_matches('/');
    let (parent, name) = output.split_at(output.rfind('/').map_or(0, |at| at + 1));
    format!("{parent}_{name}.steps/{number}")
}

/// Refuses a chain whose output exists, which its last step would notice only after the others.
pub(crate) fn check_last_output(steps: &[Step]) -> Result<(), Error> {
    let [_, .., Step { request, .. }] = steps else { return Ok(()) };
    if !request.overwrite && publish::has_output(&*storage::open(&request.output)?)? {
        return Err(publish::not_empty(&request.output));
    }
    Ok(())
}

/// Keeps a chain from replacing the input of another that is running: refuses it, or with
/// `--overwrite` makes the other fail. The claims of `run` do not count if `no_run_is_alive`.
pub(crate) fn settle_claims(steps: &[Step], no_run_is_alive: bool) -> Result<(), Error> {
    let [_, .., last] = steps else { return Ok(()) };
    for step in steps {
        let storage = storage::open(&step.request.output)?;
        let is_dead = |job: &String| no_run_is_alive && job.starts_with(publish::RUN);
        let Some(job) = publish::claimant(&*storage)?.filter(|job| !is_dead(job)) else {
            continue;
        };
        // See `publish::succeed_run`.
        let succeeds = step.request.function.setting(checkpoint::RESUME).is_some()
            && storage.directory().is_none()
            && job.starts_with(publish::RUN);
        if !last.request.overwrite && !succeeds {
            return Err(publish::claimed(&step.request.output, &job));
        }
        // A job beyond its commit point has read all its input.
        if !publish::is_unfinished(&*storage, &job)? {
            publish::release(&*storage)?;
        }
    }
    Ok(())
}

impl LimitArgs {
    fn config(&self) -> Result<Config, Error> {
        let seconds = |flag: &str, value: f64| {
            Duration::try_from_secs_f64(value)
                .context(format!("{flag} must be a number of seconds, not {value}"))
        };
        if !(0.0..=1.0).contains(&self.audit) {
            return Err(Error::new("--audit must be from 0 to 1"));
        }
        let deadline = match self.deadline {
            Some(value) => Some(seconds("--deadline", value)?),
            None => None,
        };
        let default = Config::default();
        Ok(Config {
            lease: seconds("--lease", self.lease)?,
            stall: seconds("--task-timeout", self.task_timeout)?,
            no_worker: seconds("--no-worker-timeout", self.no_worker_timeout.unwrap_or(60.0))?,
            deadline,
            user_failures_max: self.max_failures.max(1),
            retry_delay: seconds("--retry-delay", self.retry_delay)?,
            failures_max: self.max_worker_failures.max(1),
            skip_max: self.skip_bad_records,
            backup_copies_max: if self.no_backups { 0 } else { default.backup_copies_max },
            audit_permille: permille(self.audit),
            ..default
        })
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "checked to be from 0 to 1"
)]
fn permille(part: f64) -> u32 {
    (part * 1000.0).round() as u32
}

/// Rejects paths that name a different file in each process.
fn locate_input(input: &str) -> Result<String, Error> {
    let prefixes = ["/dev/stdin", "/dev/fd", "/proc/self"];
    let path = Path::new(input);
    if (input == "-" && !path.exists()) || prefixes.iter().any(|prefix| path.starts_with(prefix)) {
        return Err(Error::new(format!(
            "cannot use {input} as input: workers cannot read this process's pipes"
        ))
        .hint("save the data to a file first"));
    }
    let local = mapreduce_data::absolute_input(input).ok();
    let local = local.filter(|_| !input.contains("://"));
    located(local.as_deref().and_then(Path::to_str).unwrap_or(input))
}

/// Makes an input or output path absolute; URLs are unchanged.
fn located(input: &str) -> Result<String, Error> {
    if input.contains("://") {
        return Ok(input.to_owned());
    }
    let path = absolute(Path::new(input))?;
    path.into_os_string().into_string().map_err(|_| Error::new(format!("{input} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        job: JobArgs,
    }

    #[test]
    fn groupby_gets_larger_splits_than_sort_and_only_by_default() {
        let directory = tempfile::tempdir().unwrap();
        let output = directory.path().join("out").display().to_string();
        let split_mib = |flags: &[&str]| {
            let words = ["run", "sort", "--then=groupby", "-i", "in", "-o", &output];
            let job = Command::parse_from(words.iter().chain(flags)).job;
            let steps = job.into_steps(&Registry::new(), 2).unwrap();
            [0, 1].map(|at| steps[at].request.input.split_bytes >> 20)
        };
        assert_eq!(split_mib(&[]), [64, 512]);
        assert_eq!(split_mib(&["--split-size=8MiB"]), [8, 8]);
        assert_eq!(split_mib(&["--skip-bad-records=1"]), [64, 64]);
    }
}
