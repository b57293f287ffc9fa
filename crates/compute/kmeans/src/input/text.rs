//! Points in text files. The first lines decide how the others are read.
//!
//! Lines of plain numbers take the fast path through [`numbers`]; all others go through [`Cells`].
//! Blank lines and comments are not rows. A row of empty fields is a row of missing values, unless
//! only such rows follow it: spreadsheets pad tables with them.

use mapreduce_data::sniff::{self, ENDS_WITH_TOTAL, Totals, comments};
use mapreduce_data::{Compression, CsvOptions, Encoding, Found, Reader, Split, fields};

use crate::input::cells::{Cells, Decimal, Row};
use crate::input::columns::Reading;
use crate::input::layout::{Layout, RecordError, SAMPLE_LINES};
use crate::input::{Facts, Format, InputError, MISSING_HINT, Segment, numbers};

/// How a file of lines is read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct TextFormat {
    pub(crate) compression: Compression,
    pub(crate) encoding: Encoding,
    /// The records before this offset, in decompressed bytes, are not rows.
    pub(crate) header: u64,
    /// The layout of the cells; `None` if the lines hold only numbers.
    pub(crate) cells: Option<Cells>,
    pub(crate) lines: Lines,
}

/// Where a file can be split.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Lines {
    /// At any line feed.
    Apart,
    /// Nowhere: it is compressed, or must be transcoded from its start.
    Whole,
    /// Nowhere: quoted cells contain line feeds.
    Quoted,
}

/// Detects the format of a text file.
pub(crate) fn inspect(
    found: &Found,
    compression: Compression,
    reading: &Reading,
) -> Result<Option<(Segment, Facts)>, InputError> {
    let mut text = TextFormat {
        compression,
        encoding: reading.encoding,
        header: 0,
        cells: None,
        lines: Lines::Quoted,
    };
    let segment = |text: &TextFormat| Segment {
        location: found.location.clone(),
        size: found.len,
        format: Format::Text(text.clone()),
        start: 0,
        length: found.len,
    };
    let mut reader = Reader::open(&split(&segment(&text), &text))?;
    let (is_cuttable, is_plain) = (reader.is_cuttable(), reader.is_plain());
    let said: Vec<String> = reader.notes().iter().map(|note| format!("is {note}")).collect();
    let lines = first_lines(&mut reader)?;
    let lines = lines.iter().map(|(offset, text)| sniff::Row { offset: *offset, text });
    let lines: Vec<_> = lines.collect();
    for line in &lines {
        let checked = reading.encoding.or_utf8().check(line.text);
        checked.map_err(|(_, error)| {
            at_line(&segment(&text), &text, line.offset, error.to_string())
        })?;
    }
    let detected =
        Layout::of(&lines, reading).map_err(|RecordError { offset, what }| match offset {
            Some(offset) => at_line(&segment(&text), &text, offset, what),
            None => InputError::file(&found.location, what),
        })?;
    let Some(detected) = detected else {
        return Ok(None);
    };
    let Layout { start, cells, dimension, names, header, mut notes } = detected;
    notes.splice(0..0, said);
    text.header = start;
    if is_plain {
        // No further decoding is needed.
        text.encoding = Encoding::Bytes;
    }
    // Non-numeric cells may contain line feeds.
    let has_quotes = lines.iter().any(|line| line.offset >= start && line.text.contains(&b'"'));
    let has_text = cells.as_ref().is_some_and(|cells| cells.take.len() < cells.width);
    let width = cells.as_ref().map_or(dimension, |cells| cells.width);
    text.cells = cells;
    let has_quoted_ends =
        (has_quotes || has_text) && survey(&segment(&text), &text, reading.totals)?;
    text.lines = match is_cuttable {
        _ if has_quoted_ends => Lines::Quoted,
        true => Lines::Apart,
        false => Lines::Whole,
    };
    if is_cuttable && text.lines == Lines::Quoted {
        notes.push("has line breaks in quotes, so one mapper reads it".to_owned());
    }
    let facts = Facts { dimension, names, header, width, notes };
    Ok(Some((segment(&text), facts)))
}

