//! Source addresses for replies from a socket bound to `0.0.0.0` or `::`.
//!
//! The kernel picks the source address by route, but a client accepts only datagrams from the
//! address that it called. So a server remembers which local address each peer sent to.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

/// Peers in each of the two generations. Every datagram renews its sender's entry, so a peer is
/// forgotten only if this many others are heard between two of its own datagrams.
const PEERS_MAX: usize = 1 << 17;

/// The local address that each recent peer sent to.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    recent: HashMap<SocketAddr, IpAddr>,
    older: HashMap<SocketAddr, IpAddr>,
}

impl Sources {
    pub(crate) fn insert(&mut self, peer: SocketAddr, local: IpAddr) {
        self.recent.insert(peer, local);
        if self.recent.len() >= PEERS_MAX {
            self.older = core::mem::take(&mut self.recent);
        }
    }

    pub(crate) fn get(&self, peer: SocketAddr) -> Option<IpAddr> {
        let found = self.recent.get(&peer).or_else(|| self.older.get(&peer));
        found.copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_peers_are_evicted_and_active_ones_are_not() {
        let peer =
            |number: usize| SocketAddr::from((u32::try_from(number).unwrap().to_be_bytes(), 9));
        let local = IpAddr::from([127, 0, 0, 2]);
        let mut sources = Sources::default();
        for number in 1..=2 * PEERS_MAX {
            sources.insert(peer(number), local);
            if number % 1_000 == 1 {
                sources.insert(peer(0), local);
            }
        }
        assert_eq!(sources.get(peer(0)), Some(local));
        assert_eq!(sources.get(peer(1)), None);
        assert!(sources.recent.len() + sources.older.len() < 2 * PEERS_MAX);
    }
}
