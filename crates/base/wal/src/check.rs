//! Read-only verification of a log.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use stdx::{GroupId, LogIndex};

use crate::disk::{Disk, MemoryDisk, RealDisk, read_all};
use crate::dump::DumpError;
use crate::error::OpenError;
use crate::log::{Opened, Vote};
use crate::open::{open_on, read_identity};
use crate::options::{Format, Identity, Options};
use crate::text::PayloadText;

const COPY_RETRIES_MAX: u32 = 8;

/// A summary of an intact log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Checked {
    /// The log's owner.
    pub identity: Identity,
    /// Its format: `binary` or `text`.
    pub format: Box<str>,
    /// Bytes of all its files.
    pub bytes: u64,
    /// Bytes of a torn last write, which recovery would drop.
    pub torn_bytes: u64,
    /// Each group's state.
    pub groups: Vec<CheckedGroup>,
}

/// A summary of one group in an intact log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct CheckedGroup {
    /// The group.
    pub group: GroupId,
    /// Its election state.
    pub vote: Vote,
    /// The index that its entries follow.
    pub base: LogIndex,
    /// The last entry; `base` if there is none.
    pub last: LogIndex,
}

/// Reads the whole log as recovery would, and summarizes it.
///
/// Nothing is locked or changed: it works on a copy in memory, so the log must fit in memory. If
/// the node is running, the newest writes may appear torn. For the text format, `payloads` must
/// match the writer's.
///
/// # Errors
///
/// As [`crate::open()`]: corruption is reported with its file and offset. [`DumpError::Missing`] if
/// there is no log.
pub fn check(dir: &Path, payloads: Arc<dyn PayloadText>) -> Result<Checked, DumpError> {
    let Copied { opened, format, bytes } = open_copy(dir, payloads, Vec::new())?;
    let Opened { groups, torn_bytes, identity, .. } = opened;
    let groups = groups.into_iter().map(|(group, recovered)| CheckedGroup {
        group,
        vote: recovered.vote,
        base: recovered.base.index,
        last: recovered.last_index,
    });
    Ok(Checked { identity, format, bytes, torn_bytes, groups: groups.collect() })
}

/// A log that was opened in memory.
#[derive(Debug)]
pub struct Copied {
    /// The copy.
    pub opened: Opened,
    /// The log's format: `binary` or `text`.
    pub format: Box<str>,
    /// Bytes of all its files.
    pub bytes: u64,
}

/// Opens a copy of a log in memory, so that nothing is locked or changed: see [`check`].
///
/// # Errors
///
/// As [`check`].
pub fn open_copy(
    dir: &Path,
    payloads: Arc<dyn PayloadText>,
    special_kinds: Vec<u8>,
) -> Result<Copied, DumpError> {
    let missing = || DumpError::Missing { dir: dir.to_path_buf() };
    if !dir.is_dir() {
        return Err(missing());
    }
    let real = RealDisk::read_only(dir);
    let found = read_identity(&real)?.ok_or_else(missing)?;
    let (copy, bytes) = copy_steadily(&real)?;
    let mut options = Options::new(found.identity);
    options.special_kinds = special_kinds;
    if &*found.format != Format::Binary.name() {
        options.format = Format::Text(payloads);
    }
    Ok(Copied { opened: open_on(Arc::new(copy), options)?, format: found.format, bytes })
}

/// Copies a log. It starts over a few times if a running node renames or removes a file meanwhile.
fn copy_steadily(real: &RealDisk) -> Result<(MemoryDisk, u64), OpenError> {
    let list = || real.list("").map_err(|source| failed("list", real.root(), source));
    let mut retries = 0..COPY_RETRIES_MAX;
    loop {
        let (copy, before) = (MemoryDisk::at(real.root()), list()?);
        let copied = copy_files(real, &copy, "");
        let is_gone = matches!(&copied, Err(OpenError::Io { source, .. }) if source.kind() == ErrorKind::NotFound);
        if (!is_gone && list()? == before) || retries.next().is_none() {
            return Ok((copy, copied?));
        }
    }
}

/// Copies a directory's files, including those in subdirectories. Returns their size.
fn copy_files(real: &RealDisk, copy: &MemoryDisk, dir: &str) -> Result<u64, OpenError> {
    let mut bytes = 0;
    let list = real.list(dir);
    for name in list.map_err(|source| failed("list", &real.path(dir), source))? {
        let name = if dir.is_empty() { name } else { format!("{dir}/{name}") };
        let path = real.path(&name);
        if path.is_dir() {
            // The text format has one level of subdirectories, one per group.
            if dir.is_empty() {
                bytes += copy_files(real, copy, &name)?;
            }
            continue;
        }
        let content = real.open(&name).and_then(|file| read_all(&*file));
        let content = content.map_err(|source| failed("read", &path, source))?;
        bytes += content.len() as u64;
        copy.put(&name, &content);
    }
    Ok(bytes)
}

fn failed(action: &'static str, path: &Path, source: std::io::Error) -> OpenError {
    OpenError::Io { action, path: path.to_path_buf(), source }
}