/// The first lines that are not empty. Those that start with `#` have a limit of their own.
fn first_lines(reader: &mut Reader) -> Result<Vec<(u64, Vec<u8>)>, InputError> {
    let mut lines = Vec::new();
    let (mut plain, mut marked) = (0, 0);
    while let Some(block) = reader.next_block()? {
        for (offset, text) in block.records() {
            if comments::has_mark(text) {
                marked += 1;
                if marked > SAMPLE_LINES {
                    continue;
                }
            } else if is_blank(text) && !text.contains(&b'\t') {
                continue;
            } else {
                plain += 1;
            }
            lines.push((offset, text.to_vec()));
            if plain == SAMPLE_LINES {
                return Ok(lines);
            }
        }
    }
    Ok(lines)
}

/// Reads all records after the header, and returns true if one spans several lines. It also checks
/// whether the last one is a total.
fn survey(segment: &Segment, text: &TextFormat, totals: Totals) -> Result<bool, InputError> {
    let delimiter = text.cells.as_ref().and_then(|cells| cells.delimiter);
    let (mut has_quoted_ends, mut ends_with_total) = (false, false);
    let mut reader = Reader::open(&split(segment, text))?;
    while let Some(block) = reader.next_block()? {
        let records = block.records().filter(|(offset, _)| *offset >= text.header);
        let records: Vec<&[u8]> = records.map(|(_, record)| record).collect();
        has_quoted_ends |= records.iter().any(|record| record.contains(&b'\n'));
        let is_total =
            |record: &&[u8]| fields::starts_with_total(record, delimiter.unwrap_or(b' '));
        ends_with_total = records.iter().rev().find_map(is_total).unwrap_or(ends_with_total);
    }
    if ends_with_total && totals == Totals::Refuse {
        return Err(InputError::file(&segment.location, ENDS_WITH_TOTAL));
    }
    Ok(has_quoted_ends)
}

/// Calls `visit` with the coordinates and the text of every row that starts in the segment, until
/// it returns false. With `allow_missing`, missing values are NaN.
pub(crate) fn read(
    segment: &Segment,
    text: &TextFormat,
    (dimension, allow_missing): (usize, bool),
    mut visit: impl FnMut(&[f64], &[u8]) -> bool,
) -> Result<(), InputError> {
    let mut row = Vec::with_capacity(dimension);
    let all_missing = vec![f64::NAN; dimension];
    // The offset and length of a run of empty rows: they count only if another row follows.
    let mut empty: Option<(u64, u64)> = None;
    let check_empty = |offset| match allow_missing {
        true => Ok(()),
        false => Err(at_line(segment, text, offset, format!("every field is empty{MISSING_HINT}"))),
    };
    let mut reader = Reader::open(&split(segment, text))?;
    while let Some(block) = reader.next_block()? {
        for (offset, line) in block.records() {
            if offset < text.header {
                continue;
            }
            let parsed = parse(text, line, (dimension, allow_missing), &mut row);
            match parsed.map_err(|what| at_line(segment, text, offset, what))? {
                Row::Ignored => {}
                Row::Empty => empty.get_or_insert((offset, 0)).1 += 1,
                Row::Point => {
                    if let Some((first, count)) = empty.take() {
                        check_empty(first)?;
                        if !(0..count).all(|_| visit(&all_missing, &[])) {
                            return Ok(());
                        }
                    }
                    if !visit(&row, line) {
                        return Ok(());
                    }
                }
            }
        }
    }
    if let Some((first, count)) = empty
        && has_rows_after(segment, text, dimension)?
    {
        check_empty(first)?;
        for _ in 0..count {
            if !visit(&all_missing, &[]) {
                break;
            }
        }
    }
    Ok(())
}

