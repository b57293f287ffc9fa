//! Streaming jobs whose programs exchange batches of rows, in [frames](super::frames).
//!
//! The programs' own Arrow library decodes Parquet and partitions rows. Doing that here would send
//! several times as many bytes through the pipe.
//! `docs/internals/mapreduce-data.md` has the protocol.

use core::ops::Range;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::builtin::list;
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{
    Emit, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer, TaskContext, Values,
};
use crate::progress::Cancel;
use crate::result_files::{self, ResultFormat};
use crate::settings::LATE_SURPRISE;
use crate::spec::{Args, StreamingSpec, plan_args, read_plan};
use crate::split::{Format, Split};
use crate::streaming::command_line;
use crate::streaming::frames::{Framed, Target};
use crate::streaming::input::{plan_fractions, read_fractions, with_fractions};
use crate::streaming::program::Program;
use crate::streaming::resident::Pool;
use crate::streaming::row_numbers::RowNumbers;
use crate::table::{
    Decoder, Field, Fractions, Kind, RowMapper, RowOf, RowView, Rows, Scan, ScanOptions, Schema,
    TableMapper, refine,
};
use crate::{input, settings};

/// The size at which rows of CSV are sent.
const TEXT_BYTES: usize = 4 << 20;
/// Set in the environment of a mapper that can scan ranges of rows in a local Parquet file itself.
/// The value is the name under which it numbers the rows, which the file must not use.
const ROW_NUMBER: &str = "mapreduce_input_row_number";

pub(super) fn resolve(spec: &StreamingSpec, tables: &str) -> Result<Arc<dyn Job>, SpecError> {
    let (Some(reduce), None) = (&spec.reduce, &spec.combine) else {
        return Err(SpecError::Task("a batch job has a reducer and no combiner".to_owned()));
    };
    let mut env = spec.env.clone();
    env.remove(settings::PLAN);
    env.remove(settings::FRACTIONS);
    env.retain(|name, _| !name.starts_with(settings::CHECKPOINT_PREFIX));
    Ok(Arc::new(BatchJob {
        map: command_line::split(&spec.map)?,
        reduce: command_line::split(reduce)?,
        pool: env.contains_key(settings::RESIDENT).then(Arc::default),
        result_format: result_files::bytes_min(&env)?.map(|_| ResultFormat::Parquet),
        row_numbers: env.contains_key(settings::NUMBERS_ROWS).then(Arc::default),
        fractions: read_fractions(&spec.env)?.into(),
        env,
        names: tables.split('\n').map(|it| if it == "*" { Vec::new() } else { list(it) }).collect(),
        tables: read_plan::<Vec<Table>>(&spec.env)?.unwrap_or_default().into(),
    }))
}

#[derive(Debug)]
struct BatchJob {
    map: Vec<String>,
    reduce: Vec<String>,
    env: Args,
    /// The idle programs, if they are resident.
    pool: Option<Arc<Pool>>,
    result_format: Option<ResultFormat>,
    /// The columns that the user chose of each table; none for all.
    names: Vec<Vec<String>>,
    /// One for all inputs, or one for each. Empty until the job is planned.
    tables: Arc<[Table]>,
    /// One for each table, if the job checks them.
    fractions: Arc<[Fractions]>,
    row_numbers: Option<Arc<RowNumbers>>,
}

#[derive(Debug, Deserialize, Serialize)]
struct Table {
    schema: Schema,
    /// The indexes of the chosen columns; `None` for all.
    chosen: Option<Vec<usize>>,
    /// The columns, by index, of which a larger sample tells more than the schema does.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    refined: BTreeMap<usize, Field>,
}

impl Table {
    fn columns(&self) -> Vec<usize> {
        self.chosen.clone().unwrap_or_else(|| (0..self.schema.columns().len()).collect())
    }

    fn fields(&self) -> Vec<Field> {
        let field = |at| self.refined.get(&at).cloned().unwrap_or_else(|| self.schema.field(at));
        self.columns().into_iter().map(field).map(as_stored).collect()
    }
}

/// A column as Parquet stores it. The program's Arrow library finds the rest in each file's footer.
fn as_stored(field: Field) -> Field {
    Field { temporals: Vec::new(), ..field }
}

