//! Points from the table reader that MapReduce jobs use.
//!
//! It reads all inputs as one table if they include something that only it supports: JSON Lines,
//! Hive partition columns, or a job's output, whose header is in its first file alone. Other CSV
//! and Parquet files go through the readers beside this one, which parse numbers without building
//! rows.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::Arc;

use mapreduce_data::table::{self, Cell, Decoder, Kind, Row, Scan, ScanOptions, Schema};
use mapreduce_data::{
    Cancel, Found, InputOptions, Reader, Split, TaskError, fields, find_record, open_range,
    plan_splits, sniff,
};
use serde::{Deserialize, Serialize};

use crate::input::columns::{Columns, Header, Reading};
use crate::input::parquet::{coordinate_names, whole_lists};
use crate::input::{Facts, Format, InputError, Segment, VisitIds, row_objection};

/// A table is cut into at least this many splits, which mappers share.
const SPLITS_MIN: usize = 64;
/// Rows that are searched for the first value of each column.
const SAMPLE_ROWS: usize = 1_000;

/// One split, and which of its columns are coordinates.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Range {
    split: Split,
    schema: Schema,
    /// The index of each column and the length of its lists: 0 for plain numbers.
    pub(crate) columns: Vec<(usize, usize)>,
    /// Whether every column that is not dropped is a coordinate, so no JSON key may be ignored.
    #[serde(default)]
    takes_all: bool,
}

/// The splits and columns of all inputs; `None` if they do not need this reader or have no rows.
pub(crate) fn inspect(
    inputs: &[String],
    files: &[Found],
    reading: &Reading,
) -> Result<Option<(Vec<Segment>, Facts)>, InputError> {
    let is_partition = |name: &String| {
        files.iter().any(|file| format!("/{}", file.location).contains(&format!("/{name}=")))
    };
    let mut named = reading.columns.iter().chain(&reading.drop).chain(&reading.like);
    let has_json = files.iter().any(is_json);
    let is_needed = has_json || named.any(is_partition);
    let is_job_output =
        |file: &Found| file.location.rsplit('/').next().is_some_and(|name| name == "mr-out-0");
    if !is_needed && !files.iter().any(is_job_output) {
        return Ok(None);
    }
    let all = inputs.join(", ");
    if files.iter().any(|file| file.location.ends_with(".npy")) {
        return Err(InputError::file(
            &all,
            "a .npy file cannot be part of a table with named columns",
        ));
    }
    let options = InputOptions {
        splits_min: SPLITS_MIN,
        encoding: reading.encoding,
        ..InputOptions::default()
    };
    let (mut schema, splits) =
        scan(&plan_splits(inputs, &options)?, reading, has_json).map_err(|error| match error {
            TaskError::Input(error) => error.into(),
            other => InputError::file(&all, other.to_string()),
        })?;
    if splits.is_empty() || schema.columns().is_empty() || !is_needed && !schema.is_named() {
        return Ok(None);
    }
    let names: Vec<String> = schema.names().map(str::to_owned).collect();
    let is_aside = |&at: &usize| is_partition(&names[at]) || is_row_index(&names, at);
    let aside: Vec<usize> = (0..names.len()).filter(is_aside).collect();
    // Ids keep their spelling. Choosing the columns reports one that does not exist.
    let dropped = Columns { names: &names, count: names.len() }.find_all(&reading.drop);
    let is_kept = |at: &usize| !dropped.as_ref().is_ok_and(|dropped| dropped.contains(at));
    (0..names.len()).filter(is_kept).for_each(|at| schema.read_as_numbers(at));
    let shapes = shapes(&schema, &splits)?;
    let columns =
        choose(&names, &shapes, reading, &aside).map_err(|what| InputError::file(&all, what))?;
    let coordinates = columns.iter().flat_map(|&(at, length)| coordinate_names(&names[at], length));
    let coordinates: Vec<String> = coordinates.collect();
    let segment = |split| {
        Range {
            split,
            schema: schema.clone(),
            columns: columns.clone(),
            takes_all: reading.columns.is_empty() && reading.like.is_empty(),
        }
        .into_segment()
    };
    let segments = splits.into_iter().map(segment).collect();
    let facts = Facts {
        notes: notes(&names, &aside, &columns, reading),
        dimension: coordinates.len(),
        names: coordinates,
        width: names.len(),
        header: names,
    };
    Ok(Some((segments, facts)))
}

/// Whether a column is the row index of pandas or R. The table calls an unnamed one `column1`.
fn is_row_index(names: &[String], at: usize) -> bool {
    let is_first = at == 0 && names.get(1).is_some_and(|next| next != "column2");
    is_first && matches!(&*names[0], "column1" | "Unnamed: 0")
        || names[at].starts_with("__index_level_")
}

