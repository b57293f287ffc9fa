//! Former names of public items.

#[deprecated = "renamed to `Outcomes`"]
pub type Told = crate::Outcomes;
