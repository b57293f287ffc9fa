//! What a world is like.

use core::time::Duration;

use crate::Planted;

/// How requests fare.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Network {
    /// All arrive, and so do the answers.
    Reliable,
    /// One in twelve is lost or arrives late, perhaps after it was repeated, and as many answers are lost.
    Unreliable,
}

/// What a world is like.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Groups that there can be. The first one has everything at the beginning, and keeps the configurations.
    pub groups: u64,
    /// How requests fare.
    pub network: Network,
    /// Clients that count under keys of their own, so that they know every answer.
    pub counters: usize,
    /// Clients that read and write the same keys. In the end all their answers must fit one order.
    pub sharers: usize,
    /// Clients that move money between accounts. One more adds them up.
    pub tellers: usize,
    /// What a request of a server takes of its group's time.
    pub request: Duration,
    /// Administrators who change their minds all the time.
    pub administrators: usize,
    /// How long a leader leads, about, before another one does for no reason.
    pub reign: Option<Duration>,
    /// How often, about, a server fails or is cut off for a while.
    pub trouble: Option<Duration>,
    /// A mistake on purpose.
    pub planted: Option<Planted>,
}

impl Default for Settings {
    fn default() -> Self {
        Self::QUIET
    }
}

impl Settings {
    /// Three groups, and nothing happens by itself.
    pub const QUIET: Self = Self {
        groups: 3,
        network: Network::Reliable,
        counters: 0,
        sharers: 0,
        tellers: 0,
        request: Duration::ZERO,
        administrators: 0,
        reign: None,
        trouble: None,
        planted: None,
    };

    /// A world in which everything fails that can.
    #[must_use]
    pub const fn wild(planted: Option<Planted>) -> Self {
        Self {
            groups: 3,
            network: Network::Unreliable,
            counters: 3,
            sharers: 0,
            tellers: 0,
            request: Duration::ZERO,
            administrators: 1,
            reign: Some(Duration::from_millis(120)),
            trouble: Some(Duration::from_millis(250)),
            planted,
        }
    }
}
