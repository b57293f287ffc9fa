//! Job settings that the engine interprets. As in Hadoop, they travel with the job's own arguments
//! and appear in the environment of streaming programs. See [`crate::FunctionSpec::setting`].

use std::collections::BTreeMap;

use serde::Serialize;

/// How the first row of CSV files is treated: a [`Header`](crate::table::Header).
pub const HEADER: &str = "mapreduce_input_header";
/// The [`Dialect`](crate::table::Dialect) in which a streaming mapper receives table rows.
pub const ROWS: &str = "mapreduce_input_rows";
/// The names of a streaming job's side files, separated by `/`. Programs then run in the
/// directory [`FILES_DIRECTORY`], which the caller fills.
pub const FILES: &str = "mapreduce_job_files";
/// Makes a streaming job map-only, and keeps the rows of `convert` in order. The value is its number of map tasks.
pub const MAP_ONLY: &str = "mapreduce_job_map_only";
/// Secondary sort in a streaming job: `text`, `number`, `text-desc` or `number-desc`.
pub const SECONDARY_SORT: &str = "mapreduce_job_secondary_sort";
/// If set, one streaming mapper process reads all files of a map task.
pub const REUSE_MAPPER: &str = "mapreduce_job_reuse_mapper";
/// If set, a streaming mapper's line that starts with a tab lists keys for the engine to count.
pub const COUNT_KEYS: &str = "mapreduce_job_count_keys";
/// The types of some input columns, as in `code:text,price:decimal(12,2)`.
pub const SCHEMA: &str = "mapreduce_input_schema";
/// The decimal separator of numbers in CSV tables: `point` or `comma`.
pub const DECIMAL: &str = "mapreduce_input_decimal";
/// What becomes of a CSV table's rows of totals: `skip` or `keep`.
pub const TOTALS: &str = "mapreduce_input_totals";
/// The CSV delimiter, in a streaming job that reads a table.
pub const DELIMITER: &str = "mapreduce_input_delimiter";
/// Makes a streaming job exchange batches. Each line lists the columns of one table, or is `*`.
pub const BATCHES: &str = "mapreduce_job_batches";
/// The number of map tasks, in a job with [`BATCHES`].
pub const MAPS: &str = "mapreduce_job_maps";
/// The CSV text that means null, in a streaming job that reads a table.
pub const NULL: &str = "mapreduce_input_null";
/// If set, a streaming job's program runs one task after another, and so keeps what it has loaded.
pub(crate) const RESIDENT: &str = "mapreduce_job_resident";
/// The side files that are too large to travel with the job, as JSON: each name and digest.
pub const LARGE_FILES: &str = "mapreduce_job_large_files";
/// The prefix of the settings for checkpoints, which are not arguments of a job's own code.
pub(crate) const CHECKPOINT_PREFIX: &str = "mapreduce_job_checkpoint";
/// The map tasks of a streaming job that share a split, as JSON: each first task and their number.
pub const ROW_RANGES: &str = "mapreduce_job_row_ranges";
/// The map tasks that a resumed job has added, as JSON: each one's number, and that of the original
/// task which its output follows, if there is one.
pub const RANKS: &str = "mapreduce_job_ranks";
/// The map tasks of a job without a reducer write a result of this many bytes to a file of its own.
pub const RESULT_BYTES_MIN: &str = "mapreduce_job_result_bytes_min";
/// For a join, the arguments of the `groupby` that alone reads its output, as JSON.
pub(crate) const NEXT_GROUPBY: &str = "mapreduce_job_next_groupby";
/// The schema and other decisions of a table job, as JSON. Set by [`crate::plan_job`].
pub(crate) const PLAN: &str = "mapreduce_input_plan";

/// The most records that a streaming job's programs may list in [`REJECTED_FILE`].
pub const SKIP_MAX: &str = "mapreduce_job_skip_max";
/// A table of up to this many bytes is read whole if the plan depends on all its rows. Of a larger
/// one, only the first rows are.
pub const SCAN_BYTES: &str = "mapreduce_input_scan_bytes";
/// Part of the error of a task whose rows contradict a plan that was made from the first rows. The
/// job can succeed with a larger [`SCAN_BYTES`].
pub const LATE_SURPRISE: &str = "the table's first rows did not show this";
/// If set, a streaming job's program parses a table's numbers, and may use any column as a key.
pub(crate) const PARSES_KEYS: &str = "mapreduce_input_parses_keys";
/// For such a job, how the first rows write fractions, as JSON. Set by [`crate::plan_job`].
pub const FRACTIONS: &str = "mapreduce_input_fractions";
/// If set, a batch job's mapper is told the number of each split's first row in its file.
pub(crate) const NUMBERS_ROWS: &str = "mapreduce_input_numbers_rows";

/// Every setting.
pub(crate) const ALL: [&str; 14] = [
    TOTALS,
    BATCHES,
    NULL,
    NEXT_GROUPBY,
    HEADER,
    ROWS,
    FILES,
    MAP_ONLY,
    SECONDARY_SORT,
    REUSE_MAPPER,
    COUNT_KEYS,
    SCHEMA,
    DECIMAL,
    PLAN,
];

/// The directory for side files, inside an attempt's directory.
pub const FILES_DIRECTORY: &str = "files";
/// The file that collects the standard error of streaming programs, inside an attempt's directory.
pub const STDERR_FILE: &str = "stderr";
/// The file to which they append the records that they leave out, as JSON, in the same directory.
pub(crate) const REJECTED_FILE: &str = "rejected.jsonl";

/// Which of how many equal ranges of its split's rows a map task takes, given [`ROW_RANGES`].
#[must_use]
pub fn row_range(setting: Option<&str>, task: u32) -> Option<(u32, u32)> {
    let shared: Vec<(u32, u32)> = serde_json::from_str(setting?).ok()?;
    let own = |(first, count): (u32, u32)| Some((task.checked_sub(first)?, count));
    shared.into_iter().filter_map(own).find(|(index, count)| index < count)
}

/// Where the output of a map task belongs, given [`RANKS`].
#[must_use]
pub fn rank(setting: Option<&str>, task: u32) -> Rank {
    let added = setting.and_then(|json| serde_json::from_str::<BTreeMap<u32, _>>(json).ok());
    added.and_then(|mut added| added.remove(&task)).map_or(Rank::Original, Rank::After)
}

/// The place of a map task's output.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Rank {
    /// At the task's own number.
    Original,
    /// Behind this original task, or before all of them.
    After(Option<u32>),
}
