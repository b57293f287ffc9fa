//! The traits that user code implements, and those that the engine provides to it.
//!
//! Keys and values are bytes. Functions must be deterministic: a task may run more than once, and
//! its attempts must agree.

use core::fmt::Debug;
use core::ops::Range;
use std::collections::BTreeSet;
use std::path::PathBuf;

use crate::digest::key_hash;
use crate::error::{SpecError, Stopped, TaskError, UserError};
use crate::progress::Cancel;
use crate::sniff::{Decimal, Totals};
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::{self, Batch, Header, Type};

/// One record of an input.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    /// Which of the job's inputs it came from, counted from 0.
    pub input: u32,
    /// The file or object.
    pub location: &'a str,
    /// Where the record starts in the file's decompressed bytes; in Parquet, in its split's
    /// rows as lines of JSON.
    pub position: u64,
    /// The line without its terminator, or the row as JSON.
    pub bytes: &'a [u8],
}

/// Maps records to key/value pairs.
pub trait Mapper {
    /// Called once for each record, in the order of the split.
    ///
    /// # Errors
    ///
    /// The function's own error, or [`Stopped`] from `out`.
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError>;

    /// Maps some records. After an error, `rows` starts after the record that failed.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn map_records(
        &mut self,
        records: &[Record<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        rows.try_for_each(|at| self.map(&records[at], out))
    }

    /// The columns to pass to [`Mapper::map_batch`], if the mapper takes Parquet rows that way. For
    /// the built-in table jobs.
    fn batch_columns(&self) -> Option<&[String]> {
        None
    }

    /// The positions of the only batches that can change the result. Others may be left out.
    fn needed_batches(&self) -> Option<BTreeSet<u64>> {
        None
    }

    /// The columns to pass to [`Mapper::map_row_group`], if the mapper decodes Parquet itself.
    fn row_group_columns(&self) -> Option<Vec<String>> {
        None
    }

    /// Whether [`Mapper::map_row_group`] may get the absolute path of a large file instead of its
    /// bytes. The mapper then removes that file.
    fn takes_row_group_paths(&self) -> bool {
        false
    }

    /// Maps a Parquet file of one row group, which is not empty.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn map_row_group(
        &mut self,
        rows: u64,
        file: &[u8],
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let _ = (rows, file, out);
        Err(UserError::new("the mapper does not take row groups"))
    }

    /// Maps some rows of a batch. After an error, `rows` starts after the row that failed.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn map_batch(
        &mut self,
        batch: &Batch,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let _ = (batch, rows, out);
        Err(UserError::new("the mapper does not take batches"))
    }

    /// Offers the task's next split. If the mapper accepts, it receives that split's records too;
    /// otherwise it is finished and a new one is made.
    ///
    /// # Errors
    ///
    /// When the split can't be read.
    fn continue_with(&mut self, split: &Split) -> Result<bool, TaskError> {
        let _ = split;
        Ok(false)
    }

    /// Called after the last record.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let _ = out;
        Ok(())
    }
}

/// A faster mapper for jobs that ignore line boundaries: it receives large blocks of whole lines.
/// See [`Job::block_mapper`].
pub trait BlockMapper {
    /// Called with the next lines.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn map_block(&mut self, block: &[u8], out: &mut dyn Emit) -> Result<(), UserError>;

    /// Called after the last block.
    ///
    /// # Errors
    ///
    /// As for [`Mapper::map`].
    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError>;
}

/// Collects a mapper's pairs.
pub trait Emit {
    /// Emits a pair.
    ///
    /// # Errors
    ///
    /// If the task must stop. Propagate the error.
    fn emit(&mut self, key: &[u8], value: &[u8]) -> Result<(), Stopped>;

    /// Gives the mapper most of the task's memory for the rest of the task, and returns how many
    /// bytes that is. For mappers that aggregate.
    fn lend_memory(&mut self) -> usize {
        0
    }

    /// Adds to a counter of the task.
    fn count(&mut self, group: &str, name: &str, amount: i64);

