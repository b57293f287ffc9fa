//! Administrators that change the configuration concurrently.

use core::time::Duration;
use std::sync::Arc;

use kv_core::SLOT_COUNT;
use shard_core::{Autoscaler, CONTROLLER, Configuration, Known, Loads, NodeZones, Sizing};
use stdx::{GroupId, Instant};

use crate::group::Server;
use crate::world::{World, nodes};
use crate::{Lost, Shared, lock, queue, rest, turn};

/// Reads the latest configuration, retrying until a deadline.
pub(crate) async fn read(
    world: &Shared,
    server: Server,
    until: Instant,
) -> Result<Arc<Known>, Lost> {
    loop {
        turn().await;
        let mut world = lock(world);
        if let Some(known) = world.certain(server) {
            return Ok(known);
        }
        if world.now >= until {
            return Err(Lost);
        }
    }
}

/// Changes the slot assignment as an administrator. Returns false if `change` returns `None`.
pub(crate) async fn command(
    world: &Shared,
    server: Server,
    until: Instant,
    change: impl Fn(&Configuration) -> Option<Configuration>,
) -> Result<bool, Lost> {
    let change = |latest: &Configuration| change(latest).map(Configuration::recall);
    let is_changed = configure(world, server, until, change).await?;
    lock(world).summary.changes += u64::from(is_changed);
    Ok(is_changed)
}

/// Applies a change to the latest configuration. Returns false if `change` returns `None`.
async fn configure(
    world: &Shared,
    server: Server,
    until: Instant,
    change: impl Fn(&Configuration) -> Option<Configuration>,
) -> Result<bool, Lost> {
    let mut written = None;
    loop {
        let present = read(world, server, until).await?;
        // Only the reply was lost.
        if written.as_ref() == Some(&present.configuration) {
            return Ok(true);
        }
        let Some(next) = change(&present.configuration) else {
            return Ok(false);
        };
        queue(world, CONTROLLER).await;
        let replaced = lock(world).replace(server, &present, &next);
        match replaced {
            Some(true) => return Ok(true),
            // Another write won; retry on the new configuration.
            Some(false) => {}
            None => written = Some(next),
        }
    }
}

/// Makes random changes until faults stop.
pub(crate) async fn administrate(world: Shared) {
    loop {
        turn().await;
        let (server, until, change) = {
            let mut world = lock(&world);
            if world.is_calm {
                return;
            }
            if !world.prng.chance(1, 8) {
                continue;
            }
            (world.random_server(), world.deadline(), draw(&mut world))
        };
        // The next change follows whatever the outcome.
        let _is_known = command(&world, server, until, change).await;
    }
}

fn draw(world: &mut World) -> impl Fn(&Configuration) -> Option<Configuration> + use<> {
    let group = GroupId::new(1 + world.prng.below(world.settings.groups));
    let what = world.prng.below(8);
    let first = world.prng.below(u64::from(SLOT_COUNT));
    move |latest| {
        let slots = (0..SLOT_COUNT).filter(|&slot| u64::from(slot) >= first);
        match what {
            0..3 => latest.join(group, nodes()).ok(),
            3 => latest.leave(group).ok(),
            4..6 => latest.assign(&slots.collect(), group).ok(),
            6 => Some(latest.balance()),
            _ => latest.stay(),
        }
    }
}

/// Lets the autoscaler and the load balancer react to a load that comes and goes.
pub(crate) async fn autoscale(world: Shared) {
    let most = lock(&world).settings.groups;
    let sizing = Sizing::new(1, u32::try_from(most).expect("there are few groups"), None, None);
    let (sizing, mut autoscaler) = (sizing.expect("it is in range"), Autoscaler::default());
    while !lock(&world).is_calm {
        rest(&world, Duration::from_millis(50)).await;
        let (server, until, present, loads) = {
            let (mut world, mut loads) = (lock(&world), Loads::default());
            let peak = if world.now.since(Instant::EPOCH).as_secs() < 4 { 500_000 } else { 1_000 };
            for slot in (0..SLOT_COUNT).step_by(1_000) {
                loads.slots.insert(slot, world.prng.below(peak));
            }
            (world.random_server(), world.deadline(), world.latest().configuration.clone(), loads)
        };
        let next = match present.sizing {
            None => Some(present.size_by_load(sizing)),
            Some(_) => autoscaler
                .look(&present, &loads, &NodeZones::default(), &nodes().into_iter().collect())
                .or_else(|| present.relieve(&loads)),
        };
        let next = next.filter(|it| it.groups.keys().all(|group| group.get() <= most));
        let change = |latest: &Configuration| next.clone().filter(|_| *latest == present);
        let _is_known = command(&world, server, until, change).await;
    }
}
