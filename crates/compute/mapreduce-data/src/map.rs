//! The map side: records in, one file of sorted extents out.

use core::ops::Range;
use std::fs;
use std::sync::atomic::Ordering;

use crate::digest::Digest;
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{BlockMapper, Emit, Mapper, Record, TaskContext};
use crate::guard;
use crate::input::{self, Block, Reader};
use crate::limits;
use crate::progress::{Cancel, Progress};
use crate::split::{Format, Split};
use crate::task::{MapOutput, MapTask, Rejected};

mod buffer;
mod collector;
mod combine;
mod rerun;

pub(crate) use collector::{disk_error, fan_in};

use crate::map::collector::Collector;

/// The records that a mapper gets at once. They stay in the CPU's first-level cache.
const BATCH_RECORDS: usize = 256;
/// A larger row group reaches a program in a file. In the pipe, it would be in memory three times.
#[cfg(feature = "parquet")]
const PIPED_BYTES_MAX: u64 = 8 << 20;

/// Runs a map task on this thread.
///
/// # Errors
///
/// See [`TaskError`]. The attempt's directory may then hold incomplete files.
pub fn run_map(
    task: &MapTask,
    progress: &Progress,
    cancel: &Cancel,
) -> Result<MapOutput, TaskError> {
    run_map_of(task, &[], progress, cancel)
}

/// Runs a map task that reads more splits after its own, on this thread: see
/// [`group_splits`](crate::group_splits).
///
/// Every file has a mapper of its own, so functions see no difference.
///
/// # Errors
///
/// As [`run_map`].
pub fn run_map_of(
    task: &MapTask,
    more: &[Split],
    progress: &Progress,
    cancel: &Cancel,
) -> Result<MapOutput, TaskError> {
    check_numbers(task.partitions, task.memory_bytes)?;
    cancel.check()?;
    fs::create_dir_all(&task.dir).map_err(|error| TaskError::disk(&task.dir, "make", error))?;
    let context = TaskContext {
        task: task.task,
        partitions: task.partitions,
        dir: task.dir.clone(),
        cancel: cancel.clone(),
    };
    let splits: Vec<&Split> = core::iter::once(&task.split).chain(more).collect();
    // The length of a Parquet split counts row groups. Only whole files share a task.
    let bytes = if more.is_empty() {
        task.split.len
    } else {
        splits.iter().map(|split| split.file_len).sum()
    };
    Progress::add(&progress.total_bytes, bytes);
    let mut collector = Collector::new(task, &context, progress);
    let mut state = State::default();
    let result = read_all(task, &splits, &mut collector, &context, progress, &mut state);
    if let Err(error) = result {
        return Err(match error {
            TaskError::User { source, .. } => {
                if cancel.is_cancelled() {
                    return Err(TaskError::Cancelled);
                }
                collector
                    .take_failure()
                    .unwrap_or(TaskError::User { record: state.position, source })
            }
            other => other,
        });
    }
    let finished = collector.finish()?;
    let digests = &state.digests;
    // A single file needs no mark: the input digest identifies it.
    let marked = if digests.len() > 1 { &digests[..] } else { &[] };
    Ok(MapOutput {
        file: finished.file,
        extents: finished.extents,
        input_digest: input::input_digest(digests),
        input_marks: marked.iter().map(|digest| digest.mark()).collect(),
        input_records: state.records,
        input_bytes: state.bytes,
        emitted_records: finished.emitted,
        spills: finished.spills,
        counters: finished.counters,
        skipped: state.skipped,
        rejected: Rejected::of_attempt(&task.dir)?,
    })
}

/// Feeds the records of all splits to the job's mappers.
fn read_all(
    task: &MapTask,
    splits: &[&Split],
    collector: &mut Collector<'_>,
    context: &TaskContext,
    progress: &Progress,
    state: &mut State,
) -> Result<(), TaskError> {
    for alike in splits.chunk_by(|one, other| one.format == other.format) {
        let block_mapper = task.job.block_mapper(&alike[0].format).filter(|_| task.skip.is_empty());
        if let Some(mapper) = block_mapper {
            by_blocks(mapper, alike, collector, context, progress, state)?;
            continue;
        }
        let mut reused = None;
        for (at, split) in alike.iter().enumerate() {
            state.start(progress);
            let mut mapper = match reused.take() {
                Some(mapper) => mapper,
                None => task.job.split_mapper(split, context)?,
            };
            let reading = Reading { task, split, context, progress };
            reading.run(&mut *mapper, collector, state)?;
            match alike.get(at + 1) {
                Some(next) if mapper.continue_with(next)? => reused = Some(mapper),
                _ => guard::call(|| mapper.finish(collector)).map_err(TaskError::user)?,
            }
        }
    }
    Ok(())
}

