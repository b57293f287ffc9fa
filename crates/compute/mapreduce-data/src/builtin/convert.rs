//! `convert`: a table in another format, with its rows in input order.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::{HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::progress::Cancel;
use crate::spec::Args;
use crate::split::Split;
use crate::streaming::{TaskRanges, Verbatim, map_tasks};
use crate::table::{Decoder, Field, Layout};

#[cfg(feature = "parquet")]
mod parquet;
#[cfg(feature = "parquet")]
mod writer;

/// The argument in which [`Job::prepare`] records the Parquet type of each column.
pub(super) const TYPES: &str = "types";

/// The argument in which it records the footer's key-value metadata, as JSON.
pub(super) const METADATA: &str = "metadata";

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let Some(output) = arguments.value("output") else {
        let reason = "it is missing: add --arg output=csv, tsv, jsonl or parquet";
        return Err(arguments.error("output", reason));
    };
    let is_parquet = output == "parquet";
    if is_parquet && !cfg!(feature = "parquet") {
        return Err(arguments.error("output", "this build lacks the feature `parquet`"));
    }
    let mut args = arguments.args.clone();
    args.retain(|name, _| !is_parquet || name != "output");
    Ok(Arc::new(Convert {
        table: TableArgs::parse(&Arguments { job: arguments.job, args: &args })?,
        plan: TablePlan::read(arguments)?,
        maps: map_tasks(&args)?.unwrap_or(1),
        #[cfg(feature = "parquet")]
        metadata: arguments.value(METADATA).unwrap_or("{}").to_owned(),
        types: is_parquet.then(|| arguments.value(TYPES).unwrap_or_default().to_owned()),
    }))
}

#[derive(Debug)]
struct Convert {
    table: TableArgs,
    plan: Option<Arc<TablePlan>>,
    maps: u32,
    /// The argument [`TYPES`], if the output is Parquet.
    types: Option<String>,
    /// The argument [`METADATA`].
    #[cfg(feature = "parquet")]
    metadata: String,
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
        let plan = self.plan.clone();
        let plan = plan.ok_or_else(|| TaskError::user(unplanned()))?;
        Ok(Box::new(Rows {
            decoder: Decoder::open(Arc::new(plan.schema.clone()), split)?,
            plan,
            key: context.task.to_be_bytes(),
            is_parquet: self.types.is_some(),
        }))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        #[cfg(feature = "parquet")]
        if let Some(types) = &self.types {
            let metadata = serde_json::from_str(&self.metadata)
                .map_err(|error| UserError::Failed(format!("the metadata is invalid: {error}")))?;
            return Ok(Box::new(writer::Writer::new(
                parquet::columns(&plan.schema, types)?,
                metadata,
            )?));
        }
        let header = plan.dialect.header(plan.schema.names());
        let header = header.filter(|_| plan.schema.is_named());
        Ok(Box::new(Lines(HeaderLine::new(header, context))))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(TaskRanges(self.maps))
    }

    fn output_layout(&self) -> Option<Layout> {
        let plan = self.plan.as_ref().filter(|_| self.types.is_none())?;
        Some(plan.layout())
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        self.table.plan(plan, &[], |_, _| Ok(()))
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        let plan = self.plan.as_ref().filter(|_| self.types.is_none())?;
        Some(plan.schema.fields())
    }

    fn prepare(&self, splits: &[Split], _: u32, cancel: &Cancel) -> Result<Args, TaskError> {
        #[cfg(feature = "parquet")]
        if let (Some(plan), Some(_)) = (&self.plan, &self.types) {
            let (schema, types) = parquet::infer_types(&plan.schema, splits, cancel)?;
            let (dialect, metadata) = (plan.dialect, parquet::shared_metadata(&schema, splits)?);
            let mut args = crate::spec::plan_args(&TablePlan { schema, dialect });
            args.insert(TYPES.to_owned(), types);
            args.insert(METADATA.to_owned(), serde_json::json!(metadata).to_string());
            return Ok(args);
        }
        let _ = (splits, cancel);
        Ok(Args::new())
    }
}

/// Emits every row under the task's number.
struct Rows {
    plan: Arc<TablePlan>,
    decoder: Decoder,
    key: [u8; 4],
    is_parquet: bool,
}

impl Mapper for Rows {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        let row = self.decoder.decode(record.position, record.bytes);
        let Some(row) = row.map_err(UserError::Input)? else {
            return Ok(());
        };
        let value = match self.is_parquet {
            #[cfg(feature = "parquet")]
            true => writer::encode(&row),
            _ => {
                self.plan.dialect.count_ambiguous(&row, out);
                self.plan.dialect.row(self.plan.schema.names(), &row)
            }
        };
        Ok(out.emit(&self.key, &value.map_err(UserError::Input)?)?)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.decoder.finish(out)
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
