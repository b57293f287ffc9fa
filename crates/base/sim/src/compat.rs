//! Former names of public items.

#[doc(hidden)]
pub use crate::FaultTarget as Who;
