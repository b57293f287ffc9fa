//! A region's configuration.

use crate::message::PACKET_BYTES_MAX;
use crate::stamp::Incarnation;

/// A region's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// Its unique name.
    pub region: Box<str>,
    /// Its advertised address.
    pub address: Box<str>,
    /// The `--join` addresses.
    pub joins: Vec<Box<str>>,
    /// The number of query actors.
    pub actors: usize,
    /// The IDs of its actors' parts of counters: see [`Identity`](crate::Identity).
    pub writers: Vec<u64>,
    /// This incarnation: a random number.
    pub life: Incarnation,
    /// The data directory is the original, and so the newest. A copy may be stale.
    pub proven: bool,
    /// The data directory is a copy, so regions may have joined the store that it does not list.
    pub is_copy: bool,
    /// The limit on bytes of changes in one packet; a single change may exceed it. It also scales
    /// the backlog at which actors get the whole table. Simulations use a small value.
    pub packet_bytes: usize,
    /// A planted bug.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::PlantedBug>,
}

impl Config {
    /// A region with one actor and no `--join` addresses.
    #[must_use]
    pub fn new(region: &str, address: &str, incarnation: Incarnation) -> Self {
        Self {
            region: region.into(),
            address: address.into(),
            joins: Vec::new(),
            actors: 1,
            writers: Vec::new(),
            life: incarnation,
            proven: false,
            is_copy: false,
            packet_bytes: PACKET_BYTES_MAX,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}
