//! The parameters of a simulated world.

use core::time::Duration;

use crate::Planted;

/// The network's behaviour.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Network {
    /// All requests and replies arrive.
    Reliable,
    /// One request in twelve is lost or delayed, possibly past its retry. As many replies are lost.
    Unreliable,
}

/// The parameters of a simulated world.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The number of data groups. The first one initially owns all slots.
    pub groups: u64,
    /// The network's behaviour.
    pub network: Network,
    /// Clients that increment keys of their own, and so can predict every reply.
    pub counters: usize,
    /// Clients that read and write shared keys. Their history must be linearizable.
    pub sharers: usize,
    /// Clients that move money between accounts. One more audits the total.
    pub tellers: usize,
    /// The time that a group needs for one request.
    pub request: Duration,
    /// Administrators that keep changing the configuration.
    pub administrators: usize,
    /// The mean time between spontaneous leader changes.
    pub leader_changes: Option<Duration>,
    /// The mean time between crashes or partitions of a server.
    pub trouble: Option<Duration>,
    /// A planted bug.
    pub planted: Option<Planted>,
}

impl Default for Settings {
    fn default() -> Self {
        Self::QUIET
    }
}

impl Settings {
    /// Three groups, without clients or faults.
    pub const QUIET: Self = Self {
        groups: 3,
        network: Network::Reliable,
        counters: 0,
        sharers: 0,
        tellers: 0,
        request: Duration::ZERO,
        administrators: 0,
        leader_changes: None,
        trouble: None,
        planted: None,
    };

    /// A world with all kinds of faults.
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
            leader_changes: Some(Duration::from_millis(120)),
            trouble: Some(Duration::from_millis(250)),
            planted,
        }
    }
}
