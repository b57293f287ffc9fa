//! Format detection from the first lines of a text file: where the points begin, the delimiter,
//! which columns are coordinates, and their names.

use std::borrow::Cow;

use mapreduce_data::fields;
use mapreduce_data::sniff::{self, Points};

use crate::input::cells::{self, Cells, Decimal, integer, is_number};
use crate::input::columns::{Columns, Header, Reading, aside, check_column, doubt_about_column};
use crate::input::{comments, numbers};

/// The number of lines that are sampled.
pub(super) const SAMPLE_LINES: usize = 200;

/// A record of the file.
#[derive(Clone, Debug)]
pub(crate) struct Line {
    pub(crate) offset: u64,
    pub(crate) text: Vec<u8>,
}

/// The detected layout.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Detected {
    /// The offset of the first point.
    pub(crate) start: u64,
    /// `None` if the lines hold only numbers, which allows the fast path.
    pub(crate) cells: Option<Cells>,
    pub(crate) dimension: usize,
    /// The names of the coordinates; empty if they have none.
    pub(crate) names: Vec<String>,
    /// The names of all columns; empty if the file has no header.
    pub(crate) header: Vec<String>,
    /// Notes for the user.
    pub(crate) notes: Vec<String>,
}

/// An error message and the record that caused it.
#[derive(Debug, PartialEq)]
pub(crate) struct RecordError {
    pub(crate) offset: Option<u64>,
    pub(crate) what: String,
}

impl From<String> for RecordError {
    fn from(what: String) -> Self {
        Self { offset: None, what }
    }
}

/// Whether a line is empty or starts like a comment.
pub(crate) fn is_blank(line: &[u8]) -> bool {
    line.trim_ascii_start().is_empty() || comments::has_mark(line)
}

/// Whether a line is a row in which every field is empty, in a table of `width` columns.
pub(crate) fn is_empty_row(line: &[u8], width: usize) -> bool {
    let tabs = || line.iter().filter(|byte| **byte == b'\t').count();
    line.iter().all(|byte| b",;|\t\r \"".contains(byte))
        && (!line.trim_ascii().is_empty() || width > 1 && tabs() == width - 1)
}

/// How some lines divide into fields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) delimiter: Option<u8>,
    pub(super) width: usize,
    pub(super) starts_with_number: bool,
}

impl Shape {
    pub(super) fn of(lines: &[Line], reading: &Reading) -> Option<Self> {
        let table = Table::of(lines, reading)?;
        Some(Self {
            delimiter: table.delimiter,
            width: table.rows.last()?.len(),
            starts_with_number: table.rows[0].iter().any(|cell| is_number(cell)),
        })
    }
}

struct Table<'a> {
    lines: Vec<&'a Line>,
    rows: Vec<Vec<Cow<'a, [u8]>>>,
    delimiter: Option<u8>,
}

/// Inspects the first lines of a file; `None` if it has no points.
pub(crate) fn detect(lines: &[Line], reading: &Reading) -> Result<Option<Detected>, RecordError> {
    let with_marked = comments::table_lines(lines, reading, true);
    let without = comments::table_lines(lines, reading, false);
    let found = match detect_in(&with_marked, reading) {
        found if with_marked.len() == without.len() => found,
        Ok(Some(detected)) if detected.cells.as_ref().is_some_and(Cells::starts_with_id) => {
            Ok(Some(detected))
        }
        found => match detect_in(&without, reading) {
            Ok(None) => found,
            other => other,
        },
    };
    let Some(mut detected) = found? else {
        return Ok(None);
    };
    // Empty rows between the header and the first point are rows of missing values.
    let width = detected.cells.as_ref().map_or(detected.dimension, |cells| cells.width);
    let first = detected.start;
    for line in lines.iter().rev().filter(|line| line.offset < first) {
        if !is_empty_row(&line.text, width) {
            break;
        }
        detected.start = line.offset;
    }
    let marked = lines.iter().filter(|line| line.offset >= detected.start);
    for line in marked.filter(|line| comments::has_mark(&line.text)) {
        let note = match &detected.cells {
            Some(cells) if cells.is_marked_row(&line.text) => {
                "has rows whose first field starts with `#`; they are read as data"
            }
            _ => "has comment lines (`#`) among its rows; they get no assignment",
        };
        if !detected.notes.iter().any(|known| known == note) {
            detected.notes.push(note.to_owned());
        }
    }
    Ok(Some(detected))
}

