//! Noticing an input that is replaced or rewritten while a job reads it.
//!
//! Tasks would otherwise combine parts of two versions, or read a longer file only up to the length
//! that was planned. The coordinator takes a [mark](input_mark) of each file, and a map task compares
//! it after reading. A later change does no harm, and is for `mr verify` to report.

use std::collections::BTreeMap;
use std::{panic, thread};

use mapreduce_data::storage::is_remote;
use mapreduce_data::{InputError, Split, input_mark};

use crate::spec::MapInput;

/// The threads that open the files, so that a slow disk or file server delays a job less.
const THREADS_MAX: usize = 16;

/// The fewest files that are worth a thread.
const FILES_PER_THREAD_MIN: usize = 64;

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
    let share = files.len().div_ceil(THREADS_MAX).max(FILES_PER_THREAD_MIN);
    thread::scope(|scope| {
        let threads: Vec<_> = files
            .chunks(share)
            .map(|part| scope.spawn(move || part.iter().filter_map(mark).collect::<Vec<_>>()))
            .collect();
        let results = threads.into_iter().map(thread::ScopedJoinHandle::join);
        results.flat_map(|it| it.unwrap_or_else(|cause| panic::resume_unwind(cause))).collect()
    })
}

/// Fails if a file that a task has just read is not the one that was planned.
pub(crate) fn check(task: &MapInput) -> Result<(), InputError> {
    for (Split { location, file_len, .. }, planned) in task.splits().iter().zip(task.marks()) {
        if let Some(planned) = planned
            && input_mark(location, *file_len)?.is_some_and(|now| now != *planned)
        {
            let reason = "it was replaced or rewritten during the job: run the job again";
            return Err(InputError::Unsupported {
                location: location.clone(),
                reason: reason.to_owned(),
            });
        }
    }
    Ok(())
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
