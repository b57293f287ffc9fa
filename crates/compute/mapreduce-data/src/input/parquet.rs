//! Reading Parquet rows as JSON Lines, in batches of columns, or as numbers.

use std::collections::BTreeMap;
use std::io::{self, Read};

use parquet::errors::ParquetError;
use parquet::file::reader::FileReader as _;

use crate::error::InputError;
use crate::guard;
use crate::split::Split;
use crate::table::Field;

mod arrays;
pub(crate) mod arrow_schema;
mod batches;
mod check;
mod chunks;
mod column;
mod entries;
mod file;
mod footer;
mod fuzz;
mod hybrid;
mod leaves;
mod lines;
pub(super) mod numbers;
mod pages;
mod range_index;
mod subdivide;
mod types;

pub(crate) use batches::Batches;
pub(super) use check::check_pages;
pub(crate) use chunks::Chunks;
use file::TableFile;
pub(crate) use fuzz::{run as fuzz, samples as fuzz_samples};
use lines::Lines;
pub(crate) use subdivide::subdivide;

/// The compressed size of each row group of a file.
pub(super) fn row_groups(location: &str, len: u64) -> Result<Vec<u64>, InputError> {
    let chunks = Chunks::open(location, len)?;
    let groups = guarded(|| {
        let reader = TableFile::open(chunks, |_| true)?;
        let groups = reader.metadata().row_groups().iter();
        Ok(groups.map(|group| u64::try_from(group.compressed_size()).unwrap_or(0)).collect())
    });
    groups.map_err(|error| InputError::io(location, error))
}

/// See [`super::local_row_groups`].
pub(super) fn row_group_starts(
    split: &Split,
    names: &[String],
) -> Result<Vec<[i64; 2]>, InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let starts = guarded(|| {
        let reader = TableFile::open(chunks, |_| true)?;
        let (mut starts, mut first) = (Vec::new(), 0_i64);
        if matches!(reader.chunks(), Chunks::Extended { .. }) {
            return Ok(starts);
        }
        for (index, group) in reader.metadata().row_groups().iter().enumerate() {
            if chosen(split)(index) && group.num_rows() > 0 {
                let columns = group.columns().iter();
                let read = columns.filter(|it| names.contains(&it.column_path().parts()[0]));
                starts.push([first, read.fold(0_i64, |sum, it| sum + it.compressed_size())]);
            }
            first += group.num_rows();
        }
        Ok(starts)
    });
    starts.map_err(|error| InputError::io(&split.location, error))
}

/// The top-level columns of a file.
pub(super) fn columns(split: &Split) -> Result<Vec<Field>, InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let columns = guarded(|| {
        let reader = TableFile::open(chunks, |_| false)?;
        let footer = reader.metadata().file_metadata();
        let mut pairs = footer.key_value_metadata().into_iter().flatten();
        let saved = pairs.find(|pair| pair.key == arrow_schema::KEY);
        // Without a readable Arrow schema, the file still has its Parquet types.
        let temporals = saved.and_then(|pair| arrow_schema::temporals(pair.value.as_ref()?));
        let mut temporals = temporals.unwrap_or_default();
        let fields = types::fields(footer.schema_descr())?.into_iter().map(|field| Field {
            temporals: temporals.remove(&field.name).unwrap_or_default(),
            ..field
        });
        Ok(fields.collect())
    });
    columns.map_err(|error| InputError::io(&split.location, error))
}

/// See [`super::parquet_size`].
pub(super) fn size(split: &Split) -> Result<(u64, u64), InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let size = guarded(|| {
        let reader = TableFile::open(chunks, chosen(split))?;
        let add = |sum: u64, count: i64| sum.saturating_add(u64::try_from(count).unwrap_or(0));
        Ok(reader.metadata().row_groups().iter().fold((0, 0), |(rows, bytes), group| {
            (add(rows, group.num_rows()), add(bytes, group.compressed_size()))
        }))
    });
    size.map_err(|error| InputError::io(&split.location, error))
}

/// See [`super::parquet_metadata`].
pub(super) fn key_values(location: &str, len: u64) -> Result<BTreeMap<String, String>, InputError> {
    let chunks = Chunks::open(location, len)?;
    let pairs = guarded(|| {
        let reader = TableFile::open(chunks, |_| false)?;
        let pairs = reader.metadata().file_metadata().key_value_metadata().into_iter().flatten();
        Ok(pairs.map(|it| (it.key.clone(), it.value.clone().unwrap_or_default())).collect())
    });
    pairs.map_err(|error| InputError::io(location, error))
}

/// The rows of a split's row groups as lines.
pub(super) fn open(split: &Split) -> Result<Box<dyn Read>, InputError> {
    let chunks = Chunks::open(&split.location, split.file_len)?;
    let rows = Lines::open(chunks, &split.location, chosen(split));
    Ok(Box::new(rows.map_err(|error| InputError::io(&split.location, error))?))
}

/// Whether a row group belongs to a split.
fn chosen(split: &Split) -> impl Fn(usize) -> bool + use<> {
    let groups = split.start..split.start.saturating_add(split.len);
    move |index| groups.contains(&(index as u64))
}

fn invalid(error: ParquetError) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

/// Calls the Parquet library and converts panics to errors. A damaged file can make it panic
/// despite its checks, and must fail only its reader.
fn guarded<T>(read: impl FnOnce() -> Result<T, ParquetError>) -> io::Result<T> {
    guard::quietly(read).map_or_else(
        |panic| {
            let text = format!("it is damaged, or the Parquet reader has a bug: {panic}");
            Err(io::Error::new(io::ErrorKind::InvalidData, text))
        },
        |result| result.map_err(invalid),
    )
}
