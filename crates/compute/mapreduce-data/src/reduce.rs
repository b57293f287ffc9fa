//! The reduce side: extents in, one file of output out.

use std::fs;

use crate::error::{SourceError, Stopped, TaskError, UserError};
use crate::function::{TaskContext, Values};
use crate::guard;
use crate::map::{check_numbers, disk_error, fan_in};
use crate::progress::{Cancel, Progress};
use crate::reduce::fetch::{Fetcher, Part};
use crate::reduce::output::Lines;
use crate::run::{Cursor, Merge, MergeError, RunError};
use crate::task::{Consumed, ReduceOutput, ReduceTask, ShuffleSource};

mod fetch;
mod output;

/// Runs a reduce task on this thread.
///
/// # Errors
///
/// See [`TaskError`]. The attempt may then leave incomplete files.
pub fn run_reduce(
    task: &ReduceTask,
    source: &mut dyn ShuffleSource,
    progress: &Progress,
    cancel: &Cancel,
) -> Result<ReduceOutput, TaskError> {
    check_numbers(task.partitions, task.memory_bytes)?;
    cancel.check()?;
    fs::create_dir_all(&task.dir).map_err(|error| TaskError::disk(&task.dir, "make", error))?;
    let context = TaskContext {
        task: task.partition,
        partitions: task.partitions,
        dir: task.dir.clone(),
        cancel: cancel.clone(),
    };
    let mut fetcher = Fetcher::new(task, progress, cancel);
    fetcher.fetch_all(source)?;
    let mut consumed = Vec::new();
    let mut parts = fetcher.reduce_to(fan_in(task.memory_bytes / 4), &mut consumed)?;
    let cursors = parts.iter_mut().map(Part::open).collect::<Result<_, _>>()?;
    let failed = |failed: MergeError| failed_part(&parts[failed.source], failed.error);
    let merge = Merge::new(cursors).map_err(failed)?;
    let mut groups = Groups {
        merge,
        parts: &parts,
        head: 0,
        taken: true,
        failure: None,
        keys: 0,
        pairs: 0,
        progress,
        cancel,
    };
    let mut out = Lines::create(task, progress)?;
    let result = reduce_groups(task, &context, &mut groups, &mut out);
    if let Err(source) = result {
        if cancel.is_cancelled() {
            return Err(TaskError::Cancelled);
        }
        let failure = groups.failure.take().or_else(|| out.take_failure());
        return Err(failure.unwrap_or(TaskError::User { record: None, source }));
    }
    let keys = groups.keys;
    let cursors = groups.merge.into_cursors();
    for (part, cursor) in parts.iter().zip(cursors) {
        consumed.extend(part.consumed(&cursor)?);
    }
    for part in &parts {
        part.remove()?;
    }
    consumed.sort_by_key(|consumed: &Consumed| consumed.map_task);
    let written = out.finish()?;
    Ok(ReduceOutput {
        file: task.output.clone(),
        bytes: written.bytes,
        records: written.records,
        digest: written.digest,
        keys,
        consumed,
        spills: fetcher.spills,
        counters: written.counters,
    })
}

fn reduce_groups(
    task: &ReduceTask,
    context: &TaskContext,
    groups: &mut Groups<'_>,
    out: &mut Lines<'_>,
) -> Result<(), UserError> {
    let mut reducer = task.job.reducer(context)?;
    guard::call(|| {
        let mut key = Vec::new();
        while groups.next_key(&mut key)? {
            let mut group = Group { groups: &mut *groups, key: &key };
            reducer.reduce(&key, &mut group, out)?;
            group.skip_rest()?;
        }
        reducer.finish(out)
    })
}

/// Attributes a part's read error to its source or to the local disk.
fn failed_part(part: &Part, error: RunError) -> TaskError {
    match part {
        Part::Fetched { map_task, .. } | Part::InPlace { map_task, .. } => TaskError::Source {
            map_task: *map_task,
            source: match error {
                RunError::Io(error) => SourceError::Io(error),
                RunError::Corrupt(error) => SourceError::Corrupt(error),
            },
        },
        Part::OnDisk { path, .. } | Part::Merged { path, .. } => disk_error(path, error),
    }
}

/// The number of pairs between two checks for cancellation.
const PAIRS_UNCHECKED: u64 = 4_096;

/// The merged pairs, key by key.
struct Groups<'a> {
    merge: Merge,
    parts: &'a [Part],
    /// The first eight bytes of the current key.
    head: u64,
    /// The pair at the front of `merge` was handed out, or there is none yet.
    taken: bool,
    failure: Option<TaskError>,
    keys: u64,
    pairs: u64,
    progress: &'a Progress,
    cancel: &'a Cancel,
}

impl Groups<'_> {
    /// Advances to the next key; false after the last.
    fn next_key(&mut self, key: &mut Vec<u8>) -> Result<bool, Stopped> {
        let Some(cursor) = self.merge.peek() else {
            return Ok(false);
        };
        key.clear();
        key.extend_from_slice(cursor.key());
        self.head = self.merge.head();
        self.taken = false;
        self.keys += 1;
        Ok(true)
    }

    #[inline]
    fn advance(&mut self) -> Result<(), Stopped> {
        self.pairs += 1;
        if self.pairs.is_multiple_of(PAIRS_UNCHECKED) {
            Progress::add(&self.progress.input_records, PAIRS_UNCHECKED);
            if self.cancel.is_cancelled() {
                return Err(Stopped);
            }
        }
        self.merge.advance().map_err(|failed| {
            let part = &self.parts[failed.source];
            self.failure = Some(failed_part(part, failed.error));
            Stopped
        })
    }
}

/// The pairs of one key.
struct Group<'g, 'a> {
    groups: &'g mut Groups<'a>,
    key: &'g [u8],
}

impl Group<'_, '_> {
    #[inline]
    fn has_next(&self) -> bool {
        self.groups.merge.at_key(self.key, self.groups.head)
    }

    /// Skips the values that the reducer did not read.
    fn skip_rest(&mut self) -> Result<(), Stopped> {
        if !self.groups.taken && self.has_next() {
            self.groups.taken = true;
        }
        while self.groups.taken {
            self.groups.advance()?;
            self.groups.taken = self.has_next();
        }
        Ok(())
    }
}

impl Values for Group<'_, '_> {
    #[inline]
    fn next(&mut self) -> Result<Option<&[u8]>, Stopped> {
        if self.groups.taken {
            self.groups.advance()?;
            self.groups.taken = false;
        }
        if !self.has_next() {
            return Ok(None);
        }
        self.groups.taken = true;
        Ok(self.groups.merge.peek().map(Cursor::value))
    }
}
