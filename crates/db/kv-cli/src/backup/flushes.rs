//! The archive's record of flushes and swaps, which tells an operator when a mistake happened.
//!
//! A file `ID.flushes` has a JSON array of those that an archiver learnt of together. The id has the
//! time of the latest, so retention deletes the file with the restore points of that time. Each new
//! archiver writes all that its node remembers, so one flush may be in several files.

use std::collections::BTreeSet;

use anyhow::Result;
use backup::archive::PointId;
use kv::api::diagnosis::Flush;

use super::folder::Folder;

const SUFFIX: &str = ".flushes";
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The most flushes that are listed.
const LISTED_MAX: usize = 100;

/// Stores some flushes; nothing if there are none.
pub(super) fn write(folder: &Folder, flushes: &[Flush]) -> Result<()> {
    let Some(time_ms) = flushes.iter().map(|it| it.at_ms).max() else { return Ok(()) };
    let name = format!("{}{SUFFIX}", PointId { time_ms, nonce: stdx::random_id() });
    folder.write(&name, 0, &mut |out| Ok(serde_json::to_writer(out, flushes)?))
}

/// The latest flushes, the earliest first. A damaged file must not hide the restorable periods, so
/// it only causes a warning.
pub(super) fn read(folder: &Folder) -> Result<Vec<Flush>> {
    let mut names = folder.names()?;
    names.retain(|it| it.ends_with(SUFFIX) && PointId::of_file(it).is_some());
    names.sort_unstable();
    let mut flushes = BTreeSet::new();
    for name in names.iter().rev() {
        if flushes.len() > LISTED_MAX {
            break;
        }
        // Retention may have deleted it since the listing.
        let Some(json) = folder.read(name, FILE_BYTES_MAX)? else { continue };
        match serde_json::from_slice::<Vec<Flush>>(&json) {
            Ok(found) => flushes.extend(found),
            Err(error) => cli_base::note!("warning: {} is damaged: {error}", folder.path(name)),
        }
    }
    let omitted = flushes.len().saturating_sub(LISTED_MAX);
    if omitted > 0 {
        cli_base::note!("only the latest {LISTED_MAX} flushes of {} are listed", folder.location());
    }
    Ok(flushes.into_iter().skip(omitted).collect())
}
