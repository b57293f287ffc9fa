//! Column selection, and the other options for reading files.

use std::borrow::Cow;
use std::collections::BTreeSet;

use mapreduce_data::Encoding;
use mapreduce_data::sniff::{Totals, is_any_number as is_number, is_missing};

use crate::input::cells::{self, Decimal, integer};

/// Whether the first line names the columns.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Header {
    /// It is a header if a table job takes it for one, or if it holds no numbers. An ambiguous line
    /// is read as a point, with a note.
    #[default]
    Auto,
    /// It is a header if it holds no numbers, or if only its names are quoted, as this program
    /// writes them.
    Text,
    /// It is a header.
    Yes,
    /// It is a point.
    No,
}

/// How files are read. Unset options are detected for each file.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Reading {
    /// The columns that are coordinates, by name, number from 1 or range (`2-5`); all if there is none.
    pub columns: Vec<String>,
    /// Columns to exclude from the coordinates.
    pub drop: Vec<String>,
    /// The names of a model's coordinates. A file with a header must have all of them, in any order
    /// and case, and may have other columns too. `columns` takes precedence.
    pub like: Vec<String>,
    /// Whether the first line is a header.
    pub header: Header,
    /// The field delimiter.
    pub delimiter: Option<u8>,
    /// The decimal separator.
    pub decimal: Option<Decimal>,
    /// The text encoding.
    pub encoding: Encoding,
    /// What becomes of rows of totals.
    pub totals: Totals,
}

impl Default for Reading {
    fn default() -> Self {
        Self {
            columns: Vec::new(),
            drop: Vec::new(),
            like: Vec::new(),
            header: Header::Auto,
            delimiter: None,
            decimal: None,
            encoding: Encoding::Auto,
            totals: Totals::Refuse,
        }
    }
}

/// The columns of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Columns<'a> {
    /// Empty if they have none.
    pub(crate) names: &'a [String],
    pub(crate) count: usize,
}

