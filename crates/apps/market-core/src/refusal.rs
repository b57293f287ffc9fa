//! The errors that rules return.

use thiserror::Error;

use crate::Money;

/// Why the market did not do what it was asked. The text is for the person who asked.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    /// It can never be done: a negative quantity, a name without letters.
    #[error("{0}")]
    Invalid(Box<str>),
    /// There is no such thing.
    #[error("there is no {0}")]
    Unknown(Box<str>),
    /// It was sold here once.
    #[error("{name} (item {item}) is no longer sold")]
    Gone {
        /// Its number.
        item: u64,
        /// Its name.
        name: Box<str>,
    },
    /// It exists already.
    #[error("{0}")]
    Exists(Box<str>),
    /// The caller lacks permission, or is not authenticated.
    #[error("{0}")]
    Forbidden(Box<str>),
    /// Too few are left.
    #[error("only {left} of {name} (item {item}) are left")]
    TooFew {
        /// Its number.
        item: u64,
        /// Its name.
        name: Box<str>,
        /// What can be had.
        left: i64,
    },
    /// The price rose after the buyer saw it.
    #[error("{name} (item {item}): {seen} is now {price}, confirm")]
    Dearer {
        /// Its number.
        item: u64,
        /// Its name.
        name: Box<str>,
        /// What the buyer saw.
        seen: Money,
        /// What it costs.
        price: Money,
    },
    /// It is too late, too early, or done already.
    #[error("{0}")]
    State(Box<str>),
    /// Something has reached its limit.
    #[error("{0}")]
    Limit(Box<str>),
    /// It can't be done now; nothing was changed.
    #[error("the market's database is unavailable: {0}; nothing was changed, try again")]
    Unavailable(Box<str>),
    /// The market stopped before it could tell.
    #[error("the market stopped; the outcome is unknown")]
    Lost,
    /// What is stored can't be read.
    #[error("the record {0} is damaged")]
    Damaged(Box<str>),
}

impl Refusal {
    /// See [`Self::Invalid`].
    #[must_use]
    pub fn invalid(why: impl Into<Box<str>>) -> Self {
        Self::Invalid(why.into())
    }

    /// A hidden field of a form cannot be parsed.
    pub(crate) fn damaged_form() -> Self {
        Self::invalid("the form is damaged: reload the page")
    }

    /// There is no such item.
    #[must_use]
    pub fn no_item(id: u64) -> Self {
        Self::Unknown(format!("item {id}").into())
    }
}
