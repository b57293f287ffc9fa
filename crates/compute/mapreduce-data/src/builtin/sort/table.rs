//! `sort` on a table: the header first, then the rows in the order of some columns or of their
//! lines. Nulls come last, and rows with equal keys stay in input order.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::sort::{self, Line, Ranges};
use crate::builtin::tables::{self, HeaderLine, TableArgs, TablePlan, unplanned};
use crate::builtin::verbatim::{self, Lines, VerbatimPlan};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::progress::Cancel;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::Split;
use crate::streaming::Verbatim;
use crate::table::{Decoder, Field, Kind, Layout, Row, Schema};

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

    fn open(&self, split: &Split) -> Result<RowKeys, TaskError> {
        let plan = self.plan.clone().ok_or_else(|| TaskError::user(unplanned()))?;
        Ok(RowKeys {
            keys: self.bind(&plan.schema)?,
            decoder: Decoder::open(Arc::new(plan.schema.clone()), split)?,
            plan,
            late_texts: BTreeSet::new(),
        })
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
        Ok(Box::new(self.open(split)?))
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
            None => Some(self.plan.as_ref()?.schema.fields()),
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
            let mut keys = self.open(split)?;
            Ok(Box::new(move |position, record| {
                if keys.keys.is_empty() {
                    return Some(record.to_vec());
                }
                // The map task reports a bad row.
                let row = keys.decoder.decode(position, record).ok()??;
                rank(&keys.plan.schema, &keys.keys, &row, &mut keys.late_texts).ok()
            }))
        })
    }
}

/// Emits each row of a split under its sort key.
struct RowKeys {
    plan: Arc<TablePlan>,
    decoder: Decoder,
    keys: Vec<(usize, bool)>,
    /// The key columns in which a value was ranked as text.
    late_texts: BTreeSet<usize>,
}

/// Bytes that sort as the row does.
fn rank(
    schema: &Schema,
    keys: &[(usize, bool)],
    row: &Row<'_>,
    texts: &mut BTreeSet<usize>,
) -> Result<Vec<u8>, UserError> {
    let mut rank = Vec::new();
    for (at, is_descending) in keys {
        if let Some((column, cell)) = schema.columns().get(*at).zip(row.cells.get(*at)) {
            tables::check_order(column, cell)?;
            texts.extend((cell.kind() == Kind::Text && column.kind != Kind::Number).then_some(*at));
            rank.extend(cell.rank(column.kind, *is_descending));
        }
    }
    Ok(rank)
}

impl Mapper for RowKeys {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        if self.keys.is_empty() {
            let is_row = !self.decoder.is_header(record.position);
            return if is_row { Line.map(record, out) } else { Ok(()) };
        }
        let row = self.decoder.decode(record.position, record.bytes);
        let Some(row) = row.map_err(UserError::Failed)? else {
            return Ok(());
        };
        let TablePlan { schema, dialect } = &*self.plan;
        let key = rank(schema, &self.keys, &row, &mut self.late_texts)?;
        let line = dialect.row(schema.names(), &row).map_err(UserError::Input)?;
        dialect.count_ambiguous(&row, out);
        Ok(out.emit(&key, &line)?)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.decoder.finish(out)?;
        for at in &self.late_texts {
            tables::note_text_order(&self.plan.schema, *at, true, out);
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
