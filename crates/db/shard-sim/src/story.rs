//! The scheduler of a simulated world, and the operations that tests apply to it.

use core::pin::Pin;
use core::task::{Context, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::future::join;
use kv_core::{Batch, Command, Put, Reply, SlotSet, hash_slot};
use shard_core::{CONTROLLER, Configuration, Order, route};
use sim::replay::Topic;
use sim::scenario::catch;
use sim::{Run, Violation};
use stdx::{GroupId, Prng};

use crate::abandoned::end_abandoned;
use crate::bank::{audit, transfer};
use crate::change::{administrate, command};
use crate::clients::{ask, count, name, once, share};
use crate::coordinator::Router;
use crate::group::{Reach, Server};
use crate::leader::maintain;
use crate::narration;
use crate::settings::Settings;
use crate::world::{World, nodes, servers_of};
use crate::{Shared, Summary, lock, turn};

/// The mean time between two polls of a task: about the latency of a replicated write.
const ACTION: Duration = Duration::from_millis(5);

/// The timeout of a configuration change.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// The time within which the cluster must settle once faults have stopped.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// The polling period while a test waits for a condition.
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// What bounds the lifetime of a task.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Owner {
    /// It runs to completion.
    Detached,
    /// It ends with this incarnation of the server.
    Server(Server, u32),
    /// It ends when the test stops waiting for it.
    Request,
}

struct Task {
    owner: Owner,
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// A running simulation. Its methods return a description of the first violated invariant as their
/// error.
#[expect(missing_debug_implementations, reason = "tasks are futures")]
pub struct ShardScenario {
    /// Chooses the next task.
    prng: Prng,
    world: Shared,
    tasks: Vec<Task>,
}

impl ShardScenario {
    /// Creates a world. The same seed gives the same run.
    #[must_use]
    pub fn new(seed: u64, settings: Settings) -> Self {
        let mut prng = Prng::from_seed(seed);
        let world = Arc::new(Mutex::new(World::new(prng.next_u64(), settings)));
        let mut story = Self { prng, world, tasks: Vec::new() };
        for client in 0..settings.counters {
            story.add_client(|world| count(world, client));
        }
        for client in 0..settings.sharers {
            story.add_client(|world| share(world, client));
        }
        for client in 0..settings.tellers {
            story.add_client(|world| transfer(world, client));
        }
        if settings.tellers > 0 {
            story.add_client(audit);
        }
        for _ in 0..settings.administrators {
            story.add_client(administrate);
        }
        story
    }

    /// Runs `script` and then [`Self::end`], and records a replay. A violated invariant is reported
    /// as `property`.
    pub fn record(
        mut self,
        property: &'static str,
        script: impl FnOnce(&mut Self) -> Result<(), String>,
    ) -> Run {
        self.world().record();
        let setup = narration::setup(&self.world().settings);
        let verdict = catch(|| {
            let ended = script(&mut self).and_then(|()| {
                self.say(
                    "Faults end and clients stop. All migrations and transactions must finish.",
                );
                self.end()
            });
            ended.map_err(|detail| Violation::new(property, detail))
        });
        // A task that panicked has poisoned the lock.
        let mut world = self.world.lock().unwrap_or_else(PoisonError::into_inner);
        Run {
            setup,
            replay: core::mem::take(&mut world.replay),
            ended: world.now,
            verdict: verdict.map(|summary| {
                format!(
                    "No slot ever had two owners, and all {} writes took effect exactly once and \
                     atomically. Slot migrations: {}.",
                    summary.writes, summary.handovers
                )
            }),
        }
    }

    /// Adds commentary to the replay.
    pub fn say(&mut self, text: &str) {
        let mut world = self.world();
        let now = world.now;
        world.replay.note(now, Topic::Story, None, || text.to_owned());
    }

    /// Has leaders abort prepared transactions early. See [`World::speedup`].
    pub(crate) fn resolve_early(&self) {
        self.world().resolves_early = true;
    }

    pub(crate) fn add_client<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        client: impl FnOnce(Shared) -> F,
    ) {
        self.spawn(Owner::Detached, client(Arc::clone(&self.world)));
    }

