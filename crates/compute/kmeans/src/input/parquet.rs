//! Parquet files. A column of numbers is one coordinate; a column of lists is one per element.

use mapreduce_data::{Found, NextList, Table};

use crate::input::columns::{Columns, Reading};
use crate::input::{Facts, Format, InputError, Segment, VisitIds, row_objection};

/// The row groups of a file that have rows: each is read as a whole.
pub(crate) fn inspect(
    found: &Found,
    reading: &Reading,
) -> Result<Option<(Vec<Segment>, Facts)>, InputError> {
    let mut table = Table::inspect(&found.location, found.len)?;
    if table.columns.is_empty() || table.groups.iter().all(|group| group.rows == 0) {
        return Ok(None);
    }
    let lists = find_lists(found, &mut table);
    let names: Vec<String> = table.columns.iter().map(|column| column.name.clone()).collect();
    let columns = Columns { names: &names, count: names.len() };
    let wrong = |what: String| InputError::file(&found.location, what);
    let indexes = table.columns.iter().enumerate();
    let indexes: Vec<usize> =
        indexes.filter_map(|(at, column)| column.is_index.then_some(at)).collect();
    let reading = Reading {
        columns: whole_lists(&reading.columns, &names, &lists),
        like: whole_lists(&reading.like, &names, &lists),
        ..reading.clone()
    };
    let take = columns.choose(&reading, &indexes).map_err(wrong)?;
    for &at in &take {
        if let Some(what) = &table.columns[at].objection {
            return Err(wrong(format!(
                "its column `{}` {what}; leave it out with --drop {}, or choose with --columns",
                names[at],
                columns.handle(at)
            )));
        }
    }
    let mut notes = Vec::new();
    if let Some(&index) = indexes.iter().find(|index| !take.contains(index)) {
        notes.push(format!("has pandas' row index in `{}`, which is left out", names[index]));
    }
    let mut lengths: Vec<usize> = take.iter().map(|&at| lists[at]).collect();
    if lengths.iter().all(|&length| length == 0) {
        lengths.clear();
    }
    let segments = row_groups(found, &table, &take, &lengths);
    let coordinates = take.iter().flat_map(|&at| coordinate_names(&names[at], lists[at]));
    let coordinates: Vec<String> = coordinates.collect();
    let facts = Facts {
        dimension: coordinates.len(),
        names: coordinates,
        width: names.len(),
        header: names,
        notes,
    };
    Ok(Some((segments, facts)))
}

fn row_groups(found: &Found, table: &Table, columns: &[usize], lengths: &[usize]) -> Vec<Segment> {
    let mut before = 0;
    let mut segments = Vec::new();
    for (group, facts) in (0..).zip(&table.groups) {
        if facts.rows > 0 {
            segments.push(Segment {
                location: found.location.clone(),
                size: found.len,
                format: Format::Parquet {
                    group,
                    before,
                    width: table.columns.len(),
                    columns: columns.to_vec(),
                    lengths: lengths.to_vec(),
                },
                start: 0,
                length: facts.bytes.max(1),
            });
        }
        before += facts.rows;
    }
    segments
}

/// Renames the columns that hold lists of numbers, and returns the list length of every column: 0
/// for the others.
fn find_lists(found: &Found, table: &mut Table) -> Vec<usize> {
    let mut lengths = vec![0; table.columns.len()];
    if table.columns.iter().all(|column| column.objection.is_none()) {
        return lengths;
    }
    match Table::list_columns(&found.location, found.len) {
        Ok(lists) => {
            for (at, name, length) in lists {
                let column = &mut table.columns[at];
                column.objection = (length == 0).then(|| "has only empty lists".to_owned());
                (column.name, lengths[at]) = (name, length);
            }
        }
        // This matters only if such a column is chosen.
        Err(error) => {
            for column in &mut table.columns {
                column.objection = column.objection.take().map(|what| format!("{what} ({error})"));
            }
        }
    }
    lengths
}

/// `x` for a plain column; `x[0]`, `x[1]` and so on for a list.
pub(super) fn coordinate_names(name: &str, length: usize) -> Vec<String> {
    match length {
        0 => vec![name.to_owned()],
        _ => (0..length).map(|at| format!("{name}[{at}]")).collect(),
    }
}

/// Replaces the names of all elements of a list by the name of its column.
pub(super) fn whole_lists(wanted: &[String], names: &[String], lengths: &[usize]) -> Vec<String> {
    let mut wanted = wanted.to_vec();
    for (name, &length) in names.iter().zip(lengths).filter(|(_, length)| **length > 0) {
        let elements = coordinate_names(name, length);
        if let Some(at) = wanted.windows(length).position(|run| run == elements) {
            wanted.splice(at..at + length, [name.clone()]);
        }
    }
    wanted
}

/// Calls `visit` with every row of a row group until it returns false.
pub(crate) fn read(
    segment: &Segment,
    (group, before): (u64, u64),
    (columns, lengths): (&[usize], &[usize]),
    allow_missing: bool,
    mut visit: impl FnMut(&[f64]) -> bool,
) -> Result<(), InputError> {
    let Segment { location, size, .. } = segment;
    let mut plain = Vec::new();
    let mut lists = Vec::new();
    for (at, &column) in columns.iter().enumerate() {
        if lengths.get(at).is_none_or(|&length| length == 0) {
            plain.push(column);
        } else {
            lists.push(Table::lists(location, *size, group, column)?);
        }
    }
    let mut row = before;
    let mut merged = Vec::new();
    let mut wrong = None;
    Table::read(location, *size, group, &plain, |numbers| {
        let values = match lists.is_empty() {
            true => Ok(numbers),
            false => merge(numbers, &mut lists, lengths, &mut merged),
        };
        let checked =
            values.and_then(|values| row_objection(values, allow_missing).map_or(Ok(values), Err));
        match checked {
            Ok(values) => {
                row += 1;
                visit(values)
            }
            Err(what) => {
                let path = location.clone();
                wrong = Some(InputError::Row { path, row, what });
                false
            }
        }
    })?;
    wrong.map_or(Ok(()), Err)
}

/// Puts a row's plain numbers and the next list of each list column in the requested order.
fn merge<'a>(
    numbers: &[f64],
    lists: &mut [NextList],
    lengths: &[usize],
    row: &'a mut Vec<f64>,
) -> Result<&'a [f64], String> {
    row.clear();
    let (mut numbers, mut lists) = (numbers.iter(), lists.iter_mut());
    for &length in lengths {
        if length == 0 {
            row.extend(numbers.next());
            continue;
        }
        let start = row.len();
        let list = lists.next().expect("every list column has a reader");
        list(row).map_err(|error| error.to_string())?;
        match row.len() - start {
            // A null or empty list: all its values are missing.
            0 => row.resize(start + length, f64::NAN),
            found if found == length => {}
            found => {
                return Err(format!("has a list of {found} numbers where the first has {length}"));
            }
        }
    }
    Ok(row)
}

/// Calls `visit` with some columns of every row of a row group, as text, until it returns false.
pub(crate) fn read_ids(
    segment: &Segment,
    group: u64,
    columns: &[usize],
    visit: &mut VisitIds<'_>,
) -> Result<(), InputError> {
    let Segment { location, size, .. } = segment;
    Ok(Table::read_text(location, *size, group, columns, visit)?)
}
