//! Former names of public items.

/// The former name of [`ServiceListener`](super::ServiceListener).
#[deprecated = "renamed to `ServiceListener`"]
#[doc(hidden)]
pub type ServiceDoor = super::ServiceListener;
