//! State that a hub shares with its actors: immutable packed keys, so that a process holds each
//! key once, and the reference point of the clock correction.

use crate::table::{Segments, Table};

/// Accompanies a [`Down`](crate::Down) from [`Region::poll_update`](crate::Region::poll_update) to
/// [`Replica::update`](crate::Replica::update).
#[derive(Clone, Debug, Default)]
pub struct Share {
    /// A clone of the hub's table, instead of changes, for an actor that starts or is far behind.
    pub(crate) table: Option<Box<Table>>,
    /// The hub's segments, if it has packed any since the previous message.
    pub(crate) segments: Option<Segments>,
    /// See [`Correction::base_ms`](crate::region::Correction::base_ms).
    pub(crate) clock_base_ms: Option<i64>,
}