/// The same for lines without comments.
fn detect_in(lines: &[Line], reading: &Reading) -> Result<Option<Detected>, RecordError> {
    let Some(mut table) = Table::of(lines, reading) else {
        return Ok(None);
    };
    let has_more = lines.len() >= SAMPLE_LINES;
    let found = detect_table(&table, has_more, reading);
    if found.is_ok() || reading.header == Header::No {
        return found;
    }
    // A title with several cells, such as `Exported,2024-05-01`, has been taken for a row.
    let names = [&reading.columns[..], &reading.drop, &reading.like].concat();
    let Some(at) = sniff::header_below_titles(&table.rows, &names) else {
        return found;
    };
    if table.rows[..at].iter().any(|row| is_number(&row[0])) {
        return found;
    }
    table.rows.drain(..at);
    table.lines.drain(..at);
    let mut found = detect_table(&table, has_more, reading)?;
    if let Some(detected) = &mut found {
        detected.notes.push(format!("has title rows above its header ({at}); they are skipped"));
    }
    Ok(found)
}

fn detect_table(
    table: &Table<'_>,
    has_more: bool,
    reading: &Reading,
) -> Result<Option<Detected>, RecordError> {
    let Some(first) = table.first_point(reading)? else {
        return Ok(None);
    };
    let mut notes = Vec::new();
    let width = table.rows[first].len();
    table.check_commas(first, width, reading)?;
    let (names, is_index_unnamed) = table.names(first, width);
    let columns = Columns { names: &names, count: width };
    let points = &table.rows[first..];
    if let Some(dimension) = table.mixed(first, reading)? {
        return Ok(Some(Detected {
            start: table.lines[first].offset,
            cells: None,
            dimension,
            names: Vec::new(),
            header: Vec::new(),
            notes,
        }));
    }
    let aside = aside(&columns, points, is_index_unnamed, &mut notes);
    let take = columns.choose(reading, &aside)?;
    for &at in &take {
        check_column(&columns, (points, has_more), at, take.len())
            .map_err(|what| RecordError { offset: Some(table.lines[first].offset), what })?;
        notes.extend(doubt_about_column(&columns, points, at));
    }
    let taken = points.iter().flat_map(|row| {
        let cells = take.iter().filter_map(move |&at| row.get(at));
        cells.map(|cell| Cow::Borrowed(&**cell))
    });
    let column = |&at: &usize| points.iter().filter_map(move |row| row.get(at)).map(|it| &**it);
    let between = (width > 1).then(|| table.delimiter.unwrap_or(b' '));
    let found = sniff::points(&Vec::from_iter(take.iter().map(column)), between);
    let decimal = match (reading.decimal, found) {
        (Some(decimal), _) => decimal,
        (None, Points::Thousands) => Decimal::Comma,
        (None, found) => match (sniff::decimal(taken, table.delimiter)?, found) {
            (Decimal::Point, Points::Doubtful(what)) => return Err(what.into()),
            (decimal, _) => decimal,
        },
    };
    warn(&columns, table, first, &take, reading, &mut notes);
    let skips_totals = reading.totals == sniff::Totals::Skip;
    let cells = Cells { delimiter: table.delimiter, decimal, width, take, skips_totals };
    if decimal == Decimal::Comma {
        let between = table.delimiter.map_or_else(|| "blanks".to_owned(), shown);
        notes.push(match width {
            1 => "has decimal commas".to_owned(),
            _ => format!("has decimal commas and {between} between columns"),
        });
    }
    Ok(Some(Detected {
        start: table.lines[first].offset,
        dimension: cells.take.len(),
        names: columns.names_of(&cells.take),
        cells: (!table.is_plain(first, &cells)).then_some(cells),
        header: names,
        notes,
    }))
}

fn shown(delimiter: u8) -> String {
    match delimiter {
        b'\t' => "tabs".to_owned(),
        other => format!("`{}`", char::from(other)),
    }
}