/// Reports the reader's notes, for files that are not plain text, as counters.
fn count_notes(split: &Split, reader: &Reader, out: &mut dyn Emit) {
    if split.start == 0 && split.len > 0 && matches!(split.format, Format::Csv(csv) if csv.header) {
        out.count("input", "files whose first row is a header", 1);
    }
    for note in reader.notes() {
        out.count("input", &format!("files {note}"), 1);
    }
}

/// Validates the parameters that map and reduce tasks share.
pub(crate) fn check_numbers(partitions: u32, memory_bytes: u64) -> Result<(), TaskError> {
    if partitions == 0 || partitions > limits::PARTITIONS_MAX {
        let text = format!("{partitions} partitions: must be 1 to {}", limits::PARTITIONS_MAX);
        return Err(SpecError::Task(text).into());
    }
    if memory_bytes < limits::MEMORY_BYTES_MIN {
        let text = format!(
            "{memory_bytes} bytes of memory for a task: it needs at least {}",
            limits::MEMORY_BYTES_MIN
        );
        return Err(SpecError::Task(text).into());
    }
    Ok(())
}

/// The progress through the input.
#[derive(Default)]
struct State {
    records: u64,
    bytes: u64,
    skipped: Vec<u64>,
    /// The position of the record that user code is processing.
    position: Option<u64>,
    /// The digests of the completed splits.
    digests: Vec<Digest>,
}

impl State {
    /// Reports that the next split is being read.
    fn start(&self, progress: &Progress) {
        progress.split.store(self.digests.len(), Ordering::Relaxed);
    }

    /// Counts what was read of a Parquet split, given the records and bytes before it.
    #[cfg(feature = "parquet")]
    fn catch_up(&mut self, before: (u64, u64), batches: &input::Batches, progress: &Progress) {
        let (records, bytes) = batches.totals();
        self.after(before.0 + records - self.records, before.1 + bytes - self.bytes, progress);
    }

    fn after(&mut self, records: u64, bytes: u64, progress: &Progress) {
        self.records += records;
        self.bytes += bytes;
        Progress::add(&progress.input_records, records);
        Progress::add(&progress.input_bytes, bytes);
    }
}

fn by_blocks(
    mut mapper: Box<dyn BlockMapper>,
    splits: &[&Split],
    collector: &mut Collector<'_>,
    context: &TaskContext,
    progress: &Progress,
    state: &mut State,
) -> Result<(), TaskError> {
    for split in splits {
        state.start(progress);
        let mut reader = Reader::open(split)?;
        count_notes(split, &reader, collector);
        while let Some(block) = reader.next_block()? {
            context.cancel.check()?;
            let mut map = |lines: &[u8]| guard::call(|| mapper.map_block(lines, collector));
            if let Err(error) = map(block.bytes) {
                // The line that also fails alone is the one to report, or to skip.
                let bad = block.records().find(|(_, line)| map(line).is_err());
                state.position = bad.map(|(at, _)| input::position_of(state.digests.len(), at));
                return Err(TaskError::user(error));
            }
            let records = block.count();
            state.after(records, block.bytes.len() as u64, progress);
        }
        state.digests.push(reader.digest());
    }
    guard::call(|| mapper.finish(collector)).map_err(TaskError::user)
}

/// One split of a task.
#[derive(Clone, Copy)]
struct Reading<'a> {
    task: &'a MapTask,
    split: &'a Split,
    context: &'a TaskContext,
    progress: &'a Progress,
}

