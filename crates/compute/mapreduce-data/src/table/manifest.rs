//! The layout of a table job's output, as its manifest records it.
//!
//! Detection cannot replace the record: a header above text, or above no rows, looks like data.

use std::collections::BTreeMap;
use std::io::Read as _;

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::error::InputError;
use crate::input;
use crate::split::{CsvOptions, Format, Split};
use crate::table::{Dialect, Field, LONE_EMPTY_TEXTS, Layout, sample};

/// A larger manifest is ignored. It takes about 200 bytes per output file.
const MANIFEST_BYTES_MAX: u64 = 64 << 20;

/// Makes the CSV files of a table job's output end their records outside quotes, as `.csv` files do.
pub(crate) fn keep_rows_whole(splits: &[Split]) -> Result<Vec<Split>, InputError> {
    let (mut manifests, mut out) = (Manifests::default(), Vec::new());
    for file in sample::files(splits) {
        if let Some(Dialect::Csv(delimiter)) = manifests.of(&file[0])?.map(|it| it.table.dialect) {
            let csv = CsvOptions { delimiter, ..CsvOptions::default() };
            sample::reformat(file, &Format::Csv(csv), &mut out)?;
        } else {
            out.extend_from_slice(file);
        }
    }
    Ok(out)
}

/// Whether every file is the output of a table job.
pub(crate) fn are_recorded(splits: &[Split]) -> Result<bool, InputError> {
    let mut manifests = Manifests::default();
    sample::files(splits).try_fold(true, |all, file| Ok(all && manifests.of(&file[0])?.is_some()))
}

/// The prefix that the location of a job's output file shares with the job's other files.
pub(super) fn output_of(location: &str) -> &str {
    location.trim_end_matches(|character: char| character.is_ascii_digit())
}

/// The manifests that have been read, by directory.
#[derive(Default)]
pub(super) struct Manifests<'a>(BTreeMap<&'a str, Option<Manifest>>);

impl<'a> Manifests<'a> {
    /// The manifest of a split's file, if a table job wrote it and its size has not changed since.
    pub(super) fn of(&mut self, split: &'a Split) -> Result<Option<&Manifest>, InputError> {
        let location = split.location.as_str();
        let (directory, name) = location.rsplit_once('/').unwrap_or((".", location));
        if split.format != Format::Text || !name.starts_with("mr-out-") {
            return Ok(None);
        }
        if !self.0.contains_key(directory) {
            self.0.insert(directory, Manifest::read(directory)?);
        }
        let is_own = |file: &File| file.name == name && file.bytes == split.file_len;
        let manifest = self.0[directory].as_ref();
        Ok(manifest.filter(|manifest| manifest.files.iter().any(is_own)))
    }
}

/// The fields of the coordinator's manifest that describe a table.
#[derive(Deserialize)]
pub(super) struct Manifest {
    pub(super) table: Layout,
    /// Empty if the job did not record them.
    #[serde(default)]
    pub(super) columns: Vec<Field>,
    files: Vec<File>,
    /// Whether the job's receipt counts [`LONE_EMPTY_TEXTS`].
    #[serde(skip)]
    pub(super) has_lone_empty_texts: bool,
}

#[derive(Deserialize)]
struct Receipt {
    counters: BTreeMap<String, i64>,
}

#[derive(Deserialize)]
struct File {
    name: String,
    bytes: u64,
}

impl Manifest {
    /// `None` if the directory has no manifest of a table.
    fn read(directory: &str) -> Result<Option<Self>, InputError> {
        let mut found: Option<Self> = read_metadata(directory, "manifest")?;
        if let Some(manifest) = &mut found
            && manifest.columns.len() == 1
            && let Some(Receipt { counters }) = read_metadata(directory, "receipt")?
        {
            let name = format!("table:{LONE_EMPTY_TEXTS}");
            manifest.has_lone_empty_texts = counters.contains_key(&name);
        }
        Ok(found)
    }
}

fn read_metadata<T: DeserializeOwned>(
    directory: &str,
    name: &str,
) -> Result<Option<T>, InputError> {
    let location = format!("{directory}/_kontiki/{name}.json");
    let Some(len @ 1..=MANIFEST_BYTES_MAX) = input::len_now(&location)? else {
        return Ok(None);
    };
    let mut json = Vec::new();
    let read = input::open_range(&location, 0..len)?.read_to_end(&mut json);
    read.map_err(|error| InputError::io(&location, error))?;
    Ok(serde_json::from_slice(&json).ok())
}
