//! Throughput and migration time of clusters that are too large for one machine.
//!
//! Every group has three nodes of its own and serves one request at a time. So this measures the
//! protocol, its rounds and dependencies, and not CPUs, disks or networks.

use core::time::Duration;

use kv_core::Batch;
use stdx::GroupId;

use crate::bank::booking;
use crate::coordinator::retry_until_reply;
use crate::world::nodes;
use crate::{Settings, ShardScenario, Shared, lock};

/// The time that a group needs for one request.
const REQUEST: Duration = Duration::from_millis(4);

/// Clients for each group: enough to keep it busy.
const CLIENTS: u64 = 8;

/// Keys for each group.
const KEYS: u64 = 200;

/// The duration of the measurement, and of the warm-up before it.
const DURATION: Duration = Duration::from_secs(2);

const MOVING_MAX: Duration = Duration::from_secs(600);

/// The measurements for one cluster size.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// Single-key writes per second.
    pub writes: u64,
    /// Transactions on two random keys per second.
    pub transfers: u64,
    /// The time for a new group to receive its share, under write load.
    pub rebalance: Duration,
}

impl Scale {
    /// Measures a cluster with this many groups.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn of(groups: u32) -> Result<Self, String> {
        let (mut story, transfers) = busy(groups, 2)?;
        story.end()?;
        let (mut story, writes) = busy(groups, 1)?;
        let new = GroupId::new(u64::from(groups) + 1);
        story.change(move |it| it.join(new, nodes()).ok())?;
        let rebalance = story.settle(MOVING_MAX)?.ok_or("slots never arrive")?;
        story.end()?;
        Ok(Self { writes, transfers, rebalance })
    }
}

/// A cluster whose clients write `keys_at_once` keys per request, and its requests per second.
fn busy(groups: u32, keys_at_once: usize) -> Result<(ShardScenario, u64), String> {
    let count = u64::from(groups);
    let settings = Settings { groups: count + 1, request: REQUEST, ..Settings::QUIET };
    let mut story = ShardScenario::new(count, settings);
    story.change(move |it| {
        it.join_several(GroupId::new(2), groups - 1, |it, id| it.join(id, nodes())).ok()
    })?;
    story.settle(MOVING_MAX)?.ok_or("slots never arrive")?;
    for _ in 0..CLIENTS * count {
        story.add_client(|world| write(world, KEYS * count, keys_at_once));
    }
    story.run(DURATION)?;
    let before = story.summary().writes;
    story.run(DURATION)?;
    let rate = (story.summary().writes - before) / DURATION.as_secs();
    Ok((story, rate))
}

async fn write(world: Shared, keys: u64, at_once: usize) {
    lock(&world).busy += 1;
    while !lock(&world).is_calm {
        let draw = |_| (format!("key-{}", lock(&world).prng.below(keys)), 1);
        let amounts: Vec<_> = (0..at_once).map(draw).collect();
        let mut batch = Batch::new();
        batch.push(&booking(&amounts));
        // The sums are checked at the end.
        retry_until_reply(&world, &batch).await;
        let mut world = lock(&world);
        world.summary.writes += 1;
        for (key, by) in amounts {
            *world.sums.entry(key).or_default() += by;
        }
    }
    lock(&world).busy -= 1;
}
