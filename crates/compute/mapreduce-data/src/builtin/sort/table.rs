//! `sort` on a table: the header first, then the rows in the order of some columns or of their
//! lines. Nulls come last, and rows with equal keys stay in input order.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::sort::{self, Line, Ranges};
use crate::builtin::tables::{self, HeaderLine, Ranker, TableArgs, TablePlan, unplanned};
use crate::builtin::verbatim::{self, Lines, VerbatimPlan};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::progress::Cancel;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::Split;
use crate::streaming::Verbatim;
use crate::table::{Decoder, Field, Layout, RowMapper, RowView, RowWriter, Schema, TableMapper};

#[derive(Debug)]
pub(super) struct TableSort {
    table: TableArgs,
    /// The key columns, each with whether it is descending. Without any, lines are sorted.
    by: Vec<(String, bool)>,
    plan: Option<Arc<TablePlan>>,
    /// The plan of a sort of lines.
    verbatim: Option<VerbatimPlan>,
    boundaries: Arc<Vec<Vec<u8>>>,
}

impl TableSort {
    /// `None` for a sort of plain lines.
    pub(super) fn parse(
        arguments: &Arguments<'_>,
        boundaries: &Arc<Vec<Vec<u8>>>,
    ) -> Result<Option<Self>, SpecError> {
        let names = arguments.value("by").map(tables::list).unwrap_or_default();
        let mut options = ["order", "delimiter", "null", "output"].into_iter();
        if names.is_empty() && options.any(|name| arguments.value(name).is_some()) {
            return Err(arguments.error("by", "it is missing: add --arg by=COLUMN"));
        }
        let is_descending = |order: &String| match order.as_str() {
            "asc" => Some(false),
            "desc" => Some(true),
            _ => None,
        };
        let orders = tables::list(arguments.value("order").unwrap_or("asc"));
        let orders: Option<Vec<bool>> = orders.iter().map(is_descending).collect();
        let orders = orders.filter(|it| it.len() == 1 || it.len() == names.len());
        let reason = "must be asc or desc, or a list with one of these for each column of `by`";
        let orders = orders.ok_or_else(|| arguments.error("order", reason))?;
        let sort = Self {
            table: TableArgs::parse(arguments)?,
            verbatim: if names.is_empty() { read_plan(arguments.args)? } else { None },
            by: names.into_iter().zip(orders.into_iter().cycle()).collect(),
            plan: TablePlan::read(arguments)?,
            boundaries: Arc::clone(boundaries),
        };
        Ok((sort.plan.is_some() || !sort.by.is_empty()).then_some(sort))
    }

    fn bind(&self, schema: &Schema) -> Result<Vec<(usize, bool)>, SpecError> {
        let find = |(name, is_descending): &(String, bool)| {
            Ok((tables::column(schema, name, true)?, *is_descending))
        };
        self.by.iter().map(find).collect::<Result<_, String>>().map_err(|reason| wrong(&reason))
    }

    fn open(&self, split: &Split) -> Result<(RowKeys, Decoder), TaskError> {
        let plan = self.plan.clone().ok_or_else(|| TaskError::user(unplanned()))?;
        let keys = self.bind(&plan.schema)?.into_iter();
        let decoder = Decoder::open(Arc::new(plan.schema.clone()), split)?;
        let keys = RowKeys {
            keys: keys
                .filter_map(|(at, is_descending)| Ranker::new(&plan.schema, at, is_descending))
                .collect(),
            writer: RowWriter::new(&plan.schema, plan.dialect),
            plan,
            key: Vec::new(),
            line: Vec::new(),
        };
        Ok((keys, decoder))
    }
}

fn wrong(reason: &str) -> SpecError {
    SpecError::argument("sort", "by", reason)
}

/// Plans a sort of lines. The rows of a table keep their header and types.
pub(super) fn plan_lines(plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
    let lines = plan.lines()?;
    if !plan.types.is_empty() || plan.decimal.is_some() {
        return Err(wrong("it is missing: --schema and --decimal need --arg by=COLUMN").into());
    }
    match verbatim::classify(plan, &lines)? {
        Lines::Plain => Ok((lines, Args::new())),
        Lines::Table(splits, table) => {
            table.schema.check_units(|_| true)?;
            Ok((splits, plan_args(&table)))
        }
        Lines::Mismatched => {
            let reason = "it is missing, and the files have different headers: add --arg \
                          by=COLUMN, or pass --header none to sort all lines";
            Err(wrong(reason).into())
        }
    }
}

