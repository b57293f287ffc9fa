//! Parquet output of a table job. The job's lines are [packed](crate::table::packed) rows, which
//! become Arrow arrays.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::builtin::tables::unplanned;
use crate::builtin::{Arguments, METADATA};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Combiner, InputPlan, Job, Mapper, Partitioner, Reducer, TaskContext};
use crate::input;
use crate::progress::Cancel;
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::Field;

mod builder;
mod types;
mod writer;

pub(super) use types::settle;

/// A job whose reducers write Parquet.
#[derive(Debug)]
pub(super) struct ParquetOutput {
    job: Arc<dyn Job>,
    metadata: BTreeMap<String, String>,
}

impl ParquetOutput {
    pub(super) fn new(job: Arc<dyn Job>, arguments: &Arguments<'_>) -> Result<Self, SpecError> {
        let metadata = serde_json::from_str(arguments.value(METADATA).unwrap_or("{}"));
        let metadata = metadata.map_err(|error| arguments.error(METADATA, &error.to_string()))?;
        Ok(Self { job, metadata })
    }
}

impl Job for ParquetOutput {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        self.job.split_mapper(split, context)
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let fields = self.job.output_fields().ok_or_else(unplanned)?;
        Ok(Box::new(writer::Writer::new(self.job.reducer(context)?, fields, &self.metadata)?))
    }

    fn combiner(&self) -> Option<Box<dyn Combiner>> {
        self.job.combiner()
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        self.job.partitioner()
    }

    fn columns_read(&self) -> Option<Vec<String>> {
        self.job.columns_read()
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        self.job.plan_inputs(plan)
    }

    fn prepare(
        &self,
        splits: &[Split],
        partitions: u32,
        cancel: &Cancel,
    ) -> Result<Args, TaskError> {
        let mut args = self.job.prepare(splits, partitions, cancel)?;
        let metadata = shared_metadata(&self.job.output_fields().unwrap_or_default(), splits)?;
        args.insert(METADATA.to_owned(), serde_json::json!(metadata).to_string());
        Ok(args)
    }
}

/// The footer metadata on which all inputs agree, if the output has exactly their columns. Parquet
/// itself has no categories or lists of a fixed size: Arrow's readers restore them from there.
fn shared_metadata(
    fields: &[Field],
    splits: &[Split],
) -> Result<BTreeMap<String, String>, TaskError> {
    let mut shared = None::<BTreeMap<String, String>>;
    for file in splits.iter().filter(|split| split.start == 0) {
        if file.format != Format::Parquet || input::parquet_columns(file)? != fields {
            return Ok(BTreeMap::new());
        }
        let mut own = of_columns(input::parquet_metadata(&file.location, file.file_len)?);
        own.retain(|key, value| shared.as_ref().is_none_or(|it| it.get(key) == Some(value)));
        shared = Some(own);
    }
    Ok(shared.unwrap_or_default())
}

/// What Arrow, pandas and `GeoParquet` say about a file's columns, which holds for any of its rows.
fn of_columns(mut metadata: BTreeMap<String, String>) -> BTreeMap<String, String> {
    let pandas = metadata.remove("pandas").and_then(|text| without_range_index(&text));
    let kept = [("pandas", pandas), ("geo", metadata.remove("geo"))].into_iter();
    let mut kept = BTreeMap::from_iter(kept.filter_map(|(key, it)| Some((key.to_owned(), it?))));
    let key = input::arrow_schema::KEY;
    let schema = metadata.get(key).and_then(|text| input::arrow_schema::for_copy(text, &kept));
    kept.extend(schema.map(|text| (key.to_owned(), text)));
    kept
}

/// A range without a name numbers the input's rows, and would label other ones.
fn without_range_index(text: &str) -> Option<String> {
    let mut pandas: serde_json::Value = serde_json::from_str(text).ok()?;
    pandas.get_mut("index_columns")?.as_array_mut()?.retain(serde_json::Value::is_string);
    Some(pandas.to_string())
}
