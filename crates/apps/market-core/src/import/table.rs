//! Parses CSV with any common delimiter, and JSON, into rows.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use delimited::sniff::{self, DELIMITERS, TITLE_ROWS_MAX};
use serde_json::Value;

use super::TableError;
use super::columns::{Column, Mapping, check, continuations, locate};
use super::export::{HEADINGS, unescape_formula};

/// A row of a table.
#[derive(Debug)]
pub struct Row {
    place: usize,
    /// The heading and the trimmed text of each column that the table has.
    cells: BTreeMap<Column, (String, String)>,
    is_json: bool,
    /// The headings of JSON's numbers, whose point always begins the decimals.
    numbers: BTreeSet<String>,
    /// The column that the entry's price is from, and that price as the entry has it.
    pub(super) price: Option<(Column, String)>,
    /// Set for the market's own export, whose texts are not HTML.
    pub(super) is_verbatim: bool,
    /// The numbers of cells and of headings, if there are more cells.
    pub(super) overflow: Option<(usize, usize)>,
    /// Identifies the product in a shop's export: its handle, or its id in `WooCommerce`.
    pub(super) product: Option<String>,
    pub(super) item: Option<u64>,
    pub(super) pictures: Vec<String>,
}

impl Row {
    /// The row's line, or its position in a JSON list.
    #[must_use]
    pub const fn place(&self) -> usize {
        self.place
    }

    /// Names the row: `line 3` or `item 3`.
    #[must_use]
    pub fn name(&self) -> String {
        let kind = if self.is_json { "item" } else { "line" };
        format!("{kind} {}", self.place)
    }

    /// Formats an error with the row, and with the column's heading if the table has it.
    #[must_use]
    pub fn error(&self, column: Option<Column>, reason: &str) -> String {
        let row = self.name();
        let kind = if self.is_json { "field" } else { "column" };
        let price = self.price.as_ref().filter(|_| column == Some(Column::Price));
        let Some((heading, cell)) =
            price.map(|it| it.0).or(column).and_then(|it| self.cells.get(&it))
        else {
            return format!("{row}: {reason}");
        };
        let quoted = format!("{:?}", price.map_or(cell, |it| &it.1));
        format!("{row}, {kind} {heading:?}: {}", reason.replace(&quoted, &format!("{cell:?}")))
    }

    /// Whether a cell is a number of JSON.
    pub(super) fn is_number(&self, column: Column) -> bool {
        self.cells.get(&column).is_some_and(|(heading, _)| self.numbers.contains(heading))
    }

    /// The handle of its product.
    #[must_use]
    pub fn handle(&self) -> Option<&str> {
        self.get(Column::Handle)
    }

    /// The item that has its handle and its option.
    #[must_use]
    pub const fn item(&self) -> Option<u64> {
        self.item
    }

    /// The file names or addresses of its item's pictures.
    #[must_use]
    pub fn pictures(&self) -> &[String] {
        &self.pictures
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.cells.contains_key(&column)
    }

    /// A cell's text; `None` if it is empty or the table lacks the column.
    pub(super) fn get(&self, column: Column) -> Option<&str> {
        let text = self.cells.get(&column).map(|(_, text)| text.as_str());
        text.filter(|text| !text.is_empty())
    }

    /// The columns that were found.
    pub(super) fn mappings(&self) -> impl Iterator<Item = Mapping> {
        self.cells
            .iter()
            .map(|(column, (heading, _))| Mapping { column: *column, heading: heading.clone() })
    }
}

/// The headings of a table, and where its columns are.
struct Layout {
    headings: Vec<String>,
    columns: BTreeMap<Column, usize>,
    /// Further columns of pictures.
    pictures: Vec<usize>,
    is_json: bool,
}

impl Layout {
    fn new(headings: Vec<String>, mappings: &[Mapping], is_json: bool) -> Self {
        let columns = locate(&headings, mappings);
        let pictures = columns.get(&Column::Pictures).map(|at| continuations(&headings, *at));
        Self { columns, pictures: pictures.unwrap_or_default(), headings, is_json }
    }

    fn row(&self, place: usize, cells: &[String]) -> Row {
        let cells = self.columns.iter().map(|(column, at)| {
            let text = cells.get(*at).map_or("", |text| text.trim());
            let text = if self.is_json { text } else { unescape_formula(text) };
            let mut text = text.to_owned();
            if *column == Column::Pictures {
                let more = self.pictures.iter().filter_map(|at| cells.get(*at));
                text.extend(more.flat_map(|it| ["\n", it]));
            }
            (*column, (self.headings[*at].trim().to_owned(), text))
        });
        let has = |name: &&str| self.headings.iter().any(|heading| heading == name);
        Row {
            place,
            cells: cells.collect(),
            is_json: self.is_json,
            numbers: BTreeSet::new(),
            price: None,
            is_verbatim: HEADINGS.iter().all(has),
            overflow: None,
            product: None,
            item: None,
            pictures: Vec::new(),
        }
    }
}

