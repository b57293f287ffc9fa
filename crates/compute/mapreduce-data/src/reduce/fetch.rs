//! Collecting a partition's extents: in place if they are in local files, otherwise in memory
//! while they fit, then on disk.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::error::{SourceError, TaskError};
use crate::limits;
use crate::progress::{Cancel, Progress};
use crate::run::{Check, Cursor, Merge, MergeError, RunError, RunFile, VerifyError, verify};
use crate::task::{
    Body, Consumed, Extent, Fetched, Located, ReduceTask, ShuffleCompression, ShuffleSource,
};

/// The most extents that one task leaves in place. Each takes a file descriptor.
const IN_PLACE_MAX: usize = 64;

/// An input of the merge.
#[derive(Debug)]
pub(crate) enum Part {
    /// A fetched extent in memory, not verified yet.
    Fetched { map_task: u32, extent: Extent, bytes: Vec<u8> },
    /// An extent in its source's file, not verified yet.
    InPlace { map_task: u32, extent: Extent, file: Arc<File>, start: u64 },
    /// A fetched extent on disk, verified on arrival.
    OnDisk { map_task: u32, extent: Extent, path: PathBuf },
    /// Several adjacent parts, merged.
    Merged { extent: Extent, path: PathBuf },
}

impl Part {
    fn bytes(&self) -> u64 {
        let (Self::Fetched { extent, .. }
        | Self::InPlace { extent, .. }
        | Self::OnDisk { extent, .. }
        | Self::Merged { extent, .. }) = self;
        extent.len
    }

    /// A cursor over the part, which takes its bytes. A file is opened only now, because a task may
    /// have more parts than descriptors.
    pub(crate) fn open(&mut self) -> Result<Cursor, TaskError> {
        let open = |path: &Path| {
            let file = File::open(path).map_err(|error| TaskError::disk(path, "open", error));
            file.map(Arc::new)
        };
        Ok(match self {
            Self::Fetched { bytes, .. } => Cursor::in_memory(core::mem::take(bytes), Check::Digest),
            Self::InPlace { file, extent, start, .. } => {
                Cursor::in_file(Arc::clone(file), *start, extent.len, Check::Digest)
            }
            Self::OnDisk { path, extent, .. } => {
                Cursor::in_file(open(path)?, 0, extent.len, Check::Digest)
            }
            Self::Merged { path, extent } => {
                Cursor::in_file(open(path)?, extent.offset, extent.len, Check::Counts)
            }
        })
    }

    /// The totals that were read, checked against its map task's report.
    pub(crate) fn consumed(&self, cursor: &Cursor) -> Result<Option<Consumed>, TaskError> {
        let (Self::Fetched { map_task, extent, .. }
        | Self::InPlace { map_task, extent, .. }
        | Self::OnDisk { map_task, extent, .. }) = self
        else {
            return Ok(None);
        };
        let totals = cursor.totals();
        let consumed = Consumed {
            map_task: *map_task,
            records: totals.records,
            bytes: totals.bytes,
            digest: totals.digest,
        };
        if (totals.records, totals.bytes, totals.digest)
            != (extent.records, extent.bytes, extent.digest)
        {
            let shown = |records: u64, bytes: u64, digest| {
                format!("{records} pairs, {bytes} bytes, digest {digest}")
            };
            return Err(TaskError::Source {
                map_task: *map_task,
                source: SourceError::Differs {
                    expected: shown(extent.records, extent.bytes, extent.digest),
                    found: shown(totals.records, totals.bytes, totals.digest),
                },
            });
        }
        Ok(Some(consumed))
    }

    /// Removes its file, if it has one.
    pub(crate) fn remove(&self) -> Result<(), TaskError> {
        match self {
            Self::Fetched { .. } | Self::InPlace { .. } => Ok(()),
            Self::OnDisk { path, .. } | Self::Merged { path, .. } => {
                fs::remove_file(path).map_err(|error| TaskError::disk(path, "remove", error))
            }
        }
    }
}

/// Collects parts.
pub(crate) struct Fetcher<'a> {
    task: &'a ReduceTask,
    progress: &'a Progress,
    cancel: &'a Cancel,
    parts: Vec<(u32, Part)>,
    seen: BTreeSet<u32>,
    /// The remaining memory budget.
    room: u64,
    files: u64,
    pub(crate) spills: u64,
}

impl<'a> Fetcher<'a> {
    pub(crate) fn new(task: &'a ReduceTask, progress: &'a Progress, cancel: &'a Cancel) -> Self {
        Self {
            task,
            progress,
            cancel,
            parts: Vec::new(),
            seen: BTreeSet::new(),
            // The rest is for the blocks of on-disk runs, and for the output.
            room: task.memory_bytes / 4 * 3,
            files: 0,
            spills: 0,
        }
    }

    pub(crate) fn fetch_all(&mut self, source: &mut dyn ShuffleSource) -> Result<(), TaskError> {
        let failed = |(map_task, source)| TaskError::Source { map_task, source };
        let mut in_place = 0;
        loop {
            self.cancel.check()?;
            match source.next_located().map_err(failed)? {
                None => break,
                Some(Located::InFile { map_task, extent, file, start })
                    if extent.len > limits::BLOCK_BYTES as u64
                        && in_place < IN_PLACE_MAX
                        && self.seen.insert(map_task) =>
                {
                    in_place += 1;
                    let file = Arc::new(file);
                    let part = Part::InPlace { map_task, extent, file, start };
                    self.parts.push((map_task, part));
                }
                Some(other) => self.take(other.into_fetched().map_err(failed)?)?,
            }
        }
        self.parts.sort_by_key(|(map_task, _)| *map_task);
        Ok(())
    }

