//! The types of a table's columns, from those of its files.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::error::InputError;
use crate::input;
use crate::sniff::{self, Decimal, Points};
use crate::split::Format;
use crate::table::field::Notation;
use crate::table::scan::{File, Scan};
use crate::table::{Cell, Field, Kind, Schema, Temporals, Type, manifest, sample, temporal};

/// The type of a column of text or JSON, given its sampled values.
pub(super) fn inferred<'a, 'b: 'a>(mut cells: impl Iterator<Item = &'a Cell<'b>>) -> Type {
    let is_whole = |byte: &u8| byte.is_ascii_digit() || b"- ".contains(byte);
    let is_fraction =
        |cell: &Cell<'_>| !cell.text().iter().all(is_whole) && cell.inferred() == Kind::Number;
    if cells.any(|cell| is_fraction(cell) && !cell.may_be_code()) {
        Type::Number
    } else {
        Type::Inferred
    }
}

impl File<'_> {
    /// Finds the columns of formatted numbers, given the rows below the first.
    pub(super) fn find_notations(
        &mut self,
        rows: &[Vec<Cell<'_>>],
        delimiter: u8,
        chosen: Option<Decimal>,
    ) {
        let texts = |at: usize| {
            let cells = rows.iter().filter_map(move |row| row.get(at));
            cells.filter(|cell| !sample::is_missing(cell)).map(|cell| cell.text().trim_ascii())
        };
        let fits = |at, decimal| texts(at).all(|text| sniff::is_number(text, decimal));
        // Spaces and apostrophes may separate thousands too.
        let is_separator = |byte: &u8| !byte.is_ascii() || b" '".contains(byte);
        let is_formatted = |at: usize| {
            self.formatted.iter().any(|(column, _)| *column == at)
                || (fits(at, Decimal::Point) && texts(at).flatten().any(is_separator))
        };
        let has_text = |at: &usize| self.columns[*at].kind == Kind::Text;
        let numbers = (0..self.columns.len()).filter(|at| self.columns[*at].kind == Kind::Number);
        let between = (self.columns.len() > 1).then_some(delimiter);
        let points = sniff::points(&Vec::from_iter(numbers.clone().map(texts)), between);
        let has_thousands = chosen.is_none() && points == Points::Thousands;
        let is_refused = chosen.is_none() && matches!(points, Points::Doubtful(_));
        let has_point = |at: &usize| is_refused && texts(*at).any(|text| text.contains(&b'.'));
        self.doubtful = numbers.filter(has_point).collect();
        if chosen.is_none()
            && !has_thousands
            && !(0..self.columns.len()).filter(has_text).any(is_formatted)
        {
            return;
        }
        let numeric = (0..self.columns.len()).filter(|at| {
            (self.columns[*at].kind == Kind::Number || is_formatted(*at))
                && (fits(*at, Decimal::Point) || fits(*at, Decimal::Comma))
        });
        let numeric: Vec<usize> = numeric.collect();
        let detect = |columns: &[usize]| {
            let cells = columns.iter().flat_map(|at| texts(*at)).map(Cow::Borrowed);
            sniff::decimal(cells, Some(delimiter)).ok()
        };
        let detected = detect(&numeric);
        let cells = numeric.iter().flat_map(|at| texts(*at)).map(Cow::Borrowed);
        let is_open = sniff::doubt_about_point(cells).is_some() && detected == Some(Decimal::Point);
        self.doubtful.retain(|_| is_open);
        let common =
            if has_thousands && is_open { Some(Decimal::Comma) } else { chosen.or(detected) };
        let notation = |&at: &usize| {
            let decimal = common.or_else(|| detect(&[at]))?;
            // Beside decimal commas, `1.234` is an integer.
            let has_point = || delimiter == b';' && texts(at).any(|text| text.contains(&b'.'));
            let differs = decimal == Decimal::Comma && (chosen.is_some() || has_point());
            ((is_formatted(at) || differs) && fits(at, decimal)).then_some((at, decimal))
        };
        self.notations = numeric.iter().filter_map(notation).collect();
        // Between other delimiters, `1,2` may be a list, and then says nothing about `1.234`.
        if chosen.is_none() && detected == Some(Decimal::Comma) {
            let is_unsettled = |at: &usize| {
                !self.notations.contains_key(at) && texts(*at).any(|text| text.contains(&b'.'))
            };
            self.doubtful = numeric.into_iter().filter(is_unsettled).collect();
        }
    }

    /// Takes over the types that the job which wrote the file has recorded, in column order.
    pub(super) fn adopt(&mut self, fields: &[Field]) {
        self.temporals = fields.iter().map(|field| field.temporals.clone()).collect();
        for (at, (column, field)) in self.columns.iter_mut().zip(fields).enumerate() {
            self.literals.extend(field.is_literal.then_some(at));
            // A job writes no thousands separators where they could be decimal points.
            if column.kind == Kind::Number && field.kind == Kind::Number {
                self.notations.remove(&at);
            }
            if field.data_type.is_inferred() {
                column.kind = column.kind.unify(field.kind);
                self.types[at] = self.types[at].unify(&field.data_type);
                continue;
            }
            (column.kind, self.types[at]) = (field.kind, field.data_type.clone());
            if let Some(top) = self.first.as_mut().and_then(|first| first.kinds.get_mut(at)) {
                *top = field.kind;
            }
        }
    }

    /// Whether a column reads correctly if the table has this notation for it.
    fn allows(&self, at: usize, notation: Notation) -> bool {
        let is_same =
            matches!(self.format, Format::Csv(csv) if csv.delimiter == notation.delimiter);
        if let Some(decimal) = self.notations.get(&at) {
            return !is_same || notation.has_decimal_comma == (*decimal == Decimal::Comma);
        }
        let has_points = self.types.get(at).is_some_and(|it| *it != Type::Inferred);
        matches!(self.columns[at].kind, Kind::Null | Kind::Number)
            && !(is_same && notation.has_decimal_comma && has_points)
    }
}

