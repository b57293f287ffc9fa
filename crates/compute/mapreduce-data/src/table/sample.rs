//! The first records of a file, and whether they start with a header.

use std::collections::BTreeSet;

use crate::error::{InputError, TaskError};
use crate::fields;
use crate::input::{self, Reader};
use crate::progress::Cancel;
use crate::sniff;
use crate::split::{CsvOptions, Format, Split};
use crate::table::{Cell, Column, Kind, json, positional_name};

/// The most records sampled from one file.
pub(super) const ROWS_MAX: usize = 1_000;
/// The most rows above a header that are recognized as titles or comments.
const TITLE_ROWS_MAX: usize = 20;
/// Sampling stops after this many bytes, once it has two records.
const BYTES_MAX: usize = 256 << 10;
/// How much of a table's JSON Lines is searched for a key that the samples lack.
pub(super) const SEARCH_BYTES_MAX: usize = 256 << 20;
/// Common spellings of a missing value. They are not null unless the user says so, but they are no
/// evidence about a header or about a column's type.
const NULLS: [&[u8]; 10] =
    [b"NA", b"N/A", b"n/a", b"#N/A", b"NULL", b"null", b"None", b"\\N", b"-", b"?"];

/// A record and its position in the file.
pub(super) type Record = (u64, Vec<u8>);

/// Groups a plan's splits by file.
pub(super) fn files(splits: &[Split]) -> impl Iterator<Item = &[Split]> {
    splits.chunk_by(|a, b| a.input == b.input && a.location == b.location && a.start < b.start)
}

/// The whole text file that a split is part of.
pub(super) fn whole(split: &Split, format: Format) -> Split {
    Split { start: 0, len: split.file_len, format, ..split.clone() }
}

/// The first non-blank records of a split's file, including any header.
pub(super) fn records(
    split: &Split,
    format: &Format,
    max: usize,
) -> Result<Vec<Record>, InputError> {
    let format = match format {
        Format::Csv(csv) => Format::Csv(CsvOptions { header: false, ..*csv }),
        other => other.clone(),
    };
    let mut reader = Reader::open(&whole(split, format))?;
    let (mut found, mut bytes) = (Vec::new(), 0);
    while let Some(block) = reader.next_block()? {
        for (position, record) in block.records() {
            if found.is_empty() && is_preamble(record) || record.trim_ascii().is_empty() {
                continue;
            }
            found.push((position, record.to_vec()));
            bytes += record.len();
            if found.len() >= max || (bytes >= BYTES_MAX && found.len() > 1) {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

const fn is_preamble(record: &[u8]) -> bool {
    sniff::stated_delimiter(record).is_some()
}

/// Refuses a file whose header is not its first line, which is all that a reader drops.
fn check_header_is_first(split: &Split) -> Result<(), InputError> {
    let mut reader = Reader::open(&whole(split, Format::Text))?;
    let first = reader.next_block()?.and_then(|it| it.records().next());
    let is_blank = |line: &[u8]| split.format != Format::Text && line.trim_ascii().is_empty();
    let is_above = first.is_some_and(|(_, line)| is_preamble(line) || is_blank(line));
    if !is_above || first_record(split)?.is_none() {
        return Ok(());
    }
    Err(InputError::Unsupported {
        location: split.location.clone(),
        reason: "a blank line or `sep=` is above its header: remove that line, or give a mapper \
                 table rows with --rows csv"
            .to_owned(),
    })
}

/// The first non-blank record of a split's file, and its position.
pub(crate) fn first_record(split: &Split) -> Result<Option<Record>, InputError> {
    Ok(records(split, &split.format, 1)?.pop())
}

/// Searches a JSON Lines file for a key, until `budget` bytes have been read.
pub(super) fn find_key(
    split: &Split,
    name: &str,
    budget: &mut usize,
    cancel: &Cancel,
) -> Result<Option<Column>, TaskError> {
    let quoted = format!("\"{name}\"");
    let finder = memchr::memmem::Finder::new(&quoted);
    let mut reader = Reader::open(&whole(split, Format::JsonLines))?;
    while *budget > 0
        && let Some(block) = reader.next_block()?
    {
        cancel.check()?;
        for (_, record) in block.records() {
            *budget = budget.saturating_sub(record.len() + 1);
            let members = finder.find(record).and_then(|_| json::members(record));
            if let Some((_, cell)) = members.iter().flatten().find(|(key, _)| key == name) {
                let (name, kind) = (name.to_owned(), json::suggested_kind(cell));
                return Ok(Some(Column { name, kind }));
            }
        }
    }
    Ok(None)
}

/// The fields of a record. A quote that is never closed is an ordinary character.
pub(super) fn split_fields(record: &[u8], delimiter: u8) -> Vec<&[u8]> {
    let mut found = fields::split(record, delimiter);
    let is_unclosed = |last: &mut &[u8]| {
        last.first() == Some(&b'"') && memchr::memchr_iter(b'"', last).count() % 2 == 1
    };
    if let Some(rest) = found.pop_if(is_unclosed) {
        found.extend(rest.split(|byte| *byte == delimiter));
    }
    found
}

pub(super) fn cells<'a>(record: &'a [u8], delimiter: u8, null: Option<&str>) -> Vec<Cell<'a>> {
    let fields = split_fields(record, delimiter).into_iter();
    fields.map(|field| Cell::of_field(field, delimiter, null)).collect()
}

/// The column names in a header. Empty and repeated names are made unique.
pub(super) fn names(header: &[u8], delimiter: u8) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let name = |(at, cell): (usize, &Cell<'_>)| {
        let mut name = String::from_utf8_lossy(cell.text()).trim().to_owned();
        if name.is_empty() {
            name = positional_name(at);
        }
        while !seen.insert(name.clone()) {
            name = format!("{name}_{}", at + 1);
        }
        name
    };
    cells(header, delimiter, None).iter().enumerate().map(name).collect()
}

pub(super) fn is_missing(cell: &Cell<'_>) -> bool {
    cell.kind() == Kind::Null || NULLS.contains(&cell.text())
}

/// The type that a sampled CSV value suggests for its column.
pub(super) fn suggested_kind(cell: &Cell<'_>) -> Kind {
    if is_missing(cell) { Kind::Null } else { cell.inferred() }
}

/// The evidence in a file's rows on whether the first one is a header.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Evidence {
    /// It has text above a column of numbers or dates, or consecutive years above other values.
    Header,
    /// It has a number or date that names no column, or else text that occurs again in its column.
    Data,
    /// Every column is text.
    None,
}

