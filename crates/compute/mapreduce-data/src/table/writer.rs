//! Writing the rows of a table in a [`Dialect`], without an allocation for each.

use crate::error::Stopped;
use crate::function::{Emit, Output};
use crate::table::{Dialect, Kind, LONE_EMPTY_TEXTS, RowView, Schema, Type, Value};

/// A column of an input as it is written to the output.
pub(crate) struct OutputColumn {
    pub(crate) index: usize,
    pub(crate) kind: Kind,
    pub(crate) separator: Vec<u8>,
    /// The output is JSON, and a value may be a code: see [`Schema::is_code`].
    quotes_codes: bool,
}

impl OutputColumn {
    /// Without a schema, or beyond it, a column is text.
    pub(crate) fn new(schema: Option<&Schema>, index: usize, name: &str, dialect: Dialect) -> Self {
        let field = schema.filter(|it| index < it.columns().len()).map(|it| it.field(index));
        let kind = field.map_or(Kind::Text, |field| match (dialect, field.kind, field.data_type) {
            // Parquet stores nested values of no particular type as JSON text.
            (Dialect::Packed, Kind::Nested, Type::Inferred) => Kind::Text,
            (Dialect::Packed, _, Type::Binary | Type::Uuid) => Kind::Nested,
            (_, kind, _) => kind,
        });
        let quotes_codes =
            dialect == Dialect::Json && schema.is_some_and(|it| it.may_have_codes(index));
        Self { index, kind, separator: dialect.separator(name), quotes_codes }
    }

    /// Writes a value that is no key, after its separator.
    #[inline(always)]
    pub(crate) fn write(&self, value: Value<'_>, dialect: Dialect, out: &mut Vec<u8>) {
        let is_code = self.quotes_codes && value.may_be_code();
        dialect.write_separator(&self.separator, out);
        value.write(if is_code { Kind::Text } else { self.kind }, dialect, out);
    }
}

/// Writes whole rows.
pub(crate) struct RowWriter {
    dialect: Dialect,
    columns: Vec<OutputColumn>,
    names: Vec<String>,
    lone_empty_texts: i64,
}

impl RowWriter {
    pub(crate) fn new(schema: &Schema, dialect: Dialect) -> Self {
        let columns = schema.names().enumerate();
        Self {
            dialect,
            columns: columns
                .map(|(at, name)| OutputColumn::new(Some(schema), at, name, dialect))
                .collect(),
            names: schema.names().map(str::to_owned).collect(),
            lone_empty_texts: 0,
        }
    }

    /// Appends what [`Dialect::row`] returns, except that packed values keep their form.
    #[inline(always)]
    pub(crate) fn write(&mut self, row: &impl RowView, out: &mut Vec<u8>) -> Result<(), String> {
        let (dialect, start) = (self.dialect, out.len());
        if let Some(row) = row.decoded() {
            out.extend(dialect.row(self.names.iter().map(String::as_str), row)?);
        } else {
            for column in &self.columns {
                let value = row.get(column.index);
                if !dialect.is_csv() {
                    value.check_utf8()?;
                }
                column.write(value, dialect, out);
            }
            dialect.close(start, out);
        }
        if dialect.is_csv() && out[start..] == *b"\"\"" && !row.get(0).is_null() {
            self.lone_empty_texts += 1;
        }
        Ok(())
    }

    /// Reports the [`LONE_EMPTY_TEXTS`] among the rows.
    pub(crate) fn finish(&self, out: &mut dyn Emit) {
        if self.lone_empty_texts > 0 {
            out.count("table", LONE_EMPTY_TEXTS, self.lone_empty_texts);
        }
    }
}

impl Dialect {
    /// Writes the [`Self::line`] of some fragments, without building it first.
    #[inline]
    pub(crate) fn write_line(
        self,
        mut fragments: [&[u8]; 3],
        out: &mut dyn Output,
    ) -> Result<(), Stopped> {
        if let Some(first) = fragments.iter_mut().find(|fragment| !fragment.is_empty())
            && self != Self::Packed
        {
            *first = &first[1..];
        }
        match (self, fragments) {
            (Self::Csv(_), [a, b, c])
                if self.is_blank(a) && self.is_blank(b) && self.is_blank(c) =>
            {
                out.write_parts(&[b"\"", a, b, c, b"\""])
            }
            (Self::Csv(_), [b"\"\"", b"", b""] | [b"", b"\"\"", b""]) => {
                out.count("table", LONE_EMPTY_TEXTS, 1);
                out.write_parts(&fragments)
            }
            (Self::Csv(_) | Self::Packed, _) => out.write_parts(&fragments),
            (Self::Json, [a, b, c]) => out.write_parts(&[b"{", a, b, c, b"}"]),
        }
    }
}
