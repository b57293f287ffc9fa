//! Former names of public items.

#[deprecated = "renamed to `ShardScenario`"]
#[doc(hidden)]
pub type Story = crate::ShardScenario;
