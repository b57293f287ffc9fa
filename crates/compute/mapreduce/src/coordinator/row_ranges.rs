//! Sharing a split that cannot be cut among several map tasks of a streaming job.
//!
//! Common writers put a million rows into one row group, and a compressed file is one split too. A
//! slow function would work through it on one worker, and lose it as a whole. Such a split is
//! therefore listed several times. Each of these tasks reads all of it, and maps one of as many
//! equal ranges of rows.

use mapreduce_data::table::may_have_header;
use mapreduce_data::{
    Compression, Format, FunctionSpec, InputError, InputOptions, Split, parquet_size, settings,
};

use crate::checkpoint::Task;

/// Job setting: the program allows that. With the value `slow`, its function is so slow that the
/// repeated reads are worth it for any input, and a batch job gets more ranges than slots.
const ALLOWED: &str = "mapreduce_job_divides_row_groups";
/// The most ranges of one split.
const RANGES_MAX: usize = 64;
/// A job with this many tasks for each slot needs no more.
const TASKS_PER_SLOT_MAX: usize = 32;

/// Repeats each task that reads a single row group or compressed file, if that is large, or leaves
/// slots idle.
pub(super) fn divide(
    tasks: Vec<Vec<Split>>,
    options: &InputOptions,
    function: &FunctionSpec,
) -> Result<Vec<Vec<Split>>, InputError> {
    let Some(is_slow) = function.setting(ALLOWED).map(|pace| pace == "slow") else {
        return Ok(tasks);
    };
    let per_task = |all: usize| all.div_ceil(tasks.len().max(1)).clamp(1, RANGES_MAX) as u64;
    let for_all_slots = per_task(options.splits_min);
    let ranges_min = if is_slow { for_all_slots } else { 1 };
    // Only a batch program continues to decode where its last task has ended.
    let ranges_max = match is_slow && function.has_batches() {
        true => per_task(options.splits_min.saturating_mul(TASKS_PER_SLOT_MAX)),
        false => for_all_slots,
    };
    let has_rows = function.has_batches() || function.setting(settings::ROWS).is_some();
    let mut divided = Vec::new();
    for task in tasks {
        let ranges = match task.as_slice() {
            [split] if split.format == Format::Parquet => {
                let is_large = split.len == 1 && split.file_len > options.split_bytes;
                if ranges_min > 1 || (is_large && ranges_max > 1) {
                    let (rows, bytes) = parquet_size(split)?;
                    let wanted = if is_large { bytes.div_ceil(options.split_bytes) } else { 1 };
                    // The program divides each row group, which would reorder the rows of several.
                    let is_divisible = split.len == 1 || !function.has_batches();
                    if is_divisible { wanted.clamp(ranges_min, ranges_max).min(rows) } else { 1 }
                } else {
                    1
                }
            }
            // A program that reads lines may expect a header on the first one.
            [split]
                if split.compression != Compression::None
                    && for_all_slots > 1
                    && (has_rows || !may_have_header(split)?) =>
            {
                split.file_len.div_ceil(options.split_bytes).clamp(ranges_min, for_all_slots)
            }
            _ => 1,
        };
        let ranges = usize::try_from(ranges.max(1)).expect("it is at most `RANGES_MAX`");
        divided.extend(std::iter::repeat_n(task, ranges));
    }
    Ok(divided)
}

/// The value of [`settings::ROW_RANGES`], if any tasks share a split.
pub(super) fn setting(tasks: &[Task]) -> Option<String> {
    let groups = tasks.chunk_by(|one, other| one.input == other.input).filter(|it| it.len() > 1);
    let shared: Vec<_> = groups.map(|same| (same[0].label, same.len())).collect();
    (!shared.is_empty()).then(|| serde_json::json!(shared).to_string())
}
