//! Finding, splitting and reading inputs.

mod blocks;
mod hive;
mod lakes;
mod mark;
mod numbers;
#[cfg(feature = "objects")]
mod objects;
mod opening;
#[cfg(feature = "parquet")]
mod parquet;
mod plan;
mod records;
mod small_files;
mod source;

use io_formats::{compression as packing, encoding};

pub use blocks::{Block, Reader};
pub use encoding::Encoding;
pub(crate) use hive::partitions;
pub use mark::input_mark;
pub use numbers::{NextList, NumberGroup, Table, TableColumn, VisitTexts};
pub(crate) use packing::unpack;
pub(crate) use plan::cut_text;
pub use plan::{Found, absolute_input, check_input, find_inputs, len_now, plan_files};
pub(crate) use records::start as record_start;
pub use small_files::{
    Contents, Place, find_record, group_splits, group_splits_into, input_digest, read_columns_like,
};
pub(crate) use small_files::{position_of, record_range};
pub(crate) use source::{local_row_groups, parquet_columns};
pub use source::{open_range, parquet_metadata, parquet_size};

#[cfg(feature = "parquet")]
pub(crate) use parquet::{
    Batches, arrow_schema, fuzz as fuzz_parquet, fuzz_samples as fuzz_parquet_samples, subdivide,
};

use crate::error::{InputError, UserError};
use crate::split::{Format, InputOptions, Split};
use crate::table::json;

/// Checks that a record is valid in its format.
#[inline]
pub(crate) fn check_record(format: &Format, bytes: &[u8]) -> Result<(), UserError> {
    if *format == Format::JsonLines {
        let check = |text: &[u8]| serde_json::from_slice::<serde::de::IgnoredAny>(text);
        let value = check(bytes).or_else(|_| check(&json::with_finite_numbers(bytes)));
        value.map_err(|error| UserError::Failed(format!("the line is not JSON: {error}")))?;
    }
    Ok(())
}

/// Finds the files and objects that `inputs` name and divides them into splits, in the order of
/// `inputs` and of names.
///
/// An input is a path of a file or a directory (then all files under it whose names do not start
/// with `.` or `_`), a pattern (`logs/*.gz`, `**` for any depth), or a URL of an object store.
///
/// # Errors
///
/// When an input names nothing, or is inaccessible.
pub fn plan_splits(inputs: &[String], options: &InputOptions) -> Result<Vec<Split>, InputError> {
    plan::plan(inputs, options)
}