impl BatchJob {
    /// Plans one table. With `--format text` and no delimiter, its rows are whole lines.
    fn scan(
        &self,
        plan: &InputPlan<'_>,
        splits: &[Split],
        names: &[String],
    ) -> Result<(Schema, Vec<Split>), TaskError> {
        let delimiter = super::input::delimiter(&self.env)?;
        let is_text = splits.iter().all(|split| split.format == Format::Text);
        if plan.is_format_chosen && is_text && delimiter.is_none() {
            return Ok((Schema::of_lines(), splits.to_vec()));
        }
        let options = ScanOptions {
            names: names.to_vec(),
            are_names_required: true,
            delimiter,
            null: self.env.get(settings::NULL).cloned(),
            ..plan.scan_options()
        };
        let mut scan = Scan::read(splits, options, plan.cancel)?;
        scan.assume_header();
        scan.finish()
    }

    fn start(&self, command: &[String], context: &TaskContext) -> Result<Running, UserError> {
        let mut env = self.env.clone();
        env.insert("mapreduce_task_partition".to_owned(), context.task.to_string());
        env.insert("mapreduce_job_reduces".to_owned(), context.partitions.to_string());
        let program = match &self.pool {
            Some(pool) => pool.begin(command, &env, context)?,
            None => Framed::new(Program::start(command, &env, context)?),
        };
        Ok(Running { program: Some(program), command: command.to_vec(), pool: self.pool.clone() })
    }
}

impl Job for BatchJob {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        // A mapper that numbers or skips rows must decode them itself.
        let needs_rows = self.row_numbers.is_some() || self.env.contains_key(settings::SKIP_MAX);
        let mut mapper = BatchMapper {
            program: self.start(&self.map, context).map_err(TaskError::user)?,
            tables: Arc::clone(&self.tables),
            row_number: self.env.get(ROW_NUMBER).filter(|_| !needs_rows).cloned(),
            range: self.row_range(context.task),
            fractions: Arc::clone(&self.fractions),
            row_numbers: self.row_numbers.clone(),
            cancel: context.cancel.clone(),
            names: Vec::new(),
            texts: Vec::new(),
        };
        mapper.continue_with(split)?;
        Ok(Box::new(mapper))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        Ok(Box::new(self.start(&self.reduce, context)?))
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        Box::new(ByNumber)
    }

    fn row_range(&self, task: u32) -> Option<(u32, u32)> {
        settings::row_range(self.env.get(settings::ROW_RANGES).map(String::as_str), task)
    }

    fn result_format(&self, _: u32) -> Option<ResultFormat> {
        self.result_format
    }

    fn columns_read(&self) -> Option<Vec<String>> {
        Some(self.tables.iter().flat_map(Table::fields).map(|field| field.name).collect())
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let inputs: Vec<&[Split]> = match self.names.len() {
            1 => vec![plan.splits],
            _ => plan.splits.chunk_by(|one, other| one.input == other.input).collect(),
        };
        if inputs.len() != self.names.len() {
            let (tables, inputs) = (self.names.len(), inputs.len());
            let text = format!("the job has {tables} tables, but {inputs} inputs with files");
            return Err(SpecError::Task(text).into());
        }
        let (mut tables, mut fractions, mut all) = (Vec::new(), Vec::new(), Vec::new());
        for (splits, names) in inputs.into_iter().zip(&self.names) {
            let (mut schema, splits) = self.scan(plan, splits, names)?;
            let chosen: Result<Vec<usize>, _> =
                names.iter().map(|name| schema.find(name)).collect();
            let chosen = Some(chosen.map_err(SpecError::Task)?).filter(|it| !it.is_empty());
            let is_whole = refine::is_read_whole(&splits, plan.scan_bytes);
            let refined =
                refine::columns(&mut schema, chosen.as_deref(), &splits, is_whole, plan.cancel)?;
            let table = Table { schema, chosen, refined };
            let columns = table.columns();
            fractions.extend(plan_fractions(&table.schema, columns, &splits, plan, &self.env)?);
            tables.push(table);
            all.extend(splits);
        }
        let schemas: Vec<&Schema> = tables.iter().map(|table| &table.schema).collect();
        Schema::check_declared(&schemas, plan.types)?;
        Ok((all, with_fractions(plan_args(&tables), &fractions)))
    }
}

fn unplanned() -> UserError {
    UserError::new("the input was not planned as a table of this job")
}