impl Reading<'_> {
    fn run(
        self,
        mapper: &mut dyn Mapper,
        collector: &mut Collector<'_>,
        state: &mut State,
    ) -> Result<(), TaskError> {
        #[cfg(feature = "parquet")]
        if self.split.format == Format::Parquet
            && let Some(names) = mapper.batch_columns()
        {
            let batches = input::Batches::open(self.split, names)?;
            return self.by_batches(batches, mapper, collector, state);
        }
        #[cfg(feature = "parquet")]
        if self.split.format == Format::Parquet
            && let Some(names) = mapper.row_group_columns()
        {
            return self.by_row_groups(&names, mapper, collector, state);
        }
        self.by_records(mapper, collector, state)
    }

    #[cfg(feature = "parquet")]
    fn by_row_groups(
        self,
        names: &[String],
        mapper: &mut dyn Mapper,
        collector: &mut Collector<'_>,
        state: &mut State,
    ) -> Result<(), TaskError> {
        let hashed = self.task.job.columns_read();
        let mut groups = input::Batches::undecoded(self.split, hashed.as_deref())?;
        let before = (state.records, state.bytes);
        self.progress.total_bytes.fetch_max(groups.stored_bytes(), Ordering::Relaxed);
        while let Some((rows, bytes)) = groups.next_row_group(names)? {
            self.context.cancel.check()?;
            let mut content = Vec::new();
            if bytes > PIPED_BYTES_MAX && mapper.takes_row_group_paths() {
                let path = self.task.dir.join(format!("rows-{}", state.records));
                let failed = |error| TaskError::disk(&path, "create", error);
                groups.extract(names, &mut fs::File::create(&path).map_err(failed)?)?;
                let absolute = std::path::absolute(&path).map_err(failed)?;
                content = absolute.into_os_string().into_encoded_bytes();
            } else {
                groups.extract(names, &mut content)?;
            }
            guard::call(|| mapper.map_row_group(rows, &content, collector))
                .map_err(TaskError::user)?;
            state.catch_up(before, &groups, self.progress);
        }
        state.catch_up(before, &groups, self.progress);
        state.digests.push(groups.contents().digest);
        Ok(())
    }

    #[cfg(feature = "parquet")]
    fn by_batches(
        self,
        mut batches: input::Batches,
        mapper: &mut dyn Mapper,
        collector: &mut Collector<'_>,
        state: &mut State,
    ) -> Result<(), TaskError> {
        let (number, before) = (state.digests.len(), (state.records, state.bytes));
        batches.needed = mapper.needed_batches();
        while let Some(batch) = batches.next()? {
            self.context.cancel.check()?;
            let (first, emitted) = (input::position_of(number, batch.position), collector.emitted);
            let end = first + batch.rows as u64;
            let row = |name: u64| usize::try_from(name - first).expect("it is in the batch");
            let mut start = 0;
            for stop in self.task.skip.range(first..end).copied().chain([end]) {
                let mut rows = start..row(stop);
                let mapped = guard::call(|| mapper.map_batch(batch, &mut rows, collector));
                state.position = Some(first + (rows.start as u64).saturating_sub(1));
                mapped.map_err(TaskError::user)?;
                state.skipped.extend((stop < end).then_some(stop));
                start = row(stop) + 1;
            }
            state.catch_up(before, &batches, self.progress);
            Progress::add(&self.progress.output_records, collector.emitted - emitted);
        }
        state.catch_up(before, &batches, self.progress);
        state.position = None;
        state.digests.push(batches.contents().digest);
        Ok(())
    }

    fn by_records(
        self,
        mapper: &mut dyn Mapper,
        collector: &mut Collector<'_>,
        state: &mut State,
    ) -> Result<(), TaskError> {
        let mut reader = Reader::open(self.split)?;
        let share = self.task.job.row_range(self.task.task);
        if share.is_none_or(|(index, _)| index == 0) {
            count_notes(self.split, &reader, collector);
        }
        // A task with a share has only this split. It reads all records, for the digest.
        let own = share.map_or(Ok(0..u64::MAX), |share| input::record_range(self.split, share))?;
        while let Some(block) = reader.next_block()? {
            self.context.cancel.check()?;
            let emitted = collector.emitted;
            let records = self.map_block(block, &own, mapper, collector, state);
            let records = records.map_err(TaskError::user)?;
            state.after(records, block.bytes.len() as u64, self.progress);
            Progress::add(&self.progress.output_records, collector.emitted - emitted);
        }
        state.position = None;
        state.digests.push(reader.digest());
        Ok(())
    }

    /// Passes those of a block's records to the mapper whose numbers are in `own`, in batches.
    /// Returns how many records it has.
    fn map_block(
        self,
        block: Block<'_>,
        own: &Range<u64>,
        mapper: &mut dyn Mapper,
        collector: &mut Collector<'_>,
        state: &mut State,
    ) -> Result<u64, UserError> {
        let Self { task, split, .. } = self;
        let number = state.digests.len();
        let mut map = |batch: &mut Vec<Record<'_>>, position: &mut Option<u64>| {
            let mut rows = 0..batch.len();
            let mapped = guard::call(|| mapper.map_records(batch, &mut rows, collector));
            let last = rows.start.checked_sub(1).map(|at| batch[at].position);
            *position = last.map(|at| input::position_of(number, at));
            batch.clear();
            mapped
        };
        let (mut batch, mut records) = (Vec::with_capacity(BATCH_RECORDS), 0);
        for (at, bytes) in block.records() {
            records += 1;
            if !own.contains(&(state.records + records - 1)) {
                continue;
            }
            let name = input::position_of(number, at);
            if !task.skip.is_empty() && task.skip.contains(&name) {
                state.skipped.push(name);
                continue;
            }
            if let Err(error) = input::check_record(&split.format, bytes) {
                map(&mut batch, &mut state.position)?;
                state.position = Some(name);
                return Err(UserError::Input(error.to_string()));
            }
            batch.push(Record {
                input: split.input,
                location: &split.location,
                position: at,
                bytes,
            });
            if batch.len() == BATCH_RECORDS {
                map(&mut batch, &mut state.position)?;
            }
        }
        map(&mut batch, &mut state.position)?;
        Ok(records)
    }
}