/// Whether a row that is not empty follows the segment in its file.
fn has_rows_after(
    segment: &Segment,
    text: &TextFormat,
    dimension: usize,
) -> Result<bool, InputError> {
    let start = segment.start + segment.length;
    if start >= segment.size {
        return Ok(false);
    }
    let rest = Segment { start, length: segment.size - start, ..segment.clone() };
    let mut row = Vec::new();
    let mut reader = Reader::open(&split(&rest, text))?;
    while let Some(block) = reader.next_block()? {
        for (_, line) in block.records() {
            let parsed = parse(text, line, (dimension, true), &mut row);
            if !matches!(parsed, Ok(Row::Empty | Row::Ignored)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Parses one line into `row`.
fn parse(
    text: &TextFormat,
    line: &[u8],
    (dimension, allow_missing): (usize, bool),
    row: &mut Vec<f64>,
) -> Result<Row, String> {
    let Some(cells) = &text.cells else {
        return match numbers::parse(line, row) {
            Ok(()) if row.len() == dimension => Ok(Row::Point),
            parsed => parse_irregular(line, parsed.err(), (dimension, allow_missing), row),
        };
    };
    if is_empty_row(line, cells.width) {
        return Ok(Row::Empty);
    }
    if is_blank(line) && !(comments::has_mark(line) && cells.is_marked_row(line)) {
        return Ok(Row::Ignored);
    }
    cells.parse(line, allow_missing, row).map_err(|what| match cells.parse(line, true, row) {
        Ok(_) => what + MISSING_HINT,
        Err(_) => what + comma_hint(cells, line),
    })
}

/// Whether a line is empty or starts like a comment.
fn is_blank(line: &[u8]) -> bool {
    line.trim_ascii_start().is_empty() || comments::has_mark(line)
}

/// Whether a line is a row in which every field is empty, in a table of `width` columns.
fn is_empty_row(line: &[u8], width: usize) -> bool {
    let tabs = || line.iter().filter(|byte| **byte == b'\t').count();
    line.iter().all(|byte| b",;|\t\r \"".contains(byte))
        && (!line.trim_ascii().is_empty() || width > 1 && tabs() == width - 1)
}

/// Handles a line that is not a point in a file of plain numbers.
fn parse_irregular(
    line: &[u8],
    error: Option<String>,
    (dimension, allow_missing): (usize, bool),
    row: &mut Vec<f64>,
) -> Result<Row, String> {
    if is_empty_row(line, dimension) {
        return Ok(Row::Empty);
    }
    if is_blank(line) {
        return Ok(Row::Ignored);
    }
    let count = row.len();
    let what = error
        .unwrap_or_else(|| format!("has {count} numbers where the first point has {dimension}"));
    let cells = Cells {
        delimiter: [b',', b';', b'\t'].into_iter().find(|byte| line.contains(byte)),
        decimal: Decimal::Point,
        width: dimension,
        take: (0..dimension).collect(),
        skips_totals: false,
    };
    let has_missing =
        cells.parse(line, true, row).is_ok() && row.iter().any(|value| value.is_nan());
    match (has_missing, allow_missing) {
        (true, true) => Ok(Row::Point),
        (true, false) => Err(what + MISSING_HINT),
        (false, _) => {
            let delimiter = [b';', b'\t'].into_iter().find(|byte| line.contains(byte));
            Err(what + comma_hint(&Cells { delimiter, ..cells }, line))
        }
    }
}

/// Advice for an invalid line that would be a point with decimal commas; otherwise empty.
fn comma_hint(cells: &Cells, line: &[u8]) -> &'static str {
    let cells = Cells { decimal: Decimal::Comma, ..cells.clone() };
    match cells.parse(line, true, &mut Vec::new()) {
        Ok(Row::Point) if line.contains(&b',') => {
            "; if it has decimal commas, pass --decimal comma"
        }
        _ => "",
    }
}

/// The lines that start in a range of a file.
fn split(segment: &Segment, text: &TextFormat) -> Split {
    let format = match text.lines {
        Lines::Quoted => mapreduce_data::Format::Csv(CsvOptions::default()),
        Lines::Apart | Lines::Whole => mapreduce_data::Format::Text,
    };
    Split {
        input: 0,
        location: segment.location.clone(),
        start: segment.start,
        len: segment.length,
        file_len: segment.size,
        format,
        compression: text.compression,
        encoding: text.encoding,
    }
}

/// Builds an error with the line number of an offset. Lines are counted only on this path.
fn at_line(segment: &Segment, text: &TextFormat, offset: u64, what: String) -> InputError {
    let whole = Segment { start: 0, length: segment.size, ..segment.clone() };
    let count = || -> Result<u64, mapreduce_data::InputError> {
        let mut reader = Reader::open(&split(&whole, text))?;
        let mut line = 1;
        while let Some(block) = reader.next_block()? {
            for (start, record) in block.records() {
                if start >= offset {
                    return Ok(line);
                }
                line += 1 + record.iter().filter(|byte| **byte == b'\n').count() as u64;
            }
        }
        Ok(line)
    };
    match count() {
        Ok(line) => InputError::Line { path: segment.location.clone(), line, what },
        Err(error) => error.into(),
    }
}
