//! Former names of public items.

#[deprecated = "renamed to `Autoscaler`"]
pub type Trend = crate::Autoscaler;

pub use crate::MigrationHost as Hands;

#[deprecated = "renamed to `SlotMigration`"]
pub type Handover = crate::SlotMigration;

#[deprecated = "renamed to `MigrationCounters`"]
pub type Journey = crate::MigrationCounters;

#[deprecated = "renamed to `NodeZones`"]
pub type Homes = crate::NodeZones;