impl<'a> Table<'a> {
    fn of(lines: &'a [Line], reading: &Reading) -> Option<Self> {
        let mut lines: Vec<&Line> = lines.iter().collect();
        let mut delimiter = reading.delimiter;
        if let Some(said) = lines.first().and_then(|line| sniff::stated_delimiter(&line.text)) {
            delimiter = delimiter.or(Some(said));
            lines.remove(0);
        }
        let texts = lines.iter().map(|line| &line.text[..]);
        let delimiter = delimiter.or_else(|| sniff::delimiter(&texts, |_| true));
        // Other lines may be truncated: fall back to any line that splits into numbers.
        let delimiter = delimiter.or_else(|| {
            lines.iter().find_map(|line| {
                let found = fields::delimiter(core::iter::once(&line.text[..]))?;
                let cells = cells::split(&line.text, Some(found));
                let is_number = |cell: &&[u8]| is_number(&cells::text(cell));
                cells.iter().all(is_number).then_some(found)
            })
        });
        let is_quoted = lines.iter().any(|line| line.text.contains(&b'"'));
        let delimiter = delimiter.filter(|delimiter| match delimiter {
            b' ' => false,
            b',' => reading.decimal != Some(Decimal::Comma) || is_quoted,
            _ => true,
        });
        let mut table = Self { lines: Vec::new(), rows: Vec::new(), delimiter };
        for line in lines {
            let cells = cells::split(&line.text, delimiter);
            let row: Vec<_> = cells.into_iter().map(cells::text).collect();
            if row.iter().any(|cell| !cell.is_empty()) {
                table.lines.push(line);
                table.rows.push(row);
            }
        }
        (!table.rows.is_empty()).then_some(table)
    }

    /// The first row that is a point; the one before it names the columns.
    fn first_point(&self, reading: &Reading) -> Result<Option<usize>, RecordError> {
        let first = match reading.header {
            Header::No => 0,
            Header::Yes => 1 + sniff::lone_titles(&self.rows),
            Header::Auto | Header::Text => {
                sniff::first_numbers(&self.rows, || self.is_header(reading))
            }
        };
        let has_columns = self.rows.iter().any(|row| row.len() > 1);
        for at in 1..first.min(self.rows.len()) {
            if !has_columns || !sniff::is_lone(&self.rows[at - 1]) {
                return Err(self.wrong_text(at));
            }
        }
        Ok((first < self.rows.len()).then_some(first))
    }

    fn wrong_text(&self, at: usize) -> RecordError {
        let mut cells = self.rows[at].iter().enumerate();
        let found = cells.find(|(_, cell)| !is_number(cell));
        let (field, text) = found.map_or((0, &[][..]), |(field, cell)| (field, &**cell));
        RecordError {
            offset: Some(self.lines[at].offset),
            what: format!("field {}{}", field + 1, cells::wrong(text)),
        }
    }

    /// Whether the first row, which has numbers, names the columns.
    fn is_header(&self, reading: &Reading) -> bool {
        let [names, points @ ..] = &self.rows[..] else {
            return false;
        };
        if points.is_empty() {
            return false;
        }
        let wanted = [&reading.columns, &reading.drop, &reading.like];
        let mut wanted = wanted.into_iter().flatten();
        let is_named = |name: &String| names.iter().any(|cell| **cell == *name.as_bytes());
        let is_name = |name: &String| name.parse::<usize>().is_err() && is_named(name);
        // The names of a model are never column numbers. In another order, they may be a point.
        let mut cells = names.iter();
        let is_next = |name: &String| cells.any(|cell| **cell == *name.as_bytes());
        if wanted.any(is_name) || !reading.like.is_empty() && reading.like.iter().all(is_next) {
            return true;
        }
        let quoted = |line: &Line| {
            let cells = cells::split(&line.text, self.delimiter);
            cells.iter().filter(|cell| cell.starts_with(b"\"")).count()
        };
        let (first, second) = (quoted(self.lines[0]), quoted(self.lines[1]));
        if first == names.len() && second < first {
            return true;
        }
        reading.header == Header::Auto && self.counted_names() >= 3 && self.has_fractions()
    }

    /// How many columns the first row names, if they are numbered from 0, as pandas does, or by years.
    fn counted_names(&self) -> usize {
        let numbers = self.rows[0].iter().filter(|cell| is_number(cell));
        let numbers: Option<Vec<i64>> = numbers.map(|cell| integer(cell)).collect();
        let numbers = numbers.unwrap_or_default();
        let is_name = matches!(numbers.first(), Some(0 | 1900..2100));
        if is_name && follow(&numbers) { numbers.len() } else { 0 }
    }

