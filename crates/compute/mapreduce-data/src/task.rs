//! Descriptions and results of map and reduce tasks.

use core::fmt::Debug;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{ErrorKind, Read, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::counters::Counters;
use crate::digest::Digest;
use crate::error::{SourceError, TaskError};
use crate::function::Job;
use crate::settings;
use crate::split::Split;

/// The name of a map task's output in its directory.
pub const MAP_OUTPUT_FILE: &str = "map.run";

/// One attempt of a map task.
#[derive(Clone, Debug)]
pub struct MapTask {
    /// The task's index, which is that of its split in the plan.
    pub task: u32,
    /// Its input.
    pub split: Split,
    /// The job.
    pub job: Arc<dyn Job>,
    /// The job's number of partitions.
    pub partitions: u32,
    /// The memory limit for its buffered data.
    pub memory_bytes: u64,
    /// The attempt's own directory; created if it is missing.
    pub dir: PathBuf,
    /// Positions of records to leave out.
    pub skip: BTreeSet<u64>,
    /// Whether runs are compressed.
    pub compression: ShuffleCompression,
}

/// Whether blocks of run files are compressed (with LZ4).
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ShuffleCompression {
    /// If it shrinks a block to a third or less; re-evaluated periodically.
    #[default]
    Auto,
    /// Every block that gets smaller.
    Always,
    /// No compression.
    Never,
}

/// A map task's output: one file with an extent for each partition.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct MapOutput {
    /// In the attempt's directory.
    pub file: PathBuf,
    /// By partition; an empty one has a length of 0.
    pub extents: Vec<Extent>,
    /// The order-dependent digest of the split's records.
    pub input_digest: Digest,
    /// For a task with several splits: [`Digest::mark`] of each, to identify a file that changes
    /// later.
    pub input_marks: Vec<u32>,
    /// The number of records read.
    pub input_records: u64,
    /// Their decompressed size.
    pub input_bytes: u64,
    /// The number of pairs emitted, before combining.
    pub emitted_records: u64,
    /// Runs that were written because memory was full.
    pub spills: u64,
    /// The counters of the user's code.
    pub counters: Counters,
    /// Positions of the records that were left out.
    pub skipped: Vec<u64>,
    /// The records that the job's program has left out itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<Rejected>,
}

/// A record on which a program's function has failed, as the program lists it in
/// [`settings::REJECTED_FILE`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rejected {
    /// The start of the record, for display.
    pub record: String,
    /// The function's error.
    pub error: String,
}

impl Rejected {
    pub(crate) fn of_attempt(dir: &Path) -> Result<Vec<Self>, TaskError> {
        let path = dir.join(settings::REJECTED_FILE);
        let failed = |error| TaskError::disk(&path, "read", error);
        let json = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            read => read.map_err(failed)?,
        };
        let records = serde_json::Deserializer::from_slice(&json).into_iter();
        records.collect::<Result<_, _>>().map_err(|error| failed(error.into()))
    }
}

/// A range of a run file: one map task's output for one partition.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Extent {
    /// The offset in the file.
    pub offset: u64,
    /// The stored length in bytes.
    pub len: u64,
    /// The number of pairs.
    pub records: u64,
    /// The total size of their keys and values.
    pub bytes: u64,
    /// The digest of the pairs.
    pub digest: Digest,
}

/// One attempt of a reduce task.
#[derive(Clone, Debug)]
pub struct ReduceTask {
    /// Its number, from 0.
    pub partition: u32,
    /// The job.
    pub job: Arc<dyn Job>,
    /// The job's number of partitions.
    pub partitions: u32,
    /// The memory limit for its buffered data.
    pub memory_bytes: u64,
    /// The attempt's own directory, for spilled runs; created if it is missing.
    pub dir: PathBuf,
    /// The output file, which only this attempt writes. An existing one is replaced.
    pub output: PathBuf,
    /// The output options.
    pub options: OutputOptions,
}

/// The options for a reduce task's output file.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OutputOptions {
    /// The separator between key and value.
    pub separator: u8,
    /// Whether the result is on disk, not only in the system's cache, when the task returns.
    pub durability: Durability,
}

