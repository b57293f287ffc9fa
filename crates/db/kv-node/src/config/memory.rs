//! The default memory for a node's records.

use std::net::IpAddr;

use stdx::ByteSize;

use crate::config::Cluster;
use crate::process::memory_limit;

/// The default memory for records on a large machine.
const ENGINE_MEMORY_MAX: ByteSize = ByteSize::mib(4 << 10);

/// The memory that a busy node needs besides: for its log, changes and queues.
const OTHER_MEMORY: ByteSize = ByteSize::mib(1 << 10);

impl Cluster {
    /// The default of [`super::Config::engine_memory`]. Peers on loopback share the machine's memory.
    #[must_use]
    pub fn default_engine_memory(&self) -> ByteSize {
        let is_loopback = |host: &str| {
            host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        };
        let nodes = self.peers().values().filter(|it| is_loopback(listen::host_of(it))).count();
        let share = |limit: ByteSize| engine_memory_within(limit.get() / nodes.max(1) as u64);
        memory_limit().map_or(ENGINE_MEMORY_MAX, share)
    }
}

/// At most half, because a snapshot that is read from memory may add half as much again.
fn engine_memory_within(limit: u64) -> ByteSize {
    let bytes = limit.saturating_sub(OTHER_MEMORY.get()).clamp(limit / 4, limit / 2);
    ByteSize::bytes(bytes).min(ENGINE_MEMORY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_memory_for_records_leaves_room_for_the_rest() {
        for (limit, expected) in [(512, 128), (1_536, 512), (4_096, 2_048), (65_536, 4_096)] {
            assert_eq!(engine_memory_within(limit << 20), ByteSize::mib(expected));
        }
    }
}