/// Refuses the files that are often mistaken for a table in text.
///
/// # Errors
///
/// When the file is a workbook, an archive or a PDF document.
pub fn check_file_type(file: &[u8]) -> Result<(), TableError> {
    const WORKBOOK: &str = "this is a workbook: save it as CSV";
    let has = |within: &[u8], name: &[u8]| within.windows(name.len()).any(|it| it == name);
    let head = &file[..file.len().min(4_096)];
    // Parts of the files of Excel, LibreOffice and Numbers.
    let parts: [&[u8]; 3] = [b"xl/workbook", b"opendocument.spreadsheet", b"Index/Document.iwa"];
    let why = match file {
        [b'P', b'K', 3, 4, ..] if parts.iter().any(|part| has(file, part)) => WORKBOOK,
        [b'P', b'K', 3, 4, ..] | [0x1f, 0x8b, ..] => "this is an archive: unpack it first",
        [0xd0, 0xcf, 0x11, 0xe0, ..] => WORKBOOK,
        [b'<', ..] if has(head, b":office:spreadsheet") => WORKBOOK,
        [b'%', b'P', b'D', b'F', ..] => "this is a PDF document: export the table as CSV",
        _ => return Ok(()),
    };
    Err(TableError(why.to_owned()))
}

/// Parses a table in either format.
pub(super) fn read(text: &str, mappings: &[Mapping]) -> Result<Vec<Row>, TableError> {
    if is_json(text) {
        return read_json(text, mappings);
    }
    // Excel for Mac ends lines with a lone CR.
    read_csv(&(text.replace("\r\n", "\n").replace('\r', "\n") + "\n"), mappings)
}

/// Whether a text is meant as JSON, valid or not. A CSV title such as `[Export 2026]` is not.
fn is_json(text: &str) -> bool {
    let text = text.trim_start();
    let Some(rest) = text.strip_prefix('[') else {
        return text.starts_with('{');
    };
    rest.trim_start().starts_with(['{', '[', ']', '"'])
        || serde_json::from_str::<Value>(text).is_ok()
}

/// Splits CSV text that starts at line `first` and ends with a line break into the records that are
/// not blank, each with its starting line. Quoted cells may contain delimiters and line breaks.
fn records(
    text: &str,
    first: usize,
    delimiter: u8,
) -> impl Iterator<Item = Result<(usize, Vec<String>), TableError>> {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(delimiter);
    let (mut reader, mut record) = (builder.from_reader(text.as_bytes()), csv::StringRecord::new());
    let (mut rest, mut line) = (text, first);
    let records = core::iter::from_fn(move || {
        if !reader.read_record(&mut record).expect("a text in memory is readable and UTF-8") {
            return None;
        }
        let end = usize::try_from(reader.position().byte()).expect("a position within the text");
        let (written, after) = rest.split_at(end - (text.len() - rest.len()));
        let begin = line + written.bytes().take_while(|it| *it == b'\n').count();
        (rest, line) = (after, line + written.matches('\n').count());
        // The reader lets a stray quote swallow the rows up to the next quote, or all of them.
        let is_closed = |cell: &str| {
            written.contains(&format!("\"{}\"", cell.trim_end_matches(' ').replace('"', "\"\"")))
                || written.contains(&format!("\"{}\"", cell.replace('"', "\"\"")))
        };
        if !record.iter().filter(|cell| cell.contains('\n')).all(is_closed) {
            return Some(Err(TableError(format!(
                "line {begin}: a quote is opened and never closed"
            ))));
        }
        Some(Ok((begin, Vec::from_iter(record.iter().map(unquoted)))))
    });
    records.filter(|it| {
        !it.as_ref().is_ok_and(|(_, cells)| cells.iter().all(|it| it.trim().is_empty()))
    })
}

/// Removes the quotes that the reader keeps if a space precedes them, as in `Lamp, "red"`.
fn unquoted(cell: &str) -> String {
    let inner =
        cell.strip_prefix(' ').and_then(|it| it.trim().strip_prefix('"')?.strip_suffix('"'));
    inner.map_or_else(|| cell.to_owned(), |it| it.replace("\"\"", "\""))
}

