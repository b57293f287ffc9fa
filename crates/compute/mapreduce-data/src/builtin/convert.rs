//! `convert`: a table in another format, with its rows in input order.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::{HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Reducer, TaskContext, Values,
};
use crate::spec::Args;
use crate::split::Split;
use crate::streaming::{TaskRanges, Verbatim, map_tasks};
use crate::table::{Decoder, Dialect, Field, Layout, RowMapper, RowView, RowWriter, TableMapper};

/// Consecutive rows of about this size are one value in the shuffle.
const VALUE_BYTES: usize = 16 << 10;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    if arguments.value("output").is_none() {
        let reason = "it is missing: add --arg output=csv, tsv, jsonl or parquet";
        return Err(arguments.error("output", reason));
    }
    Ok(Arc::new(Convert {
        table: TableArgs::parse(arguments)?,
        plan: TablePlan::read(arguments)?,
        maps: map_tasks(arguments.args)?.unwrap_or(1),
    }))
}

#[derive(Debug)]
struct Convert {
    table: TableArgs,
    plan: Option<Arc<TablePlan>>,
    maps: u32,
}

impl Job for Convert {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self.plan.as_ref().ok_or_else(|| TaskError::user(unplanned()))?;
        let rows = Rows {
            writer: RowWriter::new(&plan.schema, plan.dialect),
            has_lines: plan.dialect != Dialect::Packed,
            key: context.task.to_be_bytes(),
            value: Vec::new(),
        };
        let decoder = Decoder::open(Arc::new(plan.schema.clone()), split)?;
        Ok(Box::new(TableMapper::new(rows, decoder, |_| true)))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let header = plan.dialect.header(plan.schema.names());
        let header = header.filter(|_| plan.schema.is_named());
        Ok(Box::new(Lines(HeaderLine::new(header, context))))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(TaskRanges(self.maps))
    }

    fn output_layout(&self) -> Option<Layout> {
        Some(self.plan.as_ref()?.layout())
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        self.table.plan(plan, &[], |_, _| Ok(()))
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        Some(self.plan.as_ref()?.schema.output_fields())
    }
}

/// Emits the rows under the task's number.
struct Rows {
    writer: RowWriter,
    has_lines: bool,
    key: [u8; 4],
    value: Vec<u8>,
}

impl Rows {
    fn emit(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        // The reducer ends the last line.
        out.emit(&self.key, &self.value[..self.value.len() - usize::from(self.has_lines)])?;
        self.value.clear();
        Ok(())
    }
}

impl RowMapper for Rows {
    const COPIES_ROWS: bool = true;

    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, out: &mut dyn Emit) -> Result<(), UserError> {
        self.writer.write(row, &mut self.value).map_err(UserError::Input)?;
        self.value.extend(self.has_lines.then_some(b'\n'));
        if self.value.len() >= VALUE_BYTES { self.emit(out) } else { Ok(()) }
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.writer.finish(out);
        if self.value.is_empty() { Ok(()) } else { self.emit(out) }
    }
}

/// Writes the header, then the rows as they are.
struct Lines(HeaderLine);

impl Reducer for Lines {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.0.write(out)?;
        Verbatim.reduce(key, values, out)
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.0.write(out)?)
    }
}
