//! Runs programs that speak Hadoop Streaming's protocol.
//!
//! A mapper reads records as lines and writes lines of `key`, tab, `value`; a line without a tab is
//! a key with an empty value. A reducer reads such lines sorted by key, and its lines are the
//! output verbatim. On standard error, `reporter:counter:GROUP,NAME,AMOUNT` adds to a counter and
//! `reporter:status:TEXT` sets the status; the rest is kept for error messages. A nonzero exit
//! status fails the task. A program may stop reading its input and exit with 0, as in a shell
//! pipeline.
//!
//! The programs see `mapreduce_task_partition`, `mapreduce_job_reduces` and, in a map task,
//! `mapreduce_map_input_file` and `mapreduce_map_input_columns` (the header line, if it is known)
//! in their environment, besides what the job adds. A mapper of table rows also gets
//! `mapreduce_map_input_schema`, the path of a JSON file with the columns and their types.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use crate::error::{SpecError, Stopped, TaskError, UserError};
use crate::function::{
    Emit, HashPartitioner, InputPlan, Job, Mapper, Output, Partitioner, Record, Reducer,
    TaskContext, Values,
};
use crate::result_files::{self, ResultFormat};
use crate::settings;
use crate::spec::{Args, StreamingSpec};
use crate::split::Split;

mod activity;
mod batches;
mod command_line;
mod counting;
pub(crate) mod frames;
mod input;
mod map_only;
mod program;
mod report;
mod resident;
mod row_numbers;
mod secondary;

pub use command_line::split as split_command;
pub(crate) use map_only::{TaskRanges, Verbatim};
pub(crate) use program::{Sink, lines, pass_on};
pub(crate) use report::Errors;

use crate::streaming::counting::Counting;
use crate::streaming::input::{Feed, Input};
use crate::streaming::program::Program;
use crate::streaming::resident::{LineTask, Pool};

/// The bytes of input that are buffered before they are written to the program.
const BATCH_BYTES: usize = 64 << 10;

/// A longer header is not put in the environment. Linux limits one variable to 128 KiB.
const COLUMNS_BYTES_MAX: usize = 64 << 10;

/// The variable that names a mapper's input file.
const INPUT_FILE: &str = "mapreduce_map_input_file";

pub(crate) fn resolve(spec: &StreamingSpec) -> Result<Arc<dyn Job>, SpecError> {
    if let Some(tables) = spec.env.get(settings::BATCHES) {
        return batches::resolve(spec, tables);
    }
    let words = |command: &Option<String>| command.as_deref().map(command_line::split).transpose();
    let maps = map_tasks(&spec.env)?;
    if maps.is_some() && (spec.reduce.is_some() || spec.combine.is_some()) {
        return Err(SpecError::Task("a map-only job has no reducer or combiner".to_owned()));
    }
    let order = spec.env.get(settings::SECONDARY_SORT);
    if order.is_some() && (maps.is_some() || spec.combine.is_some()) {
        return Err(SpecError::Task(
            "secondary sort cannot be used with a combiner or in a map-only job".to_owned(),
        ));
    }
    if spec.env.contains_key(settings::COUNT_KEYS) && (maps.is_some() || order.is_some()) {
        return Err(SpecError::Task(
            "keys cannot be counted with secondary sort or in a map-only job".to_owned(),
        ));
    }
    let mut env = spec.env.clone();
    env.remove(settings::PLAN);
    env.remove(settings::FRACTIONS);
    env.retain(|name, _| !name.starts_with(settings::CHECKPOINT_PREFIX));
    Ok(Arc::new(Streaming {
        input: Arc::new(Input::parse(&spec.env)?),
        map_only: maps,
        result_bytes_min: result_files::bytes_min(&spec.env)?.filter(|_| maps.is_some()),
        order: order.map(|text| text.parse()).transpose()?,
        map: command_line::split(&spec.map)?,
        reduce: words(&spec.reduce)?,
        combine: words(&spec.combine)?,
        pool: env.contains_key(settings::RESIDENT).then(Arc::default),
        env,
    }))
}

/// The value of [`settings::MAP_ONLY`].
pub(crate) fn map_tasks(args: &Args) -> Result<Option<u32>, SpecError> {
    let maps = args.get(settings::MAP_ONLY).map(|text| text.parse());
    maps.transpose().map_err(|error| SpecError::Task(format!("{}: {error}", settings::MAP_ONLY)))
}

/// Splits a line into key and value at its first tab.
pub(crate) fn split_pair(line: &[u8]) -> (&[u8], &[u8]) {
    match memchr::memchr(b'\t', line) {
        Some(tab) => (&line[..tab], &line[tab + 1..]),
        None => (line, &[]),
    }
}

