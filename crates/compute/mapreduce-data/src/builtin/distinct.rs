//! `distinct`: every line once. The rows of a table keep their header and types.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::HeaderLine;
use crate::builtin::verbatim::{self, Lines, VerbatimPlan};
use crate::error::{InputError, SpecError, TaskError, UserError};
use crate::function::{
    Combiner, Emit, InputPlan, Job, Mapper, Output, Record, Reducer, TaskContext, Values,
};
use crate::spec::{Args, plan_args, read_plan};
use crate::split::{Format, Split};
use crate::table::{Decoder, Dialect, Field, Layout, are_recorded};

mod packed;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    if arguments.value("output").is_some() {
        return packed::make(arguments);
    }
    Ok(Arc::new(Distinct { table: read_plan(arguments.args)? }))
}

#[derive(Debug)]
struct Distinct {
    table: Option<VerbatimPlan>,
}

impl Job for Distinct {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Ok(Box::new(LineKeys(None)))
    }

    fn split_mapper(&self, split: &Split, _: &TaskContext) -> Result<Box<dyn Mapper>, TaskError> {
        let open = |table: &VerbatimPlan| Decoder::open(Arc::new(table.schema.clone()), split);
        if let Some(table) = self.table.as_ref().filter(|table| table.is_normalized) {
            let names = table.schema.names().map(str::to_owned).collect();
            return Ok(Box::new(RowKeys { decoder: open(table)?, names }));
        }
        Ok(Box::new(LineKeys(self.table.as_ref().map(open).transpose()?)))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let header = self.table.as_ref().and_then(VerbatimPlan::header);
        let detected = header.clone().filter(|_| self.output_fields().is_none());
        Ok(Box::new(Unique { header: HeaderLine::new(header, context), detected }))
    }

    fn combiner(&self) -> Option<Box<dyn Combiner>> {
        Some(Box::new(KeepFirst))
    }

    fn output_layout(&self) -> Option<Layout> {
        self.table.as_ref().map(VerbatimPlan::layout)
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        self.table.as_ref()?.fields.clone()
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let lines = plan.lines()?;
        // The user has asked to drop the header.
        if lines.iter().any(|split| matches!(split.format, Format::Csv(csv) if csv.header)) {
            return Ok((lines, Args::new()));
        }
        match verbatim::classify(plan, &lines) {
            Ok(Lines::Table(splits, mut table)) => {
                table.schema.check_units(|_| true)?;
                table.normalize(&splits);
                Ok((splits, plan_args(&table)))
            }
            Ok(Lines::Plain | Lines::Mismatched) => Ok((lines, Args::new())),
            // A file that is refused as a table still has lines, but a job's table must stay one.
            Err(TaskError::Spec(_) | TaskError::Input(InputError::Unsupported { .. }))
                if !are_recorded(plan.splits)? =>
            {
                Ok((lines, Args::new()))
            }
            Err(error) => Err(error),
        }
    }
}

/// Emits each line as a key, except for a table's header.
struct LineKeys(Option<Decoder>);

impl Mapper for LineKeys {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        if !self.0.as_ref().is_some_and(|decoder| decoder.is_header(record.position)) {
            out.emit(record.bytes, b"")?;
        }
        Ok(())
    }
}

/// Emits each row as a key, in JSON with all of the table's columns and their common types.
struct RowKeys {
    decoder: Decoder,
    names: Vec<String>,
}

impl Mapper for RowKeys {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        let row = self.decoder.decode(record.position, record.bytes).map_err(UserError::Input)?;
        if let Some(row) = row {
            let line = Dialect::Json.row(self.names.iter().map(String::as_str), &row);
            out.emit(&line.map_err(UserError::Input)?, b"")?;
        }
        Ok(())
    }
}

struct KeepFirst;

impl Combiner for KeepFirst {
    fn merge(&mut self, _: &[u8], _: &mut Vec<u8>, _: &[u8]) -> Result<(), UserError> {
        Ok(())
    }
}

struct Unique {
    header: HeaderLine,
    /// A detected header may really be a row, so a line that equals it is a duplicate.
    detected: Option<Vec<u8>>,
}

impl Reducer for Unique {
    fn reduce(
        &mut self,
        key: &[u8],
        _: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        if self.detected.as_deref() != Some(key) {
            out.write_line(key)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
