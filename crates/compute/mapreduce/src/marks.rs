//! Noticing an input that is replaced or rewritten while a job reads it.
//!
//! Tasks would otherwise combine parts of two versions, or read a longer file only up to the length
//! that was planned. The coordinator takes a [mark](input_mark) of each file, and a map task compares
//! it after reading. A later change does no harm, and is for `mr verify` to report.

use std::collections::BTreeMap;

use mapreduce_data::storage::is_remote;
use mapreduce_data::{InputError, Split, input_mark};

use crate::spec::MapInput;

/// In a job with more files, only those that several tasks share are marked. Opening each file on
/// one thread would delay the job noticeably.
const FILES_MAX: usize = 20_000;

/// The tasks with the present marks of their files.
pub(crate) fn add(tasks: Vec<MapInput>) -> Vec<MapInput> {
    let mut readers: BTreeMap<&str, (u64, usize)> = BTreeMap::new();
    for split in tasks.iter().flat_map(MapInput::splits) {
        readers.entry(&split.location).or_insert((split.file_len, 0)).1 += 1;
    }
    let are_few = readers.len() <= FILES_MAX;
    let mark = |(location, (len, readers)): (&str, (u64, usize))| {
        // One task reads one version of an object, and checks its length.
        let is_needed = readers > 1 || (are_few && !is_remote(location));
        // An input that cannot be read fails its task, with the reason.
        let mark = is_needed.then(|| input_mark(location, len))?.ok()??;
        Some((location.to_owned(), mark))
    };
    let marks: BTreeMap<String, u32> = readers.into_iter().filter_map(mark).collect();
    let marked = |task: MapInput| {
        let own = task.splits().iter().map(|split| marks.get(&split.location).copied()).collect();
        task.with_marks(own)
    };
    tasks.into_iter().map(marked).collect()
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
