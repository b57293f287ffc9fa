//! Planning a table: the layout of each file, and the schema of all of them.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{InputError, SpecError, TaskError};
use crate::input;
use crate::progress::Cancel;
use crate::sniff::{self, Decimal, Totals};
use crate::split::{CsvOptions, Format, Split};
use crate::table::layout::Layout;
use crate::table::manifest::{Manifest, Manifests};
use crate::table::sample::{self, Evidence, Record};
use crate::table::{
    Cell, Column, Dialect, Header, Kind, Schema, Temporals, Type, formatted, json, positional_name,
};

mod late_keys;
mod typing;

/// The user's options for a table's files.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ScanOptions {
    /// Whether CSV files have a header.
    pub header: Header,
    /// The CSV delimiter; detected for each file if `None`.
    pub delimiter: Option<u8>,
    /// CSV text that means null, besides an empty field.
    pub null: Option<String>,
    /// Column names that the job refers to. A first row that has one of them is a header.
    pub names: Vec<String>,
    /// The job fails without the columns in `names`, so JSON Lines are searched for them beyond
    /// the sample.
    pub are_names_required: bool,
    /// The splits' format was chosen explicitly, so text has exactly one record per line.
    pub is_format_chosen: bool,
    /// The types that the user has declared, by column name.
    pub(crate) types: Vec<(String, Type)>,
    /// The decimal separator in CSV; detected for each file if `None`.
    pub decimal: Option<Decimal>,
    /// What becomes of rows of totals in CSV.
    pub totals: Totals,
}

impl ScanOptions {
    /// Whether the user has left a file's format open, or has chosen the delimiter that it has.
    fn allows(&self, layout: Layout) -> bool {
        let is_same = |delimiter| layout.dialect == Dialect::Csv(delimiter);
        !self.is_format_chosen && self.delimiter.is_none_or(is_same)
    }
}

/// The sampled files of one table.
#[derive(Debug)]
pub struct Scan<'a> {
    options: ScanOptions,
    files: Vec<File<'a>>,
}

#[derive(Debug)]
struct File<'a> {
    splits: &'a [Split],
    /// In CSV, `header` is set as soon as a header is known to be there.
    format: Format,
    /// In CSV, the first row as names, with the types of the rows below it.
    columns: Vec<Column>,
    /// The first row of a non-empty CSV file.
    first: Option<FirstRow>,
    /// Those of `columns` that hold formatted numbers or dates, and advice.
    formatted: Vec<(usize, String)>,
    /// The JSON keys with [ambiguous](json::is_ambiguous) strings, which `columns` leaves out of account.
    ambiguous: BTreeSet<String>,
    /// The types of `columns`, except for JSON keys that were found after the sample.
    types: Vec<Type>,
    /// For each of `columns`, if the file or its manifest has types.
    temporals: Vec<Temporals>,
    /// Those of `columns` that can be read as formatted numbers, and their decimal separator.
    notations: BTreeMap<usize, Decimal>,
    /// Those of `columns` that a job's manifest calls literal.
    literals: BTreeSet<usize>,
    /// In CSV, the rows above the header.
    titles: usize,
    /// Whether `format` comes from a job's manifest, so that no detection may change it.
    is_recorded: bool,
    /// As [`Layout::has_quoted_decimals`].
    has_quoted_decimals: bool,
    /// Those of `columns` with numbers like `1.234`, whose point may well separate thousands.
    doubtful: Vec<usize>,
}

#[derive(Debug)]
struct FirstRow {
    kinds: Vec<Kind>,
    evidence: Evidence,
}