    /// Whether all numbers below the first row have a fraction or an exponent.
    fn has_fractions(&self) -> bool {
        let mut numbers = self.rows[1..].iter().flatten().filter(|cell| is_number(cell));
        numbers.all(|cell| cell.iter().any(|byte| b".,eE".contains(byte)))
    }

    /// Decimal commas between commas look like twice as many columns as there are names.
    fn check_commas(
        &self,
        first: usize,
        width: usize,
        reading: &Reading,
    ) -> Result<(), RecordError> {
        let names = first.checked_sub(1).map_or(0, |at| self.rows[at].len());
        let is_quoted = self.lines[first].text.contains(&b'"');
        let is_open = reading.delimiter.is_none() && self.delimiter == Some(b',') && !is_quoted;
        if !is_open || names == 0 || width != 2 * names {
            return Ok(());
        }
        let remedy = match names {
            1 => "pass --decimal comma",
            _ => "save it with semicolons between columns",
        };
        Err(RecordError {
            offset: Some(self.lines[first].offset),
            what: format!(
                "has {width} fields, but the header has {names}: if these are decimal commas, \
                 {remedy}; otherwise pass --delimiter ,"
            ),
        })
    }

    /// The names of the columns, and whether that of the row index was left out, as R does.
    fn names(&self, first: usize, width: usize) -> (Vec<String>, bool) {
        let Some(header) = first.checked_sub(1).map(|at| &self.rows[at]) else {
            return (Vec::new(), false);
        };
        let name = |cell: &Cow<'_, [u8]>| String::from_utf8_lossy(cell).into_owned();
        let mut names: Vec<String> = header.iter().map(name).collect();
        while names.len() > width && names.last().is_some_and(String::is_empty) {
            names.pop();
        }
        // Rows that end with a delimiter lack the last name, not the first.
        let is_trailing = |row: &Vec<Cow<'_, [u8]>>| row.last().is_some_and(|it| it.is_empty());
        if names.len() + 1 == width && self.rows[first..].iter().all(is_trailing) {
            names.push(String::new());
        }
        let is_short = names.len() + 1 == width;
        if is_short {
            names.insert(0, String::new());
        }
        if names.len() == width { (names, is_short) } else { (Vec::new(), false) }
    }

    /// The numbers per line, if the lines mix several delimiters. Fails if that is ambiguous.
    fn mixed(&self, first: usize, reading: &Reading) -> Result<Option<usize>, RecordError> {
        let is_free = reading.columns.is_empty() && reading.drop.is_empty();
        if !is_free || reading.delimiter.is_some() || reading.decimal == Some(Decimal::Comma) {
            return Ok(None);
        }
        let mut row = Vec::new();
        let mut count = None;
        for (line, cells) in self.lines.iter().zip(&self.rows).skip(first) {
            let is_read = numbers::parse(&line.text, &mut row).is_ok();
            if !is_read || *count.get_or_insert(row.len()) != row.len() {
                return Ok(None);
            }
            let is_empty = cells.iter().any(|cell| cell.is_empty());
            if is_empty || cells.iter().all(|cell| is_number(cell)) {
                return Ok(None);
            }
        }
        let by_blanks = |line: &&&Line| {
            let cells = cells::split(&line.text, None);
            let is_comma = |cell: &&[u8]| {
                cell.contains(&b',') && cells::number(cell, Decimal::Comma).is_some()
            };
            cells.len() > 1 && cells.iter().all(is_comma)
        };
        let open = self.lines[first..].iter().find(by_blanks);
        match open.filter(|_| reading.decimal.is_none()) {
            Some(line) => Err(RecordError {
                offset: Some(line.offset),
                what: format!(
                    "`{}` may have decimal commas, or commas between numbers: pass --decimal comma \
                     or --decimal point",
                    String::from_utf8_lossy(&line.text).escape_debug()
                ),
            }),
            None => Ok(count),
        }
    }

