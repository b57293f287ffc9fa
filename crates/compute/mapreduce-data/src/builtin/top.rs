//! `top`: the rows with the largest or smallest values of a column, in order, in the first output
//! file. Nulls come last, and ties are ordered by the text of the row.

use core::ops::Range;
use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::{self, HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::{Batch, Cell, Decoder, Field, Kind, LONE_EMPTY_TEXTS, Layout, Row, Schema};

mod cutoff;

use cutoff::Cutoff;

/// The largest `n`. Each mapper holds that many rows in memory.
const ROWS_MAX: usize = 100_000;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let by = arguments.value("by");
    let by = by.ok_or_else(|| arguments.error("by", "it is missing: add --arg by=COLUMN"))?;
    let count = arguments.value("n").unwrap_or("10").parse().ok();
    let count = count.filter(|count| (1..=ROWS_MAX).contains(count));
    let is_descending = match arguments.value("order").unwrap_or("desc") {
        "desc" => true,
        "asc" => false,
        _ => return Err(arguments.error("order", "must be desc or asc")),
    };
    Ok(Arc::new(Top {
        table: TableArgs::parse(arguments)?,
        by: by.to_owned(),
        count: count.ok_or_else(|| arguments.error("n", &format!("must be 1 to {ROWS_MAX}")))?,
        is_descending,
        plan: TablePlan::read(arguments)?,
    }))
}

#[derive(Debug)]
struct Top {
    table: TableArgs,
    by: String,
    count: usize,
    is_descending: bool,
    plan: Option<Arc<TablePlan>>,
}

impl Top {
    fn bind(&self, schema: &Schema) -> Result<usize, SpecError> {
        tables::column(schema, &self.by, true).map_err(|reason| wrong(&reason))
    }
}

fn wrong(reason: &str) -> SpecError {
    SpecError::argument("top", "by", reason)
}

impl Job for Top {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self.plan.clone().ok_or_else(|| TaskError::user(unplanned()))?;
        let (schema, count, is_descending) = (&plan.schema, self.count, self.is_descending);
        let column = self.bind(schema)?;
        let decoder = Decoder::open(Arc::new(schema.clone()), split)?;
        let is_columnar = split.format == Format::Parquet && !schema.has_casts();
        let cutoff = match (schema.columns().get(column), &context.cancel) {
            #[cfg(feature = "parquet")]
            (Some(column), cancel) if is_columnar => {
                Cutoff::find(split, column, count, is_descending, cancel)?
            }
            _ => None,
        };
        Ok(Box::new(TopMapper {
            names: is_columnar.then(|| schema.names().map(str::to_owned).collect()),
            defaults: decoder.defaults(),
            decoder,
            cutoff,
            ranking: Ranking {
                plan,
                column,
                count,
                is_descending,
                has_text: false,
                best: BinaryHeap::new(),
            },
        }))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let header = plan.dialect.header(plan.schema.names());
        Ok(Box::new(TopReducer {
            header: HeaderLine::new(header.filter(|_| plan.schema.is_named()), context),
            left: self.count,
        }))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(First)
    }

    fn output_layout(&self) -> Option<Layout> {
        Some(self.plan.as_ref()?.layout())
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let names = core::slice::from_ref(&self.by);
        self.table.plan(plan, names, |schema, _| {
            let at = self.bind(schema)?;
            schema.read_as_numbers(at);
            Ok(schema.check_order(at).map_err(|reason| wrong(&reason))?)
        })
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        Some(self.plan.as_ref()?.schema.fields())
    }
}

struct First;

impl Partitioner for First {
    fn partition(&self, _: &[u8], _: u32) -> u32 {
        0
    }
}

struct TopMapper {
    decoder: Decoder,
    /// All columns, if the split is read in batches.
    names: Option<Vec<String>>,
    /// The values of the columns that the file lacks.
    defaults: Vec<Cell<'static>>,
    cutoff: Option<Cutoff>,
    ranking: Ranking,
}

/// The best rows so far.
struct Ranking {
    plan: Arc<TablePlan>,
    column: usize,
    count: usize,
    is_descending: bool,
    /// Whether a value has been ranked as text.
    has_text: bool,
    /// The ranks and lines of the best rows, with the worst of them on top.
    best: BinaryHeap<(Vec<u8>, Vec<u8>)>,
}

impl Ranking {
    fn offer(&mut self, row: &Row<'_>) -> Result<(), UserError> {
        let columns = self.plan.schema.columns();
        let Some((column, cell)) = columns.get(self.column).zip(row.cells.get(self.column)) else {
            return Ok(());
        };
        tables::check_order(column, cell)?;
        self.has_text |= cell.kind() == Kind::Text && column.kind != Kind::Number;
        let rank = cell.rank(column.kind, self.is_descending);
        if self.best.len() == self.count && self.best.peek().is_some_and(|worst| worst.0 < rank) {
            return Ok(());
        }
        let line = self.plan.dialect.row(self.plan.schema.names(), row);
        self.best.push((rank, line.map_err(UserError::Input)?));
        if self.best.len() > self.count {
            self.best.pop();
        }
        Ok(())
    }
}

impl Mapper for TopMapper {
    fn map(&mut self, record: &Record<'_>, _: &mut dyn Emit) -> Result<(), UserError> {
        let row = self.decoder.decode(record.position, record.bytes);
        let Some(row) = row.map_err(UserError::Failed)? else {
            return Ok(());
        };
        self.ranking.offer(&row)
    }

    fn batch_columns(&self) -> Option<&[String]> {
        self.names.as_deref()
    }

    fn needed_batches(&self) -> Option<BTreeSet<u64>> {
        Some(self.cutoff.as_ref()?.batches.clone())
    }

    fn map_batch(
        &mut self,
        batch: &Batch,
        rows: &mut Range<usize>,
        _: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let (plan, by) = (Arc::clone(&self.ranking.plan), self.ranking.column);
        let (columns, is_descending) = (plan.schema.columns(), self.ranking.is_descending);
        for row in rows {
            if let (Some(cutoff), Some(Some(vector))) = (&self.cutoff, batch.columns.get(by))
                && cutoff::score(vector.get(row), columns[by].kind, is_descending) < cutoff.least
            {
                continue;
            }
            let cell = |at: usize| match &batch.columns[at] {
                Some(vector) => vector.get(row).cell(columns[at].kind),
                None => self.defaults[at].clone(),
            };
            let cells = (0..columns.len()).map(cell).collect();
            self.ranking.offer(&Row { cells, extra: Vec::new() })?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.decoder.finish(out)?;
        let Ranking { plan, column, has_text, best, .. } = &mut self.ranking;
        tables::note_text_order(&plan.schema, *column, *has_text, out);
        for (mut key, line) in best.drain() {
            key.extend_from_slice(&line);
            out.emit(&key, &line)?;
        }
        Ok(())
    }
}

struct TopReducer {
    header: HeaderLine,
    left: usize,
}

impl Reducer for TopReducer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        while self.left > 0
            && let Some(line) = values.next()?
        {
            if line == b"\"\"" && !key.starts_with(&Cell::NULL.rank(Kind::Null, false)) {
                out.count("table", LONE_EMPTY_TEXTS, 1);
            }
            out.write_line(line)?;
            self.left -= 1;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
