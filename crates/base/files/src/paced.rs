//! Paced writing and deleting of large files, to protect the sync latency of the log on the same
//! disk.
//!
//! Flushing tens of megabytes at once stalls the log for hundreds of milliseconds, so writers sync
//! every [`PIECE_BYTES`] and pause in between. Deleting a large file has the same effect on a file
//! system mounted with `discard`.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::thread;
use std::time::Duration;

/// The most data that may be written but not synced.
pub const PIECE_BYTES: usize = 512 << 10;

const REST_MIN: Duration = Duration::from_millis(4);
const REST_MAX: Duration = Duration::from_millis(10);

/// The number of bytes truncated per step.
const STEP_BYTES: u64 = 4 << 20;

/// Sleeps for about as long as the disk was busy, to yield it to other writers.
pub fn rest(busy: Duration) {
    thread::sleep(busy.clamp(REST_MIN, REST_MAX));
}

/// Frees the blocks of an unlinked file gradually. It must have been opened before it was unlinked,
/// and must have no readers, because it is truncated.
///
/// # Errors
///
/// The operating system's error. The remaining blocks are then freed at once when the file is
/// closed.
pub fn let_go(file: &File) -> io::Result<()> {
    let meta = file.metadata()?;
    if meta.nlink() > 0 {
        return Ok(());
    }
    let mut length = meta.len();
    while length > STEP_BYTES {
        length -= STEP_BYTES;
        file.set_len(length)?;
        file.sync_data()?;
        rest(REST_MIN);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn what_has_no_name_any_more_becomes_short() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("file"), dir.path().join("other"));
        let length = 3 * STEP_BYTES + 1;
        fs::write(&path, vec![1; usize::try_from(length).unwrap()]).unwrap();
        let file = File::options().write(true).open(&path).unwrap();
        fs::hard_link(&path, &other).unwrap();
        fs::remove_file(&path).unwrap();
        let_go(&file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), length);
        fs::remove_file(&other).unwrap();
        let_go(&file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), 1);
    }
}
