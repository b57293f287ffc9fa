//! The first records of a file, and whether they start with a header.

use std::collections::BTreeSet;

use crate::error::InputError;
use crate::fields;
use crate::input::{self, Reader};
use crate::sniff;
pub(super) use crate::sniff::{Evidence, evidence, split_fields};
use crate::split::{CsvOptions, Format, Split};
use crate::table::{Cell, Kind, positional_name};

/// The most records sampled from one file.
pub(super) const ROWS_MAX: usize = 1_000;
/// Sampling stops after this many bytes, once it has two records.
const BYTES_MAX: usize = 256 << 10;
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

fn is_preamble(record: &[u8]) -> bool {
    sniff::stated_delimiter(record).is_some()
}

fn first_line(split: &Split) -> Result<Option<Vec<u8>>, InputError> {
    let mut reader = Reader::open(&whole(split, Format::Text))?;
    Ok(reader.next_block()?.and_then(|it| it.records().next()).map(|(_, line)| line.to_vec()))
}

/// Refuses a file whose header is not its first line, which is all that a reader drops.
fn check_header_is_first(split: &Split) -> Result<(), InputError> {
    let is_blank = |line: &[u8]| split.format != Format::Text && line.trim_ascii().is_empty();
    let is_above = first_line(split)?.is_some_and(|line| is_preamble(&line) || is_blank(&line));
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

impl sniff::Cell for Cell<'_> {
    fn text(&self) -> &[u8] {
        Self::text(self)
    }

    fn is_missing(&self) -> bool {
        is_missing(self)
    }

    fn is_number(&self) -> bool {
        self.inferred() == Kind::Number
    }

    fn is_quoted(&self) -> bool {
        Self::is_quoted(self)
    }
}

/// The cells of each record.
pub(super) fn rows<'a>(
    records: &'a [Record],
    delimiter: u8,
    null: Option<&str>,
) -> Vec<Vec<Cell<'a>>> {
    records.iter().map(|(_, record)| cells(record, delimiter, null)).collect()
}

/// The delimiter in a `sep=` line above `records`, if only it finds one of the columns in `names`.
pub(super) fn stated_delimiter(
    split: &Split,
    records: &[Record],
    names: &[String],
) -> Result<Option<u8>, InputError> {
    let Some((1.., header)) = records.first() else {
        return Ok(None);
    };
    let has_name = |it: &u8| sniff::has_name(&cells(header, *it, None), names);
    if names.is_empty() || sniff::DELIMITERS.iter().any(has_name) {
        return Ok(None);
    }
    Ok(first_line(split)?.and_then(|line| sniff::stated_delimiter(&line)).filter(has_name))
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

/// Whether a file is a job's output.
pub(super) fn is_output(location: &str) -> bool {
    location.rsplit('/').next().is_some_and(|name| name.starts_with("mr-out-"))
}

/// Whether a file is a job's output other than the first. Table jobs write their header only once.
pub(super) fn is_later_part(location: &str) -> bool {
    is_output(location) && location.rsplit('/').next() != Some("mr-out-0")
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
            Format::JsonLines | Format::Parquet | Format::Files => {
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
///
/// # Errors
///
/// When it cannot be read.
pub fn may_have_header(split: &Split) -> Result<bool, InputError> {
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