impl Columns<'_> {
    /// A column's label in messages.
    pub(crate) fn label(&self, at: usize) -> String {
        match self.names.get(at).filter(|name| !name.is_empty()) {
            Some(name) => format!("column {} (`{name}`)", at + 1),
            None => format!("column {}", at + 1),
        }
    }

    /// The text that selects a column in a command-line option.
    pub(crate) fn handle(&self, at: usize) -> String {
        let named = self.names.get(at).filter(|name| {
            let plain = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-');
            !name.is_empty() && name.chars().all(plain)
        });
        named.cloned().unwrap_or_else(|| (at + 1).to_string())
    }

    /// The indexes of the coordinate columns. Those in `aside` are excluded unless requested.
    pub(crate) fn choose(&self, reading: &Reading, aside: &[usize]) -> Result<Vec<usize>, String> {
        let has_names = self.names.iter().any(|name| !name.is_empty());
        let mut chosen = if !reading.columns.is_empty() {
            let chosen = self.find_all(&reading.columns)?;
            // The same columns as a model's are taken in its order.
            let is_same =
                |like: &Vec<usize>| BTreeSet::from_iter(like) == BTreeSet::from_iter(&chosen);
            self.positions(&reading.like).filter(is_same).unwrap_or(chosen)
        } else if !reading.like.is_empty() && has_names {
            self.find_like(&reading.like)?
        } else {
            (0..self.count).filter(|at| !aside.contains(at)).collect()
        };
        let dropped = self.find_all(&reading.drop)?;
        chosen.retain(|at| !dropped.contains(at));
        if chosen.is_empty() {
            return Err("has no columns left to use as coordinates".to_owned());
        }
        Ok(chosen)
    }

    /// The names of some columns; empty if no column has one.
    pub(crate) fn names_of(&self, places: &[usize]) -> Vec<String> {
        if self.names.iter().all(String::is_empty) {
            return Vec::new();
        }
        let name = |&at: &usize| match self.names[at].as_str() {
            "" => self.label(at),
            name => name.to_owned(),
        };
        places.iter().map(name).collect()
    }

    /// The column with this name, or else the only one whose name differs just in case.
    pub(crate) fn position(&self, wanted: &str) -> Option<usize> {
        if let Some(at) = self.names.iter().position(|name| name == wanted) {
            return Some(at);
        }
        let wanted = wanted.to_lowercase();
        let mut similar = (0..self.names.len()).filter(|&at| match self.names[at].as_str() {
            "" => self.label(at) == wanted,
            name => name.to_lowercase() == wanted,
        });
        similar.next().filter(|_| similar.next().is_none())
    }

    /// The index of each name, if all of them match distinct columns.
    pub(crate) fn positions(&self, wanted: &[String]) -> Option<Vec<usize>> {
        if wanted == self.names {
            return Some((0..wanted.len()).collect());
        }
        let places: Option<Vec<usize>> = wanted.iter().map(|name| self.position(name)).collect();
        places.filter(|places| places.iter().collect::<BTreeSet<_>>().len() == places.len())
    }

    fn find_like(&self, wanted: &[String]) -> Result<Vec<usize>, String> {
        self.positions(wanted).ok_or_else(|| {
            format!(
                "has the columns {}, but the centroids have {}: rename them, or list the \
                 matching columns in that order with --columns",
                self.names.join(", "),
                wanted.join(", ")
            )
        })
    }

    pub(crate) fn find_all(&self, wanted: &[String]) -> Result<Vec<usize>, String> {
        let mut found = Vec::new();
        for text in wanted {
            for at in self.find(text.trim())? {
                if found.contains(&at) {
                    return Err(format!("{} is named twice", self.label(at)));
                }
                found.push(at);
            }
        }
        Ok(found)
    }

    fn find(&self, text: &str) -> Result<Vec<usize>, String> {
        if let Some(at) = self.names.iter().position(|name| name == text) {
            return Ok(vec![at]);
        }
        let number = |text: &str| {
            let number = text.trim().parse::<usize>().ok()?;
            (1..=self.count).contains(&number).then(|| number - 1)
        };
        if let Some(at) = number(text) {
            return Ok(vec![at]);
        }
        let range = text.split_once('-');
        let range = range.and_then(|(first, last)| Some(number(first)?..=number(last)?));
        if let Some(range) = range.filter(|range| !range.is_empty()) {
            return Ok(range.collect());
        }
        if let Some(at) = self.position(text) {
            return Ok(vec![at]);
        }
        let known = if self.names.is_empty() {
            format!("its columns are 1 to {}, without names", self.count)
        } else {
            format!("it has {}", self.names.join(", "))
        };
        Err(format!("has no column `{text}`: {known}"))
    }
}

