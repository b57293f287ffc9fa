//! The crate's error type: a message, a cause and a hint.

use core::fmt;
use std::error::Error as StdError;

use kv::service::ServiceError;
use mapreduce_data::storage::StorageError;

/// An error with its cause as the source, and an optional hint.
#[derive(Debug)]
pub struct Error {
    message: String,
    hint: Option<String>,
    source: Option<Box<dyn StdError + Send + Sync>>,
}

impl Error {
    /// Creates an error with a message.
    #[must_use]
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None, source: None }
    }

    /// Adds a suggested remedy.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the cause.
    #[must_use]
    pub fn because(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// A suggested remedy, if any.
    #[must_use]
    pub fn advice(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    /// The message and its causes in one line.
    #[must_use]
    pub fn line(&self) -> String {
        stdx::error::describe(self)
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        let advice = error.advice();
        let found = Self::new("cannot use the output").because(error);
        match advice {
            Some(advice) => found.hint(advice),
            None => found,
        }
    }
}

impl From<listen::Error> for Error {
    fn from(error: listen::Error) -> Self {
        let advice = error.hint();
        let found = Self::new("cannot listen").because(error);
        match advice {
            Some(advice) => found.hint(advice),
            None => found,
        }
    }
}

impl From<listen::TlsError> for Error {
    fn from(error: listen::TlsError) -> Self {
        let advice = error.hint();
        Self::new("cannot set up TLS").because(error).hint(advice)
    }
}

impl From<ServiceError> for Error {
    fn from(error: ServiceError) -> Self {
        let advice = error.hint();
        match error {
            ServiceError::Tls(error) => error.into(),
            ServiceError::Users { .. } => {
                Self::new("cannot set up authentication").because(error).hint(advice)
            }
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.source.as_deref().map(|source| source as _)
    }
}

/// Adds context to an error of another type.
pub(crate) trait Context<T> {
    /// Wraps the error with a message.
    fn context(self, message: impl Into<String>) -> Result<T, Error>;
}

impl<T, E: Into<Box<dyn StdError + Send + Sync>>> Context<T> for Result<T, E> {
    fn context(self, message: impl Into<String>) -> Result<T, Error> {
        self.map_err(|error| Error::new(message).because(error))
    }
}