    /// Whether the lines hold only the coordinates, in plain notation.
    fn is_plain(&self, first: usize, cells: &Cells) -> bool {
        let all: Vec<usize> = (0..cells.width).collect();
        if cells.take != all || cells.decimal == Decimal::Comma || cells.delimiter == Some(b'|') {
            return false;
        }
        let has_empty = |row: &Vec<Cow<'_, [u8]>>| row.iter().any(|cell| cell.is_empty());
        let is_tabbed = cells.delimiter == Some(b'\t');
        // Other delimiters reveal a missing cell, but tabs would be parsed as plain whitespace.
        if is_tabbed && self.rows[first..].iter().any(has_empty) {
            return false;
        }
        let mut row = Vec::new();
        // Errors in later lines are reported when they are read.
        let mut pairs = self.lines.iter().zip(&self.rows).skip(first).enumerate();
        pairs.all(|(at, (line, found))| {
            let is_read = numbers::parse(&line.text, &mut row).is_ok();
            let is_wrong = !is_read && at > 0 && !found.iter().all(|cell| is_number(cell));
            !line.text.contains(&b'"') && (is_read && row.len() == found.len() || is_wrong)
        })
    }
}

fn follow(numbers: &[i64]) -> bool {
    let mut pairs = numbers.windows(2);
    pairs.all(|pair| pair[0].checked_add(1) == Some(pair[1]))
}

/// Adds warnings about choices that the user may not intend.
fn warn(
    columns: &Columns<'_>,
    table: &Table<'_>,
    first: usize,
    take: &[usize],
    reading: &Reading,
    notes: &mut Vec<String>,
) {
    let points = &table.rows[first..];
    let names = table.counted_names();
    let top = &table.rows[0];
    let is_bare_id = top.len() > 1 && sniff::is_lone(top) && !top[0].is_empty();
    // As in `sample,400,410,420`.
    let numbers: Option<Vec<i64>> = top.iter().skip(1).map(|cell| integer(cell)).collect();
    let is_axis = numbers.is_some_and(|it| it.len() >= 3 && it.is_sorted_by(|a, b| a < b))
        && (!is_number(&top[0]) || table.has_fractions());
    let may_be_names = names >= 3 || names > 0 && table.has_fractions() || is_axis;
    if first == 0 && reading.header == Header::Auto && points.len() > 1 && may_be_names {
        let line = String::from_utf8_lossy(&table.lines[0].text);
        notes.push(format!(
            "starts with the point `{}`; if that is a header, pass --header yes",
            line.trim().escape_debug()
        ));
    } else if first == 1 && (top.iter().any(|cell| is_number(cell)) || is_bare_id) {
        let line = String::from_utf8_lossy(&table.lines[0].text);
        notes.push(format!(
            "has the header `{}`; if that is a point, pass --header no",
            line.trim().escape_debug()
        ));
    }
    if take.len() > 1 && reading.columns.is_empty() {
        notes.extend(take.iter().find_map(|&at| doubt_about_index(columns, at)));
    }
}

