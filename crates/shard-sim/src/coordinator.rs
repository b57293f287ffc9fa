//! A server that runs commands wherever their keys are: what `kv::shards::router` does.

use std::collections::BTreeSet;
use std::sync::Arc;

use kv_core::{Batch, Command, Reply, hash_slot};
use shard_core::{Coordinator, ask_slot, is_moving, run_across};
use stdx::{GroupId, Instant};

use crate::group::{Reach, Server};
use crate::{Lost, Planted, Shared, lock, request};

/// A server, until it fails.
#[derive(Clone)]
pub(crate) struct Router {
    world: Shared,
    server: Server,
    starts: u32,
}

impl Router {
    pub(crate) fn new(world: &Shared, server: Server) -> Self {
        let starts = lock(world).replica(server).starts;
        Self {
            world: Arc::clone(world),
            server,
            starts,
        }
    }

    pub(crate) fn anywhere(world: &Shared) -> Self {
        let server = lock(world).random_server();
        Self::new(world, server)
    }

    /// One attempt at the first command of a batch. `None`: it may or may not have run.
    pub(crate) async fn run(&self, batch: &Batch, attempt: usize) -> Option<Reply> {
        let (command, _) = batch.each().next()?;
        let mut groups = BTreeSet::new();
        command.for_each_key(&mut |key| {
            groups.insert(self.holder(hash_slot(key), attempt));
        });
        let is_unnamed = lock(&self.world).settings.planted == Some(Planted::NameDropped);
        let reply = match (groups.pop_first()?, &command) {
            (group, _) if groups.is_empty() => self.ask(group, batch.clone()).await.ok()?.pop(),
            (_, Command::Once(once)) if is_unnamed => {
                run_across(self, &once.command, attempt).await.ok()
            }
            _ => run_across(self, &command, attempt).await.ok(),
        };
        let reply = reply.filter(|reply| !is_moving(reply))?;
        lock(&self.world).summary.across += u64::from(!groups.is_empty());
        Some(reply)
    }

    fn is_alive(&self) -> bool {
        let mut world = lock(&self.world);
        let replica = world.replica(self.server);
        replica.reach != Reach::Down && replica.starts == self.starts
    }
}

impl Coordinator for Router {
    type Error = Lost;
    type Patience = Instant;

    const UNKNOWN: Lost = Lost;

    fn holder(&self, slot: u16, attempt: usize) -> GroupId {
        lock(&self.world)
            .heard(self.server)
            .at(attempt)
            .holder(slot)
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, Lost> {
        let replies = request(&self.world, self.server, group, &commands).await;
        replies.filter(|_| self.is_alive()).ok_or(Lost)
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let router = self.clone();
        lock(&self.world).errands.push(Box::pin(async move {
            // Nothing depends on it.
            let _is_heard = ask_slot(&router, slot, &commands).await;
        }));
    }

    fn patience(&self) -> Instant {
        lock(&self.world).patience()
    }

    async fn wait(&self, until: &mut Instant) -> bool {
        self.is_alive() && lock(&self.world).now < *until
    }

    fn unique(&self) -> [u8; 16] {
        let mut id = [0; 16];
        lock(&self.world).prng.fill(&mut id);
        id
    }
}

/// Has any server run a command, and another one, until one answers.
pub(crate) async fn insist(world: &Shared, batch: &Batch) -> Reply {
    for attempt in 0_usize.. {
        if let Some(reply) = Router::anywhere(world).run(batch, attempt).await {
            return reply;
        }
    }
    unreachable!("the loop has no end")
}