impl<'a> Scan<'a> {
    /// Samples the start of every file.
    ///
    /// # Errors
    ///
    /// When a file can't be read, or the job is cancelled.
    pub fn read(
        splits: &'a [Split],
        options: ScanOptions,
        cancel: &Cancel,
    ) -> Result<Self, TaskError> {
        let mut files: Vec<File<'a>> = Vec::new();
        // The delimiter and width of the first file with a header.
        let mut lead = None;
        let mut manifests = Manifests::default();
        for splits in sample::files(splits) {
            cancel.check()?;
            let file = match manifests.of(&splits[0])? {
                Some(found) if options.allows(found.table) => {
                    File::recorded(splits, &options, found)?
                }
                _ => File::read(splits, &options, lead)?,
            };
            if let (None, Format::Csv(csv)) = (lead, &file.format) {
                lead = csv.header.then_some((csv.delimiter, file.columns.len()));
            }
            files.push(file);
        }
        let mut scan = Self { options, files };
        if scan.options.are_names_required {
            scan.find_sparse_keys(cancel)?;
        }
        // Two files of a table that start with the same names both have a header.
        let mut seen = BTreeSet::new();
        let undecided = scan.files.iter().filter(|file| file.is_undecided());
        let sets = undecided.map(|file| file.names().map(str::to_owned).collect::<BTreeSet<_>>());
        let repeated = sets.filter(|set| set.len() > 1 && !seen.insert(set.clone()));
        let repeated: Vec<String> = repeated.flatten().collect();
        scan.suggest_names(&repeated);
        let declared = scan.options.types.iter().map(|(name, _)| name.clone());
        scan.suggest_names(&declared.collect::<Vec<_>>());
        // A first file may hold nothing but the header of the files after it.
        if let [first, rest @ ..] = scan.files.as_mut_slice()
            && scan.options.header == Header::Auto
            && first.is_undecided()
            && first.columns.iter().all(|column| column.kind == Kind::Null)
            && rest.iter().filter_map(|file| file.first.as_ref()).any(|row| {
                row.kinds.len() == first.columns.len() && row.kinds.contains(&Kind::Number)
            })
        {
            first.set_header();
        }
        Ok(scan)
    }

    /// The column names of the files that are known to have names.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let named = self.files.iter().filter(|file| file.is_named());
        let names: BTreeSet<&str> = named.flat_map(File::names).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// A field of the first row of the first file, if that is CSV by name and may have a header.
    #[must_use]
    pub(crate) fn possible_name(&self, position: usize) -> Option<&str> {
        let file = self.files.first().filter(|file| file.is_undecided())?;
        let is_csv = matches!(file.splits[0].format, Format::Csv(_));
        file.names().nth(position).filter(|_| is_csv)
    }

    /// Treats a first row as a header if it has one of these names and nothing contradicts that.
    pub(crate) fn suggest_names(&mut self, names: &[String]) {
        for file in &mut self.files {
            if self.options.header == Header::Auto
                && file.is_undecided()
                && file.names().any(|own| names.iter().any(|name| name == own))
            {
                file.set_header();
            }
        }
    }

    /// Takes the first row of a file named `.csv` or `.tsv` for a header unless it looks like data,
    /// as DuckDB and pandas do.
    pub(crate) fn assume_header(&mut self) {
        let name = self.possible_name(0).map(str::to_owned);
        self.suggest_names(name.as_slice());
    }

    /// Refuses a first row of text that may be a header or data, for a job that names no column.
    pub(crate) fn check_header_is_known(&self) -> Result<(), InputError> {
        let is_open = self.options.header == Header::Auto && self.possible_name(0).is_some();
        let Some(file) = self.files.first().filter(|_| is_open) else {
            return Ok(());
        };
        Err(InputError::Unsupported {
            location: file.splits[0].location.clone(),
            reason: "it has only text, so its first row may be a header or data: pass --header \
                     skip if it is a header, or else --header none"
                .to_owned(),
        })
    }

    /// The dialect of the first file that has rows or columns.
    #[must_use]
    pub fn dialect(&self) -> Option<Dialect> {
        let file = self.files.iter().find(|file| !file.columns.is_empty())?;
        Some(match file.format {
            Format::Csv(csv) => Dialect::Csv(csv.delimiter),
            _ => Dialect::Json,
        })
    }

