//! Key reservations: each group's leader orders its requests with `group_core`'s queue.

use core::sync::atomic::{AtomicBool, Ordering};
use std::sync::Arc;

use group_core::Reservations;
use kv_core::Batch;
use stdx::GroupId;

use crate::group::Server;
use crate::{Shared, lock, turn};

/// A leader's reservations. Each waiting request has a flag that is set once it may proceed.
#[derive(Default)]
pub(crate) struct Queue(Reservations<Arc<AtomicBool>>);

impl Queue {
    /// Ends all reservations, because the leader has changed.
    pub(crate) fn clear(&mut self) {
        self.0.clear(&mut proceed);
    }
}

#[expect(clippy::needless_pass_by_value, reason = "the signature of a callback")]
fn proceed(flag: Arc<AtomicBool>, _: Batch) {
    flag.store(true, Ordering::Relaxed);
}

/// Waits until a group's leader would propose a batch. Returns false if it refuses it instead.
pub(crate) async fn admit(world: &Shared, server: Server, group: GroupId, batch: &Batch) -> bool {
    let flag = Arc::new(AtomicBool::new(false));
    {
        let mut world = lock(world);
        let (now, arrives) = (world.now, world.reaches(server, group));
        let Queue(queue) = &mut world.group(group).reservations;
        queue.expire(now, &mut proceed);
        if !arrives || !queue.concern(batch) {
            return true;
        }
        let request = (Arc::clone(&flag), batch.clone());
        if queue.submit(now, request, &mut proceed).is_err() {
            return false;
        }
    }
    while !flag.load(Ordering::Relaxed) {
        turn().await;
        let mut world = lock(world);
        let now = world.now;
        world.group(group).reservations.0.expire(now, &mut proceed);
    }
    true
}
