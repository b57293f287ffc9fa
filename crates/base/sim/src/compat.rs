//! Former names of public items.

pub use crate::FaultTarget as Who;
