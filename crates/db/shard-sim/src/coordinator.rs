//! A server that routes commands with [`shard_core::route`], as a node does.

use core::sync::atomic::{AtomicU32, Ordering};
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use kv_core::shards::{Part, PartStep, StagedStep};
use kv_core::staging::StagingLimits;
use kv_core::{Batch, Command, Reply, ReplyError, hash_slot};
use shard_core::{Coordinator, Known, Order, ask_slot, is_moving, merge, route, route_shared};
use stdx::{GroupId, Instant};

use crate::group::{Reach, Server};
use crate::{Lost, Network, Planted, Shared, lock, queue, request, rest, turn};

/// Long enough for a whole transaction to run in between.
const DELAY_MAX: Duration = Duration::from_millis(120);

/// One incarnation of a server.
#[derive(Clone)]
pub(crate) struct Router {
    world: Shared,
    server: Server,
    starts: u32,
    /// The longest chain of sequential commits that it has waited for.
    commits: Arc<AtomicU32>,
}

impl Router {
    pub(crate) fn new(world: &Shared, server: Server) -> Self {
        let starts = lock(world).replica(server).starts;
        Self { world: Arc::clone(world), server, starts, commits: Arc::default() }
    }

    pub(crate) fn sequential_commits(&self) -> u32 {
        self.commits.load(Ordering::Relaxed)
    }

    pub(crate) fn anywhere(world: &Shared) -> Self {
        let server = lock(world).random_server();
        Self::new(world, server)
    }

    /// Runs a batch of one command. `None`: it may or may not have run.
    pub(crate) async fn run(&self, batch: &Batch) -> Option<Reply> {
        let (command, _) = batch.each().next()?;
        let mut groups = BTreeSet::new();
        command.for_each_key(&mut |key| {
            groups.insert(self.holder(hash_slot(key), 0));
        });
        let is_across = groups.len() > 1 || command.is_keyspace_wide();
        let mut batch = batch.clone();
        if let Command::Once(once) = &command
            && is_across
            && self.is_planted(Planted::NameDropped)
        {
            batch.clear();
            batch.push(&once.command);
        }
        let reply = route(self, &batch, Order::PerKey).await.ok()?.pop()?;
        let has_failed = is_moving(&reply) || reply == Reply::Error(ReplyError::NotReached);
        lock(&self.world).summary.across += u64::from(is_across && !has_failed);
        (!has_failed).then_some(reply)
    }

    /// A random delay, so that concurrent requests to several groups arrive at different times.
    fn delay(&self, commands: &Batch) -> Duration {
        let is_concurrent = commands.each().any(|(command, _)| match command {
            Command::Part(part) => {
                matches!(
                    part.step,
                    PartStep::Finish { .. }
                        | PartStep::Commit { .. }
                        | PartStep::Staged(StagedStep::Run { .. })
                )
            }
            other => matches!(other, Command::Read(_)),
        });
        let mut world = lock(&self.world);
        if is_concurrent && world.settings.network == Network::Unreliable && world.prng.chance(1, 5)
        {
            world.prng.duration(Duration::ZERO..DELAY_MAX)
        } else {
            Duration::ZERO
        }
    }

    /// The commands as a planted bug sends them.
    fn distort(&self, commands: Batch) -> Batch {
        if self.is_planted(Planted::CommitUnrecorded)
            && let Some((Command::Part(part), _)) = commands.each().next()
            && let PartStep::Commit { slot, decision, keep_ms } = part.step
        {
            let step = PartStep::Finish { slot, decision, keep_ms };
            let mut batch = Batch::new();
            batch.push(&Command::Part(Box::new(Part { id: part.id, step })));
            return batch;
        }
        commands
    }

    fn is_planted(&self, planted: Planted) -> bool {
        lock(&self.world).settings.planted == Some(planted)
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
        lock(&self.world).cached(self.server).at(attempt).holder(slot)
    }