    /// The schema, and the splits with each file's layout as their format.
    ///
    /// # Errors
    ///
    /// When files without a header differ in their delimiter, or a file can't be split again.
    pub fn finish(mut self) -> Result<(Schema, Vec<Split>), TaskError> {
        let known: BTreeSet<String> = self.names().into_iter().collect();
        for file in &mut self.files {
            let shared = file.names().filter(|name| known.contains(*name)).count();
            if self.options.header != Header::None && shared * 2 > file.columns.len() {
                file.set_header();
            }
        }
        self.check_delimiters()?;
        self.check_later_parts()?;
        let mut splits = Vec::new();
        for file in &self.files {
            sample::reformat(file.splits, &file.format, &mut splits)?;
        }
        for split in splits.iter_mut().filter(|split| split.format != Format::Parquet) {
            split.encoding = split.encoding.or_utf8();
        }
        let schema = self.schema();
        self.check_points(&schema)?;
        Ok((schema, splits))
    }

    /// A file without a header takes the names of the table's first header. Those are wrong for the
    /// later files of a job's output that has another header.
    fn check_later_parts(&self) -> Result<(), SpecError> {
        let (mut lead, mut latest) = (None, None);
        for file in self.files.iter().filter(|file| !file.columns.is_empty()) {
            if file.is_named() {
                (lead, latest) = (lead.or(Some(file)), Some(file));
            } else if let Some((lead, own)) = lead.zip(latest)
                && sample::is_later_part(&file.splits[0].location)
                && !own.names().eq(lead.names())
            {
                let [lead, own] = [lead, own].map(|it| &it.splits[0].location);
                return Err(SpecError::Task(format!(
                    "{own} has other columns than {lead}, and the files after it have no header: \
                     write that output with --reduces 1, or as jsonl or parquet"
                )));
            }
        }
        Ok(())
    }

    /// Without names to compare, a second delimiter is more likely a wrong guess than a fact.
    fn check_delimiters(&self) -> Result<(), SpecError> {
        let unnamed = self
            .files
            .iter()
            .filter(|file| !file.is_named() && !file.is_recorded && file.columns.len() > 1);
        let mut found = unnamed.filter_map(|file| match file.format {
            Format::Csv(csv) => Some((&file.splits[0].location, char::from(csv.delimiter))),
            _ => None,
        });
        let Some((first, one)) = found.next() else {
            return Ok(());
        };
        found.find(|(_, other)| *other != one).map_or(Ok(()), |(second, other)| {
            let reason = format!("must be given: {first} uses {one:?} and {second} uses {other:?}");
            Err(SpecError::argument("table", "delimiter", &reason))
        })
    }

    fn schema(&self) -> Schema {
        let mut columns = Columns::default();
        let named = || self.files.iter().filter(|file| file.is_named() && !file.columns.is_empty());
        for column in named().flat_map(|file| &file.columns) {
            columns.add(&column.name, column.kind);
        }
        let lead = named().next().map(|file| file.columns.len());
        for file in self.files.iter().filter(|file| !file.is_named()) {
            let top = file.first.iter().flat_map(|first| &first.kinds);
            let kinds = file.columns.iter().zip(top).map(|(column, top)| column.kind.unify(*top));
            for (at, kind) in kinds.enumerate().take(lead.unwrap_or(usize::MAX)) {
                let known = columns.all.get(at).map(|column| column.name.clone());
                columns.add(&known.unwrap_or_else(|| positional_name(at)), kind);
            }
        }
        let positional = lead.unwrap_or(columns.all.len());
        for file in &self.files {
            for (name, value) in input::partitions(&file.splits[0].location) {
                let value = value.map(|text| Cell::new(Kind::Text, text.into_bytes()));
                columns.add(&name, value.map_or(Kind::Null, |cell| cell.inferred()));
            }
        }
        for name in self.files.iter().flat_map(|file| &file.ambiguous) {
            if columns.all[columns.index[name]].kind != Kind::Number {
                columns.add(name, Kind::Text);
            }
        }
        let mut gaps = BTreeMap::new();
        for file in named().filter(|file| file.format != Format::JsonLines) {
            let location = &file.splits[0].location;
            let partitions = input::partitions(location);
            let partitions = partitions.iter().map(|(name, _)| name.as_str());
            let own: BTreeSet<&str> = file.names().chain(partitions).collect();
            for (_, at) in columns.index.iter().filter(|(name, _)| !own.contains(name.as_str())) {
                gaps.entry(*at).or_insert_with(|| location.clone());
            }
        }
        let formatted = self.files.iter().flat_map(|file| file.formatted_in(&columns));
        let titled = self.files.iter().filter(|file| file.titles > 0);
        let mut schema = Schema {
            formatted: formatted.collect(),
            columns: columns.all,
            is_named: lead.is_some(),
            positional,
            null: self.options.null.clone(),
            skips_totals: self.options.totals == Totals::Skip,
            refuses_totals: self.options.totals == Totals::Refuse,
            gaps: gaps.into_iter().collect(),
            titles: titled.map(|file| (file.splits[0].location.clone(), file.titles)).collect(),
            ..Schema::default()
        };
        self.add_types(&mut schema);
        schema
    }
}

