//! Former names of public items.

#[deprecated = "renamed to `Incarnation`"]
#[doc(hidden)]
pub type Life = crate::Incarnation;
