//! Loopback ports that stay reserved for as long as the test process lives.
//!
//! A port that is found by binding port 0 and then released can be taken by any outgoing
//! connection or by another test before the server binds it, or while the server is down. These
//! ports lie below the kernel's ephemeral range instead, in blocks. A process reserves a block by
//! listening on its first port, so the kernel arbitrates between tests and frees the block when
//! the process exits, however it exits.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::process;
use std::sync::{Mutex, PoisonError};

const FIRST_PORT: u16 = 20_000;
const BLOCK_PORTS: u16 = 100;
/// Linux's ephemeral ports start at 32,768.
const BLOCKS: u16 = 120;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

/// Reserves `count` consecutive loopback ports, for TCP and UDP, and returns the first.
#[must_use]
pub fn free_ports(count: u16) -> u16 {
    let mut pool = POOL.lock().unwrap_or_else(PoisonError::into_inner);
    pool.take(count)
}

/// Reserves one loopback port, and returns it as `host:port`.
#[must_use]
pub fn free_address() -> String {
    format!("{}:{}", Ipv4Addr::LOCALHOST, free_ports(1))
}

struct Pool {
    reservations: Vec<TcpListener>,
    /// The ports of the newest block that have not been handed out.
    unused: Range<u16>,
}

impl Pool {
    const fn new() -> Self {
        Self { reservations: Vec::new(), unused: 0..0 }
    }

    fn take(&mut self, count: u16) -> u16 {
        assert!(count < BLOCK_PORTS, "{count} ports do not fit in a block");
        loop {
            if self.unused.len() < count.into() {
                self.reserve_block();
            }
            let first = self.unused.start;
            self.unused.start += count;
            // An unrelated program may listen inside the block.
            if (first..first + count).all(is_unbound) {
                return first;
            }
        }
    }

    fn reserve_block(&mut self) {
        // Starting at different blocks keeps a test away from its predecessor's late packets.
        let offset = u16::try_from(process::id() % u32::from(BLOCKS)).expect("below BLOCKS");
        let (first, reservation) = (0..BLOCKS)
            .map(|block| FIRST_PORT + (offset + block) % BLOCKS * BLOCK_PORTS)
            .find_map(|port| Some((port, TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?)))
            .expect("a block of test ports is free");
        self.reservations.push(reservation);
        self.unused = first + 1..first + BLOCK_PORTS;
    }
}

fn is_unbound(port: u16) -> bool {
    let address = (Ipv4Addr::LOCALHOST, port);
    TcpListener::bind(address).is_ok() && UdpSocket::bind(address).is_ok()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Two pools stand for two processes, which even start at the same block.
    #[test]
    fn no_port_is_handed_out_twice_although_none_is_bound() {
        let mut pools = [Pool::new(), Pool::new()];
        let mut seen = BTreeSet::new();
        for round in 0..60 {
            let first = pools[round % 2].take(9);
            assert!((first..first + 9).all(|port| port < 32_768 && seen.insert(port)));
        }
    }

    #[test]
    fn a_port_in_use_is_passed_over() {
        let mut pool = Pool::new();
        let first = pool.take(1);
        // If this fails, something else has the port, which serves as well.
        let _taken = UdpSocket::bind((Ipv4Addr::LOCALHOST, first + 1));
        assert!(pool.take(1) > first + 1);
    }
}