/// The number of the frame that a key was made from.
fn number_of(key: &[u8]) -> u64 {
    key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

struct ByNumber;

impl Partitioner for ByNumber {
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        u32::try_from(number_of(key) % u64::from(partitions)).expect("it is below `partitions`")
    }
}

/// A program, until its task is finished.
struct Running {
    program: Option<Framed>,
    command: Vec<String>,
    pool: Option<Arc<Pool>>,
}

impl Running {
    const fn get(&mut self) -> &mut Framed {
        self.program.as_mut().expect("nothing is sent after the end")
    }

    fn end(&mut self, target: Target<'_>) -> Result<(), UserError> {
        let Some(program) = self.program.take() else { return Ok(()) };
        let Some(pool) = &self.pool else { return program.finish(target) };
        pool.keep(self.command.clone(), program.finish_task(target)?);
        Ok(())
    }
}

impl Reducer for Running {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        while let Some(value) = values.next()? {
            self.get().push(number_of(key), value);
            self.get().send(Target::File(out))?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        // Even an empty file has the digest of a binary one.
        out.write_binary(&[], 0)?;
        self.end(Target::File(out))
    }
}

struct BatchMapper {
    program: Running,
    tables: Arc<[Table]>,
    /// See [`ROW_NUMBER`].
    row_number: Option<String>,
    /// See [`settings::row_range`].
    range: Option<(u32, u32)>,
    fractions: Arc<[Fractions]>,
    row_numbers: Option<Arc<RowNumbers>>,
    cancel: Cancel,
    /// The columns of the current split that are sent to the program.
    names: Vec<String>,
    /// One for each split of text so far. Their notes are counted at the end.
    texts: Vec<TableMapper<QuotedRows>>,
}

impl BatchMapper {
    /// Makes a frame of the buffered rows, if they have at least so many bytes.
    fn push_text(&mut self, bytes_min: usize) {
        let rows = self.texts.last_mut().map(|text| &mut text.mapper);
        if let Some(rows) = rows.filter(|rows| rows.bytes.len() >= bytes_min) {
            self.program
                .get()
                .push(core::mem::take(&mut rows.count), &core::mem::take(&mut rows.bytes));
        }
    }
}

impl Mapper for BatchMapper {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        self.map_records(core::slice::from_ref(record), &mut (0..1), out)
    }

    fn map_records(
        &mut self,
        records: &[Record<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.push_text(TEXT_BYTES);
        self.program.get().send(Target::Shuffle(out))?;
        let mapped = self.texts.last_mut().ok_or_else(unplanned)?.map_records(records, rows, out);
        // The program has not seen the row, so another attempt would fail too.
        mapped.map_err(|error| match error {
            UserError::Failed(reason) => UserError::Input(reason),
            other => other,
        })
    }

    fn row_group_columns(&self) -> Option<Vec<String>> {
        Some(self.names.clone())
    }

    fn takes_row_group_paths(&self) -> bool {
        self.program.pool.is_some()
    }

    fn map_row_group(
        &mut self,
        rows: u64,
        file: &[u8],
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.program.get().push(rows, file);
        self.program.get().send(Target::Shuffle(out))
    }

    fn continue_with(&mut self, split: &Split) -> Result<bool, TaskError> {
        self.push_text(1);
        let number = if self.tables.len() == 1 { 0 } else { split.input as usize };
        let table = self.tables.get(number).ok_or_else(|| TaskError::user(unplanned()))?;
        let is_parquet = split.format == Format::Parquet;
        let stored = is_parquet.then(|| input::parquet_columns(split)).transpose()?;
        let stored = stored.map(|fields| Vec::from_iter(fields.into_iter().map(as_stored)));
        self.names = table.fields().into_iter().map(|field| field.name).collect();
        let mut in_place = Vec::new();
        // Single row groups are copied, so that those of many small files can share a batch.
        if let (Some(stored), Some(row_number), 2..) = (&stored, &self.row_number, split.len)
            && table.fields().iter().all(|field| stored.contains(field))
            && !stored.iter().any(|field| field.name.eq_ignore_ascii_case(row_number))
        {
            in_place = input::local_row_groups(split, &self.names)?;
        }
        if !in_place.is_empty() {
            self.names.clear();
        }
        let schema = Arc::new(table.schema.clone());
        let first_row = |it: &Arc<RowNumbers>| it.first(&schema, split, self.range, &self.cancel);
        let description = serde_json::json!({
            "table": number,
            "location": split.location,
            "columns": table.fields(),
            "parquet": stored,
            "in_place": in_place,
            // The engine divides text itself.
            "range": self.range.filter(|_| is_parquet),
            "first_row": self.row_numbers.as_ref().map(first_row).transpose()?,
            "partitions": input::partitions(&split.location),
        });
        self.program.get().push(0, description.to_string().as_bytes());
        if !is_parquet {
            let (columns, is_whole) = (table.columns(), table.chosen.is_none());
            let guess = |(field, at): (Field, &usize)| {
                let is_guess = field.kind == Kind::Null || schema.is_inferred(*at);
                is_guess.then_some((field.name, field.kind))
            };
            let is_csv = matches!(split.format, Format::Csv(_));
            let rows = QuotedRows {
                fractions: self
                    .fractions
                    .get(number)
                    .filter(|_| is_csv)
                    .cloned()
                    .unwrap_or_default(),
                columns: columns.clone(),
                guesses: table.fields().into_iter().zip(&columns).map(guess).collect(),
                is_json: split.format == Format::JsonLines,
                is_whole,
                bytes: Vec::new(),
                count: 0,
            };
            let decoder = Decoder::open(schema, split)?;
            self.texts.push(TableMapper::new(rows, decoder, |at| columns.contains(&at)));
        }
        Ok(true)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.push_text(1);
        self.texts.iter_mut().try_for_each(|text| text.finish(out))?;
        self.program.end(Target::Shuffle(out))
    }
}

