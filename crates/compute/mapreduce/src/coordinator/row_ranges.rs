//! Sharing a large Parquet row group among the map tasks of a batch job.
//!
//! Common writers put a million rows into one row group, which a slow function would work through
//! on one worker, and lose as a whole. Such a split is therefore listed several times. Each of these
//! tasks reads all of it, and its program keeps one of as many equal ranges of rows.

use mapreduce_data::{Format, InputError, InputOptions, Split, parquet_size};

use crate::checkpoint::Task;

/// Job setting: the program can do that. With the value `slow`, its function is so slow that more
/// ranges than slots are worth the repeated reads.
pub(super) const ALLOWED: &str = "mapreduce_job_divides_row_groups";
/// The most ranges of one row group.
const RANGES_MAX: usize = 64;
/// A job with this many tasks for each slot needs no more.
const TASKS_PER_SLOT_MAX: usize = 32;

/// Repeats each task that reads a single row group larger than a split.
pub(super) fn divide(
    tasks: Vec<Vec<Split>>,
    options: &InputOptions,
    allowed: Option<&str>,
) -> Result<Vec<Vec<Split>>, InputError> {
    let ranges_max = match allowed {
        None => return Ok(tasks),
        Some("slow") => options.splits_min.saturating_mul(TASKS_PER_SLOT_MAX),
        Some(_) => options.splits_min,
    };
    let ranges_max = ranges_max.div_ceil(tasks.len().max(1)).clamp(1, RANGES_MAX);
    let mut divided = Vec::new();
    for task in tasks {
        let mut ranges = 1;
        if let [split] = task.as_slice()
            && split.format == Format::Parquet
            && split.len == 1
            && split.file_len > options.split_bytes
            && ranges_max > 1
        {
            let (rows, bytes) = parquet_size(split)?;
            let wanted = bytes.div_ceil(options.split_bytes).min(rows);
            ranges = usize::try_from(wanted).unwrap_or(usize::MAX).clamp(1, ranges_max);
        }
        divided.extend(std::iter::repeat_n(task, ranges));
    }
    Ok(divided)
}

/// The value of [`mapreduce_data::settings::ROW_RANGES`], if any tasks share a row group.
pub(super) fn setting(tasks: &[Task]) -> Option<String> {
    let groups = tasks.chunk_by(|one, other| one.input == other.input).filter(|it| it.len() > 1);
    let shared: Vec<_> = groups.map(|same| (same[0].label, same.len())).collect();
    (!shared.is_empty()).then(|| serde_json::json!(shared).to_string())
}
