//! Which fields of a text file are coordinates, their names and their notation, from the
//! [`Sample`] of its first lines.

use std::borrow::Cow;

use mapreduce_data::fields;
use mapreduce_data::sniff::{self, Cell, Decimal, Hints, Points, Row, Sample, comments};

use crate::input::cells::{self, Cells};
use crate::input::columns::{Columns, Header, Reading, aside, check_column, doubt_about_column};
use crate::input::numbers;

/// The number of lines that are sampled.
pub(super) const SAMPLE_LINES: usize = 200;

/// The layout of a text file.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Layout {
    /// The records before this offset are not rows.
    pub(super) start: u64,
    /// `None` if the lines hold only numbers, which allows the fast path.
    pub(super) cells: Option<Cells>,
    pub(super) dimension: usize,
    /// The names of the coordinates; empty if they have none.
    pub(super) names: Vec<String>,
    /// The names of all columns; empty if the file has no header.
    pub(super) header: Vec<String>,
    /// Notes for the user.
    pub(super) notes: Vec<String>,
}

/// An error message and the record that caused it.
#[derive(Debug, PartialEq)]
pub(super) struct RecordError {
    pub(super) offset: Option<u64>,
    pub(super) what: String,
}

impl From<String> for RecordError {
    fn from(what: String) -> Self {
        Self { offset: None, what }
    }
}

/// The unquoted fields of each sampled row.
type Values<'a> = [Vec<Cow<'a, [u8]>>];

impl Layout {
    /// Inspects the first lines of a file; `None` if it has no points.
    pub(super) fn of(lines: &[Row<'_>], reading: &Reading) -> Result<Option<Self>, RecordError> {
        let Some(sample) = sample(lines, reading) else {
            return Ok(None);
        };
        let values = |row: &_| sample.fields(*row).into_iter().map(fields::trimmed).collect();
        let points: Vec<Vec<_>> = sample.rows.iter().map(values).collect();
        check_commas(&sample, reading)?;
        let mut layout = match mixed_dimension(&sample, reading)? {
            Some(dimension) => Self { start: sample.start, dimension, ..Self::default() },
            None => Self::of_columns(&sample, (&points, lines.len() >= SAMPLE_LINES), reading)?,
        };
        layout.notes.extend(doubt_about_header(&sample, reading));
        if let titles @ 1.. = sample.titles {
            let note = format!("has title rows above its header ({titles}); they are skipped");
            layout.notes.push(note);
        }
        let is_marked = |line: &&Row<'_>| {
            line.offset > sample.header.unwrap_or(sample.rows[0]).offset
                && comments::has_mark(line.text)
        };
        let is_row = |line: &&Row<'_>| layout.cells.iter().any(|it| it.is_marked_row(line.text));
        let (rows, others): (Vec<Row<'_>>, _) = lines.iter().filter(is_marked).partition(is_row);
        for (lines, note) in [
            (rows, "has rows whose first field starts with `#`; they are read as data"),
            (others, "has comment lines (`#`) among its rows; they get no assignment"),
        ] {
            layout.notes.extend((!lines.is_empty()).then(|| note.to_owned()));
        }
        Ok(Some(layout))
    }

    fn of_columns(
        sample: &Sample<'_>,
        (points, has_more): (&Values<'_>, bool),
        reading: &Reading,
    ) -> Result<Self, RecordError> {
        let (mut notes, width) = (Vec::new(), points[0].len());
        let (header, is_index_unnamed) = names(sample, points);
        let columns = Columns { names: &header, count: width };
        let take =
            columns.choose(reading, &aside(&columns, points, is_index_unnamed, &mut notes))?;
        for &at in &take {
            check_column(&columns, (points, has_more), at, take.len())
                .map_err(|what| RecordError { offset: Some(sample.rows[0].offset), what })?;
            notes.extend(doubt_about_column(&columns, points, at));
        }
        if take.len() > 1 && reading.columns.is_empty() {
            notes.extend(take.iter().find_map(|&at| doubt_about_index(&columns, at)));
        }
        let decimal = reading.decimal.map_or_else(|| decimal(sample, points, &take), Ok)?;
        if decimal == Decimal::Comma {
            notes.push(match sample.delimiter {
                _ if width == 1 => "has decimal commas".to_owned(),
                None => "has decimal commas and blanks between columns".to_owned(),
                Some(b'\t') => "has decimal commas and tabs between columns".to_owned(),
                Some(byte) => format!("has decimal commas and `{}` between columns", byte as char),
            });
        }
        let skips_totals = reading.totals == sniff::Totals::Skip;
        let cells = Cells { delimiter: sample.delimiter, decimal, width, take, skips_totals };
        Ok(Self {
            start: sample.start,
            dimension: cells.take.len(),
            names: columns.names_of(&cells.take),
            cells: (!is_plain(sample, points, &cells)).then_some(cells),
            header,
            notes,
        })
    }
}

/// The sample under the user's options, and with what a model knows about its own names.
fn sample<'a>(lines: &[Row<'a>], reading: &Reading) -> Option<Sample<'a>> {
    let like = reading.like.iter().filter(|name| !name.as_bytes().is_number());
    let names: Vec<String> =
        reading.columns.iter().chain(&reading.drop).chain(like).cloned().collect();
    let with = |has_header| {
        let Reading { delimiter, decimal, .. } = *reading;
        Sample::of(lines, Hints { delimiter, decimal, has_header, names: &names })
    };
    let found = match reading.header {
        Header::Yes => return with(Some(true)),
        Header::No => return with(Some(false)),
        Header::Auto | Header::Text => with(None)?,
    };
    let top = found.fields(found.header.unwrap_or(found.rows[0]));
    // In another order, the names of a model that are numbers may be a point.
    let mut rest = top.iter();
    let is_next = |name: &String| rest.any(|field| field.text() == name.as_bytes());
    let is_like = !reading.like.is_empty() && reading.like.iter().all(is_next);
    let is_bare = |field: &&[u8]| field.is_number() && !field.is_quoted();
    match found.header {
        None if is_like && found.rows.len() > 1 => with(Some(true)),
        Some(_) if reading.header == Header::Text && top.iter().any(is_bare) => with(Some(false)),
        _ => Some(found),
    }
}

