//! Former names of public items.

/// The former name of [`Protocol`](crate::Protocol).
#[deprecated = "renamed to `Protocol`"]
#[doc(hidden)]
pub type Door = crate::Protocol;

#[deprecated = "renamed to `ListenerPolicy`"]
#[doc(hidden)]
pub type Entrance = crate::ListenerPolicy;

#[doc(hidden)]
pub use crate::Alpn as Speech;

#[deprecated = "renamed to `ClientQuotas`"]
#[doc(hidden)]
pub type Guests = crate::ClientQuotas;

#[deprecated = "renamed to `QuotaExceeded`"]
#[doc(hidden)]
pub type TooMuch = crate::QuotaExceeded;
