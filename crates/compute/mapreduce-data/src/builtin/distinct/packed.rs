//! `distinct` from Parquet to Parquet: each packed row is a key.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::distinct::{KeepFirst, Unique};
use crate::builtin::tables::{HeaderLine, NEEDS_CONVERT, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Combiner, Emit, InputPlan, Job, Mapper, Reducer, TaskContext};
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::{Decoder, Dialect, Field, Kind, OutputColumn, RowMapper, RowView, TableMapper};

pub(super) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    Ok(Arc::new(DistinctRows {
        table: TableArgs::parse(arguments)?,
        plan: TablePlan::read(arguments)?,
    }))
}

#[derive(Debug)]
struct DistinctRows {
    table: TableArgs,
    plan: Option<Arc<TablePlan>>,
}

impl Job for DistinctRows {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(&self, split: &Split, _: &TaskContext) -> Result<Box<dyn Mapper>, TaskError> {
        let schema = &self.plan.as_ref().ok_or_else(|| TaskError::user(unplanned()))?.schema;
        let column = |(at, name)| {
            let column = OutputColumn::new(Some(schema), at, name, Dialect::Packed);
            let is_respelled = schema.is_mixed(at) || schema.is_inferred(at);
            (column, is_respelled)
        };
        let keys =
            RowKeys { columns: schema.names().enumerate().map(column).collect(), key: Vec::new() };
        let decoder = Decoder::open(Arc::new(schema.clone()), split)?;
        Ok(Box::new(TableMapper::new(keys, decoder, |_| true)))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        Ok(Box::new(Unique { header: HeaderLine::new(None, context), detected: None }))
    }

    fn combiner(&self) -> Option<Box<dyn Combiner>> {
        Some(Box::new(KeepFirst))
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        Some(self.plan.as_ref()?.schema.output_fields())
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        if self.table.output != Some(Dialect::Packed)
            || plan.splits.iter().any(|it| it.format != Format::Parquet)
        {
            return Err(SpecError::argument("distinct", "output", NEEDS_CONVERT).into());
        }
        self.table.plan(plan, &[], |_, _| Ok(()))
    }
}

struct RowKeys {
    /// Each with whether equal values may have different forms, and so need one spelling.
    columns: Vec<(OutputColumn, bool)>,
    key: Vec<u8>,
}

impl RowMapper for RowKeys {
    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, out: &mut dyn Emit) -> Result<(), UserError> {
        self.key.clear();
        for (column, is_respelled) in &self.columns {
            let value = row.get(column.index);
            if *is_respelled {
                let key = if column.kind == Kind::Number { Kind::Number } else { Kind::Text };
                value.write_key(column.kind, key, Dialect::Packed, &mut self.key);
            } else {
                column.write(value, Dialect::Packed, &mut self.key);
            }
        }
        Ok(out.emit(&self.key, b"")?)
    }

    fn finish(&mut self, _: &mut dyn Emit) -> Result<(), UserError> {
        Ok(())
    }
}
