//! Command-line arguments that describe a job.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use mapreduce_core::Config;
use mapreduce_data::{
    CsvOptions, Durability, Encoding, Format, FunctionSpec, InputOptions, OutputOptions, Registry,
    ShuffleCompression, StreamingSpec, settings,
};
use stdx::ByteSize;

use crate::cli::absolute;
use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, TaskOptions};

/// What to run, on what, with which limits.
#[derive(Args, Clone, Debug)]
pub(crate) struct JobArgs {
    /// A built-in job (wordcount, grep, inverted-index, sort, distinct, join, groupby, top), or one
    /// registered in this binary
    #[arg(required_unless_present = "map", conflicts_with = "map")]
    job: Option<String>,
    /// Mapper command: reads lines and writes `key<TAB>value` lines. For a pipeline, use "sh -c 'a
    /// | b'"
    #[arg(long, value_name = "COMMAND")]
    map: Option<String>,
    /// Reducer command: reads `key<TAB>value` lines sorted by key
    #[arg(long, value_name = "COMMAND", requires = "map")]
    reduce: Option<String>,
    /// Combiner command: reduces each map task's output before the shuffle
    #[arg(long, value_name = "COMMAND", requires = "map")]
    combine: Option<String>,
    /// Set an environment variable for the programs; may be repeated
    #[arg(long, value_name = "NAME=VALUE", requires = "map")]
    env: Vec<String>,
    /// Copy this file into the programs' working directory on every worker; may be repeated
    #[arg(long = "file", value_name = "PATH", requires = "map")]
    pub(super) files: Vec<PathBuf>,
    /// Read the inputs as one table and pass its rows to the mapper in this format
    #[arg(long, value_name = "FORMAT", requires = "map", value_parser = ["csv", "tsv", "jsonl"])]
    rows: Option<String>,
    /// The first row of CSV inputs: `none` if it is data, `skip` if it is a header, `repeat` to
    /// also pass the header to every mapper [default: auto, which detects a header for table jobs
    /// and gives a file with a header to a single mapper]
    #[arg(long, value_name = "MODE", value_parser = ["auto", "none", "skip", "repeat"])]
    header: Option<String>,
    /// An argument of the job, such as --arg pattern=error
    #[arg(long = "arg", value_name = "NAME=VALUE", conflicts_with = "map")]
    arguments: Vec<String>,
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
    /// Number of reduce tasks and output files; 0 runs a map-only job [default: one per slot]
    #[arg(long, short, value_name = "N")]
    reduces: Option<u32>,
    /// Input format [default: by extension: .csv, .tsv, .jsonl, .parquet, otherwise text]
    #[arg(long, value_name = "FORMAT")]
    format: Option<FormatName>,
    /// Text encoding, such as utf-16le or windows-1252; `bytes` disables conversion [default:
    /// detected]
    #[arg(
        long,
        default_value = "auto",
        hide_default_value = true,
        value_name = "NAME"
    )]
    encoding: Encoding,
    /// Input size of one map task
    #[arg(long, default_value = "64 MiB", value_name = "SIZE")]
    split_size: ByteSize,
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

/// How failures are handled.
#[derive(Args, Clone, Debug)]
struct LimitArgs {
    /// Skip up to N records on which the job's code fails twice
    #[arg(long, default_value_t = 0, value_name = "N")]
    skip_bad_records: u32,
    /// Fail the job after N errors of its code in one task
    #[arg(long, default_value_t = 4, value_name = "N")]
    max_failures: u32,
    /// Fail the job after N other failures in one task
    #[arg(long, default_value_t = 16, value_name = "N")]
    max_worker_failures: u32,
    /// Fraction of tasks (0 to 1) to rerun on another worker to check determinism
    #[arg(long, default_value_t = 0.02, value_name = "PART")]
    audit: f64,
    /// Disable speculative execution of slow tasks
    #[arg(long)]
    no_backups: bool,
    /// Consider a worker lost after this long without a heartbeat
    #[arg(long, default_value_t = 10.0, value_name = "SECONDS")]
    lease: f64,
    /// Fail an attempt after this long without progress
    #[arg(long, default_value_t = 600.0, value_name = "SECONDS")]
    task_timeout: f64,
    /// Fail the job after this long without any worker
    #[arg(long, default_value_t = 60.0, value_name = "SECONDS")]
    no_worker_timeout: f64,
    /// Fail the job if it runs longer than this
    #[arg(long, value_name = "SECONDS")]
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
}