/// Returns the text from the headings on, their line, and the delimiter.
fn find_headings<'a>(
    text: &'a str,
    mappings: &[Mapping],
) -> Result<(&'a str, usize, u8), TableError> {
    let stated = text.lines().next().and_then(|it| sniff::stated_delimiter(it.trim().as_bytes()));
    let (mut rest, mut line, mut candidates) = (text, 1, Vec::new());
    for _ in 0..=TITLE_ROWS_MAX {
        let blank = rest.split_inclusive('\n').take_while(|it| it.trim().is_empty()).count();
        (rest, line) = (after_lines(rest, blank), line + blank);
        let mut breaks = Vec::new();
        for delimiter in DELIMITERS.into_iter().chain(stated) {
            // A quote that is never closed may be part of a title.
            let Some(Ok((_, headings))) = records(rest, line, delimiter).next() else {
                continue;
            };
            breaks.push(headings.concat().matches('\n').count());
            let found = locate(&headings, mappings);
            let main = [Column::Name, Column::Price, Column::Quantity];
            let main = main.iter().filter(|it| found.contains_key(it)).count();
            // Without any known heading, the error shows the first line that has several cells.
            candidates.push(((main, found.len(), headings.len() > 1), (rest, line, delimiter)));
        }
        let lines = 1 + breaks.into_iter().filter(|it| *it > 0).min().unwrap_or(0);
        (rest, line) = (after_lines(rest, lines), line + lines);
    }
    let best = candidates.into_iter().min_by_key(|(score, _)| Reverse(*score));
    best.map(|(_, best)| best).ok_or_else(empty)
}

fn after_lines(text: &str, count: usize) -> &str {
    &text[text.split_inclusive('\n').take(count).map(str::len).sum()..]
}

fn empty() -> TableError {
    TableError("the file is empty".to_owned())
}

fn read_csv(text: &str, mappings: &[Mapping]) -> Result<Vec<Row>, TableError> {
    let (text, line, delimiter) = find_headings(text, mappings)?;
    let mut records = records(text, line, delimiter).collect::<Result<Vec<_>, _>>()?.into_iter();
    let (_, headings) = records.next().ok_or_else(empty)?;
    check(&headings, mappings)?;
    let width = headings.len();
    // A decimal comma can push a cell under an empty last heading.
    let named = headings.iter().rposition(|it| delimiter != b',' || !it.trim().is_empty());
    let named = named.map_or(0, |last| last + 1);
    let layout = Layout::new(headings, mappings, false);
    // Some programs end every row with a delimiter. A surplus in some rows only means that their
    // cells have shifted, even if the last one is empty.
    let shortest = records.as_slice().iter().map(|(_, cells)| cells.len()).min();
    let allowed = shortest.unwrap_or(0).max(width);
    let rows = records.map(|(place, cells)| {
        let has_surplus_text = cells.iter().skip(named).any(|it| !it.trim().is_empty());
        let overflows = has_surplus_text || cells.len() > allowed;
        Row { overflow: overflows.then_some((cells.len(), named)), ..layout.row(place, &cells) }
    });
    Ok(rows.collect())
}

/// Reads a list of objects, one object per line, or an object that wraps one list.
fn read_json(text: &str, mappings: &[Mapping]) -> Result<Vec<Row>, TableError> {
    let mut items = Vec::new();
    for value in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
        match value.map_err(|error| TableError(format!("invalid JSON: {error}")))? {
            Value::Array(values) => items.extend(values),
            value => items.push(value),
        }
    }
    if let [Value::Object(fields)] = &items[..] {
        let keys: Vec<String> = fields.keys().cloned().collect();
        let lists = fields.values().filter_map(Value::as_array);
        let lists: Vec<_> = lists.filter(|it| it.iter().all(Value::is_object)).collect();
        match lists[..] {
            _ if check(&keys, mappings).is_ok() => {}
            [] => {}
            [list] => items = list.clone(),
            _ => {
                return Err(TableError(format!("expected one list of items, found {keys:?}")));
            }
        }
    }
    let is_pictures =
        |key: &String| locate(core::slice::from_ref(key), mappings).contains_key(&Column::Pictures);
    let (mut rows, mut all_keys) = (Vec::new(), BTreeSet::new());
    for (item, place) in items.into_iter().zip(1..) {
        let Value::Object(fields) = item else {
            return Err(TableError(format!("item {place} is not an object")));
        };
        let numbers = fields.iter().filter(|it| it.1.is_number()).map(|it| it.0.trim().to_owned());
        let numbers = numbers.collect();
        let fields = fields.into_iter().map(|(key, value)| match value {
            Value::String(text) => (key, text),
            Value::Null => (key, String::new()),
            Value::Array(names) if names.iter().all(Value::is_string) && is_pictures(&key) => {
                (key, names.iter().filter_map(Value::as_str).collect::<Vec<_>>().join("\n"))
            }
            value => (key, value.to_string()),
        });
        let (keys, cells): (Vec<String>, Vec<String>) = fields.unzip();
        all_keys.extend(keys.iter().cloned());
        rows.push(Row { numbers, ..Layout::new(keys, mappings, true).row(place, &cells) });
    }
    if !rows.is_empty() {
        check(&Vec::from_iter(all_keys), mappings)?;
    }
    Ok(rows)
}
