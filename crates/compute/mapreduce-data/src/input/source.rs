//! Bytes of a split, decompressed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::ops::Range;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;

use crate::error::InputError;
use crate::input::packing::unpack;
use crate::input::plan::is_url;
use crate::split::{Format, Split};
use crate::table::Field;

/// Opens a split's file from `start` to its end, decompressed as the split specifies.
pub(crate) fn open(split: &Split, start: u64) -> Result<Box<dyn Read>, InputError> {
    let location = &split.location;
    if split.format == Format::Parquet {
        return open_rows(split);
    }
    if split.format == Format::Files {
        let (mut file, mut data) = (open_stored(split, 0)?.take(split.file_len), Vec::new());
        file.read_to_end(&mut data).map_err(|error| InputError::io(location, error))?;
        let (path, data) = (serde_json::json!(location), BASE64_STANDARD.encode(data));
        return Ok(Box::new(io::Cursor::new(format!("{{\"path\":{path},\"data\":\"{data}\"}}\n"))));
    }
    unpack(split.compression, open_stored(split, start)?)
        .map_err(|error| InputError::io(location, error))
}

/// As `open`, without decompression.
pub(super) fn open_stored(split: &Split, start: u64) -> Result<Box<dyn Read>, InputError> {
    let location = &split.location;
    if is_url(location) {
        return open_object(location, start, split.file_len, Some(split.file_len));
    }
    let mut file = open_file(location, split.file_len)?;
    if start > 0 {
        file.seek(SeekFrom::Start(start)).map_err(|error| InputError::io(location, error))?;
    }
    Ok(Box::new(file))
}

/// Opens a file that had `planned` bytes at planning time. Fails if it has shrunk, which would
/// silently lose records.
pub(super) fn open_file(location: &str, planned: u64) -> Result<File, InputError> {
    let failed = |error| InputError::io(location, error);
    let file = File::open(location).map_err(failed)?;
    let len = file.metadata().map_err(failed)?.len();
    if len < planned {
        let text = format!("it has {len} bytes, and had {planned} when the job was planned");
        return Err(failed(io::Error::new(io::ErrorKind::UnexpectedEof, text)));
    }
    Ok(file)
}

/// The bytes of a file or object from `range.start` to `range.end`, as they are stored.
///
/// # Errors
///
/// When it can't be opened, or a file is shorter than that.
pub fn open_range(location: &str, range: Range<u64>) -> Result<Box<dyn Read>, InputError> {
    if is_url(location) {
        return open_object(location, range.start, range.end, None);
    }
    let mut file = open_file(location, range.end)?;
    let failed = |error| InputError::io(location, error);
    file.seek(SeekFrom::Start(range.start)).map_err(failed)?;
    Ok(Box::new(file.take(range.end.saturating_sub(range.start))))
}

#[cfg(feature = "parquet")]
fn open_rows(split: &Split) -> Result<Box<dyn Read>, InputError> {
    super::parquet::open(split)
}

#[cfg(not(feature = "parquet"))]
fn open_rows(split: &Split) -> Result<Box<dyn Read>, InputError> {
    Err(no_parquet(&split.location))
}

/// The top-level columns of a Parquet file, without its partition columns.
#[cfg(feature = "parquet")]
pub(crate) fn parquet_columns(split: &Split) -> Result<Vec<Field>, InputError> {
    super::parquet::columns(split)
}

#[cfg(not(feature = "parquet"))]
pub(crate) fn parquet_columns(split: &Split) -> Result<Vec<Field>, InputError> {
    Err(no_parquet(&split.location))
}

/// The rows and the stored bytes of a Parquet split.
///
/// # Errors
///
/// When it can't be read.
pub fn parquet_size(split: &Split) -> Result<(u64, u64), InputError> {
    #[cfg(feature = "parquet")]
    return super::parquet::size(split);
    #[cfg(not(feature = "parquet"))]
    Err(no_parquet(&split.location))
}

/// The key-value metadata in the footer of a Parquet file with `len` bytes.
///
/// # Errors
///
/// When it can't be read.
pub fn parquet_metadata(location: &str, len: u64) -> Result<BTreeMap<String, String>, InputError> {
    #[cfg(feature = "parquet")]
    return super::parquet::key_values(location, len);
    #[cfg(not(feature = "parquet"))]
    {
        let _ = len;
        Err(no_parquet(location))
    }
}

/// For each row group of a split that has rows, its first row and the stored bytes of these columns.
/// Empty if the file is in an object store, or has a column that other readers would not find.
#[cfg(feature = "parquet")]
pub(crate) fn local_row_groups(
    split: &Split,
    names: &[String],
) -> Result<Vec<[i64; 2]>, InputError> {
    if is_url(&split.location) {
        Ok(Vec::new())
    } else {
        super::parquet::row_group_starts(split, names)
    }
}

#[cfg(not(feature = "parquet"))]
pub(crate) fn local_row_groups(split: &Split, _: &[String]) -> Result<Vec<[i64; 2]>, InputError> {
    Err(no_parquet(&split.location))
}

#[cfg(feature = "objects")]
fn open_object(
    location: &str,
    start: u64,
    end: u64,
    planned: Option<u64>,
) -> Result<Box<dyn Read>, InputError> {
    super::objects::open(location, start, end, planned)
}

#[cfg(not(feature = "objects"))]
fn open_object(
    location: &str,
    _: u64,
    _: u64,
    _: Option<u64>,
) -> Result<Box<dyn Read>, InputError> {
    Err(no_objects(location))
}

#[cfg(not(feature = "parquet"))]
pub(super) fn no_parquet(location: &str) -> InputError {
    InputError::Unsupported {
        location: location.to_owned(),
        reason: "this build does not read Parquet: it was built without the feature `parquet`"
            .to_owned(),
    }
}

#[cfg(not(feature = "objects"))]
pub(super) fn no_objects(location: &str) -> InputError {
    InputError::Unsupported {
        location: location.to_owned(),
        reason:
            "this build does not read object stores: it was built without the feature `objects`"
                .to_owned(),
    }
}