    fn take(&mut self, fetched: Fetched<'_>) -> Result<(), TaskError> {
        let Fetched { map_task, extent, body } = fetched;
        let failed = |source| TaskError::Source { map_task, source };
        if !self.seen.insert(map_task) {
            return Err(failed(SourceError::Differs {
                expected: "one extent".to_owned(),
                found: "two".to_owned(),
            }));
        }
        if extent.len == 0 {
            return Ok(());
        }
        Progress::add(&self.progress.total_bytes, extent.len);
        let part = if extent.len <= self.room {
            self.room -= extent.len;
            let bytes = match body {
                Body::Whole(bytes) => bytes,
                Body::Read(body) => {
                    let mut bytes = Vec::new();
                    // The memory budget bounds the length.
                    bytes.reserve_exact(usize::try_from(extent.len).unwrap_or(0));
                    let read = body.take(extent.len).read_to_end(&mut bytes);
                    read.map_err(|error| failed(SourceError::Io(error)))?;
                    bytes
                }
            };
            Part::Fetched { map_task, extent, bytes }
        } else {
            match body {
                Body::Whole(bytes) => self.write_down(map_task, extent, &mut &*bytes)?,
                Body::Read(mut body) => self.write_down(map_task, extent, &mut *body)?,
            }
        };
        Progress::add(&self.progress.input_bytes, extent.len);
        self.parts.push((map_task, part));
        Ok(())
    }

    fn write_down(
        &mut self,
        map_task: u32,
        extent: Extent,
        body: &mut dyn Read,
    ) -> Result<Part, TaskError> {
        let path = self.path("fetched");
        let failed = |error| TaskError::disk(&path, "write", error);
        let file = File::create(&path).map_err(|error| TaskError::disk(&path, "create", error))?;
        let mut writer = std::io::BufWriter::with_capacity(1 << 20, &file);
        let verified = verify(body, extent.len, &mut |bytes| writer.write_all(bytes));
        verified.map_err(|error| match error {
            VerifyError::Sink(error) => failed(error),
            VerifyError::Run(RunError::Io(error)) => {
                TaskError::Source { map_task, source: SourceError::Io(error) }
            }
            VerifyError::Run(RunError::Corrupt(error)) => {
                TaskError::Source { map_task, source: SourceError::Corrupt(error) }
            }
        })?;
        writer.flush().map_err(failed)?;
        drop(writer);
        self.spills += 1;
        Progress::add(&self.progress.spills, 1);
        Ok(Part::OnDisk { map_task, extent, path })
    }

    fn path(&mut self, name: &str) -> PathBuf {
        self.files += 1;
        self.task.dir.join(format!("{name}-{}.run", self.files))
    }

    /// Merges adjacent parts, keeping their order, until at most `fan_in` are left. The totals of
    /// the extents that it reads are added to `consumed`.
    pub(crate) fn reduce_to(
        &mut self,
        fan_in: usize,
        consumed: &mut Vec<Consumed>,
    ) -> Result<Vec<Part>, TaskError> {
        let parts = core::mem::take(&mut self.parts);
        let mut parts: Vec<Part> = parts.into_iter().map(|(_, part)| part).collect();
        while parts.len() > fan_in {
            let count = fan_in.min(parts.len() - fan_in + 1);
            let at = lightest(&parts, count);
            let chosen: Vec<Part> = parts.drain(at..at + count).collect();
            let merged = self.merge(chosen, consumed)?;
            parts.insert(at, merged);
        }
        Ok(parts)
    }

    fn merge(
        &mut self,
        mut parts: Vec<Part>,
        consumed: &mut Vec<Consumed>,
    ) -> Result<Part, TaskError> {
        let path = self.path("merged");
        let mut file = RunFile::create(&path, ShuffleCompression::Auto, false)?;
        let cursors = parts.iter_mut().map(Part::open).collect::<Result<_, _>>()?;
        let failed = |failed: MergeError| super::failed_part(&parts[failed.source], failed.error);
        let mut merge = Merge::new(cursors).map_err(failed)?;
        let mut count = 0_u32;
        while let Some(cursor) = merge.peek() {
            file.push(cursor.key(), cursor.value())?;
            merge.advance().map_err(failed)?;
            count = count.wrapping_add(1);
            if count.is_multiple_of(65_536) {
                // A new status counts as progress.
                self.progress.set_status(&format!("merged {count} pairs into run {}", self.files));
                self.cancel.check()?;
            }
        }
        for (part, cursor) in parts.iter().zip(merge.into_cursors()) {
            consumed.extend(part.consumed(&cursor)?);
            part.remove()?;
        }
        self.progress.set_status("");
        let extent = file.end_extent()?;
        file.finish()?;
        self.spills += 1;
        Progress::add(&self.progress.spills, 1);
        Ok(Part::Merged { extent, path })
    }
}

/// The start of the `count` adjacent parts with the fewest bytes.
fn lightest(parts: &[Part], count: usize) -> usize {
    let weight = |window: &[Part]| window.iter().map(Part::bytes).sum::<u64>();
    let windows = parts.windows(count).enumerate();
    windows.min_by_key(|(_, window)| weight(window)).map_or(0, |(at, _)| at)
}
