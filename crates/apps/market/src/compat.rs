//! Former names of public items.

#[deprecated = "renamed to `CallbackListener`"]
#[doc(hidden)]
pub type Ear = crate::client::CallbackListener;