/// Names the columns that were left out unasked, and those that may be one column.
fn notes(
    names: &[String],
    aside: &[usize],
    chosen: &[(usize, usize)],
    reading: &Reading,
) -> Vec<String> {
    let takes_all = reading.columns.is_empty() && reading.like.is_empty();
    let left_out = aside.iter().map(|&at| &names[at]);
    let left_out = left_out.filter(|name| takes_all && !reading.drop.contains(name));
    let note = |name| format!("has `{name}` as a partition column or row index, which is left out");
    let mut notes: Vec<String> = left_out.map(note).collect();
    let mut folded = BTreeMap::<String, usize>::new();
    for name in names {
        *folded.entry(name.to_lowercase()).or_default() += 1;
    }
    let mut taken = chosen.iter().map(|&(at, _)| &names[at]);
    if let Some(name) = taken.find(|name| folded[&name.to_lowercase()] > 1) {
        notes.push(format!(
            "has columns that differ from `{name}` only in case; they are not merged"
        ));
    }
    notes
}

/// Whether a file is JSON Lines by its name, or is named `.json` and starts with an object.
fn is_json(file: &Found) -> bool {
    let starts_with_object = || {
        let mut start = Vec::new();
        // An unreadable file is reported by the reader that is chosen afterwards.
        let read =
            open_range(&file.location, 0..file.len.min(4)).map(|mut it| it.read_to_end(&mut start));
        read.is_ok() && start.contains(&b'{')
    };
    file.guess().0 == mapreduce_data::Format::JsonLines
        || file.location.ends_with(".json") && starts_with_object()
}

/// With `has_json`, the keys that the options name are searched for beyond the first rows.
fn scan(
    splits: &[Split],
    reading: &Reading,
    has_json: bool,
) -> Result<(Schema, Vec<Split>), TaskError> {
    let mut options = ScanOptions::default();
    (options.delimiter, options.totals) = (reading.delimiter, reading.totals);
    options.decimal = reading.decimal;
    // Ranges and the elements of lists are not keys, and a search for them would be in vain.
    let is_range = |name: &str| name.split('-').all(|part| part.parse::<usize>().is_ok());
    options.names = [&reading.columns[..], &reading.drop, &reading.like].concat();
    options.names.retain(|name| has_json && !name.contains('[') && !is_range(name));
    options.are_names_required = !options.names.is_empty();
    options.header = match reading.header {
        Header::Auto | Header::Text => table::Header::Auto,
        Header::Yes => table::Header::Skip,
        Header::No => table::Header::None,
    };
    Scan::read(splits, options, &Cancel::new())?.finish()
}

/// For each column, by its first value: the length of its lists (0 for numbers), or why it cannot
/// be a coordinate.
fn shapes(schema: &Schema, splits: &[Split]) -> Result<Vec<Result<usize, String>>, InputError> {
    let mut shapes = vec![None; schema.columns().len()];
    let (mut rows, mut values) = (0, Vec::new());
    for split in splits {
        for_each_row(split, schema, |row| {
            for (shape, cell) in shapes.iter_mut().zip(&row.cells) {
                if shape.is_none() {
                    values.clear();
                    *shape = match push_values(cell, &mut values) {
                        Ok(()) if values.is_empty() => None,
                        Ok(()) => {
                            Some(Ok(if cell.kind() == Kind::Nested { values.len() } else { 0 }))
                        }
                        Err(what) => Some(Err(what)),
                    };
                }
            }
            rows += 1;
            Ok(rows < SAMPLE_ROWS && shapes.contains(&None))
        })?;
        if rows >= SAMPLE_ROWS || !shapes.contains(&None) {
            break;
        }
    }
    Ok(shapes.into_iter().map(|shape| shape.unwrap_or(Ok(0))).collect())
}

/// The coordinate columns. Those in `aside` are left out unless they are asked for.
fn choose(
    names: &[String],
    shapes: &[Result<usize, String>],
    reading: &Reading,
    aside: &[usize],
) -> Result<Vec<(usize, usize)>, String> {
    let lengths: Vec<usize> = shapes.iter().map(|shape| *shape.as_ref().unwrap_or(&0)).collect();
    let reading = Reading {
        columns: whole_lists(&reading.columns, names, &lengths),
        like: whole_lists(&reading.like, names, &lengths),
        ..reading.clone()
    };
    let columns = Columns { names, count: names.len() };
    let column = |at: usize| match &shapes[at] {
        Ok(length) => Ok((at, *length)),
        Err(what) => Err(format!(
            "in {}, {what}; leave it out with --drop {}, or choose with --columns",
            columns.label(at),
            columns.handle(at)
        )),
    };
    columns.choose(&reading, aside)?.into_iter().map(column).collect()
}

