//! What a streaming mapper reads: records as they are, or table rows in one dialect.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::{SpecError, TaskError};
use crate::function::InputPlan;
use crate::settings;
use crate::sniff::Totals;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::{Format, Split};
use crate::table::{self, Decoder, Dialect, Fractions, Header, Scan, ScanOptions, Schema, refine};

/// A file of this size would usually be split, so users are told why it was not.
const NOTABLE_BYTES: u64 = 1 << 20;

/// The input settings of a job.
#[derive(Debug)]
pub(super) struct Input {
    header: Header,
    rows: Option<Dialect>,
    null: Option<String>,
    delimiter: Option<u8>,
    schema: Option<Arc<Schema>>,
    fractions: Fractions,
}

/// The input of one mapper.
#[derive(Debug, Default)]
pub(super) struct Feed {
    /// The file's or the table's header line.
    pub(super) columns: Option<Vec<u8>>,
    /// Whether the program receives that line first.
    pub(super) is_repeated: bool,
    /// Whether a large file was kept in one split because of its header.
    pub(super) is_unsplit: bool,
    pub(super) rows: Option<(Decoder, Dialect, Arc<Schema>)>,
    pub(super) fractions: Fractions,
}

impl Input {
    pub(super) fn parse(env: &BTreeMap<String, String>) -> Result<Self, SpecError> {
        Ok(Self {
            header: env.get(settings::HEADER).map_or(Ok(Header::Auto), |text| text.parse())?,
            rows: env.get(settings::ROWS).map(|text| text.parse()).transpose()?,
            null: env.get(settings::NULL).cloned(),
            delimiter: delimiter(env)?,
            schema: read_plan(env)?.map(Arc::new),
            fractions: read_fractions(env)?.pop().unwrap_or_default(),
        })
    }

    pub(super) fn plan(
        &self,
        plan: &InputPlan<'_>,
        env: &Args,
    ) -> Result<(Vec<Split>, Args), TaskError> {
        if self.rows.is_some() {
            let options = ScanOptions {
                null: self.null.clone(),
                delimiter: self.delimiter,
                ..plan.scan_options()
            };
            let mut scan = Scan::read(plan.splits, options, plan.cancel)?;
            scan.assume_header();
            if self.rows != Some(Dialect::Json) {
                scan.find_late_keys(plan.scan_bytes, plan.cancel)?;
            }
            let (schema, splits) = scan.finish()?;
            Schema::check_declared(&[&schema], plan.types)?;
            let all = 0..schema.columns().len();
            let fractions = plan_fractions(&schema, all, &splits, plan, env)?;
            return Ok((splits, with_fractions(plan_args(&schema), &Vec::from_iter(fractions))));
        }
        if !plan.types.is_empty() || plan.decimal.is_some() {
            let text = "--schema and --decimal are for tables: add --rows csv, tsv or jsonl";
            return Err(SpecError::Task(text.to_owned()).into());
        }
        if self.null.is_some() {
            let text = "a null marker is for tables: add --rows csv, tsv or jsonl";
            return Err(SpecError::Task(text.to_owned()).into());
        }
        if self.delimiter.is_some() || plan.totals != Totals::Refuse {
            let text = "--totals and a delimiter are for tables: add --rows csv, tsv or jsonl";
            return Err(SpecError::Task(text.to_owned()).into());
        }
        let splits = match plan.header {
            Header::Auto => table::keep_headers_whole(&plan.lines()?)?,
            _ => plan.lines()?,
        };
        Ok((splits, Args::new()))
    }

    pub(super) fn feed(&self, split: &Split) -> Result<Feed, TaskError> {
        let mut feed = Feed::default();
        if let Some(dialect) = self.rows {
            let unplanned = || SpecError::Task("table rows need plan_job".to_owned());
            let schema = self.schema.clone().ok_or_else(unplanned)?;
            let named = if dialect == Dialect::Json { Dialect::Csv(b',') } else { dialect };
            feed.columns = named.header(schema.names());
            feed.is_repeated = self.header == Header::Repeat && dialect != Dialect::Json;
            feed.rows = Some((Decoder::open(Arc::clone(&schema), split)?, dialect, schema));
            if matches!(split.format, Format::Csv(_)) {
                feed.fractions = self.fractions.clone();
            }
        } else if matches!(split.format, Format::Csv(csv) if csv.header) {
            feed.columns = table::first_record(split)?.map(|(_, record)| record);
            feed.is_repeated = self.header == Header::Repeat;
        } else if self.header == Header::Repeat && matches!(split.format, Format::Csv(_)) {
            // A later part of a job's output: its header is in the first part.
            feed.columns = table::first_record(&table::first_part(split)?)?.map(|(_, line)| line);
            feed.is_repeated = true;
        } else if self.header == Header::Auto
            && split.len == split.file_len
            && split.len >= NOTABLE_BYTES
        {
            feed.is_unsplit = table::may_have_header(split)?;
        }
        Ok(feed)
    }
}

/// The check of a table's fractions, if the job [needs one](settings::PARSES_KEYS).
pub(super) fn plan_fractions(
    schema: &Schema,
    chosen: impl IntoIterator<Item = usize>,
    splits: &[Split],
    plan: &InputPlan<'_>,
    env: &Args,
) -> Result<Option<Fractions>, TaskError> {
    let is_whole = refine::is_read_whole(splits, plan.scan_bytes);
    let planned = || Fractions::plan(schema, chosen, splits, is_whole, plan.cancel);
    env.contains_key(settings::PARSES_KEYS).then(planned).transpose()
}

/// Adds the checks of a job's tables to its arguments.
pub(super) fn with_fractions(mut args: Args, tables: &[Fractions]) -> Args {
    if !tables.is_empty() {
        args.insert(settings::FRACTIONS.to_owned(), serde_json::json!(tables).to_string());
    }
    args
}

/// The value of [`settings::FRACTIONS`].
pub(super) fn read_fractions(env: &Args) -> Result<Vec<Fractions>, SpecError> {
    let json = env.get(settings::FRACTIONS).map_or("[]", String::as_str);
    let invalid = |error| SpecError::Task(format!("{}: {error}", settings::FRACTIONS));
    serde_json::from_str(json).map_err(invalid)
}

/// The value of [`settings::DELIMITER`].
pub(super) fn delimiter(env: &Args) -> Result<Option<u8>, SpecError> {
    let parse = |text: &String| match crate::builtin::delimiters(text) {
        Some([first, second]) if first == second => Ok(first),
        _ => Err(SpecError::argument("--map", "delimiter", "must be one byte or `tab`")),
    };
    env.get(settings::DELIMITER).map(parse).transpose()
}
