//! The flags for a node's thread counts.

use std::num::NonZeroUsize;

use clap::{Args, value_parser};

use super::Node;

/// A larger count is a typing error.
const THREADS_MAX: i64 = 4_096;

#[derive(Args, Clone, Copy, Debug, Default)]
pub(super) struct ThreadCounts {
    /// Threads that serve Redis clients [default: half of the usable CPUs]
    #[arg(long, env = "KONTIKI_RESP_THREADS", value_name = "N", value_parser = value_parser!(u16).range(1..=THREADS_MAX))]
    resp_threads: Option<u16>,
    /// Maximum threads that apply the writes of different groups; 0 applies all on the Raft thread
    /// [default: the usable CPUs, at least 4]
    #[arg(long, env = "KONTIKI_APPLY_THREADS", value_name = "N", value_parser = value_parser!(u16).range(0..=THREADS_MAX))]
    apply_threads: Option<u16>,
    /// Maximum concurrent disk reads for records beyond --engine-memory; 0 disables prefetching
    /// [default: 8 per usable CPU, from 64 to 512]
    #[arg(long, env = "KONTIKI_IO_THREADS", value_name = "N", value_parser = value_parser!(u16).range(0..=THREADS_MAX))]
    io_threads: Option<u16>,
}

impl ThreadCounts {
    /// Overrides a node's defaults.
    pub(super) fn apply_to(self, mut node: Node) -> Node {
        let pools = &mut node.config.threads;
        pools.apply = self.apply_threads.map_or(pools.apply, usize::from);
        pools.io = self.io_threads.map_or(pools.io, usize::from);
        let resp = self.resp_threads.and_then(|count| NonZeroUsize::new(count.into()));
        node.resp.threads = resp.unwrap_or(node.resp.threads);
        node
    }
}
