//! A leader that lets go of keys which have been held for long: what `kv::shards::parts` does.

use std::sync::Arc;

use kv_core::shards::{Decision, HeldPart, Part, PartStep};
use kv_core::{Batch, Command};
use shard_core::{HELD_MAX, end_part};

use crate::coordinator::Router;
use crate::group::Server;
use crate::leader::PERIOD;
use crate::{Planted, Shared, lock, request, rest};

/// Looks for such keys while the server leads its group. No part waits for another one, or for a hand-over.
pub(crate) async fn end_abandoned(world: Shared, server: Server) {
    let group = server.group;
    loop {
        let haste = lock(&world).haste();
        rest(&world, PERIOD / haste).await;
        let router = Router::new(&world, server);
        let mut locked = lock(&world);
        if locked.groups[&group].leader() != Some(server.replica) {
            continue;
        }
        let held_ms = u64::try_from((HELD_MAX / haste).as_millis()).expect("it is short");
        let since_ms = locked.clock_ms(group) - held_ms;
        for part in locked.replica(server).machine.parts_since(since_ms) {
            if locked.ending.insert((server, part.id.clone())) {
                let errand = end(Arc::clone(&world), server, router.clone(), part);
                locked.errands.push(Box::pin(errand));
            }
        }
    }
}

/// One attempt. If it fails, the part is found again.
async fn end(world: Shared, server: Server, router: Router, part: HeldPart) {
    let planted = lock(&world).settings.planted;
    match planted {
        Some(Planted::KeysHeldForEver) => {}
        Some(Planted::DecisionUnasked) => {
            let step = PartStep::Finish {
                slot: part.slot,
                decision: Decision::Forget,
                keep_ms: 0,
            };
            let mut batch = Batch::new();
            batch.push(&Command::Part(Box::new(Part { id: &part.id, step })));
            request(&world, server, server.group, &batch).await;
        }
        _ => drop(end_part(&router, server.group, &part).await),
    }
    lock(&world).ending.remove(&(server, part.id));
}
