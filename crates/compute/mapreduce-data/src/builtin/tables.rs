//! Arguments and planning that the table jobs share.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::builtin::Arguments;
use crate::error::{SpecError, Stopped, TaskError, UserError};
use crate::fields;
use crate::function::{Emit, InputPlan, Output, TaskContext};
use crate::progress::Cancel;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::Split;
use crate::table::number::Number;
use crate::table::{
    Cell, Column, Dialect, Kind, Layout, Scan, ScanOptions, Schema, Value, formatted,
};

/// The reason why a job cannot write its output in the format that it was asked for.
pub(super) const NEEDS_CONVERT: &str =
    "this needs a second step: add --then 'convert --arg output=FORMAT'";

/// The arguments `delimiter`, `null` and `output`.
#[derive(Clone, Debug)]
pub(super) struct TableArgs {
    /// For the first and the second input of a join.
    pub(super) delimiters: Option<[u8; 2]>,
    pub(super) null: Option<String>,
    pub(super) output: Option<Dialect>,
    /// Whether the job uses no column, but writes all of them under their names.
    copies_rows: bool,
    /// Whether the job reads only the columns that it names.
    is_projection: bool,
}

/// The plan of a job that reads all its inputs as one table.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(super) struct TablePlan {
    pub(super) schema: Schema,
    pub(super) dialect: Dialect,
}

impl TableArgs {
    pub(super) fn parse(arguments: &Arguments<'_>) -> Result<Self, SpecError> {
        let delimiter = |text| {
            let reason = "must be one byte or `tab`; join also takes two, separated by a space";
            delimiters(text).ok_or_else(|| arguments.error("delimiter", reason))
        };
        let output = |text: &str| {
            let wrong = |_| arguments.error("output", "must be csv, tsv, jsonl or parquet");
            if text == "parquet" { Ok(Dialect::Packed) } else { text.parse().map_err(wrong) }
        };
        Ok(Self {
            delimiters: arguments.value("delimiter").map(delimiter).transpose()?,
            null: arguments.value("null").map(str::to_owned),
            output: arguments.value("output").map(output).transpose()?,
            copies_rows: ["convert", "distinct"].contains(&arguments.job),
            is_projection: arguments.job == "groupby",
        })
    }

    /// How to scan the table on this side of a join, given the names that the job refers to.
    pub(super) fn options(
        &self,
        plan: &InputPlan<'_>,
        side: usize,
        names: &[String],
    ) -> ScanOptions {
        ScanOptions {
            delimiter: self.delimiters.map(|delimiters| delimiters[side]),
            null: self.null.clone(),
            names: names.to_vec(),
            are_names_required: true,
            ..plan.scan_options()
        }
    }

    /// Plans all inputs as one table. `bind` rejects a schema that lacks the job's columns, and
    /// prepares those for their use.
    pub(super) fn plan(
        &self,
        plan: &InputPlan<'_>,
        names: &[String],
        bind: impl FnOnce(&mut Schema, &[Split]) -> Result<(), TaskError>,
    ) -> Result<(Vec<Split>, Args), TaskError> {
        let mut scan = Scan::read(plan.splits, self.options(plan, 0, names), plan.cancel)?;
        if !self.copies_rows && names.iter().all(|name| name.parse::<usize>().is_ok()) {
            scan.check_header_is_known()?;
        }
        scan.assume_header();
        let dialect = self.output.or_else(|| scan.dialect()).unwrap_or(Dialect::Csv(b','));
        if dialect.is_csv() && !self.is_projection {
            scan.find_late_keys(plan.scan_bytes, plan.cancel)?;
        }
        let (mut schema, splits) = scan.finish()?;
        Schema::check_declared(&[&schema], plan.types)?;
        let is_named = |at| names.iter().any(|name| schema.find(name) == Ok(at));
        schema.check_units(|at| !self.is_projection || is_named(at))?;
        bind(&mut schema, &splits)?;
        settle_types(&mut schema, dialect, &splits, plan.cancel)?;
        Ok((splits, plan_args(&TablePlan { schema, dialect })))
    }
}

impl TablePlan {
    pub(super) fn read(arguments: &Arguments<'_>) -> Result<Option<Arc<Self>>, SpecError> {
        Ok(read_plan(arguments.args)?.map(Arc::new))
    }

    /// The layout of output that has the table's own columns.
    pub(super) fn layout(&self) -> Layout {
        Layout::new(self.dialect, self.schema.is_named())
    }
}