/// Columns in order of first appearance.
#[derive(Default)]
struct Columns {
    all: Vec<Column>,
    index: BTreeMap<String, usize>,
}

impl Columns {
    fn add(&mut self, name: &str, kind: Kind) {
        if let Some(at) = self.index.get(name) {
            self.all[*at].kind = self.all[*at].kind.unify(kind);
            return;
        }
        self.index.insert(name.to_owned(), self.all.len());
        let name = name.to_owned();
        self.all.push(Column { name, kind });
    }
}

impl<'a> File<'a> {
    fn new(splits: &'a [Split]) -> Self {
        Self {
            splits,
            format: splits[0].format.clone(),
            columns: Vec::new(),
            first: None,
            formatted: Vec::new(),
            ambiguous: BTreeSet::new(),
            types: Vec::new(),
            temporals: Vec::new(),
            notations: BTreeMap::new(),
            literals: BTreeSet::new(),
            titles: 0,
            is_recorded: false,
            has_quoted_decimals: false,
            doubtful: Vec::new(),
        }
    }

    /// Samples a file of a table job's output.
    fn recorded(
        splits: &'a [Split],
        options: &ScanOptions,
        manifest: &Manifest,
    ) -> Result<Self, InputError> {
        let (split, mut file, layout) = (&splits[0], Self::new(splits), manifest.table);
        file.is_recorded = true;
        file.has_quoted_decimals = layout.has_quoted_decimals;
        let Dialect::Csv(delimiter) = layout.dialect else {
            let names = manifest.columns.iter().map(|field| field.name.as_str());
            file.read_json(names, &sample::records(split, &Format::JsonLines, sample::ROWS_MAX)?);
            file.adopt(&manifest.columns);
            return Ok(file);
        };
        if manifest.has_lone_empty_texts {
            return Err(InputError::Unsupported {
                location: split.location.clone(),
                reason: "its only column has empty text, which CSV then cannot tell from null: \
                         write it with --arg output=jsonl"
                    .to_owned(),
            });
        }
        let has_header = match options.header {
            Header::Auto => layout.has_header,
            Header::None => false,
            Header::Skip | Header::Repeat => true,
        };
        file.format = Format::Csv(CsvOptions {
            delimiter,
            header: has_header && !sample::is_later_part(&split.location),
            multiline: true,
        });
        let records = sample::records(split, &file.format, sample::ROWS_MAX)?;
        file.read_csv(delimiter, &records, options);
        if has_header == layout.has_header && file.columns.len() == manifest.columns.len() {
            file.adopt(&manifest.columns);
        }
        Ok(file)
    }

