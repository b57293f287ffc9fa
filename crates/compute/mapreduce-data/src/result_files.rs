//! Result files: output files that the map tasks of a job without a reducer write themselves.
//!
//! Only a descriptor of such a file is shuffled. The reduce task that gets it names the file in its
//! [`LIST`], and does not read it. A result that is too small for a file of its own is shuffled, so
//! that the reduce task can join it with its neighbors.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::digest::{Digest, StreamDigest};
use crate::error::{SpecError, TaskError, UserError};
use crate::progress::{Cancel, Progress};
use crate::settings::{self, Rank};
use crate::spec::Args;

/// The folder in a map attempt's directory that has its result files, for the caller to store.
pub const FOLDER: &str = "results";
/// The file in which a reduce attempt lists its output files, unless it has written the only one.
pub const LIST: &str = "files.json";

const PARQUET: &str = ".parquet";
/// The bit of a frame's number with which a batch program announces a file.
const FILE_FRAME: u64 = 1 << 63;
/// It follows the task's number in the key of a descriptor of lines.
const DESCRIPTOR_KEY: u8 = b'f';
/// It follows the rank in the key that added tasks share. Their values keep the order of the tasks.
const ADDED_KEY: u8 = b'g';
/// Under that key, it starts a descriptor. No line contains it.
const DESCRIPTOR_MARK: &[u8] = b"\n";
const BUFFER_BYTES: usize = 256 << 10;

/// How a job's mappers write result files.
#[derive(Clone, Copy, Debug)]
pub enum ResultFormat {
    /// The engine writes the emitted values as lines.
    Lines {
        /// The least size of a file.
        bytes_min: u64,
        /// The place of the task's lines.
        rank: Rank,
    },
    /// The program writes Parquet files, and announces each in a frame.
    Parquet,
}

/// The descriptor of a result file.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct ResultFile {
    /// It has the task's number and the digest, so attempts that agree choose the same name.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// Its lines or rows.
    pub records: u64,
    /// As for the output of a reduce task.
    pub digest: Digest,
}

/// An entry of a [`LIST`]: the name of its input if that is to be kept, and its content.
pub type Listed = (Option<String>, Content);

/// Where the content of an output file is.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// It is the next part of what the reduce task has written.
    Written {
        /// Its length.
        bytes: u64,
        /// Its lines or rows.
        records: u64,
    },
    /// It is a result file, unchanged.
    Kept(ResultFile),
    /// It is a result file that must be cast to the job's schema.
    Cast(ResultFile),
}

impl ResultFile {
    /// Whether a result file with this name has the content that the name stands for.
    ///
    /// # Errors
    ///
    /// If it cannot be read, or the task is cancelled.
    pub fn is_intact(
        name: &str,
        source: &mut dyn io::Read,
        progress: &Progress,
        cancel: &Cancel,
    ) -> io::Result<bool> {
        let digest = copy_digested(source, &mut io::sink(), is_parquet(name), progress, cancel)?;
        Ok(name.trim_end_matches(PARQUET).ends_with(&digest.to_string()))
    }

    /// Whether a pair of a map-only job has a descriptor instead of a line.
    pub(crate) fn is_descriptor(key: &[u8], value: &[u8]) -> bool {
        key.get(size_of::<u32>()) == Some(&DESCRIPTOR_KEY) || value.starts_with(DESCRIPTOR_MARK)
    }
}

/// Whether a file with this name is Parquet instead of lines.
#[must_use]
pub fn is_parquet(name: &str) -> bool {
    name.ends_with(PARQUET)
}

/// Copies an output file, and returns the digest of its bytes if it is Parquet, or else its lines.
///
/// # Errors
///
/// If it cannot be copied, or the task is cancelled.
pub fn copy_digested(
    source: &mut dyn io::Read,
    target: &mut dyn io::Write,
    is_parquet: bool,
    progress: &Progress,
    cancel: &Cancel,
) -> io::Result<Digest> {
    let mut source = BufReader::with_capacity(BUFFER_BYTES, source);
    let (mut stream, mut lines, mut partial) = (StreamDigest::new(), Digest::EMPTY, Vec::new());
    let mut copied = 0;
    while let block @ [_, ..] = source.fill_buf()? {
        cancel.check().map_err(io::Error::other)?;
        target.write_all(block)?;
        if is_parquet {
            stream.update(block);
        } else {
            add_lines(&mut lines, &mut partial, block);
        }
        let count = block.len();
        source.consume(count);
        copied += count;
        if copied > BUFFER_BYTES {
            progress.set_status(&format!("checked {copied} bytes"));
        }
    }
    if !partial.is_empty() {
        // A line without its line feed must not have the digest of the whole line.
        lines.add(Digest::of(&partial, b"\n"));
    }
    Ok(if is_parquet { stream.finish() } else { lines })
}

/// Adds the lines that a block completes. `partial` holds an incomplete one.
fn add_lines(digest: &mut Digest, partial: &mut Vec<u8>, block: &[u8]) {
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', block) {
        if partial.is_empty() {
            digest.add(Digest::of_joined(&block[start..end], end - start));
        } else {
            partial.extend_from_slice(&block[start..end]);
            digest.add(Digest::of_joined(partial, partial.len()));
            partial.clear();
        }
        start = end + 1;
    }
    partial.extend_from_slice(&block[start..]);
}

