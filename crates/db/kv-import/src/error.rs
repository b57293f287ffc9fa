//! The error that ends an import.

use std::fmt::Display;

/// The reason why an import failed.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    message: String,
    hint: Option<String>,
    is_transient: bool,
    is_forbidden: bool,
}

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

impl Error {
    /// The suggested remedy, if there is one.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        self.hint.as_deref()
    }

    pub(crate) fn new(message: impl Display) -> Self {
        Self { message: message.to_string(), hint: None, is_transient: false, is_forbidden: false }
    }

    /// An error after which another attempt may succeed.
    pub(crate) fn transient(message: impl Display) -> Self {
        Self { is_transient: true, ..Self::new(message) }
    }

    pub(crate) const fn is_transient(&self) -> bool {
        self.is_transient
    }

    /// Marks the error as the source's refusal to replicate.
    pub(crate) fn forbidden(self) -> Self {
        Self { is_forbidden: true, ..self }
    }

    pub(crate) const fn is_forbidden(&self) -> bool {
        self.is_forbidden
    }

    /// Adds a hint, after any that it has.
    pub(crate) fn with_hint(self, hint: &str) -> Self {
        let earlier = self.hint.map(|it| it + "; ").unwrap_or_default();
        Self { hint: Some(earlier + hint), ..self }
    }
}
