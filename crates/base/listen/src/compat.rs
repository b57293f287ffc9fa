//! Former names of public items.

/// The former name of [`Protocol`](crate::Protocol).
#[deprecated = "renamed to `Protocol`"]
#[doc(hidden)]
pub type Door = crate::Protocol;
