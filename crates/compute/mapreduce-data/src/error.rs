//! Errors, classified by cause: the input, user code, the local disk or the shuffle.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::progress::Cancelled;
use crate::storage::StorageError;

/// The inputs can't be planned or read.
#[derive(Debug, Error)]
pub enum InputError {
    /// A path or pattern matches nothing.
    #[error("the input {location} matches no file: check the path or the pattern")]
    Missing {
        /// The path or pattern, as given.
        location: String,
    },
    /// A file or object cannot be read.
    #[error("cannot read {location}")]
    Io {
        /// The file or object.
        location: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The data is not in the expected format.
    #[error("{location} at byte {offset}: {reason}")]
    Malformed {
        /// The file or object.
        location: String,
        /// The offset, in decompressed bytes.
        offset: u64,
        /// The error message.
        reason: String,
    },
    /// A record is longer than [`crate::limits::RECORD_BYTES_MAX`].
    #[error("{location} at byte {offset}: a record is longer than {limit} bytes")]
    RecordTooLong {
        /// The file or object.
        location: String,
        /// The record's offset.
        offset: u64,
        /// The limit.
        limit: usize,
    },
    /// This build or this format does not support the operation.
    #[error("{location}: {reason}")]
    Unsupported {
        /// The input.
        location: String,
        /// The unsupported operation, and an alternative.
        reason: String,
    },
    /// More splits than [`crate::limits::SPLITS_MAX`].
    #[error("the inputs produce more than {limit} splits: use larger splits")]
    TooManySplits {
        /// The limit.
        limit: usize,
    },
}

impl InputError {
    pub(crate) fn io(location: &str, source: io::Error) -> Self {
        Self::Io { location: location.to_owned(), source }
    }

    /// A suggested remedy, if any.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        self.of_store()?.advice()
    }

    /// The failure of an object store that caused this error, if one did.
    #[must_use]
    pub fn of_store(&self) -> Option<&StorageError> {
        self.causes().find_map(|cause| cause.downcast_ref())
    }

    /// The chain of errors behind a failed read.
    fn causes(&self) -> impl Iterator<Item = &(dyn std::error::Error + 'static)> {
        let first: Option<&(dyn std::error::Error + 'static)> = match self {
            Self::Io { source, .. } => Some(source),
            _ => None,
        };
        // The Parquet reader wraps it again, and `io::Error::source` skips the error that it wraps.
        core::iter::successors(first, |&cause| match cause.downcast_ref::<io::Error>() {
            Some(error) => Some(error.get_ref()?),
            None => cause.source(),
        })
    }

    /// Whether the input itself is invalid, so that no retry on any machine can succeed.
    #[must_use]
    pub fn is_lasting(&self) -> bool {
        match self {
            // The file may exist on another machine.
            Self::Missing { .. } => false,
            // OS errors have an errno, and object store errors have their own type. The rest come
            // from decompression or from a file that has shrunk.
            Self::Io { .. } => {
                let mut errors = self.causes().filter_map(|it| it.downcast_ref::<io::Error>());
                errors.all(|error| error.raw_os_error().is_none()) && self.of_store().is_none()
            }
            _ => true,
        }
    }
}

