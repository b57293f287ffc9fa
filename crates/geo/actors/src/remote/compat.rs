//! Former names of public items.

/// The former name of [`Inbound`](super::Inbound).
#[deprecated = "renamed to `Inbound`"]
#[doc(hidden)]
pub type Door = super::Inbound;