/// Columns that are excluded unless requested: the row index of pandas and R, and the empty column
/// after a trailing delimiter.
pub(super) fn aside(
    columns: &Columns<'_>,
    points: &[Vec<Cow<'_, [u8]>>],
    is_index_unnamed: bool,
    notes: &mut Vec<String>,
) -> Vec<usize> {
    let cells = |at: usize| points.iter().filter_map(move |row| row.get(at));
    let mut aside = Vec::new();
    let name = columns.names.first().map(String::as_str);
    let is_index = |name: &str| name.is_empty() || name == "Unnamed: 0";
    if columns.count > 1 && name.is_some_and(is_index) {
        // The numbers may repeat, as after `pandas.concat`.
        let is_numbered = cells(0).all(|cell| is_whole(cell));
        let is_text = !cells(0).any(|cell| is_number(cell));
        if is_index_unnamed || is_text || is_numbered {
            aside.push(0);
            notes
                .push("has row names or numbers in its first column, which is left out".to_owned());
        }
    }
    let is_unnamed = |at: usize| columns.names.get(at).is_none_or(String::is_empty);
    for at in 1..columns.count {
        if is_unnamed(at) && cells(at).all(|cell| cell.is_empty()) {
            aside.push(at);
            notes.push(format!(
                "starts without values in {}, which is left out unless --columns names it",
                columns.label(at)
            ));
        }
    }
    aside
}

/// Whether a cell is an integer, also in the form `3.0` of a floating-point index.
fn is_whole(cell: &[u8]) -> bool {
    let mut parts = cell.splitn(2, |byte| b".,".contains(byte));
    parts.next().and_then(integer).is_some() && parts.flatten().all(|byte| *byte == b'0')
}

/// Refuses a column that is given by its number, if this file has it elsewhere than the first one.
pub(super) fn check_numbers(
    first: &[String],
    names: &[String],
    wanted: &[String],
) -> Result<(), String> {
    let [first, this] = [first, names].map(|names| Columns { names, count: names.len() });
    // Columns that are not found are reported by the readers.
    let (Ok(there), Ok(here)) = (first.find_all(wanted), this.find_all(wanted)) else {
        return Ok(());
    };
    for (name, used) in there.iter().map(|&at| &first.names[at]).zip(here) {
        let is_same = names[used].eq_ignore_ascii_case(name);
        if !name.is_empty() && !is_same && this.position(name).is_some() {
            return Err(format!(
                "has `{name}` at a different position than in the first file: give columns by name"
            ));
        }
    }
    Ok(())
}

/// Whether a column can be a coordinate at all. With `has_more`, other rows follow these.
pub(super) fn check_column(
    columns: &Columns<'_>,
    (points, has_more): (&[Vec<Cow<'_, [u8]>>], bool),
    at: usize,
    taken: usize,
) -> Result<(), String> {
    let cells = || points.iter().filter_map(|row| row.get(at));
    if cells().any(|cell| is_number(cell)) || has_more && cells().all(|cell| is_missing(cell)) {
        return Ok(());
    }
    let Some(text) = cells().find(|cell| !cell.is_empty()) else {
        return Err(format!(
            "field {} is empty, and so is all of {}: leave it out with --drop {}",
            at + 1,
            columns.label(at),
            columns.handle(at)
        ));
    };
    let wrong = format!("field {}{}", at + 1, cells::wrong(text));
    if taken == 1 || cells().count() == 1 && columns.names.is_empty() {
        return Err(wrong);
    }
    Err(format!(
        "{wrong}; no row has one in {}: leave it out with --drop {}, or choose with --columns",
        columns.label(at),
        columns.handle(at)
    ))
}

/// A note on a column that has no number in the sampled rows, and may have none at all.
pub(super) fn doubt_about_column(
    columns: &Columns<'_>,
    points: &[Vec<Cow<'_, [u8]>>],
    at: usize,
) -> Option<String> {
    let mut cells = points.iter().filter_map(|row| row.get(at));
    cells.all(|cell| is_missing(cell)).then(|| {
        format!(
            "has no value in {} in its first {} rows; --drop {} leaves it out",
            columns.label(at),
            points.len(),
            columns.handle(at)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_chosen_by_name_number_and_range() {
        let names = ["id", "x", "y", "3"].map(str::to_owned);
        let columns = Columns { names: &names, count: 4 };
        let words = |text: &str| -> Vec<String> {
            let words = text.split(',').filter(|word| !word.is_empty());
            words.map(str::to_owned).collect()
        };
        let choose = |take: &str, drop: &str| {
            let reading = Reading { columns: words(take), drop: words(drop), ..Reading::default() };
            columns.choose(&reading, &[0])
        };
        assert_eq!(choose("", ""), Ok(vec![1, 2, 3]));
        assert_eq!(choose("y,x", ""), Ok(vec![2, 1]));
        assert_eq!(choose("1,2", ""), Ok(vec![0, 1]));
        assert_eq!(choose("3", ""), Ok(vec![3]), "names come before numbers");
        assert_eq!(choose("1-2", "x"), Ok(vec![0]));
        assert_eq!(choose("", "y,4"), Ok(vec![1]));
        assert_eq!(choose("z", ""), Err("has no column `z`: it has id, x, y, 3".to_owned()));
        assert!(choose("x,2", "").unwrap_err().contains("twice"));
        assert!(choose("x", "x").unwrap_err().contains("no columns left"));
    }
}
