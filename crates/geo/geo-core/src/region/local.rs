//! The state kept for each of the region's query actors.

use std::sync::Arc;

use stdx::Instant;

use crate::change::Key;
use crate::stamp::{Origin, Stamp, Time};
use crate::vector::Vector;

/// The hub's state for one query actor.
#[derive(Debug, Default)]
pub(super) struct Local {
    pub(super) start: u64,
    pub(super) has_joined: bool,
    pub(super) origin: Origin,
    /// Its low-water mark: it will write nothing older.
    pub(super) clear: Time,
    /// The last message to it, and the last that it has merged.
    pub(super) number: u64,
    pub(super) taken: u64,
    /// Positions in the feed: through the last message, and through the last merged one.
    pub(super) sent_through: u64,
    pub(super) taken_through: u64,
    pub(super) sent_at: Option<Instant>,
    /// While its messages end before the feed does: the position before the first of them.
    pub(super) behind_since: Option<u64>,
    /// The generation of the segments that it was last sent.
    pub(super) generation: u64,
    pub(super) announced: Arc<Vector>,
    pub(super) was_confirmed: bool,
    /// The message that made it current while no peer knew more about this region. From then on it
    /// can tell stale copies from newer data.
    pub(super) judges_from: Option<u64>,
    pub(super) drops: Vec<(Key, Stamp)>,
    /// A message is due even if there is nothing new.
    pub(super) asked: bool,
}
