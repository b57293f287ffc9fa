//! `top`: the rows with the largest or smallest values of a column, in order, in the first output
//! file. Nulls come last, and ties are ordered by the text of the row.

use std::collections::{BTreeSet, BinaryHeap};
use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::{self, HeaderLine, Ranker, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Reducer, TaskContext, Values,
};
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::{
    Cell, Decoder, Dialect, Field, Kind, LONE_EMPTY_TEXTS, Layout, RowMapper, RowView, RowWriter,
    Schema, TableMapper,
};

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
        let is_packed = plan.dialect == Dialect::Packed;
        let ranking = Ranking {
            ranker: Ranker::new(schema, column, is_descending),
            text: RowWriter::new(schema, if is_packed { Dialect::Json } else { plan.dialect }),
            packer: is_packed.then(|| RowWriter::new(schema, Dialect::Packed)),
            plan,
            count,
            is_descending,
            cutoff,
            rank: Vec::new(),
            best: BinaryHeap::new(),
        };
        Ok(Box::new(TableMapper::new(ranking, decoder, |_| true)))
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
        Some(self.plan.as_ref()?.schema.output_fields())
    }
}

struct First;

impl Partitioner for First {
    fn partition(&self, _: &[u8], _: u32) -> u32 {
        0
    }
}

/// The best rows so far.
struct Ranking {
    plan: Arc<TablePlan>,
    /// `None` for a table without columns.
    ranker: Option<Ranker>,
    text: RowWriter,
    /// For Parquet output, whose ties are ordered as those of JSON.
    packer: Option<RowWriter>,
    count: usize,
    is_descending: bool,
    cutoff: Option<Cutoff>,
    rank: Vec<u8>,
    /// The rank, the text and the packed form of each, with the worst of them on top.
    best: BinaryHeap<[Vec<u8>; 3]>,
}

impl Ranking {
    #[inline(never)]
    fn keep(&mut self, row: &impl RowView) -> Result<(), String> {
        let (mut text, mut packed) = (Vec::new(), Vec::new());
        self.text.write(row, &mut text)?;
        self.packer.iter_mut().try_for_each(|it| it.write(row, &mut packed))?;
        self.best.push([self.rank.clone(), text, packed]);
        if self.best.len() > self.count {
            self.best.pop();
        }
        Ok(())
    }
}

impl RowMapper for Ranking {
    const COPIES_ROWS: bool = true;

    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, _: &mut dyn Emit) -> Result<(), UserError> {
        let Some(ranker) = &mut self.ranker else {
            return Ok(());
        };
        let (value, kind) = (row.get(ranker.index), self.plan.schema.columns()[ranker.index].kind);
        if self
            .cutoff
            .as_ref()
            .is_some_and(|it| cutoff::score(value, kind, self.is_descending) < it.least)
        {
            return Ok(());
        }
        self.rank.clear();
        ranker.write(value, &mut self.rank)?;
        if self.best.len() == self.count
            && self.best.peek().is_some_and(|worst| worst[0] < self.rank)
        {
            return Ok(());
        }
        self.keep(row).map_err(UserError::Input)
    }

    fn needed_batches(&self) -> Option<BTreeSet<u64>> {
        Some(self.cutoff.as_ref()?.batches.clone())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        if let Some(ranker) = &self.ranker {
            tables::note_text_order(&self.plan.schema, ranker.index, ranker.has_text, out);
        }
        for [mut key, text, packed] in self.best.drain() {
            key.extend_from_slice(&text);
            out.emit(&key, if self.packer.is_some() { &packed } else { &text })?;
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