    fn read(
        splits: &'a [Split],
        options: &ScanOptions,
        lead: Option<(u8, usize)>,
    ) -> Result<Self, InputError> {
        let (split, mut file) = (&splits[0], Self::new(splits));
        if split.format == Format::Parquet {
            for field in input::parquet_columns(split)? {
                file.columns.push(Column { name: field.name, kind: field.kind });
                file.types.push(field.data_type);
                file.temporals.push(field.temporals);
            }
            return Ok(file);
        }
        if split.format == Format::Files {
            let column = |name: &str| Column { name: name.to_owned(), kind: Kind::Text };
            file.columns = vec![column("path"), column("data")];
            file.types = vec![Type::Text, Type::Binary];
            return Ok(file);
        }
        let records = sample::records(split, &split.format, sample::ROWS_MAX)?;
        for (position, record) in &records {
            split.encoding.or_utf8().check(record).map_err(|(at, error)| {
                InputError::Malformed {
                    location: split.location.clone(),
                    offset: position + at as u64,
                    reason: error.to_string(),
                }
            })?;
        }
        let is_object = |(_, record): &Record| json::members(record).is_some();
        let may_be_json = split.format == Format::Text && !options.is_format_chosen;
        if split.format == Format::JsonLines
            || (may_be_json && records.first().is_some_and(is_object))
        {
            file.read_json([], &records);
            return Ok(file);
        }
        if may_be_json {
            refuse_json_array(split, &records)?;
        }
        let (csv, records) = layout(split, records, options, lead)?;
        file.format = Format::Csv(csv);
        let header = match options.header {
            // A later part of a job's output has a header only if it repeats known names.
            _ if sample::is_later_part(&split.location) => None,
            Header::None => None,
            Header::Skip | Header::Repeat => (!records.is_empty()).then_some(0),
            Header::Auto => {
                let rows = sample::rows(&records, csv.delimiter, options.null.as_deref());
                sniff::header(&rows, &options.names)
            }
        };
        file.titles = header.unwrap_or(0);
        file.read_csv(csv.delimiter, &records[file.titles..], options);
        if header.is_some() {
            file.set_header();
        }
        Ok(file)
    }

    /// `known` are the names of the first columns.
    fn read_json<'n>(&mut self, known: impl IntoIterator<Item = &'n str>, records: &[Record]) {
        let mut columns = Columns::default();
        known.into_iter().for_each(|name| columns.add(name, Kind::Null));
        let mut cells = vec![Vec::new(); columns.all.len()];
        let objects = records.iter().filter_map(|(_, text)| json::members(text));
        for (name, cell) in objects.flatten() {
            if json::is_ambiguous(&cell) {
                columns.add(&name, Kind::Null);
                self.ambiguous.insert(name.to_string());
            } else {
                columns.add(&name, json::suggested_kind(&cell));
            }
            cells.resize_with(columns.all.len(), Vec::new);
            cells[columns.index[&*name]].push(cell);
        }
        (self.format, self.columns) = (Format::JsonLines, columns.all);
        self.types = cells.iter().map(|cells| typing::inferred(cells.iter())).collect();
        self.find_formatted(|at| formatted::obstacle(cells[at].iter()));
    }

    fn find_formatted(&mut self, obstacle: impl Fn(usize) -> Option<String>) {
        let texts = (0..self.columns.len()).filter(|at| self.columns[*at].kind == Kind::Text);
        self.formatted = texts.filter_map(|at| Some((at, obstacle(at)?))).collect();
    }

    /// [`Self::formatted`], by index in the table.
    fn formatted_in(&self, table: &Columns) -> Vec<(usize, String)> {
        let place = |(at, reason): &(usize, String)| {
            let named = self.is_named().then(|| table.index[&self.columns[*at].name]);
            let index = named.unwrap_or(*at);
            (index < table.all.len()).then(|| (index, reason.clone()))
        };
        self.formatted.iter().filter_map(place).collect()
    }

    fn read_csv(&mut self, delimiter: u8, records: &[Record], options: &ScanOptions) {
        let Some((_, record)) = records.first() else {
            return;
        };
        let rows = sample::rows(records, delimiter, options.null.as_deref());
        let column = |(at, name)| {
            let below = rows[1..].iter().filter_map(|row| row.get(at));
            let kind = below.map(sample::suggested_kind).fold(Kind::Null, Kind::unify);
            Column { name, kind }
        };
        let names = sample::names(record, delimiter).into_iter();
        self.columns = names.enumerate().map(column).collect();
        self.find_formatted(|at| {
            formatted::obstacle(rows[1..].iter().filter_map(|row| row.get(at)))
        });
        self.find_notations(&rows[1..], delimiter, options.decimal);
        let inferred = |at| typing::inferred(rows.iter().filter_map(|row| row.get::<usize>(at)));
        self.types = (0..self.columns.len()).map(inferred).collect();
        let evidence = sample::evidence(&rows);
        self.first = Some(FirstRow {
            kinds: rows[0].iter().map(sample::suggested_kind).collect(),
            evidence,
        });
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.columns.iter().map(|column| column.name.as_str())
    }

    fn is_named(&self) -> bool {
        !matches!(self.format, Format::Csv(csv) if !csv.header)
    }

    fn is_undecided(&self) -> bool {
        let is_open = |first: &FirstRow| first.evidence == Evidence::None;
        !self.is_named()
            && !self.is_recorded
            && self.first.as_ref().is_some_and(is_open)
            && !sample::is_later_part(&self.splits[0].location)
    }

    fn set_header(&mut self) {
        if let Format::Csv(csv) = &mut self.format
            && !self.is_recorded
        {
            csv.header = true;
        }
    }
}