impl Range {
    fn into_segment(self) -> Segment {
        let split = &self.split;
        // A segment's length only balances the mappers, and a Parquet split counts row groups.
        let length = match split.format {
            mapreduce_data::Format::Parquet => {
                split.file_len.min(InputOptions::default().split_bytes)
            }
            _ => split.len,
        };
        Segment {
            location: split.location.clone(),
            size: split.file_len,
            start: 0,
            length: length.max(1),
            format: Format::Table(Box::new(self)),
        }
    }

    /// Whether the columns exist and have this many coordinates: a range may come from a peer.
    pub(crate) fn has_dimension(&self, dimension: usize) -> bool {
        let total = self.columns.iter().try_fold(0_usize, |total, &(at, length)| {
            self.schema.columns().get(at)?;
            total.checked_add(length.max(1))
        });
        total == Some(dimension)
    }

    /// Calls `visit` with every point until it returns false.
    pub(crate) fn read(
        &self,
        allow_missing: bool,
        mut visit: impl FnMut(&[f64]) -> bool,
    ) -> Result<(), InputError> {
        let mut point = Vec::new();
        for_each_row(&self.split, &self.schema, |row| {
            let late = row.extra.iter().find(|(_, cell)| cell.kind() != Kind::Null);
            if let Some((key, _)) = late.filter(|_| self.takes_all) {
                return Err(format!(
                    "the key `{key}` does not occur in the first rows of any file: list the \
                     coordinates with --columns, or leave it out with --drop"
                ));
            }
            point.clear();
            for &(at, length) in &self.columns {
                let (start, name) = (point.len(), &self.schema.columns()[at].name);
                let expected = length.max(1);
                push_values(&row.cells[at], &mut point)
                    .map_err(|what| format!("`{name}`: {what}"))?;
                match point.len() - start {
                    0 => point.resize(start + expected, f64::NAN),
                    found if found == expected => {}
                    found => {
                        return Err(format!(
                            "`{name}` has {found} numbers; the first row has {expected}"
                        ));
                    }
                }
            }
            row_objection(&point, allow_missing).map_or_else(|| Ok(visit(&point)), Err)
        })
    }

    /// Calls `visit` with these columns of every row until it returns false.
    pub(crate) fn read_ids(
        &self,
        columns: &[usize],
        visit: &mut VisitIds<'_>,
    ) -> Result<(), InputError> {
        for_each_row(&self.split, &self.schema, |row| {
            let ids = columns.iter().map(|&at| Cow::Borrowed(row.cells[at].text()));
            Ok(visit(&ids.collect::<Vec<_>>()))
        })
    }
}

/// Calls `visit` with every row until it returns false. Its error gets the row's file and line.
fn for_each_row(
    split: &Split,
    schema: &Schema,
    mut visit: impl FnMut(&Row<'_>) -> Result<bool, String>,
) -> Result<(), InputError> {
    let decoder = Decoder::open(Arc::new(schema.clone()), split)?;
    let mut reader = Reader::open(split)?;
    while let Some(block) = reader.next_block()? {
        for (position, record) in block.records() {
            let row = decoder.decode(position, record);
            match row.and_then(|row| row.as_ref().map_or(Ok(true), &mut visit)) {
                Ok(true) => {}
                Ok(false) => return Ok(()),
                Err(what) => {
                    let place = find_record(std::slice::from_ref(split), position)?;
                    let (path, line) =
                        (split.location.clone(), place.map_or(0, |place| place.line));
                    return Err(InputError::Line { path, line, what });
                }
            }
        }
    }
    decoder.check_end().map_err(|what| InputError::file(&split.location, what))
}

/// Appends a cell's number, or those of its list. A missing value or an empty list adds nothing.
fn push_values(cell: &Cell<'_>, values: &mut Vec<f64>) -> Result<(), String> {
    let text = cell.text().trim_ascii();
    let list = text.strip_prefix(b"[").and_then(|rest| rest.strip_suffix(b"]"));
    match list.filter(|_| cell.kind() == Kind::Nested).map(<[u8]>::trim_ascii) {
        Some([]) => {}
        Some(list) => {
            for item in list.split(|byte| *byte == b',') {
                // Decimals and NaN in lists are JSON strings.
                values.push(number(&fields::trimmed(item))?.unwrap_or(f64::NAN));
            }
        }
        None => values.extend(number(text)?),
    }
    Ok(())
}

fn number(text: &[u8]) -> Result<Option<f64>, String> {
    match text {
        b"true" => Ok(Some(1.0)),
        b"false" => Ok(Some(0.0)),
        _ if sniff::is_missing(text) => Ok(None),
        _ => {
            let text = String::from_utf8_lossy(text);
            text.parse().map(Some).map_err(|_| format!("`{text:.40}` is not a number"))
        }
    }
}