impl Scan<'_> {
    /// Whether table jobs wrote all files, with equally many columns and the same literal ones.
    pub(crate) fn is_recorded_alike(&self) -> bool {
        let files = self.files.iter().filter(|file| !file.columns.is_empty());
        let mut shapes = files.map(|file| (file.columns.len(), &file.literals));
        let first = shapes.next();
        self.files.iter().all(|file| file.is_recorded) && shapes.all(|it| Some(it) == first)
    }

    /// Refuses numbers that have two readings, unless their column is declared as text.
    pub(super) fn check_points(&self, schema: &Schema) -> Result<(), InputError> {
        for file in self.files.iter().filter(|file| !file.is_recorded) {
            for &at in &file.doubtful {
                let named = schema.names().position(|name| name == file.columns[at].name);
                let field = schema.field(named.filter(|_| file.is_named()).unwrap_or(at));
                if field.data_type != Type::Text {
                    return Err(InputError::Unsupported {
                        location: file.splits[0].location.clone(),
                        reason: format!(
                            "in `{}`, the point of a number like 1.234 may separate decimals or \
                             thousands: pass --decimal point, or --decimal comma for thousands",
                            field.name
                        ),
                    });
                }
            }
        }
        Ok(())
    }

    /// Completes a schema that has its columns and their kinds.
    pub(super) fn add_types(&self, schema: &mut Schema) {
        let index: BTreeMap<&str, usize> = schema.names().zip(0..).collect();
        // For each column, the files that have it, each with the column's index there.
        let mut sources = vec![Vec::new(); index.len()];
        let mut is_partition = vec![false; index.len()];
        for file in &self.files {
            for (at, name) in file.names().enumerate() {
                let column = if file.is_named() { index[name] } else { at };
                if file.is_named() || at < schema.positional {
                    sources[column].push((file, at));
                }
            }
            for (name, _) in input::partitions(&file.splits[0].location) {
                is_partition[index[name.as_str()]] |= file.names().all(|own| own != name);
            }
        }
        for (column, sources) in sources.iter().enumerate() {
            let types = sources.iter().map(|(file, at)| file.types.get(*at).cloned());
            let types = types.chain(is_partition[column].then_some(None));
            let types: Vec<Type> = types.map(Option::unwrap_or_default).collect();
            let common = types.iter().cloned().reduce(|a, b| a.unify(&b)).unwrap_or_default();
            let field = Field::settled(String::new(), schema.columns[column].kind, common);
            schema.columns[column].kind = field.kind;
            schema.types.push(field.data_type.clone());
            let is_quoted = matches!(field.data_type, Type::Decimal { .. })
                && sources.iter().any(|(file, _)| file.has_quoted_decimals);
            let is_mixed = types.iter().any(|own| *own != field.data_type);
            if is_quoted || (field.data_type.needs_cast() && is_mixed) {
                schema.cast(column, field.data_type);
            }
            schema.mixed.extend(is_mixed.then_some(column));
            schema.notations.extend(notations(column, sources));
            add_temporals(schema, column, sources);
            schema.literals.extend(is_partition[column].then_some(column));
            for (file, at) in sources {
                if !matches!(file.format, Format::Csv(_)) {
                    schema.literals.insert(column);
                } else if file.literals.contains(at) {
                    let output = manifest::output_of(&file.splits[0].location).to_owned();
                    schema.recorded_literals.entry(output).or_default().insert(column);
                    schema.literals.insert(column);
                }
            }
        }
        schema.declare(&self.options.types);
        for at in 0..schema.columns.len() {
            let is_number = schema.columns[at].kind == Kind::Number && schema.is_inferred(at);
            if is_number || self.options.decimal.is_some() {
                schema.read_as_numbers(at);
            }
        }
    }
}

/// Gives a column the time zones and durations on which all files with values in it agree.
fn add_temporals(schema: &mut Schema, column: usize, sources: &[(&File<'_>, usize)]) {
    let none = Temporals::new();
    let filled = sources.iter().filter(|(file, at)| file.columns[*at].kind != Kind::Null);
    let mut each = filled.map(|(file, at)| file.temporals.get(*at).unwrap_or(&none));
    let Some(first) = each.next() else { return };
    if each.clone().any(|other| !temporal::have_same_units(first, other)) {
        schema.mixed_units.insert(column);
    }
    let shared = each.fold(first.clone(), |known, other| temporal::shared(&known, other));
    schema.temporals.extend((!shared.is_empty()).then_some((column, shared)));
}

/// The notations of a column of the table; none if its files contradict each other.
fn notations(column: usize, sources: &[(&File<'_>, usize)]) -> Vec<Notation> {
    let mut found = Vec::new();
    for (file, at) in sources {
        if let (Some(decimal), Format::Csv(csv)) = (file.notations.get(at), &file.format) {
            let has_decimal_comma = *decimal == Decimal::Comma;
            let notation = Notation { column, delimiter: csv.delimiter, has_decimal_comma };
            found.extend((!found.contains(&notation)).then_some(notation));
        }
    }
    let is_allowed = |it: &Notation| sources.iter().all(|(file, at)| file.allows(*at, *it));
    if found.iter().all(is_allowed) { found } else { Vec::new() }
}