pub(super) fn evidence(rows: &[Vec<Cell<'_>>]) -> Evidence {
    let Some((first, rest)) = rows.split_first() else {
        return Evidence::None;
    };
    let is_value = |cell: &Cell<'_>| {
        let is_numeric = |byte: &u8| byte.is_ascii_digit() || b"+-.,:/ TZ%$".contains(byte);
        let text = cell.text();
        cell.inferred() != Kind::Text
            || (text.iter().any(u8::is_ascii_digit)
                && text.iter().all(is_numeric)
                && !text[0].is_ascii_alphabetic())
    };
    let years = year_headings(first, rest);
    let (mut has_name, mut may_be_data) = (false, false);
    for (at, top) in first.iter().enumerate().filter(|(_, top)| !is_missing(top)) {
        let below = rest.iter().filter_map(|row| row.get(at));
        let mut below = below.filter(|cell| !is_missing(cell)).peekable();
        let is_empty = below.peek().is_none();
        if below.clone().any(|cell| cell.text() == top.text()) {
            if is_value(top) {
                return Evidence::Data;
            }
            // A list of words under the heading `word` may well contain that word.
            may_be_data = true;
        } else if years.contains(&at) {
            has_name = true;
        } else if !is_value(top) {
            has_name |= !is_empty && below.all(is_value);
        } else if is_date(top) && below.all(|cell| cell.inferred() == Kind::Number) {
            // Wide tables name columns after dates, but only another name confirms the header.
            may_be_data = true;
        } else {
            return Evidence::Data;
        }
    }
    match (has_name, may_be_data) {
        (true, _) => Evidence::Header,
        (false, true) => Evidence::Data,
        (false, false) => Evidence::None,
    }
}

/// The index of a header that follows comments or mostly empty rows, as in an exported report.
/// `names` are columns that the job refers to.
pub(super) fn header_below_titles(
    records: &[Record],
    delimiter: u8,
    names: &[String],
) -> Option<usize> {
    let rows = records.iter().map(|(_, text)| cells(text, delimiter, None));
    let rows: Vec<Vec<Cell<'_>>> = rows.collect();
    // The last row may be a footer.
    let width = rows.iter().rev().take(2).map(Vec::len).max()?;
    let is_title = |row: &&Vec<Cell<'_>>| {
        let filled = row.iter().filter(|cell| cell.kind() != Kind::Null);
        row[0].text().starts_with(b"#") || filled.count() * 2 <= width
    };
    let at = rows.iter().take_while(is_title).count();
    let is_wanted = |cell: &Cell<'_>| {
        let is_own = |name: &String| cell.text().trim_ascii().eq_ignore_ascii_case(name.as_bytes());
        cell.inferred() == Kind::Text && names.iter().any(is_own)
    };
    let is_header = (1..=TITLE_ROWS_MAX).contains(&at)
        && (rows.get(at)?.iter().any(is_wanted) || evidence(&rows[at..]) == Evidence::Header);
    is_header.then_some(at)
}

/// Whether a cell is three numbers joined by one separator, such as `2024-01-31` or `1/31/24`.
fn is_date(cell: &Cell<'_>) -> bool {
    b"-/.".iter().any(|separator| {
        let mut parts = cell.text().split(|byte| byte == separator);
        parts.clone().count() == 3
            && parts.all(|part| !part.is_empty() && part.iter().all(u8::is_ascii_digit))
    })
}

