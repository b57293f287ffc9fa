//! Links of limited bandwidth, on which packets queue.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use geo_core::Lane;
use stdx::{Instant, NodeId};

/// A node's outgoing links.
pub(crate) struct Throttle<P> {
    per_byte: Duration,
    /// The packets for each receiver and lane, with the times at which their last bytes leave.
    queues: BTreeMap<(NodeId, Lane), VecDeque<(Instant, P)>>,
}

impl<P> Throttle<P> {
    pub(crate) fn new(bytes_per_second: u32) -> Self {
        Self { per_byte: Duration::from_secs(1) / bytes_per_second, queues: BTreeMap::new() }
    }

    pub(crate) fn push(&mut self, now: Instant, to: (NodeId, Lane), bytes: usize, packet: P) {
        let queue = self.queues.entry(to).or_default();
        let start = queue.back().map_or(now, |(at, _)| now.max(*at));
        let bytes = u32::try_from(bytes).expect("a packet is small");
        queue.push_back((start.after(self.per_byte * bytes), packet));
    }

    /// A packet that has left by now.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<(NodeId, P)> {
        let mut queues = self.queues.iter_mut();
        queues.find_map(|((to, _), queue)| Some((*to, queue.pop_front_if(|(at, _)| *at <= now)?.1)))
    }

    /// When the next packet leaves.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.queues.values().filter_map(|queue| Some(queue.front()?.0)).min()
    }
}
