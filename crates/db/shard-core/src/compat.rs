//! Former names of public items.

#[deprecated = "renamed to `Autoscaler`"]
#[doc(hidden)]
pub type Trend = crate::Autoscaler;

#[doc(hidden)]
pub use crate::MigrationHost as Hands;

#[deprecated = "renamed to `SlotMigration`"]
#[doc(hidden)]
pub type Handover = crate::SlotMigration;

#[deprecated = "renamed to `MigrationCounters`"]
#[doc(hidden)]
pub type Journey = crate::MigrationCounters;

#[deprecated = "renamed to `NodeZones`"]
#[doc(hidden)]
pub type Homes = crate::NodeZones;
