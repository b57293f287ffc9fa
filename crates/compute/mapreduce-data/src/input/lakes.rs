//! Refusing the data files of Delta Lake, Iceberg and Hudi tables.
//!
//! A log says which files and rows belong to such a table. Its directory also holds those that were
//! deleted, replaced or never committed.

use std::collections::BTreeMap;
use std::fs;

use crate::error::InputError;
use crate::input::Found;
use crate::input::plan::is_url;
use crate::split::Format;

/// Recognizes the name of a file in a table's log.
type IsLog = fn(&str) -> bool;

/// Each format, the directory of its log, and the files in there.
const LAKES: [(&str, &str, IsLog); 3] = [
    ("a Delta Lake", "_delta_log", |_| true),
    ("an Iceberg", "metadata", is_iceberg_metadata),
    ("a Hudi", ".hoodie", |_| true),
];
/// The most folders in object stores that are inspected, outermost first. Each takes three
/// requests.
const FOLDERS_MAX: usize = 32;

/// Refuses Parquet files in such a table, except for a single one that an input names itself.
pub(super) fn check(inputs: &[String], found: &[Found]) -> Result<(), InputError> {
    // By depth and name: whether the directory supplies no more than such a single file.
    let mut directories: BTreeMap<(usize, &str), bool> = BTreeMap::new();
    for file in found.iter().filter(|file| file.guess().0 == Format::Parquet) {
        let path = &file.location;
        // An absolute path starts with a slash, and a URL has two before its bucket.
        let outer = if is_url(path) { 2 } else { usize::from(path.starts_with('/')) };
        let parents = path.match_indices('/').skip(outer).map(|(at, _)| &path[..at]);
        let is_partition =
            |parent: &str| parent.rsplit('/').next().is_some_and(|it| it.contains('='));
        for parent in parents.enumerate().filter(|(_, it)| !is_url(it) || !is_partition(it)) {
            let entry = directories.entry(parent).and_modify(|is_single| *is_single = false);
            entry.or_insert_with(|| inputs.contains(path));
        }
    }
    let directories = directories.into_iter().filter(|(_, is_single)| !is_single);
    let (remote, local): (Vec<&str>, Vec<&str>) =
        directories.map(|((_, directory), _)| directory).partition(|it| is_url(it));
    for directory in local.into_iter().chain(remote.into_iter().take(FOLDERS_MAX)) {
        for (format, log, is_log) in LAKES {
            if names(&format!("{directory}/{log}/"))?.iter().any(|name| is_log(name)) {
                return Err(InputError::Unsupported {
                    location: directory.to_owned(),
                    reason: format!(
                        "it is {format} table, whose files also hold deleted and replaced rows: \
                         export its current version to plain Parquet files, for example with \
                         DuckDB, Polars or Spark"
                    ),
                });
            }
        }
    }
    Ok(())
}

/// Whether a file is named like `v3.metadata.json`, `00003-UUID.metadata.json` or
/// `UUID.metadata.json`, possibly with `.gz` before or after that extension.
fn is_iceberg_metadata(path: &str) -> bool {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.split_once(".metadata.json").is_some_and(|(stem, _)| {
        let stem = stem.strip_suffix(".gz").unwrap_or(stem);
        let version = stem.strip_prefix('v').unwrap_or(stem);
        version.starts_with(|it: char| it.is_ascii_digit()) && !version.contains('.')
            || version.len() == 36 && version.bytes().all(|it| it == b'-' || it.is_ascii_hexdigit())
    })
}

/// The files in a directory; none if it is missing, or if the reader may only read the data.
fn names(directory: &str) -> Result<Vec<String>, InputError> {
    #[cfg(feature = "objects")]
    if is_url(directory) {
        use crate::storage::StorageError::Refused;
        return match super::objects::list(directory) {
            Err(error) if matches!(error.of_store(), Some(Refused { .. })) => Ok(Vec::new()),
            listed => Ok(listed?.into_iter().map(|(name, _)| name).collect()),
        };
    }
    let Ok(entries) = fs::read_dir(directory) else {
        return Ok(Vec::new());
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    names.collect::<Result<_, _>>().map_err(|error| InputError::io(directory, error))
}
