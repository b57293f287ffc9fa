//! Former names of public items.

/// The former name of [`Protocol`](crate::Protocol).
#[deprecated = "renamed to `Protocol`"]
pub type Door = crate::Protocol;

#[deprecated = "renamed to `ListenerPolicy`"]
pub type Entrance = crate::ListenerPolicy;

pub use crate::Alpn as Speech;

#[deprecated = "renamed to `ClientQuotas`"]
pub type Guests = crate::ClientQuotas;

#[deprecated = "renamed to `QuotaExceeded`"]
pub type TooMuch = crate::QuotaExceeded;