    fn spawn(&mut self, owner: Owner, task: impl Future<Output = ()> + Send + 'static) {
        let future = Box::pin(task);
        self.tasks.push(Task { owner, future });
    }

    pub(crate) fn shared(&self) -> Shared {
        Arc::clone(&self.world)
    }

    fn world(&self) -> MutexGuard<'_, World> {
        lock(&self.world)
    }

    /// The virtual time that the next step takes.
    pub(crate) fn step_duration(&self) -> Duration {
        ACTION / u32::try_from(self.tasks.len().max(1)).expect("there are few tasks")
    }

    /// Polls one task.
    pub(crate) fn step(&mut self) -> Result<(), String> {
        let started = {
            let mut world = self.world();
            world.pass(self.step_duration());
            let started = core::mem::take(&mut world.started).into_iter();
            // The controller has no slots to look after.
            let started = started.filter(|server| server.group != CONTROLLER);
            let started = started.map(|server| (server, world.replica(server).starts));
            started.collect::<Vec<_>>()
        };
        for (server, starts) in started {
            let maintains = maintain(Arc::clone(&self.world), server);
            let ends = end_abandoned(Arc::clone(&self.world), server);
            self.spawn(Owner::Server(server, starts), async {
                join(maintains, ends).await;
            });
        }
        if self.tasks.is_empty() {
            return Ok(());
        }
        let at = self.prng.index(self.tasks.len());
        let has_ended = match self.tasks[at].owner {
            Owner::Server(server, starts) => {
                let mut world = self.world();
                let replica = world.replica(server);
                replica.reach == Reach::Down || replica.starts != starts
            }
            Owner::Detached | Owner::Request => false,
        };
        let mut context = Context::from_waker(Waker::noop());
        let task = &mut self.tasks[at].future;
        if has_ended || task.as_mut().poll(&mut context).is_ready() {
            drop(self.tasks.swap_remove(at));
        }
        let background = core::mem::take(&mut self.world().background);
        for task in background {
            self.spawn(Owner::Detached, task);
        }
        self.world().violation.take().map_or(Ok(()), Err)
    }

    /// Advances virtual time.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn run(&mut self, duration: Duration) -> Result<(), String> {
        let until = self.world().now.after(duration);
        while self.world().now < until {
            self.step()?;
        }
        Ok(())
    }

    /// The virtual time.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.world().now.as_nanos() / 1_000_000
    }

    /// Runs until a condition holds, and returns the time taken; `None` on timeout.
    fn wait(
        &mut self,
        limit: Duration,
        is_so: impl Fn(&World) -> bool,
    ) -> Result<Option<Duration>, String> {
        let began = self.world().now;
        loop {
            let taken = self.world().now.since(began);
            if is_so(&self.world()) {
                return Ok(Some(taken));
            }
            if taken >= limit {
                return Ok(None);
            }
            self.run(POLL_PERIOD)?;
        }
    }

    /// Waits until all migrations have completed, and returns the time taken; `None` on timeout.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn settle(&mut self, limit: Duration) -> Result<Option<Duration>, String> {
        self.wait(limit, |world| world.latest().is_at_rest())
    }

    /// Runs requests concurrently until all have finished or the time is over. Returns their
    /// results in order.
    fn run_concurrently<T: Send + 'static>(
        &mut self,
        duration: Duration,
        requests: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
    ) -> Result<Vec<Option<T>>, String> {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        for (nth, request) in requests.enumerate() {
            outcomes.lock().expect("no task panics").push(None);
            let outcomes = Arc::clone(&outcomes);
            self.spawn(Owner::Request, async move {
                let outcome = request.await;
                outcomes.lock().expect("no task panics")[nth] = Some(outcome);
            });
        }
        let until = self.world().now.after(duration);
        let is_request = |task: &Task| task.owner == Owner::Request;
        while self.world().now < until && self.tasks.iter().any(is_request) {
            self.step()?;
        }
        self.tasks.retain(|task| !is_request(task));
        let mut outcomes = outcomes.lock().expect("no task panics");
        Ok(core::mem::take(&mut *outcomes))
    }

    /// The latest configuration.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        self.world().latest().configuration.clone()
    }

    /// The superseded configuration with this number, as group 0's leader stores it.
    #[must_use]
    pub fn replaced(&self, number: u64) -> Option<Configuration> {
        let world = self.world();
        let controller = &world.groups[&CONTROLLER];
        controller.leader()?;
        Configuration::replaced(controller.led().machine.system(), number)
    }

    /// Changes the configuration as an administrator. Returns false if `change` returns `None`.
    ///
    /// # Errors
    ///
    /// The first violated invariant, or a timeout of group 0.
    pub fn change(
        &mut self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync + 'static,
    ) -> Result<bool, String> {
        let world = Arc::clone(&self.world);
        let request = async move {
            loop {
                turn().await;
                let (server, until) = {
                    let mut world = lock(&world);
                    (world.random_server(), world.deadline())
                };
                // A client skips a node that is down, and retries at another.
                if lock(&world).reaches(server, CONTROLLER)
                    && let Ok(is_changed) = command(&world, server, until, &change).await
                {
                    return is_changed;
                }
            }
        };
        let mut changed = self.run_concurrently(CHANGE_MAX, core::iter::once(request))?;
        let changed = changed.pop().flatten();
        changed.ok_or_else(|| "the configuration can't be changed".to_owned())
    }

    /// The same through one server, in the background. It waits for that server to recover, but
    /// does not try another.
    pub fn begin_change(
        &mut self,
        server: Server,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync + 'static,
    ) {
        let world = Arc::clone(&self.world);
        let until = self.world().now.after(CHANGE_MAX);
        self.spawn(Owner::Detached, async move {
            let _is_known = command(&world, server, until, change).await;
        });
    }

    /// Adds groups one after the other, and waits until they own their slots.
    ///
    /// # Errors
    ///
    /// The first violated invariant, or a timeout.
    pub fn join(&mut self, groups: impl IntoIterator<Item = u64>) -> Result<(), String> {
        for id in groups {
            self.change(move |it| it.join(GroupId::new(id), nodes()).ok())?;
        }
        self.settled()
    }

    /// Removes groups one after the other, and waits until others own their slots.
    ///
    /// # Errors
    ///
    /// The first violated invariant, or a timeout.
    pub fn leave(&mut self, groups: impl IntoIterator<Item = u64>) -> Result<(), String> {
        for id in groups {
            self.change(move |it| it.leave(GroupId::new(id)).ok())?;
        }
        self.settled()
    }

    fn settled(&mut self) -> Result<(), String> {
        match self.settle(SETTLE_MAX)? {
            Some(_) => Ok(()),
            None => Err(self.world().unsettled()),
        }
    }

    /// Writes a value to these keys concurrently. Returns how many writes were acknowledged in
    /// time.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn write(
        &mut self,
        keys: &[String],
        value: &str,
        duration: Duration,
    ) -> Result<usize, String> {
        let world = Arc::clone(&self.world);
        let sequence = {
            let mut world = self.world();
            world.written += 1;
            world.written
        };
        let writes = keys.iter().map(|key| {
            // One session per key, so that each saved reply replaces the previous one.
            let session = format!("writer {key}");
            let name = name(session.as_bytes(), sequence, None);
            let put = Put::new(key.as_bytes(), value.as_bytes());
            let batch = once(name, Command::Put(put));
            let (world, slot) = (Arc::clone(&world), hash_slot(key.as_bytes()));
            async move { ask(&world, slot, &batch).await.0 }
        });
        let replies = self.run_concurrently(duration, writes)?;
        let done = replies.iter().filter(|reply| **reply == Some(Reply::Ok));
        Ok(done.count())
    }

    /// Reads these keys concurrently. Returns how many reads returned `value` in time.
    ///
    /// # Errors
    ///
    /// The first violated invariant, or a wrong value.
    pub fn read(
        &mut self,
        keys: &[String],
        value: &str,
        duration: Duration,
    ) -> Result<usize, String> {
        let world = Arc::clone(&self.world);
        let reads = keys.iter().map(|key| {
            let mut batch = Batch::new();
            let key = key.as_bytes();
            batch.push(&Command::Get { key });
            let (world, slot) = (Arc::clone(&world), hash_slot(key));
            async move { ask(&world, slot, &batch).await.0 }
        });
        let replies = self.run_concurrently(duration, reads)?;
        let expected = Reply::Value(Some(Bytes::copy_from_slice(value.as_bytes())));
        let found = keys.iter().zip(&replies);
        let mut wrong = found.filter(|(_, reply)| reply.as_ref().is_some_and(|it| *it != expected));
        if let Some((key, reply)) = wrong.next() {
            return Err(format!("{key} is {reply:?} and not {value:?}"));
        }
        Ok(replies.iter().flatten().count())
    }

    /// Sends a command to a group, bypassing the router. `None` if the group has no leader.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn ask(&mut self, group: GroupId, command: &Command<'_>) -> Result<Option<Reply>, String> {
        let mut batch = Batch::new();
        batch.push(command);
        let world = Arc::clone(&self.world);
        let request = async move {
            turn().await;
            let mut world = lock(&world);
            let server = world.random_server();
            world.ask(server, group, &batch)?.pop()
        };
        let mut replies = self.run_concurrently(CHANGE_MAX, core::iter::once(request))?;
        Ok(replies.pop().flatten().flatten())
    }

    /// Routes a batch through a server. Returns its replies, and the number of commits that it
    /// waited for one after another; `None` if it failed or timed out.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn route(&mut self, batch: Batch) -> Result<Option<(Vec<Reply>, u32)>, String> {
        let router = Router::anywhere(&self.world);
        let request = async move {
            let replies = route(&router, &batch, Order::PerKey).await.ok()?;
            Some((replies, router.sequential_commits()))
        };
        let mut outcomes = self.run_concurrently(CHANGE_MAX, [request].into_iter())?;
        Ok(outcomes.pop().flatten().flatten())
    }

    /// Has several clients route the same batch again and again, each through its own server.
    /// Returns the replies of all requests, or `None` if one failed or the time is over.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn contend(
        &mut self,
        batch: &Batch,
        (clients, requests): (usize, usize),
        duration: Duration,
    ) -> Result<Option<Vec<Reply>>, String> {
        let world = self.shared();
        let clients = (0..clients).map(|_| {
            let (router, batch) = (Router::anywhere(&world), batch.clone());
            async move {
                let mut replies = Vec::new();
                for _ in 0..requests {
                    replies.extend(route(&router, &batch, Order::PerKey).await.ok()?);
                }
                Some(replies)
            }
        });
        let outcomes = self.run_concurrently(duration, clients)?.into_iter();
        let replies: Option<Vec<_>> = outcomes.map(Option::flatten).collect();
        Ok(replies.map(|it| it.concat()))
    }

    /// A group's leader, if it has one.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<Server> {
        let replica = self.world().groups[&group].leader()?;
        Some(Server { group, replica })
    }

    /// Sets a server's connectivity.
    pub fn set_reach(&mut self, server: Server, reach: Reach) {
        self.world().set_reach(server, reach);
    }

    /// Sets the connectivity of all servers of some groups.
    pub fn set_groups(&mut self, groups: impl IntoIterator<Item = u64>, reach: Reach) {
        let servers = groups.into_iter().map(GroupId::new).flat_map(servers_of);
        servers.for_each(|server| self.set_reach(server, reach));
    }

    /// The total size of all replicas of some groups.
    #[must_use]
    pub fn kept_bytes(&self, groups: impl IntoIterator<Item = u64>) -> usize {
        let mut world = self.world();
        let groups = groups.into_iter().map(GroupId::new);
        groups.map(|id| world.group(id).kept_bytes()).sum()
    }

    /// The slots that a group serves.
    #[must_use]
    pub fn served_by(&self, group: GroupId) -> SlotSet {
        let world = self.world();
        let slots = world.groups[&group].led().machine.slots();
        slots.cloned().unwrap_or_default()
    }

    /// The counters so far.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.world().summary
    }

    /// Stops faults and clients, waits for the cluster to settle, and checks that every slot has
    /// its assigned owner and every key its acknowledged value.
    ///
    /// # Errors
    ///
    /// The first violated invariant.
    pub fn end(&mut self) -> Result<Summary, String> {
        self.world().calm_down();
        if self.wait(SETTLE_MAX, World::is_settled)?.is_none() {
            let why = self.world().unsettled();
            return Err(format!("the cluster did not converge: {why}"));
        }
        self.world().check_end()?;
        Ok(self.summary())
    }
}