impl JobArgs {
    /// What a coordinator is asked for. `slots` is how much runs at once, if that is known.
    pub(crate) fn into_request(self, registry: &Registry, slots: u32) -> Result<JobRequest, Error> {
        let mut function = self.function(registry)?;
        for (name, value) in [
            (settings::HEADER, &self.header),
            (settings::ROWS, &self.rows),
        ] {
            if let Some(value) = value {
                function = function.with_setting(name, value);
            }
        }
        let output = located(&self.output)?;
        let input: Result<Vec<String>, Error> =
            self.input.iter().map(|i| locate_input(i)).collect();
        let format = self.format.map(|format| match format {
            FormatName::Text => Format::Text,
            FormatName::Csv => Format::Csv(CsvOptions::default()),
            FormatName::Jsonl => Format::JsonLines,
            FormatName::Parquet => Format::Parquet,
        });
        let separator = match self.separator.as_bytes() {
            b"tab" => b'\t',
            [one] => *one,
            _ => return Err(Error::new("--separator must be one character, or tab")),
        };
        let durability = if self.no_sync {
            Durability::Cached
        } else {
            Durability::Synced
        };
        Ok(JobRequest {
            id: None,
            name: self.name.clone().unwrap_or_else(|| function.label()),
            function,
            inputs: input?,
            input: InputOptions {
                format,
                split_bytes: self.split_size.get(),
                splits_min: slots as usize,
                encoding: self.encoding,
            },
            output,
            overwrite: self.overwrite,
            reduces: self.reduces.unwrap_or(slots),
            options: TaskOptions {
                memory_bytes: self.memory.get(),
                output: OutputOptions {
                    separator,
                    durability,
                },
                compression: ShuffleCompression::default(),
            },
            config: self.limits.config()?,
        })
    }

    fn function(&self, registry: &Registry) -> Result<FunctionSpec, Error> {
        if let Some(map) = &self.map {
            return Ok(FunctionSpec::Streaming(StreamingSpec {
                map: map.clone(),
                reduce: self.reduce.clone(),
                combine: self.combine.clone(),
                env: pairs("--env", &self.env)?,
            }));
        }
        let name = self.job.clone().unwrap_or_default();
        let args = pairs("--arg", &self.arguments)?;
        Ok(if registry.names().any(|native| native == name) {
            FunctionSpec::Native { name, args }
        } else {
            FunctionSpec::Builtin { name, args }
        })
    }
}

impl LimitArgs {
    fn config(&self) -> Result<Config, Error> {
        let seconds = |flag: &str, value: f64| {
            Duration::try_from_secs_f64(value).context(format!(
                "{flag} must be a number of seconds, and is {value}"
            ))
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
            no_worker: seconds("--no-worker-timeout", self.no_worker_timeout)?,
            deadline,
            user_failures_max: self.max_failures.max(1),
            failures_max: self.max_worker_failures.max(1),
            skip_max: self.skip_bad_records,
            backup_copies_max: if self.no_backups {
                0
            } else {
                default.backup_copies_max
            },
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

fn pairs(
    flag: &str,
    words: &[String],
) -> Result<std::collections::BTreeMap<String, String>, Error> {
    let pair = |word: &String| {
        let (name, value) = word
            .split_once('=')
            .ok_or_else(|| Error::new(format!("{flag} {word}: write NAME=VALUE")))?;
        Ok((name.to_owned(), value.to_owned()))
    };
    words.iter().map(pair).collect()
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
    located(input)
}

/// An input or output as every process finds it: paths become absolute, URLs stay.
fn located(input: &str) -> Result<String, Error> {
    if input.contains("://") {
        return Ok(input.to_owned());
    }
    let path = absolute(Path::new(input))?;
    path.into_os_string()
        .into_string()
        .map_err(|_| Error::new(format!("{input} is not UTF-8")))
}