/// The decimal separator of the coordinates, which are all numbers.
fn decimal(sample: &Sample<'_>, points: &Values<'_>, take: &[usize]) -> Result<Decimal, String> {
    let column = |&at: &usize| points.iter().filter_map(move |row| row.get(at)).map(|it| &**it);
    let columns = Vec::from_iter(take.iter().map(column));
    let between = (points[0].len() > 1).then(|| sample.delimiter.unwrap_or(b' '));
    let found = sniff::points(&columns, between);
    if found == Points::Thousands {
        return Ok(Decimal::Comma);
    }
    let cells = columns.into_iter().flatten().map(Cow::Borrowed);
    match (sniff::decimal(cells, sample.delimiter)?, found) {
        (Decimal::Point, Points::Doubtful(what)) => Err(what),
        (decimal, _) => Ok(decimal),
    }
}

/// Decimal commas between commas look like twice as many columns as there are names.
fn check_commas(sample: &Sample<'_>, reading: &Reading) -> Result<(), RecordError> {
    let first = sample.rows[0];
    let (names, width) =
        (sample.header.map_or(0, |it| sample.fields(it).len()), sample.fields(first).len());
    let is_detected = reading.delimiter.is_none() && sample.delimiter == Some(b',');
    if !is_detected || first.text.contains(&b'"') || width != 2 * names {
        return Ok(());
    }
    let remedy = match names {
        1 => "pass --decimal comma",
        _ => "save it with semicolons between columns",
    };
    let what = format!(
        "has {width} fields, but the header has {names}: if these are decimal commas, {remedy}; \
         otherwise pass --delimiter ,"
    );
    Err(RecordError { offset: Some(first.offset), what })
}

/// The names of the columns, and whether that of the row index was left out, as R does.
fn names(sample: &Sample<'_>, points: &Values<'_>) -> (Vec<String>, bool) {
    let Some(header) = sample.header else {
        return (Vec::new(), false);
    };
    let name = |field| String::from_utf8_lossy(&fields::trimmed(field)).into_owned();
    let mut names: Vec<String> = sample.fields(header).into_iter().map(name).collect();
    let width = points[0].len();
    while names.len() > width && names.last().is_some_and(String::is_empty) {
        names.pop();
    }
    // Rows that end with a delimiter lack the last name, not the first.
    let is_trailing = |row: &Vec<Cow<'_, [u8]>>| row.last().is_some_and(|it| it.is_empty());
    if names.len() + 1 == width && points.iter().all(is_trailing) {
        names.push(String::new());
    }
    // A title such as `Points` is a field short too, but then the first column is no index.
    let numbers = || points.iter().map(|row| cells::integer(&row[0]));
    let has_index = header.text.contains(&b'"')
        || points.iter().all(|row| !sniff::is_any_number(&row[0]))
        || numbers().zip(1..).all(|(it, place)| it == Some(place) || it.is_some() && width > 2);
    let is_short = names.len() + 1 == width && has_index;
    if is_short {
        names.insert(0, String::new());
    }
    if names.len() == width { (names, is_short) } else { (Vec::new(), false) }
}

