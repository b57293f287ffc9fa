//! Former names of public items.

use core::time::Duration;

use crate::limits;

/// The former name of [`ServiceListener`](crate::ServiceListener).
#[deprecated = "renamed to `ServiceListener`"]
#[doc(hidden)]
pub type ServiceDoor = crate::ServiceListener;

/// The former name of [`limits::FETCH_TIMEOUT`].
#[deprecated = "renamed to `FETCH_TIMEOUT`"]
#[doc(hidden)]
pub const FETCH_PATIENCE: Duration = limits::FETCH_TIMEOUT;

/// The former name of [`limits::LEADER_TIMEOUT`].
#[deprecated = "renamed to `LEADER_TIMEOUT`"]
#[doc(hidden)]
pub const LEADER_PATIENCE: Duration = limits::LEADER_TIMEOUT;

/// The former name of [`limits::PUBLISH_TIMEOUT`].
#[deprecated = "renamed to `PUBLISH_TIMEOUT`"]
#[doc(hidden)]
pub const PUBLISH_PATIENCE: Duration = limits::PUBLISH_TIMEOUT;