/// The user's code failed.
#[derive(Debug, Error)]
pub enum UserError {
    /// A function returned an error.
    #[error("{0}")]
    Failed(String),
    /// The record does not match its format; the function was not called.
    #[error("{0}")]
    Input(String),
    /// A function panicked.
    #[error("panicked: {0}")]
    Panicked(String),
    /// A program could not be started.
    #[error("cannot start `{command}`")]
    Start {
        /// The command line.
        command: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A program ended with a failure.
    #[error("`{command}` ended with {status}{}", last_words(stderr))]
    Exit {
        /// The command line.
        command: String,
        /// Exit code or signal.
        status: String,
        /// The tail of its standard error.
        stderr: String,
    },
    /// The engine stopped the function, and has recorded the cause.
    #[error(transparent)]
    Stopped(#[from] Stopped),
}

impl UserError {
    /// An error with this text.
    pub fn new(text: impl Into<String>) -> Self {
        Self::Failed(text.into())
    }
}

/// The error of [`crate::Emit`], [`crate::Values`] and [`crate::Output`] when the task must stop.
/// Propagate it: the engine has kept the real cause.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("the task was stopped")]
pub struct Stopped;

/// A run file or one of its extents is corrupt.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("a shuffle run is corrupt at byte {offset}: {reason}")]
pub struct CorruptError {
    /// The offset within the extent.
    pub offset: u64,
    /// The error message.
    pub reason: String,
}

/// Why a map task's output is unavailable.
#[derive(Debug, Error)]
pub enum SourceError {
    /// It can't be fetched.
    #[error("cannot fetch it")]
    Io(#[source] io::Error),
    /// It is corrupt.
    #[error(transparent)]
    Corrupt(#[from] CorruptError),
    /// It is intact, but differs from the map task's report.
    #[error("it has {found}, but the map task reported {expected}")]
    Differs {
        /// Records and digest as reported.
        expected: String,
        /// Records and digest as read.
        found: String,
    },
}

/// Why a task failed.
#[derive(Debug, Error)]
pub enum TaskError {
    /// The input cannot be read. A retry elsewhere helps only if the input is local there.
    #[error(transparent)]
    Input(#[from] InputError),
    /// The user's code failed.
    #[error("the user's code failed{}", at(*record))]
    User {
        /// The position of the failing record in its split's decompressed bytes, if known: see
        /// [`crate::Record::position`] and [`crate::MapTask::skip`].
        record: Option<u64>,
        /// The cause.
        #[source]
        source: UserError,
    },
    /// A local file can't be written or read.
    #[error("cannot {action} {}", path.display())]
    Disk {
        /// The file.
        path: PathBuf,
        /// The failed operation.
        action: &'static str,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A spilled run is corrupt.
    #[error("{}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: CorruptError,
    },
    /// A map task's output is unavailable: fetch it again, or rerun that task.
    #[error("the output of map task {map_task}")]
    Source {
        /// The map task.
        map_task: u32,
        /// The cause.
        #[source]
        source: SourceError,
    },
    /// A size limit is exceeded.
    #[error("{what} has {size} bytes, and the limit is {limit}")]
    Limit {
        /// The object that is too large.
        what: &'static str,
        /// Its size.
        size: u64,
        /// The limit.
        limit: u64,
    },
    /// The task's specification is invalid.
    #[error(transparent)]
    Spec(#[from] SpecError),
    /// The output cannot be stored.
    #[error("cannot store the result")]
    Storage(#[source] StorageError),
    /// [`crate::Cancel`] was called.
    #[error("cancelled")]
    Cancelled,
}

fn at(record: Option<u64>) -> String {
    record.map_or_else(String::new, |record| format!(" on the record at byte {record}"))
}

impl From<Cancelled> for TaskError {
    fn from(Cancelled: Cancelled) -> Self {
        Self::Cancelled
    }
}

impl From<StorageError> for TaskError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::Cancelled => Self::Cancelled,
            error => Self::Storage(error),
        }
    }
}

impl TaskError {
    pub(crate) const fn user(source: UserError) -> Self {
        Self::User { record: None, source }
    }

    pub(crate) fn disk(path: &Path, action: &'static str, source: io::Error) -> Self {
        Self::Disk { path: path.to_path_buf(), action, source }
    }
}

/// An invalid job specification.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum SpecError {
    /// There is no such job.
    #[error("there is no job named `{name}`; there are {known}")]
    Unknown {
        /// The requested name.
        name: String,
        /// The known names.
        known: String,
    },
    /// An argument is missing, unknown or invalid.
    #[error("its argument `{argument}`: {reason}")]
    Argument {
        /// The job.
        job: String,
        /// The argument.
        argument: String,
        /// The error message.
        reason: String,
    },
    /// A command line can't be split into words.
    #[error("the command line `{command}`: {reason}")]
    CommandLine {
        /// As given.
        command: String,
        /// The error message.
        reason: String,
    },
    /// A task's parameter is out of range.
    #[error("{0}")]
    Task(String),
}

/// Formats a failed program's standard error for the message, unless it is empty.
fn last_words(stderr: &str) -> String {
    match stderr.trim_end() {
        "" => " and wrote nothing to standard error".to_owned(),
        said => format!("; the end of its standard error:\n{said}"),
    }
}
