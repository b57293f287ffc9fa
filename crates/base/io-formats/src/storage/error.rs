//! Output storage errors, with advice.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// The place of an output can't be used.
#[derive(Debug, Error)]
pub enum StorageError {
    /// A file of a directory can't be used.
    #[error("cannot {action} {}", path.display())]
    Disk {
        /// Which file.
        path: PathBuf,
        /// What was tried.
        action: &'static str,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The store doesn't let this process in.
    #[error("access to {location} was refused ({reason})")]
    Refused {
        /// Which output.
        location: String,
        /// What the store said.
        reason: String,
    },
    /// There is no such bucket.
    #[error("there is no bucket for {location} ({reason})")]
    NoBucket {
        /// Which output.
        location: String,
        /// What the store said.
        reason: String,
    },
    /// The store didn't answer, or couldn't do it, after several tries. It may later.
    #[error("{location} can't be reached now ({reason})")]
    Away {
        /// Which output.
        location: String,
        /// What happened last.
        reason: String,
    },
    /// The store said no for another reason.
    #[error("{location}: {reason}")]
    Failed {
        /// Which output.
        location: String,
        /// What the store said.
        reason: String,
    },
    /// A file that was to get its name is gone.
    #[error("{name} is missing from {location}, or has another size than the job gave it")]
    Missing {
        /// Which output.
        location: String,
        /// Which file.
        name: String,
    },
    /// This build or this store can't do it.
    #[error("{location}: {reason}")]
    Unsupported {
        /// Which output.
        location: String,
        /// What can't be done, and what could be instead.
        reason: String,
    },
    /// [`crate::progress::Cancel::cancel`] was called.
    #[error("cancelled")]
    Cancelled,
}

impl StorageError {
    pub(crate) fn disk(path: &Path, action: &'static str, source: io::Error) -> Self {
        Self::Disk {
            path: path.to_path_buf(),
            action,
            source,
        }
    }

    /// Whether the same call may succeed a while later.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::Away { .. })
    }

    /// What can be done, where that is known.
    #[must_use]
    pub fn advice(&self) -> Option<&'static str> {
        let (Self::Refused { location, .. }
        | Self::NoBucket { location, .. }
        | Self::Away { location, .. }) = self
        else {
            return None;
        };
        let scheme = location.split("://").next().unwrap_or_default();
        Some(match (self, scheme) {
            (Self::NoBucket { .. }, _) => "create it first, or check its name",
            (Self::Away { .. }, "s3") => {
                "check the network, and AWS_ENDPOINT_URL if the store isn't Amazon's"
            }
            (Self::Away { .. }, _) => "check the network",
            (_, "s3") => {
                "the coordinator and every worker need AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, \
                 or other credentials, with permission to read, write, list and delete"
            }
            (_, "gs") => {
                "the coordinator and every worker need GOOGLE_SERVICE_ACCOUNT, or other credentials, with permission to read, write, list and delete"
            }
            _ => {
                "the coordinator and every worker need AZURE_STORAGE_ACCOUNT_NAME and \
                 AZURE_STORAGE_ACCOUNT_KEY, or other credentials, with permission to read, write, list \
                 and delete"
            }
        })
    }
}