    /// Sets the task's status text.
    fn status(&mut self, text: &str);
}

/// Reduces a key and its values to output.
pub trait Reducer {
    /// Called once for each key, in increasing order.
    ///
    /// # Errors
    ///
    /// The function's own error, or [`Stopped`] from `values` or `out`.
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError>;

    /// Called after the last key.
    ///
    /// # Errors
    ///
    /// As for [`Reducer::reduce`].
    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        let _ = out;
        Ok(())
    }
}

/// The values of one key, by map task and then in the order in which they were emitted. Values that
/// a reducer does not read are skipped.
pub trait Values {
    /// The next value, or `None` after the last.
    ///
    /// # Errors
    ///
    /// If the task must stop. Propagate the error.
    fn next(&mut self) -> Result<Option<&[u8]>, Stopped>;
}

/// Collects a reducer's output.
pub trait Output {
    /// Writes `key`, the separator, `value` and a line feed; without the separator where the value
    /// is empty.
    ///
    /// # Errors
    ///
    /// If the task must stop. Propagate the error.
    fn write(&mut self, key: &[u8], value: &[u8]) -> Result<(), Stopped>;

    /// Writes a line as it is.
    ///
    /// # Errors
    ///
    /// If the task must stop. Propagate the error.
    fn write_line(&mut self, line: &[u8]) -> Result<(), Stopped>;

    /// Writes the line that these parts form.
    ///
    /// # Errors
    ///
    /// If the task must stop. Propagate the error.
    fn write_parts(&mut self, parts: &[&[u8]]) -> Result<(), Stopped> {
        self.write_line(&parts.concat())
    }

    /// Appends bytes that hold `records` records to a Parquet output file. For the built-in job
    /// `convert`; a task writes either lines or this.
    ///
    /// # Errors
    ///
    /// When the task can't go on, or this output is not a file.
    fn write_binary(&mut self, bytes: &[u8], records: u64) -> Result<(), Stopped> {
        let _ = (bytes, records);
        Err(Stopped)
    }

    /// Adds to a counter of the task.
    fn count(&mut self, group: &str, name: &str, amount: i64);

    /// Sets the task's status text.
    fn status(&mut self, text: &str);
}

/// Merges the values of one key early, on the map side, to reduce the shuffle.
///
/// It must be associative, and it is called with the values in their order. It may run any number
/// of times, or not at all.
pub trait Combiner {
    /// Merges `value` into the accumulator `into`, which starts as the first value.
    ///
    /// # Errors
    ///
    /// The function's own error.
    fn merge(&mut self, key: &[u8], into: &mut Vec<u8>, value: &[u8]) -> Result<(), UserError>;
}

/// Chooses the partition of a key.
pub trait Partitioner {
    /// Must be less than `partitions`, and the same in every task of the job.
    fn partition(&self, key: &[u8], partitions: u32) -> u32;
}

/// [`key_hash`] modulo the number of partitions.
#[derive(Clone, Copy, Debug, Default)]
pub struct HashPartitioner;

impl Partitioner for HashPartitioner {
    #[inline]
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        key_hash(key) % partitions
    }
}

/// The context in which a task creates its functions.
#[derive(Clone, Debug)]
pub struct TaskContext {
    /// The number of the map task, or of the partition.
    pub task: u32,
    /// How many reduce partitions the job has.
    pub partitions: u32,
    /// The attempt's own directory.
    pub dir: PathBuf,
    /// The cancellation signal, for functions that wait.
    pub cancel: Cancel,
}

/// A job's inputs as they were found, for [`Job::plan_inputs`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct InputPlan<'a> {
    /// In the order of inputs and file names.
    pub splits: &'a [Split],
    /// The user's header option.
    pub header: Header,
    /// Whether the user chose the format, instead of leaving it to the file names.
    pub is_format_chosen: bool,
    /// Set when planning should stop.
    pub cancel: &'a Cancel,
    /// The column types that the user has declared.
    pub(crate) types: &'a [(String, Type)],
    /// The user's decimal separator.
    pub(crate) decimal: Option<Decimal>,
    /// What becomes of rows of totals.
    pub(crate) totals: Totals,
    /// See [`crate::settings::SCAN_BYTES`].
    pub(crate) scan_bytes: u64,
}

