//! Output storage errors, with advice.

use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

/// An error of the output storage.
#[derive(Debug, Error)]
pub enum StorageError {
    /// A file system operation failed.
    #[error("cannot {action} {}", path.display())]
    Disk {
        /// The file's path.
        path: PathBuf,
        /// The failed operation.
        action: &'static str,
        /// The operating system's error.
        #[source]
        source: io::Error,
    },
    /// The store denied access.
    #[error("access to {location} was refused ({reason})")]
    Refused {
        /// The output location.
        location: String,
        /// The store's message.
        reason: String,
    },
    /// There is no such bucket.
    #[error("there is no bucket for {location} ({reason})")]
    NoBucket {
        /// The output location.
        location: String,
        /// The store's message.
        reason: String,
    },
    /// The store was unreachable or failed, after several attempts. A retry may succeed.
    #[error("{location} can't be reached now ({reason})")]
    Away {
        /// The output location.
        location: String,
        /// The last error.
        reason: String,
    },
    /// The store refused the request for another reason.
    #[error("{location}: {reason}")]
    Failed {
        /// The output location.
        location: String,
        /// The store's message.
        reason: String,
    },
    /// A file that was to be renamed is missing.
    #[error("{name} is missing from {location}, or has an unexpected size")]
    Missing {
        /// The output location.
        location: String,
        /// The file's name.
        name: String,
    },
    /// This build or this store does not support the operation.
    #[error("{location}: {reason}")]
    Unsupported {
        /// The output location.
        location: String,
        /// The unsupported operation, and an alternative.
        reason: String,
    },
    /// [`crate::progress::Cancel::cancel`] was called.
    #[error("cancelled")]
    Cancelled,
}

impl StorageError {
    pub(crate) fn disk(path: &Path, action: &'static str, source: io::Error) -> Self {
        Self::Disk { path: path.to_path_buf(), action, source }
    }

    /// Whether the error is transient, so that a retry may succeed.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::Away { .. })
    }

    /// A suggested remedy, if any.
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