/// Rows as CSV in which every value is quoted, and a null is an empty field.
struct QuotedRows {
    columns: Vec<usize>,
    /// For each column, its name and kind if a sample gave that. The program cannot tell whether a
    /// value was a JSON string, and reads a column of nulls as text.
    guesses: Vec<Option<(String, Kind)>>,
    fractions: Fractions,
    is_json: bool,
    /// Whether the program expects every value of a row.
    is_whole: bool,
    bytes: Vec<u8>,
    count: u64,
}

impl RowMapper for QuotedRows {
    fn map_row(&mut self, _: u64, row: &impl RowView, _: &mut dyn Emit) -> Result<(), UserError> {
        if self.is_whole
            && let Some((name, _)) = row.decoded().and_then(|row| row.extra.first())
        {
            return Err(UserError::Input(format!(
                "the row has the key `{name}`, and {LATE_SURPRISE}"
            )));
        }
        self.fractions.check(|at| row.get(at).cell(Kind::Text)).map_err(UserError::Input)?;
        for (at, column) in self.columns.iter().enumerate() {
            self.bytes.extend((at > 0).then_some(b','));
            let cell = row.get(*column).cell(Kind::Text);
            if cell.kind() == Kind::Null {
                continue;
            }
            cell.check_utf8().map_err(UserError::Input)?;
            match &self.guesses[at] {
                Some((name, Kind::Null))
                    if matches!(
                        refine::kind(&cell, self.is_json),
                        Kind::Number | Kind::Boolean
                    ) =>
                {
                    return Err(UserError::Input(format!(
                        "the column `{name}` has other values than null, and {LATE_SURPRISE}"
                    )));
                }
                Some((name, Kind::Number | Kind::Boolean))
                    if self.is_json && refine::kind(&cell, true) == Kind::Text =>
                {
                    return Err(UserError::Input(format!(
                        "the column `{name}` has the string `{:.80}`, unlike its first rows: \
                         declare its type with schema=",
                        String::from_utf8_lossy(cell.text())
                    )));
                }
                _ => {}
            }
            // Quoting each run between quotes doubles those.
            for run in cell.text().split(|byte| *byte == b'"') {
                self.bytes.push(b'"');
                self.bytes.extend_from_slice(run);
                self.bytes.push(b'"');
            }
        }
        self.bytes.push(b'\n');
        self.count += 1;
        Ok(())
    }

    fn map_rows<R: Rows>(
        &mut self,
        batch: &R,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        rows.try_for_each(|at| self.map_row(batch.position(at), &RowOf(batch, at), out))
    }

    fn finish(&mut self, _: &mut dyn Emit) -> Result<(), UserError> {
        Ok(())
    }
}
