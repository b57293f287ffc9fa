//! What becomes of throughput and of moving slots when a cluster is larger than any machine here could hold.
//!
//! Every group has three nodes of its own and takes one request after the other. So it is the protocol that is measured: its
//! rounds, and what waits for what. Processors, disks and networks aren't.

use core::time::Duration;

use kv_core::Batch;
use stdx::GroupId;

use crate::bank::booking;
use crate::coordinator::insist;
use crate::world::nodes;
use crate::{Settings, Shared, Story, lock};

/// What a request takes of its group's time.
const REQUEST: Duration = Duration::from_millis(4);

/// Clients for each group: enough to keep it busy.
const CLIENTS: u64 = 8;

/// Keys for each group.
const KEYS: u64 = 200;

/// For so long writes are counted, after as long a start.
const SPAN: Duration = Duration::from_secs(2);

const MOVING_MAX: Duration = Duration::from_secs(600);

/// What a cluster of some size does.
#[derive(Clone, Copy, Debug)]
pub struct Scale {
    /// Writes a second to one key each.
    pub writes: u64,
    /// Transactions a second on two keys, wherever they are.
    pub transfers: u64,
    /// From when one more group joins until it has its share, while clients write.
    pub rebalance: Duration,
}

impl Scale {
    /// Measures a cluster of so many groups.
    ///
    /// # Errors
    ///
    /// What should never have happened.
    pub fn of(groups: u32) -> Result<Self, String> {
        let (mut story, transfers) = busy(groups, 2)?;
        story.end()?;
        let (mut story, writes) = busy(groups, 1)?;
        let new = GroupId::new(u64::from(groups) + 1);
        story.change(move |it| it.join(new, nodes()).ok())?;
        let rebalance = story.settle(MOVING_MAX)?.ok_or("slots never arrive")?;
        story.end()?;
        Ok(Self {
            writes,
            transfers,
            rebalance,
        })
    }
}

/// A cluster whose clients write so many keys at once, and how often they do in a second.
fn busy(groups: u32, keys_at_once: usize) -> Result<(Story, u64), String> {
    let count = u64::from(groups);
    let settings = Settings {
        groups: count + 1,
        request: REQUEST,
        ..Settings::QUIET
    };
    let mut story = Story::new(count, settings);
    story.change(move |it| {
        it.join_several(GroupId::new(2), groups - 1, |it, id| it.join(id, nodes()))
            .ok()
    })?;
    story.settle(MOVING_MAX)?.ok_or("slots never arrive")?;
    for _ in 0..CLIENTS * count {
        story.add_client(|world| write(world, KEYS * count, keys_at_once));
    }
    story.run(SPAN)?;
    let before = story.summary().writes;
    story.run(SPAN)?;
    let rate = (story.summary().writes - before) / SPAN.as_secs();
    Ok((story, rate))
}

async fn write(world: Shared, keys: u64, at_once: usize) {
    lock(&world).busy += 1;
    while !lock(&world).is_calm {
        let draw = |_| (format!("key-{}", lock(&world).prng.below(keys)), 1);
        let amounts: Vec<_> = (0..at_once).map(draw).collect();
        let mut batch = Batch::new();
        batch.push(&booking(&amounts));
        // The sums are looked at in the end.
        insist(&world, &batch).await;
        let mut world = lock(&world);
        world.summary.writes += 1;
        for (key, by) in amounts {
            *world.sums.entry(key).or_default() += by;
        }
    }
    lock(&world).busy -= 1;
}
