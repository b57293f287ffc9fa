//! Former names of public items.

#[deprecated = "renamed to `AccountStore`"]
#[doc(hidden)]
pub type People = crate::accounts::AccountStore;