/// The columns that are named after consecutive years, as in `country,2022,2023`. Rows of data
/// such as `season,2022,2023` differ in that other rows have years in the same columns.
fn year_headings(first: &[Cell<'_>], rest: &[Vec<Cell<'_>>]) -> BTreeSet<usize> {
    let year = |row: &[Cell<'_>], at: usize| {
        let year: u16 = str::from_utf8(row.get(at)?.text()).ok()?.parse().ok()?;
        (1900..=2100).contains(&year).then_some(year)
    };
    let is_pair = |at: &usize| {
        let pair = |row: &[Cell<'_>]| (year(row, at - 1), year(row, *at));
        // Amounts may look like years by chance, but not in a tenth of the rows.
        let alike = rest.iter().filter(|row| pair(row) != (None, None));
        matches!(pair(first), (Some(left), Some(right)) if left.abs_diff(right) == 1)
            && alike.count() * 10 < rest.len()
    };
    let pairs = (1..first.len()).filter(is_pair);
    pairs.flat_map(|at| [at - 1, at]).collect()
}

/// Gives a file's splits another format, and cuts it again if that moves record boundaries.
pub(super) fn reformat(
    file: &[Split],
    format: &Format,
    out: &mut Vec<Split>,
) -> Result<(), InputError> {
    let quoting = |format: &Format| match format {
        Format::Csv(csv) if csv.multiline => Some(csv.delimiter),
        _ => None,
    };
    if file.len() > 1 && quoting(format).is_some() && quoting(format) != quoting(&file[0].format) {
        return input::cut_text(&whole(&file[0], format.clone()), file.len() as u64, out);
    }
    out.extend(file.iter().map(|split| Split { format: format.clone(), ..split.clone() }));
    Ok(())
}

/// Whether a file is a job's output other than the first. Table jobs write their header only once.
pub(super) fn is_later_part(location: &str) -> bool {
    let name = location.rsplit('/').next().unwrap_or_default();
    name.starts_with("mr-out-") && name != "mr-out-0"
}

/// The first part of the job output that a later part belongs to.
pub(crate) fn first_part(split: &Split) -> Result<Split, InputError> {
    let directory = split.location.rsplit_once('/').map_or(".", |(parent, _)| parent);
    let location = format!("{directory}/mr-out-0");
    let Some(file_len) = input::len_now(&location)? else {
        return Err(InputError::Missing { location });
    };
    Ok(Split { location, file_len, ..split.clone() })
}

/// Marks the first record of every CSV or text file as a header, which is not read as a record.
pub(crate) fn skip_headers(splits: &[Split]) -> Result<Vec<Split>, InputError> {
    let (mut out, mut first_part) = (Vec::new(), None);
    for file in files(splits) {
        let split = &file[0];
        let csv = match split.format {
            Format::Csv(csv) => csv,
            Format::Text => CsvOptions { multiline: false, ..CsvOptions::default() },
            Format::JsonLines | Format::Parquet => {
                out.extend_from_slice(file);
                continue;
            }
        };
        if split.location.ends_with("/mr-out-0") {
            first_part = first_record(split)?;
        }
        let header = !is_later_part(&split.location)
            || first_part.is_none()
            || first_record(split)? == first_part;
        if header {
            check_header_is_first(split)?;
        }
        reformat(file, &Format::Csv(CsvOptions { header, ..csv }), &mut out)?;
    }
    Ok(out)
}

/// Whether a file starts with what may be a header and would be read as a record.
pub(crate) fn may_have_header(split: &Split) -> Result<bool, InputError> {
    let fallback = match split.format {
        Format::Csv(csv) if !csv.header => Some(csv.delimiter),
        Format::Text => None,
        _ => return Ok(false),
    };
    let records = records(split, &split.format, ROWS_MAX)?;
    let lines = records.iter().map(|(_, record)| record.as_slice());
    let Some(delimiter) = fields::delimiter(lines.clone()).or(fallback) else {
        return Ok(false);
    };
    let rows: Vec<_> = lines.map(|line| cells(line, delimiter, None)).collect();
    Ok(match evidence(&rows) {
        Evidence::Header => true,
        Evidence::Data => false,
        Evidence::None => fallback.is_some() && !is_later_part(&split.location),
    })
}

/// Undoes the splitting of files that may have a header. A program that reads a header expects it
/// on its first line, and would take a data row for it in every split but the first.
pub(crate) fn keep_headers_whole(splits: &[Split]) -> Result<Vec<Split>, InputError> {
    let mut out = Vec::new();
    for file in files(splits) {
        if file.len() > 1 && may_have_header(&file[0])? {
            out.push(whole(&file[0], file[0].format.clone()));
        } else {
            out.extend_from_slice(file);
        }
    }
    Ok(out)
}