#[derive(Debug)]
struct Streaming {
    input: Arc<Input>,
    /// The number of map tasks, in a map-only job.
    map_only: Option<u32>,
    /// See [`settings::RESULT_BYTES_MIN`].
    result_bytes_min: Option<u64>,
    order: Option<secondary::Order>,
    map: Vec<String>,
    reduce: Option<Vec<String>>,
    combine: Option<Vec<String>>,
    /// The idle programs, if they are resident.
    pool: Option<Arc<Pool>>,
    env: BTreeMap<String, String>,
}

impl Streaming {
    fn boxed(&self, mapper: Pipe) -> Box<dyn Mapper> {
        if self.env.contains_key(settings::COUNT_KEYS) {
            return Box::new(Counting::new(mapper));
        }
        Box::new(mapper)
    }

    fn pipe(&self, command: &[String], context: &TaskContext) -> Pipe {
        let mut env = self.env.clone();
        env.insert("mapreduce_task_partition".to_owned(), context.task.to_string());
        env.insert(
            "mapreduce_job_reduces".to_owned(),
            self.map_only.map_or(context.partitions, |_| 0).to_string(),
        );
        Pipe {
            command: command.to_vec(),
            env,
            context: context.clone(),
            pool: self.pool.clone(),
            program: None,
            feed: Feed::default(),
            reused: self.env.contains_key(settings::REUSE_MAPPER).then(|| Arc::clone(&self.input)),
            keying: match (self.map_only, self.order) {
                (Some(_), _) => Keying::Task(context.task.to_be_bytes()),
                (None, Some(order)) => Keying::Ranked(order),
                (None, None) => Keying::Plain,
            },
        }
    }
}

impl Job for Streaming {
    fn mapper(&self, context: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Ok(self.boxed(self.pipe(&self.map, context)))
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let mut pipe = self.pipe(&self.map, context);
        pipe.feed = self.input.feed(split)?;
        if pipe.reused.is_none() {
            pipe.env.insert(INPUT_FILE.to_owned(), split.location.clone());
        }
        let fits = |line: &&Vec<u8>| line.len() <= COLUMNS_BYTES_MAX && !line.contains(&0);
        if let Some(line) = pipe.feed.columns.as_ref().filter(fits) {
            let line = String::from_utf8_lossy(line).into_owned();
            pipe.env.insert("mapreduce_map_input_columns".to_owned(), line);
        }
        if let Some((.., schema)) = &pipe.feed.rows {
            // A wide table's schema would exceed the limit on a variable.
            let path = context.dir.join("schema.json");
            let json = serde_json::to_vec(&schema.fields()).expect("a schema is plain data");
            let written = fs::write(&path, json).and_then(|()| std::path::absolute(&path));
            let path = written.map_err(|error| TaskError::disk(&path, "write", error))?;
            pipe.env.insert("mapreduce_map_input_schema".to_owned(), path.display().to_string());
        }
        Ok(self.boxed(pipe))
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        self.input.plan(plan, &self.env)
    }

    fn row_range(&self, task: u32) -> Option<(u32, u32)> {
        settings::row_range(self.env.get(settings::ROW_RANGES).map(String::as_str), task)
    }

    fn partitioner(&self) -> Box<dyn Partitioner> {
        match self.map_only {
            Some(maps) => Box::new(TaskRanges(maps)),
            None if self.order.is_some() => Box::new(secondary::ByPrimaryKey),
            None => Box::new(HashPartitioner),
        }
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        Ok(match &self.reduce {
            Some(command) => Box::new(self.pipe(command, context)),
            None if self.map_only.is_some() => Box::new(map_only::Joining::new(context)),
            None => Box::new(Identity),
        })
    }

    fn result_format(&self, task: u32) -> Option<ResultFormat> {
        let rank = settings::rank(self.env.get(settings::RANKS).map(String::as_str), task);
        self.result_bytes_min.map(|bytes_min| ResultFormat::Lines { bytes_min, rank })
    }

    fn run_combiner(&self, context: &TaskContext) -> Result<Option<Box<dyn Reducer>>, UserError> {
        let pipe = self.combine.as_ref().map(|command| self.pipe(command, context));
        Ok(pipe.map(|pipe| Box::new(pipe) as Box<dyn Reducer>))
    }
}

/// A job without a reducer: the sorted pairs are the output.
struct Identity;

impl Reducer for Identity {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        let (key, _rank) = split_pair(key);
        while let Some(value) = values.next()? {
            out.write(key, value)?;
        }
        Ok(())
    }
}

/// A program that is started on its first input.
struct Pipe {
    command: Vec<String>,
    env: BTreeMap<String, String>,
    context: TaskContext,
    pool: Option<Arc<Pool>>,
    program: Option<Process>,
    feed: Feed,
    /// The job's input settings, if one process reads several files.
    reused: Option<Arc<Input>>,
    keying: Keying,
}

/// The program behind a pipe.
enum Process {
    /// It ends with its input.
    Own(Program),
    Resident(LineTask),
}

