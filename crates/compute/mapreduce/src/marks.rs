//! Noticing an input that is replaced or rewritten while a job reads it.
//!
//! Tasks would otherwise combine parts of two versions, or read a longer file only up to the length
//! that was planned. The coordinator takes a [mark](input_mark) of each file, and a map task compares
//! it after reading. A later change does no harm, and is for `mr verify` to report. A mark only
//! samples a file, so the coordinator [confirms](confirm) those that were written but kept theirs.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::{fs, panic, thread};

use mapreduce_core::MapDone;
use mapreduce_data::storage::is_remote;
use mapreduce_data::{Contents, Digest, InputError, Split, input_mark, read_columns_like};

use crate::spec::MapInput;

/// The threads that open the files, so that a slow disk or file server delays a job less.
const THREADS_MAX: usize = 16;

/// The fewest files that are worth a thread.
const FILES_PER_THREAD_MIN: usize = 64;

pub(crate) const REWRITTEN: &str = "it was replaced or rewritten during the job";

/// The tasks with the present marks of their files.
pub(crate) fn add(tasks: Vec<MapInput>) -> Vec<MapInput> {
    let mut readers: BTreeMap<&str, (u64, usize)> = BTreeMap::new();
    for split in tasks.iter().flat_map(MapInput::splits) {
        readers.entry(&split.location).or_insert((split.file_len, 0)).1 += 1;
    }
    let files: Vec<(&str, u64)> = readers
        .into_iter()
        // One task reads one version of an object, and checks its length.
        .filter(|(location, (_, readers))| *readers > 1 || !is_remote(location))
        .map(|(location, (len, _))| (location, len))
        .collect();
    let marks = take(&files);
    let marked = |task: MapInput| {
        let own = task.splits().iter().map(|split| marks.get(&split.location).copied()).collect();
        task.with_marks(own)
    };
    tasks.into_iter().map(marked).collect()
}

/// The marks of files with these lengths. A file that cannot be read gets none: it fails its task,
/// with the reason.
fn take(files: &[(&str, u64)]) -> BTreeMap<String, u32> {
    let mark = |&(location, len): &(&str, u64)| {
        Some((location.to_owned(), input_mark(location, len).ok()??))
    };
    in_threads(files, FILES_PER_THREAD_MIN, mark).into_iter().collect()
}

/// Fails if a file that a task has just read is not the one that was planned.
pub(crate) fn check(task: &MapInput) -> Result<(), InputError> {
    for (split, planned) in task.splits().iter().zip(task.marks()) {
        if let Some(planned) = planned
            && input_mark(&split.location, split.file_len)?.is_some_and(|now| now != *planned)
        {
            return Err(rewritten(split));
        }
    }
    Ok(())
}

/// When a file was last changed, in seconds and nanoseconds on its file system's clock. Unlike the
/// time of modification, no program can set it back.
pub(crate) type ChangeTime = (i64, i64);

/// The last change to any of the tasks' files.
pub(crate) fn last_change(tasks: &[MapInput]) -> Option<ChangeTime> {
    let splits = Vec::from_iter(tasks.iter().flat_map(MapInput::splits));
    let times = in_threads(&splits, FILES_PER_THREAD_MIN, |split| Some(state(split)?.0));
    times.into_iter().max()
}

/// Fails if a file that has changed after `since` no longer has what the tasks read from it.
pub(crate) fn confirm<'a>(
    tasks: impl Iterator<Item = (&'a MapInput, &'a MapDone)>,
    columns: Option<&[String]>,
    since: ChangeTime,
) -> Result<(), InputError> {
    let mut reads = Vec::new();
    for (task, done) in tasks {
        let only = Digest::from_u128(done.input.digest.0).mark();
        for (at, (split, planned)) in task.splits().iter().zip(task.marks()).enumerate() {
            reads.push((split, *planned, done.marks.get(at).copied().unwrap_or(only)));
        }
    }
    // Tasks may share a split.
    reads.dedup();
    let written = in_threads(&reads, FILES_PER_THREAD_MIN, |read @ &(split, ..)| {
        let (changed, len) = state(split)?;
        // An append may have completed the last record.
        let is_open = len > split.file_len && split.start + split.len >= split.file_len;
        (changed > since && !is_open).then_some(*read)
    });
    let compare = |&(split, planned, read): &(&Split, Option<u32>, u32)| {
        // Every task has found the planned mark, so another one is from after their reading.
        if input_mark(&split.location, split.file_len)? != planned {
            return Ok(());
        }
        let is_same = |contents: &Contents| contents.digest.mark() == read;
        let contents = read_columns_like(split, columns, &is_same)?;
        if is_same(&contents) { Ok(()) } else { Err(rewritten(split)) }
    };
    in_threads(&written, 1, |read| compare(read).err()).into_iter().next().map_or(Ok(()), Err)
}

/// A file's last change and its length. `None` for an object, or a file that is gone.
fn state(split: &Split) -> Option<(ChangeTime, u64)> {
    let found = (!is_remote(&split.location)).then(|| fs::metadata(&split.location))?.ok()?;
    Some(((found.ctime(), found.ctime_nsec()), found.len()))
}

fn rewritten(split: &Split) -> InputError {
    InputError::Unsupported { location: split.location.clone(), reason: REWRITTEN.to_owned() }
}

/// `filter_map` on several threads, each of which gets at least `share_min` items.
fn in_threads<T: Sync, R: Send>(
    items: &[T],
    share_min: usize,
    work: impl Fn(&T) -> Option<R> + Sync,
) -> Vec<R> {
    let share = items.len().div_ceil(THREADS_MAX).max(share_min);
    thread::scope(|scope| {
        let threads: Vec<_> = items
            .chunks(share)
            .map(|part| scope.spawn(|| part.iter().filter_map(&work).collect::<Vec<_>>()))
            .collect();
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.flat_map(|it| it.unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use mapreduce_data::{Compression, Encoding, Format};

    use super::*;

    #[test]
    fn one_replaced_file_among_many_is_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let task = |number: usize| {
            let path = directory.path().join(number.to_string());
            fs::write(&path, "old\n").unwrap();
            MapInput::from(Split {
                input: 0,
                location: path.display().to_string(),
                start: 0,
                len: 4,
                file_len: 4,
                format: Format::Text,
                compression: Compression::None,
                encoding: Encoding::Auto,
            })
        };
        let tasks = add((0..20_001).map(task).collect());
        fs::write(directory.path().join("12345"), "new and longer\n").unwrap();
        let failed: Vec<_> = (0..tasks.len()).filter(|at| check(&tasks[*at]).is_err()).collect();
        assert_eq!(failed, [12_345]);
    }
}