    async fn ask(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, Lost> {
        let is_validation = |it| matches!(it, Command::Read(read) if read.validates.is_some());
        if self.is_planted(Planted::ReadUnvalidated)
            && commands.each().any(|(command, _)| is_validation(command))
        {
            return Ok(vec![Reply::Ok]);
        }
        if let Some((Command::Part(part), _)) = commands.each().next()
            && matches!(part.step, PartStep::Staged(StagedStep::Run { .. }))
        {
            *lock(&self.world).staged_chunks.get_or_insert(0) += 1;
        }
        let (commands, before) = (self.distort(commands), self.sequential_commits());
        rest(&self.world, self.delay(&commands)).await;
        let replies = if commands.is_read_only() {
            queue(&self.world, group).await;
            lock(&self.world).read(self.server, group, &commands)
        } else {
            let replies = request(&self.world, self.server, group, &commands).await;
            self.commits.fetch_max(before + 1, Ordering::Relaxed);
            replies
        };
        replies.filter(|_| self.is_alive()).ok_or(Lost)
    }

    fn tell(&self, slot: u16, commands: Batch) {
        let router = Self { commits: Arc::default(), ..self.clone() };
        lock(&self.world).background.push(Box::pin(async move {
            // Nothing depends on it.
            let _is_answered = ask_slot(&router, slot, &commands).await;
        }));
    }

    fn patience(&self) -> Instant {
        lock(&self.world).deadline()
    }

    async fn wait(&self, until: &mut Instant) -> bool {
        self.is_alive() && lock(&self.world).now < *until
    }

    fn unique(&self) -> [u8; 16] {
        let mut id = [0; 16];
        lock(&self.world).prng.fill(&mut id);
        id
    }

    fn known(&self) -> Option<Arc<Known>> {
        Some(Arc::clone(lock(&self.world).cached(self.server)))
    }

    /// Some servers commit as those of a very large cluster do, so that both protocols meet.
    fn parallel_parts_max(&self) -> usize {
        let is_reliable = lock(&self.world).settings.network == Network::Reliable;
        if self.server.replica != 0 || is_reliable {
            kv_core::shards::PARALLEL_PARTS_MAX
        } else {
            0
        }
    }

    /// Some servers do not stage, so that both kinds of transaction meet.
    fn staging_limits(&self) -> StagingLimits {
        let stages = lock(&self.world).staged_chunks.is_some() && self.server.replica != 1;
        if stages { StagingLimits::SCALED_DOWN } else { StagingLimits::DEFAULT }
    }
}

impl Router {
    /// A planted bug: runs a keyspace-wide command on every group separately.
    pub(crate) async fn scatter(&self, command: &Command<'_>) -> Result<Reply, Lost> {
        let known = self.known().ok_or(Lost)?;
        let (mut batch, mut partials) = (Batch::new(), Vec::new());
        batch.push(command);
        for group in known.configuration.held_by_each().into_keys() {
            partials.extend(self.ask(group, batch.clone()).await?);
        }
        Ok(merge(command, partials))
    }
}

impl shard_core::Router for Router {
    fn slot_of_cursor(&self, _: u64) -> u16 {
        0
    }

    fn observe(&self, _: &Command<'_>) {}

    /// Every other incarnation of a server routes as at feature level 12.
    fn may_chain(&self) -> bool {
        self.starts.is_multiple_of(2)
    }

    async fn share(&self, writes: &Batch) -> Option<Result<Vec<Reply>, Lost>> {
        let outcome = route_shared(self, core::slice::from_ref(writes)).await.transpose()?;
        Some(outcome.map(|replies| replies.concat()))
    }
}

/// Retries a command through random servers until one replies.
pub(crate) async fn retry_until_reply(world: &Shared, batch: &Batch) -> Reply {
    loop {
        turn().await;
        let router = Router::anywhere(world);
        let reply = match batch.each().next() {
            Some((command @ (Command::Count | Command::List(_)), _))
                if router.is_planted(Planted::KeyspaceScattered) =>
            {
                router.scatter(&command).await.ok()
            }
            _ => router.run(batch).await,
        };
        if let Some(reply) = reply.filter(|it| !is_moving(it)) {
            return reply;
        }
    }
}