impl Process {
    /// The input that has not been sent yet.
    const fn input(&mut self) -> &mut Vec<u8> {
        match self {
            Self::Own(program) => &mut program.input,
            Self::Resident(task) => &mut task.input,
        }
    }

    fn pump(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        match self {
            Self::Own(program) => program.pump(sink),
            Self::Resident(task) => task.pump(sink),
        }
    }

    fn finish(self, sink: &mut dyn Sink) -> Result<(), UserError> {
        match self {
            Self::Own(program) => program.finish(sink),
            Self::Resident(task) => task.finish(sink),
        }
    }
}

/// How a mapper's line gets its shuffle key.
#[derive(Clone, Copy)]
enum Keying {
    /// The text before the first tab.
    Plain,
    /// The task's number, in a map-only job.
    Task([u8; 4]),
    /// The plain key and the rank of the next field.
    Ranked(secondary::Order),
}

impl Pipe {
    fn program(&mut self) -> Result<&mut Process, UserError> {
        if self.program.is_none() {
            let Self { command, env, context, .. } = &*self;
            let mut program = match &self.pool {
                Some(pool) => Process::Resident(LineTask::begin(pool, command, env, context)?),
                None => Process::Own(Program::start(command, env, context)?),
            };
            if let Some(line) = self.feed.columns.as_ref().filter(|_| self.feed.is_repeated) {
                program.input().extend(line.iter().chain(b"\n"));
            }
            self.program = Some(program);
        }
        Ok(self.program.as_mut().expect("it was just started"))
    }

    /// Appends a line to the program's input, and sends the buffer once it is full.
    fn send(&mut self, parts: &[&[u8]], sink: &mut dyn Sink) -> Result<(), UserError> {
        let program = self.program()?;
        let input = program.input();
        for part in parts {
            input.extend_from_slice(part);
        }
        if input.len() >= BATCH_BYTES {
            program.pump(sink)?;
        }
        Ok(())
    }

    fn finish(&mut self, sink: &mut dyn Sink) -> Result<(), UserError> {
        self.program()?.pump(sink)?;
        let program = self.program.take().expect("it was just used");
        program.finish(sink)
    }
}

impl Mapper for Pipe {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        if self.program.is_none() && self.reused.is_none() {
            self.env.insert(INPUT_FILE.to_owned(), record.location.to_owned());
        }
        let pairs = &mut Pairs(out, self.keying);
        let Some((decoder, dialect, schema)) = &self.feed.rows else {
            return self.send(&[record.bytes, b"\n"], pairs);
        };
        let row = decoder.decode(record.position, record.bytes);
        let Some(row) = row.map_err(UserError::Input)? else {
            return Ok(());
        };
        self.feed.fractions.check(|at| row.cells[at].borrowed()).map_err(UserError::Input)?;
        let line = dialect.row(schema.names(), &row).map_err(UserError::Input)?;
        self.send(&[&line, b"\n"], pairs)
    }

    fn continue_with(&mut self, split: &Split) -> Result<bool, TaskError> {
        let Some(input) = &self.reused else {
            return Ok(false);
        };
        if let Some((decoder, ..)) = &self.feed.rows {
            decoder.check_end().map_err(|reason| TaskError::user(UserError::Input(reason)))?;
        }
        let feed = input.feed(split)?;
        // The program is given its columns only once.
        let is_alike = feed.columns == self.feed.columns && !self.feed.is_unsplit;
        if is_alike {
            self.feed = feed;
        }
        Ok(is_alike)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        if let Some((decoder, ..)) = &self.feed.rows {
            decoder.finish(out)?;
        }
        if self.feed.is_unsplit {
            let name = "files not split because they may have a header (see --header)";
            out.count("input", name, 1);
        }
        Self::finish(self, &mut Pairs(out, self.keying))
    }
}

impl Reducer for Pipe {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        let (key, _rank) = split_pair(key);
        while let Some(value) = values.next()? {
            self.send(&[key, b"\t", value, b"\n"], &mut Lines(out))?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Self::finish(self, &mut Lines(out))
    }
}

/// A mapper's lines are pairs, or values of one key.
struct Pairs<'a>(&'a mut dyn Emit, Keying);

impl Sink for Pairs<'_> {
    fn line(&mut self, line: &[u8]) -> Result<(), Stopped> {
        let (key, value) = split_pair(line);
        match self.1 {
            Keying::Plain => self.0.emit(key, value),
            Keying::Task(task) => self.0.emit(&task, line),
            Keying::Ranked(order) => self.0.emit(&order.shuffle_key(key, value), value),
        }
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.0.count(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.0.status(text);
    }
}

/// A reducer's lines are output.
struct Lines<'a>(&'a mut dyn Output);

impl Sink for Lines<'_> {
    fn line(&mut self, line: &[u8]) -> Result<(), Stopped> {
        self.0.write_line(line)
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.0.count(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.0.status(text);
    }
}