/// For Parquet output, gives a table all its JSON keys, and a type for each column.
#[cfg_attr(not(feature = "parquet"), expect(unused_variables, reason = "such a job is refused"))]
pub(super) fn settle_types(
    schema: &mut Schema,
    dialect: Dialect,
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(), TaskError> {
    #[cfg(feature = "parquet")]
    if dialect == Dialect::Packed {
        super::parquet::settle(schema, splits, cancel)?;
    }
    Ok(())
}

/// Ranks the values of a column, for `sort` and `top`.
pub(super) struct Ranker {
    pub(super) index: usize,
    column: Column,
    is_descending: bool,
    /// Whether a value has been ranked as text.
    pub(super) has_text: bool,
    scratch: [Vec<u8>; 2],
}

impl Ranker {
    /// `None` for a table without columns.
    pub(super) fn new(schema: &Schema, index: usize, is_descending: bool) -> Option<Self> {
        let column = schema.columns().get(index)?.clone();
        Some(Self { index, column, is_descending, has_text: false, scratch: Default::default() })
    }

    /// Appends the [rank](Cell::rank) of a value.
    pub(super) fn write(&mut self, value: Value<'_>, out: &mut Vec<u8>) -> Result<(), UserError> {
        let (kind, [text, key]) = (self.column.kind, &mut self.scratch);
        let cell = value.cell_in(kind, text);
        check_order(&self.column, &cell)?;
        self.has_text |= cell.kind() == Kind::Text && kind != Kind::Number;
        cell.write_rank(kind, self.is_descending, key, out);
        Ok(())
    }
}

/// The error of a table job that is run without [`crate::plan_job`].
pub(super) fn unplanned() -> UserError {
    UserError::new("the job's inputs were not planned as tables: call plan_job first")
}

/// The index of a column. A table without columns has no rows either, so any name is accepted.
pub(super) fn column(schema: &Schema, name: &str, is_key: bool) -> Result<usize, String> {
    match (schema.columns().is_empty(), is_key) {
        (true, _) => Ok(0),
        (false, true) => schema.find_key(name),
        (false, false) => schema.find(name),
    }
}

/// Rejects other values in a column of numbers. They would sort above every number.
pub(super) fn check_order(column: &Column, cell: &Cell<'_>) -> Result<(), UserError> {
    if column.kind == Kind::Number
        && !matches!(cell.kind(), Kind::Null | Kind::Number)
        && Number::parse(cell.text()).is_none()
    {
        return Err(not_a_number(&column.name, cell));
    }
    Ok(())
}

/// Tells the user that a column is not ordered as numbers, which is easy to overlook when its
/// values have units or decimal commas. `has_text` tells whether text occurred after the sample.
pub(super) fn note_text_order(schema: &Schema, at: usize, has_text: bool, out: &mut dyn Emit) {
    let column = schema.columns().get(at).filter(|_| !schema.field(at).data_type.needs_cast());
    if let Some(column) = column.filter(|column| has_text || column.kind == Kind::Text) {
        out.count("table", &format!("splits in which `{}` was compared as text", column.name), 1);
    }
}

pub(super) fn not_a_number(what: &str, cell: &Cell<'_>) -> UserError {
    let text = String::from_utf8_lossy(cell.text());
    let advice = formatted::advice(cell, false);
    let advice = advice.unwrap_or("if it marks a missing value in CSV, pass it as --arg null=TEXT");
    UserError::Failed(format!("{what}: `{text:.80}` is not a number ({advice})"))
}

/// A comma-separated list. An item that contains a comma is quoted as in CSV.
pub(crate) fn list(text: &str) -> Vec<String> {
    let items = fields::split(text.as_bytes(), b',').into_iter();
    let items = items.map(|item| String::from_utf8_lossy(&fields::unquote(item)).trim().to_owned());
    items.collect()
}

pub(crate) fn delimiters(text: &str) -> Option<[u8; 2]> {
    let one = |text: &str| match text.as_bytes() {
        b"tab" | b"\\t" => Some(b'\t'),
        [byte] => Some(*byte),
        _ => None,
    };
    if let Some(both) = one(text) {
        return Some([both; 2]);
    }
    let (left, right) = text.split_once(' ')?;
    Some([one(left)?, one(right)?])
}

/// The header of a job's output. Only the first partition writes it, so that the concatenated
/// output files are one CSV file.
pub(super) struct HeaderLine(Option<Vec<u8>>);

impl HeaderLine {
    pub(super) fn new(line: Option<Vec<u8>>, context: &TaskContext) -> Self {
        Self(line.filter(|_| context.task == 0))
    }

    /// Writes the header if it is still due.
    pub(super) fn write(&mut self, out: &mut dyn Output) -> Result<(), Stopped> {
        self.0.take().map_or(Ok(()), |line| out.write_line(&line))
    }
}