/// A job: the factory of its tasks' functions.
pub trait Job: Debug + Send + Sync {
    /// The mapper of one map task.
    ///
    /// # Errors
    ///
    /// When it can't be made.
    fn mapper(&self, context: &TaskContext) -> Result<Box<dyn Mapper>, UserError>;

    /// The mapper of one split. The engine calls this; override it if the mapper depends on the
    /// split's file.
    ///
    /// # Errors
    ///
    /// When it can't be made.
    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let _ = split;
        self.mapper(context).map_err(TaskError::user)
    }

    /// The reducer of one reduce task.
    ///
    /// # Errors
    ///
    /// When it can't be made.
    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError>;

    /// The combiner of one map task, if the job has one.
    fn combiner(&self) -> Option<Box<dyn Combiner>> {
        None
    }

    /// A reducer-style combiner, used only if there is no [`Job::combiner`]. It reads a sorted run,
    /// and its output lines (`key`, tab, `value`) are pairs that must stay in the same partition.
    ///
    /// # Errors
    ///
    /// When it can't be created.
    fn run_combiner(&self, context: &TaskContext) -> Result<Option<Box<dyn Reducer>>, UserError> {
        let _ = context;
        Ok(None)
    }

    /// Chooses partitions.
    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(HashPartitioner)
    }

    /// A faster mapper for inputs of this format, where there is one. What it emits must combine to
    /// the same as what [`Job::mapper`] emits. It is not used while records are being skipped.
    fn block_mapper(&self, format: &Format) -> Option<Box<dyn BlockMapper>> {
        let _ = format;
        None
    }

    /// The columns that a planned job reads from Parquet files, unless it reads all. The input
    /// digests of its map tasks cover only these. For the built-in table jobs.
    fn columns_read(&self) -> Option<Vec<String>> {
        None
    }

    /// How a planned job writes its rows, if they are a table in CSV or JSON Lines. The coordinator
    /// records this in the manifest, for the jobs that read the output.
    fn output_layout(&self) -> Option<table::Layout> {
        None
    }

    /// The columns of that table, with their types. For the built-in table jobs.
    fn output_fields(&self) -> Option<Vec<table::Field>> {
        None
    }

    /// Which of how many equal ranges of its split's records a map task takes, if several tasks
    /// share that split. For streaming jobs.
    fn row_range(&self, _task: u32) -> Option<(u32, u32)> {
        None
    }

    /// How the mappers write output files themselves, if they do.
    fn result_format(&self, _task: u32) -> Option<crate::result_files::ResultFormat> {
        None
    }

    /// Called once, before [`Job::prepare`]. Returns the splits that the map tasks read, and
    /// arguments to add to the job's own. Table jobs detect layouts and their schema here.
    ///
    /// # Errors
    ///
    /// When the inputs can't be read, or do not suit the job.
    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        Ok((plan.lines()?, Args::new()))
    }

    /// Called once, before the first task, for jobs that must inspect their inputs (a total order
    /// needs a sample of the keys). Its result is added to the arguments that all tasks get.
    ///
    /// # Errors
    ///
    /// When the inputs can't be read, or [`SpecError`].
    fn prepare(
        &self,
        splits: &[Split],
        partitions: u32,
        cancel: &Cancel,
    ) -> Result<Args, TaskError> {
        let _ = (splits, partitions, cancel);
        Ok(Args::new())
    }
}

/// For implementations of [`Job`] that check their arguments.
impl SpecError {
    /// An argument that a job can't use.
    #[must_use]
    pub fn argument(job: &str, argument: &str, reason: &str) -> Self {
        Self::Argument {
            job: job.to_owned(),
            argument: argument.to_owned(),
            reason: reason.to_owned(),
        }
    }
}
