//! The arguments that define one job of a chain.

use std::path::PathBuf;

use clap::{Args, Parser};
use mapreduce_data::{FunctionSpec, Registry, StreamingSpec, settings, split_command};

use crate::error::{Context as _, Error};

const PARQUET: &str = "output=parquet";

/// A job's functions.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct StepArgs {
    /// A built-in job (wordcount, grep, inverted-index, sort, distinct, join, groupby, top, convert),
    /// or one registered in this binary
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
    /// Copy this file into the programs' working directory on every worker; may be repeated. It
    /// may have any size, and is sent to each worker once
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
    /// Types of a table's columns, such as `code:text,day:date,price:decimal(12,2)`. Also boolean,
    /// integer, double, time, timestamp and timestamptz [default: from the files]
    #[arg(long, value_name = "COLUMN:TYPE,..")]
    schema: Option<String>,
    /// Decimal separator of the numbers in CSV tables [default: detected]
    #[arg(long, value_name = "MARK", value_parser = ["point", "comma"])]
    decimal: Option<String>,
    /// Rows of CSV tables that are labelled `Total` or `Sum`: `skip` leaves them out, `keep` reads
    /// them as data [default: refuse a file that ends with one]
    #[arg(long, value_name = "WHAT", value_parser = ["skip", "keep"])]
    totals: Option<String>,
    /// An argument of the job, such as --arg pattern=error. With --map, only null=TEXT and
    /// delimiter=CHAR
    #[arg(long = "arg", value_name = "NAME=VALUE")]
    arguments: Vec<String>,
    /// Number of reduce tasks and output files; 0 runs a map-only job [default: one per slot; for
    /// `submit`, one per CPU of this machine. CSV output with a header is then still one file]
    #[arg(long, short, value_name = "N")]
    pub(super) reduces: Option<u32>,
    /// Secondary sort: order each key's values by their first tab-separated field
    #[arg(long, value_name = "ORDER", requires = "map", conflicts_with = "combine", value_parser = ["text", "number", "text-desc", "number-desc"])]
    secondary_sort: Option<String>,
    /// Feed all small files of a map task to one mapper process. It is not told their names
    #[arg(long, requires = "map")]
    reuse_mapper: bool,
    /// Read a mapper's line that starts with a tab as a tab-separated list of keys. The reducer
    /// receives `key<TAB>count` lines for them
    #[arg(long, requires = "map", conflicts_with = "secondary_sort")]
    count_keys: bool,
    /// Exchange batches with the programs instead of lines: the mapper reads these columns (`*` for
    /// all) and writes Arrow IPC, and the reducer writes Parquet. Give it once, or once for each
    /// --input if they are different tables
    #[arg(long, value_name = "COLUMN,..", requires = "reduce", conflicts_with_all = ["combine", "rows", "secondary_sort", "count_keys"])]
    batches: Vec<String>,
}

/// The value of `--then`.
#[derive(Debug, Parser)]
#[command(name = "--then", no_binary_name = true, disable_help_flag = true)]
struct Then {
    #[command(flatten)]
    step: StepArgs,
}

impl StepArgs {
    pub(super) fn parse_step(text: &str) -> Result<Self, Error> {
        let invalid = || format!("invalid --then `{text}`");
        let parsed = Then::try_parse_from(split_command(text).context(invalid())?);
        parsed.map(|then| then.step).map_err(|error| {
            let message = error.to_string();
            let message = message.split("\n\n").next().unwrap_or_default();
            Error::new(invalid())
                .because(Error::new(message.trim_start_matches("error: ")))
                .hint("a step is a job with its --arg, or --map, --reduce and their options")
        })
    }

    /// The steps that write the output format which a built-in job is asked for. `convert` follows
    /// a job whose column types are known only when all its rows are, or that keeps lines as they are.
    pub(super) fn expand(
        mut self,
        registry: &Registry,
        reads_parquet: impl Fn() -> bool,
    ) -> Vec<Self> {
        let job = self.job.as_deref().filter(|job| registry.names().all(|native| native != *job));
        let output = self.arguments.iter().rfind(|word| word.starts_with("output=")).cloned();
        let (Some(job), Some(output)) = (job, output) else { return vec![self] };
        let is_parquet = output == PARQUET;
        let first = match job {
            "distinct" | "join" | "top" if is_parquet && reads_parquet() => return vec![self],
            "groupby" | "join" | "top" if is_parquet => Some("output=jsonl".to_owned()),
            "distinct" => None,
            _ => return vec![self],
        };
        self.arguments.retain(|word| !word.starts_with("output="));
        self.arguments.extend(first);
        let convert = Self {
            job: Some("convert".to_owned()),
            arguments: vec![output],
            reduces: self.reduces,
            ..Self::default()
        };
        vec![self, convert]
    }

    pub(super) fn function(&self, registry: &Registry) -> Result<FunctionSpec, Error> {
        let mut function = self.code(registry)?;
        for (name, value) in [
            (settings::HEADER, self.header.as_deref()),
            (settings::SCHEMA, self.schema.as_deref()),
            (settings::DECIMAL, self.decimal.as_deref()),
            (settings::TOTALS, self.totals.as_deref()),
            (settings::ROWS, self.rows.as_deref()),
            (settings::SECONDARY_SORT, self.secondary_sort.as_deref()),
            (settings::REUSE_MAPPER, self.reuse_mapper.then_some("true")),
            (settings::COUNT_KEYS, self.count_keys.then_some("true")),
        ] {
            if let Some(value) = value {
                function = function.with_setting(name, value);
            }
        }
        if !self.batches.is_empty() {
            function = function.with_setting(settings::BATCHES, &self.batches.join("\n"));
        }
        Ok(function)
    }

    fn code(&self, registry: &Registry) -> Result<FunctionSpec, Error> {
        if let Some(map) = &self.map {
            let mut env = pairs("--env", &self.env)?;
            for (name, value) in pairs("--arg", &self.arguments)? {
                let setting = match name.as_str() {
                    "null" => settings::NULL,
                    "delimiter" => settings::DELIMITER,
                    _ => {
                        return Err(Error::new(format!("--arg {name} cannot be used with --map"))
                            .hint("pass it in the program's command line, or with --env"));
                    }
                };
                env.insert(setting.to_owned(), value);
            }
            return Ok(FunctionSpec::Streaming(StreamingSpec {
                map: map.clone(),
                reduce: self.reduce.clone(),
                combine: self.combine.clone(),
                env,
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
