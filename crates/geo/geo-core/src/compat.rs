//! Former names of public items.

#[deprecated = "renamed to `Incarnation`"]
pub type Life = crate::Incarnation;
