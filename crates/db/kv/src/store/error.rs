//! The errors of a store.

use std::sync::Arc;

use thiserror::Error;

use crate::client::{AddressError, EnvironmentError};
use kv_node::node::StartError;

/// An error from a store.
///
/// Only [`Self::Unknown`] leaves open whether a write was executed.
#[derive(Debug, Error)]
pub enum StoreError {
    /// The directory can't be opened.
    #[error(transparent)]
    Start(Box<StartError>),
    /// An address can't be used.
    #[error(transparent)]
    Address(#[from] AddressError),
    /// The request is invalid, such as an empty key or an oversized value. Nothing was changed.
    #[error("{what}")]
    Invalid {
        /// The reason.
        what: Box<str>,
    },
    /// The fencing token is stale; see [`crate::store::Store::fenced`]. Nothing was changed.
    #[error("{what}")]
    Fenced {
        /// The lock's current holder.
        what: Box<str>,
    },
    /// The store is temporarily unavailable: no leader, overload, a full disk. Nothing was changed;
    /// a retry may succeed.
    #[error("{what}")]
    Unavailable {
        /// The cause.
        what: Box<str>,
    },
    /// A write may have been executed, may be executed later, or never.
    #[error("the outcome of the write is unknown: {what}")]
    Unknown {
        /// The cause.
        what: Box<str>,
    },
    /// The store has failed and must be reopened once the cause is fixed. Acknowledged writes are
    /// safe.
    #[error("the store failed: {reason}")]
    Failed {
        /// The cause.
        reason: Arc<str>,
    },
    /// The store was closed. Nothing was changed.
    #[error("the store is closed")]
    Closed,
}

impl From<EnvironmentError> for StoreError {
    fn from(error: EnvironmentError) -> Self {
        let what = error.to_string().into();
        Self::Invalid { what }
    }
}

impl From<StartError> for StoreError {
    fn from(error: StartError) -> Self {
        Self::Start(Box::new(error))
    }
}

impl StoreError {
    /// The error of a step before a write, which leaves that write certainly unexecuted.
    pub(super) fn before_write(self) -> Self {
        match self {
            Self::Unknown { what } => Self::Unavailable { what },
            other => other,
        }
    }

    /// Whether nothing was changed and the same call may succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable { .. })
    }
}
