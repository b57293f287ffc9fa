//! The errors that rules return.

use thiserror::Error;

use crate::Money;

/// Why the market refused a request. The text is meant for the user.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    /// The request is invalid: a negative quantity, a name without letters.
    #[error("{0}")]
    Invalid(Box<str>),
    /// Not found.
    #[error("there is no {0}")]
    Unknown(Box<str>),
    /// The item is no longer on sale.
    #[error("{name} (item {item}) is no longer sold")]
    Gone {
        /// The item's id.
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
    /// Insufficient stock.
    #[error("only {left} of {name} (item {item}) are left")]
    TooFew {
        /// The item's id.
        item: u64,
        /// Its name.
        name: Box<str>,
        /// The available quantity.
        left: i64,
    },
    /// The price rose after the buyer saw it.
    #[error("{name} (item {item}): {seen} is now {price}, confirm")]
    Dearer {
        /// The item's id.
        item: u64,
        /// Its name.
        name: Box<str>,
        /// The price that the buyer saw.
        seen: Money,
        /// The current price.
        price: Money,
    },
    /// The current state does not allow the request.
    #[error("{0}")]
    State(Box<str>),
    /// A limit is reached.
    #[error("{0}")]
    Limit(Box<str>),
    /// Temporarily unavailable; nothing was changed.
    #[error("the market's storage is unavailable: {0}; nothing was changed, try again")]
    Unavailable(Box<str>),
    /// The market stopped, and the outcome is unknown.
    #[error("the market stopped; the outcome is unknown")]
    Lost,
    /// A stored record is corrupt.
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
