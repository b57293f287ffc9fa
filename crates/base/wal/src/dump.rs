//! Human-readable dump of a log, without opening it for writing.

use std::io::{self, Write};
use std::path::Path;

use thiserror::Error;

use crate::binary::dump_segments;
use crate::disk::{Disk, RealDisk};
use crate::error::OpenError;
use crate::log::LogEntry;
use crate::open::read_identity;
use crate::text::{PayloadText, dump_groups, plain};

/// Why a log could not be printed.
#[derive(Debug, Error)]
pub enum DumpError {
    /// The log could not be read.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// There is no log.
    #[error("there is no log in {}: give the directory that holds {}", dir.display(), crate::open::IDENTITY_NAME)]
    Missing {
        /// The log's directory.
        dir: std::path::PathBuf,
    },
    /// The output failed.
    #[error("could not print")]
    Output(#[from] io::Error),
}

/// Prints a log's identity, its files, and every record in them.
///
/// Nothing is locked or changed, so the node may be running; its newest writes may then appear
/// torn. Corruption is reported at its position, and the rest of that file is skipped.
///
/// # Errors
///
/// See [`DumpError`].
pub fn dump(dir: &Path, payloads: &dyn PayloadText, out: &mut dyn Write) -> Result<(), DumpError> {
    let missing = || DumpError::Missing { dir: dir.to_path_buf() };
    if !dir.is_dir() {
        return Err(missing());
    }
    dump_on(&RealDisk::read_only(dir), payloads, out)
}

/// Prints the log on any disk.
///
/// # Errors
///
/// See [`dump`].
pub fn dump_on(
    disk: &dyn Disk,
    payloads: &dyn PayloadText,
    out: &mut dyn Write,
) -> Result<(), DumpError> {
    let Some(found) = read_identity(disk)? else {
        return Err(DumpError::Missing { dir: disk.root().to_path_buf() });
    };
    writeln!(out, "log of {}, {} format", found.identity, found.format)?;
    if &*found.format == "binary" {
        dump_segments(disk, payloads, out)
    } else {
        dump_groups(disk, out)
    }
}

/// A human-readable line for an entry. It need not be parseable.
pub(crate) fn entry_line(entry: &LogEntry, payloads: &dyn PayloadText) -> String {
    let rendered = payloads.render(entry.kind, &entry.payload);
    let text = rendered
        .map(|shown| shown.text)
        .filter(|text| !text.contains(char::is_control))
        .unwrap_or_else(|| plain(entry.kind, &entry.payload));
    format!("{} {} {text}", entry.index, entry.term)
}
