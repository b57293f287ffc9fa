//! Two-phase commit recovery: resolves prepared transactions that their coordinator has abandoned,
//! as a real group's leader does.

use std::sync::Arc;

use kv_core::shards::{Decision, HeldPart, Part, PartStep};
use kv_core::{Batch, Command};
use shard_core::{HELD_MAX, ask_slot, end_part};
use sim::replay::Topic;

use crate::coordinator::Router;
use crate::group::Server;
use crate::leader::PERIOD;
use crate::{Planted, Shared, lock, narration, request, rest};

/// Checks for such parts while the server leads its group. Each is resolved independently of other
/// parts and of migrations.
pub(crate) async fn end_abandoned(world: Shared, server: Server) {
    let group = server.group;
    loop {
        let speedup = lock(&world).speedup();
        rest(&world, PERIOD / speedup).await;
        let router = Router::new(&world, server);
        let mut locked = lock(&world);
        if locked.groups[&group].leader() != Some(server.replica) {
            continue;
        }
        let held_ms = u64::try_from((HELD_MAX / speedup).as_millis()).expect("it is short");
        let since_ms = locked.clock_ms(group) - held_ms;
        for part in locked.replica(server).machine.parts_since(since_ms) {
            if locked.ending.insert((server, part.id.clone())) {
                let task = end(Arc::clone(&world), server, router.clone(), part);
                locked.background.push(Box::pin(task));
            }
        }
    }
}

/// Aborts a prepared part, whatever was decided. Only planted bugs do this.
pub(crate) fn abort(part: &HeldPart) -> Batch {
    finish(part, Decision::Forget)
}

fn finish(part: &HeldPart, decision: Decision) -> Batch {
    let step = PartStep::Finish { slot: part.slot, decision, keep_ms: 60_000 };
    step_of(part, step)
}

fn step_of(part: &HeldPart, step: PartStep<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Part(Box::new(Part { id: &part.id, step })));
    batch
}

/// One attempt. If it fails, the part is found again.
async fn end(world: Shared, server: Server, router: Router, part: HeldPart) {
    let planted = lock(&world).settings.planted;
    match planted {
        Some(Planted::KeysHeldForEver) => {}
        Some(Planted::DecisionUnasked) => {
            lock(&world).narrate(Topic::Story, server.group, || {
                let name = narration::transaction(&part.id);
                format!("times out on {name}, and aborts it without asking for the decision")
            });
            request(&world, server, server.group, &abort(&part)).await;
        }
        Some(Planted::OneRecordAsked) => {
            let (slot, decision) = (part.decider, Decision::Forget);
            let recorded =
                ask_slot(&router, slot, &step_of(&part, PartStep::Decide { slot, decision })).await;
            if let Some(decision) = recorded.as_ref().and_then(Decision::of_reply) {
                request(&world, server, server.group, &finish(&part, decision)).await;
            }
        }
        _ => drop(end_part(&router, server.group, &part).await),
    }
    lock(&world).ending.remove(&(server, part.id));
}
