//! Former names of public items.

#[deprecated = "renamed to `Batcher`"]
#[doc(hidden)]
pub type Desk = crate::Batcher;

#[deprecated = "renamed to `Transaction`"]
#[doc(hidden)]
pub type Draft<'a> = crate::Transaction<'a>;

#[deprecated = "renamed to `AckPosition`"]
#[doc(hidden)]
pub type Heard = crate::notice::AckPosition;

#[deprecated = "renamed to `FanOut`"]
#[doc(hidden)]
pub type Fan = crate::wish::FanOut;
