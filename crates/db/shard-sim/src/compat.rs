//! Former names of public items.

#[deprecated = "renamed to `ShardScenario`"]
pub type Story = crate::ShardScenario;
