//! Former names of public items.

#[deprecated = "renamed to `Batcher`"]
pub type Desk = crate::Batcher;

#[deprecated = "renamed to `Transaction`"]
pub type Draft<'a> = crate::Transaction<'a>;

#[deprecated = "renamed to `AckPosition`"]
pub type Heard = crate::notice::AckPosition;

#[deprecated = "renamed to `FanOut`"]
pub type Fan = crate::wish::FanOut;
