//! Former names of public items.

#[deprecated = "renamed to `Outcomes`"]
#[doc(hidden)]
pub type Told = crate::Outcomes;