impl Job for TableSort {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(&self, split: &Split, _: &TaskContext) -> Result<Box<dyn Mapper>, TaskError> {
        let (keys, decoder) = self.open(split)?;
        Ok(match self.by.is_empty() {
            true => Box::new(RowLines(decoder)),
            false => Box::new(TableMapper::new(keys, decoder, |_| true)),
        })
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let (schema, is_by_lines) = (&plan.schema, self.by.is_empty());
        let header = match &self.verbatim {
            Some(verbatim) => verbatim.header(),
            None => plan.dialect.header(schema.names()).filter(|_| schema.is_named()),
        };
        Ok(Box::new(Sorted { header: HeaderLine::new(header, context), is_by_lines }))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(Ranges::new(&self.boundaries))
    }

    fn output_layout(&self) -> Option<Layout> {
        match &self.verbatim {
            Some(verbatim) => Some(verbatim.layout()),
            None => Some(self.plan.as_ref()?.layout()),
        }
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        match &self.verbatim {
            Some(verbatim) => verbatim.fields.clone(),
            None => Some(self.plan.as_ref()?.schema.output_fields()),
        }
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        if self.by.is_empty() {
            return plan_lines(plan);
        }
        let names: Vec<String> = self.by.iter().map(|(name, _)| name.clone()).collect();
        self.table.plan(plan, &names, |schema, _| {
            for (at, _) in self.bind(schema)? {
                schema.read_as_numbers(at);
                schema.check_order(at).map_err(|reason| wrong(&reason))?;
            }
            Ok(())
        })
    }

    fn prepare(
        &self,
        splits: &[Split],
        partitions: u32,
        cancel: &Cancel,
    ) -> Result<Args, TaskError> {
        sort::boundaries(splits, partitions, cancel, &|split| {
            let ((mut keys, decoder), is_by_lines) = (self.open(split)?, self.by.is_empty());
            Ok(Box::new(move |position, record| {
                if is_by_lines {
                    return Some(record.to_vec());
                }
                // The map task reports a bad row.
                keys.rank(&decoder.decode(position, record).ok()??).ok()?;
                Some(keys.key.clone())
            }))
        })
    }
}

/// Emits each line of a table as a key.
struct RowLines(Decoder);

impl Mapper for RowLines {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        if self.0.is_header(record.position) { Ok(()) } else { Line.map(record, out) }
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.0.finish(out)
    }
}

/// Emits each row of a split under its sort key.
struct RowKeys {
    plan: Arc<TablePlan>,
    keys: Vec<Ranker>,
    writer: RowWriter,
    key: Vec<u8>,
    line: Vec<u8>,
}

impl RowKeys {
    /// Makes `key` the bytes that sort as the row does.
    fn rank(&mut self, row: &impl RowView) -> Result<(), UserError> {
        self.key.clear();
        self.keys.iter_mut().try_for_each(|it| it.write(row.get(it.index), &mut self.key))
    }
}

impl RowMapper for RowKeys {
    const COPIES_ROWS: bool = true;

    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, out: &mut dyn Emit) -> Result<(), UserError> {
        self.rank(row)?;
        self.line.clear();
        self.writer.write(row, &mut self.line).map_err(UserError::Input)?;
        Ok(out.emit(&self.key, &self.line)?)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.writer.finish(out);
        for key in self.keys.iter().filter(|key| key.has_text) {
            tables::note_text_order(&self.plan.schema, key.index, true, out);
        }
        Ok(())
    }
}

struct Sorted {
    header: HeaderLine,
    /// Whether the keys are the lines. Otherwise the values are.
    is_by_lines: bool,
}

impl Reducer for Sorted {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        match self.is_by_lines {
            true => Line.reduce(key, values, out),
            false => Verbatim.reduce(key, values, out),
        }
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