/// The numbers per line, if the lines mix several delimiters. Fails if that is ambiguous.
fn mixed_dimension(sample: &Sample<'_>, reading: &Reading) -> Result<Option<usize>, RecordError> {
    let is_free = reading.columns.is_empty() && reading.drop.is_empty();
    if !is_free || reading.delimiter.is_some() || reading.decimal == Some(Decimal::Comma) {
        return Ok(None);
    }
    let (mut point, mut count) = (Vec::new(), None);
    let is_mixed = sample.rows.iter().all(|row| {
        let fields = sample.fields(*row);
        numbers::parse(row.text, &mut point).is_ok()
            && *count.get_or_insert(point.len()) == point.len()
            && fields.iter().all(|field| !field.text().is_empty())
            && !fields.iter().all(Cell::is_number)
    });
    if !is_mixed {
        return Ok(None);
    }
    let has_commas = |row: &&Row<'_>| {
        let words = fields::split_or_align(row.text, None);
        let is_comma = |it: &&[u8]| it.contains(&b',') && sniff::is_number(it, Decimal::Comma);
        words.len() > 1 && words.iter().all(is_comma)
    };
    let Some(row) = sample.rows.iter().find(has_commas).filter(|_| reading.decimal.is_none())
    else {
        return Ok(count);
    };
    let what = format!(
        "`{}` may have decimal commas, or commas between numbers: pass --decimal comma or \
         --decimal point",
        String::from_utf8_lossy(row.text).escape_debug()
    );
    Err(RecordError { offset: Some(row.offset), what })
}

/// Whether the lines hold only the coordinates, in plain notation.
fn is_plain(sample: &Sample<'_>, points: &Values<'_>, cells: &Cells) -> bool {
    let takes_all = cells.take.iter().copied().eq(0..cells.width);
    if !takes_all || cells.decimal == Decimal::Comma || cells.delimiter == Some(b'|') {
        return false;
    }
    // Other delimiters reveal a missing cell, but tabs would be parsed as plain whitespace.
    if cells.delimiter == Some(b'\t') && points.iter().flatten().any(|cell| cell.is_empty()) {
        return false;
    }
    let mut point = Vec::new();
    // Errors in later lines are reported when they are read.
    sample.rows.iter().zip(points).enumerate().all(|(at, (row, found))| {
        let is_read = numbers::parse(row.text, &mut point).is_ok();
        let is_wrong = !is_read && at > 0 && !found.iter().all(|it| sniff::is_any_number(it));
        !row.text.contains(&b'"') && (is_read && point.len() == found.len() || is_wrong)
    })
}

/// A note on a first row that may be a point and may be a header.
fn doubt_about_header(sample: &Sample<'_>, reading: &Reading) -> Option<String> {
    let top = sample.header.unwrap_or(sample.rows[0]);
    let (fields, line) = (sample.fields(top), String::from_utf8_lossy(top.text));
    let line = line.trim().escape_debug();
    if sample.header.is_some() {
        let is_bare_id = fields.len() > 1 && fields[1..].iter().all(|it| it.text().is_empty());
        let is_open = sample.titles == 0 && (is_bare_id || fields.iter().any(Cell::is_number));
        return is_open
            .then(|| format!("has the header `{line}`; if that is a point, pass --header no"));
    }
    // As in `sample,400,410,420` or `0,1`.
    let labelled = usize::from(!fields[0].is_number());
    let names: Vec<i64> =
        fields[labelled..].iter().map(|it| cells::integer(it.text())).collect::<Option<_>>()?;
    let mut below = sample.rows[1..].iter().flat_map(|row| sample.fields(*row));
    let has_fractions = below.all(|it| cells::integer(it.text()).is_none());
    let is_counted = matches!(names.first(), Some(0 | 1900..2100))
        && names.is_sorted_by(|a, b| a.checked_add(1) == Some(*b));
    let is_axis = names.len() >= 3 && names.is_sorted_by(|a, b| a < b);
    let may_be_names =
        (is_counted || is_axis) && has_fractions || is_axis && (is_counted || labelled == 1);
    (may_be_names && reading.header == Header::Auto && sample.rows.len() > 1)
        .then(|| format!("starts with the point `{line}`; if that is a header, pass --header yes"))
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

    fn lines(text: &str) -> Vec<Row<'_>> {
        let mut offset = 0;
        let lines = text.split('\n').map(|line| {
            let start = offset;
            offset += line.len() as u64 + 1;
            Row { offset: start, text: line.as_bytes() }
        });
        lines.collect()
    }

    /// The first point's line, counted from 0, the coordinates' indexes, and their names.
    fn found(text: &str, reading: &Reading) -> Result<(usize, Vec<usize>, String), String> {
        let lines = lines(text);
        let detected = Layout::of(&lines, reading).map_err(|wrong| wrong.what)?;
        let detected = detected.ok_or("nothing")?;
        let start =
            lines.iter().position(|it| it.offset >= detected.start && !comments::has_mark(it.text));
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
        check(",0,1,2\n0,0.5,1.5,2.5\n1,1.0,2.0,3.0", 1, &[1, 2, 3], "0 1 2");
        check("Points\n5;2\n7;4", 1, &[0, 1], "");
        check("Points\nof today\n5,2,1\n7,4,1", 2, &[0, 1, 2], "");
        check("Title\n,v\n0,1.5\n1,2.5", 2, &[1], "v");
        check("a b\n1 5 6\n2 7 8", 1, &[1, 2], "a b");
    }

    #[test]
    fn a_coordinate_without_a_name_gets_a_note() {
        let found = Layout::of(&lines("a,b,\n1.5,2,0\n3.5,4,1"), &Reading::default());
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