/// Refuses a JSON array of objects, which would be read as delimited text.
fn refuse_json_array(split: &Split, records: &[Record]) -> Result<(), InputError> {
    let bytes = records.iter().flat_map(|(_, record)| record);
    let start = bytes.filter(|byte| !byte.is_ascii_whitespace()).take(3);
    if start.ne(b"[{\"") {
        return Ok(());
    }
    Err(InputError::Unsupported {
        location: split.location.clone(),
        reason: "it is a JSON array: write one object per line, as `jq -c '.[]'` does".to_owned(),
    })
}

/// Detects a delimited file's delimiter and whether its quoted fields may span lines. Returns the
/// sampled records as they are under that layout.
fn layout(
    split: &Split,
    records: Vec<Record>,
    options: &ScanOptions,
    lead: Option<(u8, usize)>,
) -> Result<(CsvOptions, Vec<Record>), InputError> {
    let width = |records: &[Record], delimiter: u8| {
        sniff::uniform_width(records.iter().map(|(_, text)| text.as_slice()), delimiter)
    };
    let stated = sample::stated_delimiter(split, &records, &options.names)?;
    let detect = |records: &[Record]| {
        let like_lead = lead.filter(|(delimiter, len)| width(records, *delimiter) == Some(*len));
        let lines = records.iter().map(|(_, text)| text.as_slice());
        let known = options.delimiter.or_else(|| like_lead.map(|(delimiter, _)| delimiter));
        let has_titles = |it: &u8| {
            sniff::header_below_titles(&sample::rows(records, *it, None), &options.names).is_some()
        };
        known.or(stated).or_else(|| sniff::delimiter(&lines, has_titles))
    };
    if let Format::Csv(csv) = split.format {
        let is_usual = matches!(csv.delimiter, b',' | b'\t') || options.delimiter.is_some();
        let delimiter = detect(&records).filter(|_| is_usual).unwrap_or(csv.delimiter);
        return Ok((CsvOptions { delimiter, ..csv }, records));
    }
    let text = |delimiter: Option<u8>, multiline| CsvOptions {
        delimiter: delimiter.unwrap_or(b'\t'),
        header: false,
        multiline,
    };
    let delimiter = detect(&records);
    // Tab-separated output of other jobs is not quoted, so a quote there may never be closed.
    let is_plain = delimiter == Some(b'\t') && width(&records, b'\t').is_some();
    let has_quotes = records.iter().any(|(_, text)| text.contains(&b'"'));
    if options.is_format_chosen || is_plain || !has_quotes {
        let multiline = !options.is_format_chosen && delimiter.is_some_and(|byte| byte != b'\t');
        return Ok((text(delimiter, multiline), records));
    }
    let quoted = sample::records(split, &Format::Csv(text(delimiter, true)), sample::ROWS_MAX)?;
    Ok(match detect(&quoted) {
        Some(found) if found != b'\t' || width(&quoted, found).is_some() => {
            (text(Some(found), true), quoted)
        }
        _ => (text(delimiter, false), records),
    })
}