/// The value of [`settings::RESULT_BYTES_MIN`].
pub(crate) fn bytes_min(args: &Args) -> Result<Option<u64>, SpecError> {
    let bytes = args.get(settings::RESULT_BYTES_MIN).map(|text| text.parse()).transpose();
    bytes.map_err(|error| SpecError::Task(format!("{}: {error}", settings::RESULT_BYTES_MIN)))
}

/// A key and a value.
type Pair = (Vec<u8>, Vec<u8>);

/// Writes the result files of one map attempt.
pub(crate) struct Writer<'a> {
    format: ResultFormat,
    task: u32,
    dir: &'a Path,
    progress: &'a Progress,
    cancel: &'a Cancel,
    /// The lines so far, and their number.
    lines: Option<(BufWriter<File>, u64)>,
}

/// What becomes of a pair that a mapper emits.
pub(crate) enum Routed {
    Shuffled,
    Written,
    /// This descriptor is shuffled in its place.
    Replaced(Pair),
}

impl<'a> Writer<'a> {
    pub(crate) const fn new(
        format: ResultFormat,
        task: u32,
        dir: &'a Path,
        progress: &'a Progress,
        cancel: &'a Cancel,
    ) -> Self {
        Self { format, task, dir, progress, cancel, lines: None }
    }

    pub(crate) fn route(&mut self, key: &[u8], value: &[u8]) -> Result<Routed, TaskError> {
        if let ResultFormat::Lines { .. } = self.format {
            let written = self.write_line(value);
            written.map_err(|error| TaskError::disk(&self.lines_path(), "write", error))?;
            return Ok(Routed::Written);
        }
        let number = key.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes));
        if number & FILE_FRAME == 0 {
            return Ok(Routed::Shuffled);
        }
        let (name, records, note): (String, u64, serde_json::Value) = serde_json::from_slice(value)
            .map_err(|error| UserError::Failed(format!("invalid frame for a file: {error}")))
            .map_err(TaskError::user)?;
        let file = self.seal(&self.dir.join(name), records, PARQUET)?;
        let descriptor = serde_json::to_vec(&(file, note)).expect("a descriptor is plain data");
        Ok(Routed::Replaced(((number & !FILE_FRAME).to_be_bytes().to_vec(), descriptor)))
    }

    /// Passes the descriptor of the task's lines to `shuffle`, or the lines if they are too few.
    pub(crate) fn finish(
        mut self,
        mut shuffle: impl FnMut(&[u8], &[u8]) -> Result<(), TaskError>,
    ) -> Result<(), TaskError> {
        let (ResultFormat::Lines { bytes_min, rank }, Some((mut file, records))) =
            (self.format, self.lines.take())
        else {
            return Ok(());
        };
        let path = self.lines_path();
        let key = match rank {
            Rank::Original => self.task.to_be_bytes().to_vec(),
            Rank::After(Some(task)) => [&task.to_be_bytes()[..], &[ADDED_KEY]].concat(),
            Rank::After(None) => Vec::new(),
        };
        let written = file.flush().and_then(|()| file.get_ref().metadata());
        if written.map_err(|error| TaskError::disk(&path, "write", error))?.len() >= bytes_min {
            let file = self.seal(&path, records, "")?;
            let descriptor = serde_json::to_vec(&file).expect("a descriptor is plain data");
            return match rank {
                Rank::Original => shuffle(&[&key[..], &[DESCRIPTOR_KEY]].concat(), &descriptor),
                Rank::After(_) => shuffle(&key, &[DESCRIPTOR_MARK, &descriptor].concat()),
            };
        }
        let failed = |error| TaskError::disk(&path, "read", error);
        let mut source = BufReader::with_capacity(BUFFER_BYTES, File::open(&path).map_err(failed)?);
        let mut line = Vec::new();
        while source.read_until(b'\n', &mut line).map_err(failed)? > 0 {
            shuffle(&key, line.strip_suffix(b"\n").unwrap_or(&line))?;
            line.clear();
        }
        fs::remove_file(&path).map_err(|error| TaskError::disk(&path, "remove", error))
    }

    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        if self.lines.is_none() {
            let file = File::create(self.lines_path())?;
            self.lines = Some((BufWriter::with_capacity(BUFFER_BYTES, file), 0));
        }
        let (file, records) = self.lines.as_mut().expect("it was just created");
        *records += 1;
        file.write_all(line)?;
        file.write_all(b"\n")
    }

    fn lines_path(&self) -> PathBuf {
        self.dir.join("lines")
    }

    /// Moves a finished file into [`FOLDER`], under the name that its content gives it.
    fn seal(&self, path: &Path, records: u64, extension: &str) -> Result<ResultFile, TaskError> {
        let seal = || -> io::Result<ResultFile> {
            let (mut file, is_parquet) = (File::open(path)?, is_parquet(extension));
            let digest =
                copy_digested(&mut file, &mut io::sink(), is_parquet, self.progress, self.cancel)?;
            let (name, folder) =
                (format!("m{}-{digest}{extension}", self.task), self.dir.join(FOLDER));
            fs::create_dir_all(&folder)?;
            fs::rename(path, folder.join(&name))?;
            Ok(ResultFile { name, bytes: file.metadata()?.len(), records, digest })
        };
        let sealed = seal();
        self.cancel.check()?;
        sealed.map_err(|error| TaskError::disk(path, "read", error))
    }
}