/// A note on a coordinate without a name, which may be a row index.
fn doubt_about_index(columns: &Columns<'_>, at: usize) -> Option<String> {
    let (label, handle) = (columns.label(at), columns.handle(at));
    let is_unnamed = columns.names.get(at).is_some_and(String::is_empty);
    is_unnamed
        .then(|| format!("has no name for {label}; if that is a row index, pass --drop {handle}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<Line> {
        let mut offset = 0;
        let line = |line: &str| {
            let start = offset;
            offset += line.len() as u64 + 1;
            Line { offset: start, text: line.as_bytes().to_vec() }
        };
        text.split('\n').map(line).collect()
    }

    /// The first point's line, counted from 0, the coordinates' indexes, and their names.
    fn found(text: &str, reading: &Reading) -> Result<(usize, Vec<usize>, String), String> {
        let lines = lines(text);
        let detected = detect(&lines, reading).map_err(|wrong| wrong.what)?;
        let detected = detected.ok_or("nothing")?;
        let start = lines.iter().position(|line| line.offset == detected.start);
        let take =
            detected.cells.map_or_else(|| (0..detected.dimension).collect(), |cells| cells.take);
        Ok((start.unwrap(), take, detected.names.join(" ")))
    }

    #[track_caller]
    fn check(text: &str, start: usize, take: &[usize], names: &str) {
        let expected = Ok((start, take.to_vec(), names.to_owned()));
        assert_eq!(found(text, &Reading::default()), expected, "{text}");
    }

    #[test]
    fn tables_are_found_in_what_programs_write() {
        check("1,2\n3,4", 0, &[0, 1], "");
        check("a,b\n1,2\n3,4", 1, &[0, 1], "a b");
        check("0,1,2\n0.5,1.5,2.5\n1.0,2.0,3.0", 1, &[0, 1, 2], "0 1 2");
        check("0,1\n0.5,0.5\n0.1,0.2", 0, &[0, 1], "");
        check("0,1,2\n3,4,5\n6,7,8", 0, &[0, 1, 2], "");
        check("\"0\",\"1\"\n3,4\n5,6", 1, &[0, 1], "0 1");
        check(",a,b\n0,1.5,2\n1,3.5,4", 1, &[1, 2], "a b");
        check("\"\",\"a\"\n\"x\",1\n\"y\",2", 1, &[1], "a");
        check("\"a\" \"b\"\n\"1\" 5 6\n\"2\" 7 8", 1, &[1, 2], "a b");
        check(",v\nmon,\ntue,1.5\nwed,2", 1, &[1], "v");
        check(",Sales\na,b\n1,2\n3,4", 2, &[0, 1], "a b");
        check(",a,b\n0,1.5,2\n0,3.5,4", 1, &[1, 2], "a b");
        check("a,b\n,\n1,2", 1, &[0, 1], "a b");
        check("a,b\nNA,NA\n1,2", 1, &[0, 1], "a b");
        check("NA,NA\n1,2", 0, &[0, 1], "");
        check("NA,EU\n1,2", 1, &[0, 1], "NA EU");
        check("# x,y\n#0,1\n1,2\n3,4", 2, &[0, 1], "");
        check("#,a\n1,2\n3,4", 1, &[0, 1], "# a");
        check("Sales 2024,,\n,,\na,b,c\n1,2,3\n,,", 3, &[0, 1, 2], "a b c");
        check("Sales\n\na;b\n1,5;2\n3,5;4", 3, &[0, 1], "a b");
        check("2024,,\na,b,c\n1,2,3", 2, &[0, 1, 2], "a b c");
        check("a,b,\n1,2,\n3,4,", 1, &[0, 1], "a b");
        check("sep=;\n1,5;2\n3,5;4", 1, &[0, 1], "");
        check("\"a\"\n\"1\",5\n\"2\",6", 1, &[1], "a");
        check("1 2\t3\n4 5\t6", 0, &[0, 1, 2], "");
        check("1,,\n2,3,4\n5,6,7", 0, &[0, 1, 2], "");
        check("1,2\n3", 0, &[0, 1], "");
    }

    #[test]
    fn a_coordinate_without_a_name_gets_a_note() {
        let found = detect(&lines("a,b,\n1.5,2,0\n3.5,4,1"), &Reading::default());
        let notes = found.unwrap().unwrap().notes;
        assert!(notes.iter().any(|it| it.ends_with("--drop 3")), "{notes:?}");
    }

    #[test]
    fn what_can_be_understood_in_two_ways_is_asked_for() {
        let wrong = |text: &str, part: &str| {
            let said = found(text, &Reading::default()).unwrap_err();
            assert!(said.contains(part), "{text}: {said}");
        };
        wrong("1,5 2,5\n3,5 4,5", "--decimal");
        wrong("1,234\t5\n2,345\t6", "--decimal");
        wrong("a\tb\n45.000\t1.200", "--decimal");
        wrong("a,b,name\n1,2,x\n3,4,y", "--drop name");
        wrong("x,y\nz,w\n1,2", "`z` is not a number");
        wrong("size\n1,5\n2,5", "pass --decimal comma");
        wrong("a,b\n1,5,2,5\n3,5,4,5", "with semicolons");
        let comma = Reading { decimal: Some(Decimal::Comma), ..Reading::default() };
        assert_eq!(found("1,5 2,5\n3,5 4,5", &comma).unwrap().1, [0, 1]);
        assert_eq!(found("size\n1,5\n2,5", &comma).unwrap().1, [0]);
        let named =
            Reading { columns: vec!["2020".to_owned()], header: Header::Yes, ..Reading::default() };
        let years = "city,2019,2020\nOslo,1,2\nRome,3,4";
        assert_eq!(found(years, &named), Ok((1, vec![2], "2020".to_owned())));
        let header = Reading { header: Header::Yes, ..Reading::default() };
        let series = found(",value\n0,1.5\n1,2.5", &header);
        assert_eq!(series, Ok((1, vec![1], "value".to_owned())));
        let with_id = Reading { drop: vec!["1".to_owned()], ..Reading::default() };
        assert_eq!(found("a,NA,NA\nb,1,2\nc,3,4", &with_id).unwrap().0, 0);
    }
}