impl Default for OutputOptions {
    fn default() -> Self {
        Self { separator: b'\t', durability: Durability::Synced }
    }
}

/// Whether a file is synced.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Durability {
    /// With `fdatasync` before the task returns. The caller syncs the directory.
    Synced,
    /// Left to the page cache.
    Cached,
}

/// Where a reduce task gets its partition's extents from.
pub trait ShuffleSource {
    /// The next extent, in any order of map tasks, each map task that has pairs for the partition
    /// exactly once; `None` after the last. It may be read until the next call.
    ///
    /// # Errors
    ///
    /// The map task whose output is unavailable, and why. Errors of the reader end the task
    /// likewise.
    fn next(&mut self) -> Result<Option<Fetched<'_>>, (u32, SourceError)>;

    /// Like [`Self::next`], but an extent that is in a local file may be left there. The reduce
    /// task calls this.
    ///
    /// # Errors
    ///
    /// As for [`Self::next`].
    fn next_located(&mut self) -> Result<Option<Located<'_>>, (u32, SourceError)> {
        Ok(self.next()?.map(Located::Fetched))
    }
}

/// The output of one map task for one partition, wherever it is.
#[derive(Debug)]
pub enum Located<'a> {
    /// The reduce task keeps a copy.
    Fetched(Fetched<'a>),
    /// The reduce task reads it block by block while it merges.
    InFile {
        /// The map task.
        map_task: u32,
        /// As the map task reported it.
        extent: Extent,
        /// It must not change until the reduce task ends.
        file: File,
        /// The extent's offset in `file`.
        start: u64,
    },
}

impl<'a> Located<'a> {
    /// The extent as bytes to copy.
    ///
    /// # Errors
    ///
    /// The map task whose file cannot be read, and why.
    pub fn into_fetched(self) -> Result<Fetched<'a>, (u32, SourceError)> {
        match self {
            Self::Fetched(fetched) => Ok(fetched),
            Self::InFile { map_task, extent, mut file, start } => {
                let sought = file.seek(SeekFrom::Start(start));
                sought.map_err(|error| (map_task, SourceError::Io(error)))?;
                let body = Body::Read(Box::new(file.take(extent.len)));
                Ok(Fetched { map_task, extent, body })
            }
        }
    }
}

/// The output of one map task for one partition.
pub struct Fetched<'a> {
    /// The map task.
    pub map_task: u32,
    /// The extent as the map task reported it; the data is verified against it.
    pub extent: Extent,
    /// `extent.len` bytes.
    pub body: Body<'a>,
}

/// The bytes of an extent.
pub enum Body<'a> {
    /// The whole extent in memory, which is used without copying.
    Whole(Vec<u8>),
    /// A reader of the extent.
    Read(Box<dyn Read + 'a>),
}

impl Debug for Body<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Whole(bytes) => f.debug_tuple("Whole").field(&bytes.len()).finish(),
            Self::Read(_) => f.debug_tuple("Read").finish_non_exhaustive(),
        }
    }
}

impl Debug for Fetched<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Fetched")
            .field("map_task", &self.map_task)
            .field("extent", &self.extent)
            .finish_non_exhaustive()
    }
}

/// A reduce task's output.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub struct ReduceOutput {
    /// The output file, as the task specified it.
    pub file: PathBuf,
    /// Its length.
    pub bytes: u64,
    /// Its lines.
    pub records: u64,
    /// The digest of its lines, as records with an empty value.
    pub digest: Digest,
    /// The number of distinct keys.
    pub keys: u64,
    /// Its input, by map task.
    pub consumed: Vec<Consumed>,
    /// Runs that were written because memory was full.
    pub spills: u64,
    /// The counters of the user's code.
    pub counters: Counters,
}

/// A reduce task's input from one map task, for comparison with that task's [`Extent`].
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Consumed {
    /// The map task.
    pub map_task: u32,
    /// The number of pairs.
    pub records: u64,
    /// The total size of their keys and values.
    pub bytes: u64,
    /// The digest of the pairs.
    pub digest: Digest,
}
