//! A world that runs, and what tests do to it.

use core::pin::Pin;
use core::task::{Context, Waker};
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures_util::future::join;
use kv_core::{Batch, Command, Put, Reply, SlotSet, hash_slot};
use shard_core::{CONTROLLER, Configuration};
use stdx::{GroupId, Prng};

use crate::abandoned::end_abandoned;
use crate::bank::{audit, transfer};
use crate::change::{administrate, command};
use crate::clients::{ask, count, name, once, share};
use crate::group::{Reach, Server};
use crate::leader::tend;
use crate::settings::Settings;
use crate::world::{World, nodes, servers_of};
use crate::{Shared, Summary, lock, turn};

/// How often a task has its turn, on average: about as long as a request takes that a majority has to write.
const ACTION: Duration = Duration::from_millis(5);

/// For so long a change may wait for group 0.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Within so long everything must be well when nothing fails any more.
const REST_MAX: Duration = Duration::from_secs(30);

/// How often it is looked whether something has happened that is waited for.
const LOOK: Duration = Duration::from_millis(10);

/// Whose task it is.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Owner {
    /// It goes on for as long as it likes.
    Nobody,
    /// It ends when the server does, which has started so often.
    Server(Server, u32),
    /// It ends when nobody waits for it any more.
    Visitor,
}

struct Task {
    owner: Owner,
    future: Pin<Box<dyn Future<Output = ()> + Send>>,
}

/// A world that runs. What should never happen ends each of its methods with an error, which says what that was.
#[expect(missing_debug_implementations, reason = "tasks are futures")]
pub struct Story {
    /// Says whose turn it is.
    prng: Prng,
    world: Shared,
    tasks: Vec<Task>,
}

impl Story {
    /// A world that does the same again whenever it is made from the same seed.
    #[must_use]
    pub fn new(seed: u64, settings: Settings) -> Self {
        let mut prng = Prng::from_seed(seed);
        let world = Arc::new(Mutex::new(World::new(prng.next_u64(), settings)));
        let mut story = Self {
            prng,
            world,
            tasks: Vec::new(),
        };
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

    /// Has leaders abort prepared transactions early. See [`World::haste`].
    pub(crate) fn hasten(&self) {
        self.world().is_hasty = true;
    }

    pub(crate) fn add_client<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        client: impl FnOnce(Shared) -> F,
    ) {
        self.spawn(Owner::Nobody, client(Arc::clone(&self.world)));
    }

    fn spawn(&mut self, owner: Owner, task: impl Future<Output = ()> + Send + 'static) {
        let future = Box::pin(task);
        self.tasks.push(Task { owner, future });
    }

    fn world(&self) -> MutexGuard<'_, World> {
        lock(&self.world)
    }

    /// One task has its turn.
    fn step(&mut self) -> Result<(), String> {
        let started = {
            let mut world = self.world();
            let tasks = u32::try_from(self.tasks.len().max(1)).expect("there are few tasks");
            world.pass(ACTION / tasks);
            let started = core::mem::take(&mut world.started).into_iter();
            // The controller has no slots to look after.
            let started = started.filter(|server| server.group != CONTROLLER);
            let started = started.map(|server| (server, world.replica(server).starts));
            started.collect::<Vec<_>>()
        };
        for (server, starts) in started {
            let tends = tend(Arc::clone(&self.world), server);
            let ends = end_abandoned(Arc::clone(&self.world), server);
            self.spawn(Owner::Server(server, starts), async {
                join(tends, ends).await;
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
            Owner::Nobody | Owner::Visitor => false,
        };
        let mut context = Context::from_waker(Waker::noop());
        let task = &mut self.tasks[at].future;
        if has_ended || task.as_mut().poll(&mut context).is_ready() {
            drop(self.tasks.swap_remove(at));
        }
        let errands = core::mem::take(&mut self.world().errands);
        for errand in errands {
            self.spawn(Owner::Nobody, errand);
        }
        self.world().violation.take().map_or(Ok(()), Err)
    }

    /// Lets time pass.
    ///
    /// # Errors
    ///
    /// What should never have happened.
    pub fn run(&mut self, span: Duration) -> Result<(), String> {
        let until = self.world().now.after(span);
        while self.world().now < until {
            self.step()?;
        }
        Ok(())
    }

    /// The time in this world.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.world().now.as_nanos() / 1_000_000
    }

    /// Lets time pass until something is so, and says how long that took. `None`: too long.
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
            self.run(LOOK)?;
        }
    }

    /// Waits until every slot is where it should be, and says how long that took. `None`: it takes longer than that.
    ///
    /// # Errors
    ///
    /// What should never have happened.
    pub fn settle(&mut self, limit: Duration) -> Result<Option<Duration>, String> {
        self.wait(limit, |world| world.latest().is_at_rest())
    }

    /// Has visitors do something, all at once, and waits until they have or the time is over. What they came to, in their order.
    fn visit<T: Send + 'static>(
        &mut self,
        span: Duration,
        visitors: impl Iterator<Item = impl Future<Output = T> + Send + 'static>,
    ) -> Result<Vec<Option<T>>, String> {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        for (nth, visitor) in visitors.enumerate() {
            outcomes.lock().expect("no task panics").push(None);
            let outcomes = Arc::clone(&outcomes);
            self.spawn(Owner::Visitor, async move {
                let outcome = visitor.await;
                outcomes.lock().expect("no task panics")[nth] = Some(outcome);
            });
        }
        let until = self.world().now.after(span);
        let is_visitor = |task: &Task| task.owner == Owner::Visitor;
        while self.world().now < until && self.tasks.iter().any(is_visitor) {
            self.step()?;
        }
        self.tasks.retain(|task| !is_visitor(task));
        let mut outcomes = outcomes.lock().expect("no task panics");
        Ok(core::mem::take(&mut *outcomes))
    }

    /// The configuration that counts.
    #[must_use]
    pub fn configuration(&self) -> Configuration {
        self.world().latest().configuration.clone()
    }

    /// The configuration with a number, as any replica of group 0 knows it that is in touch with the others.
    #[must_use]
    pub fn replaced(&self, number: u64) -> Option<Configuration> {
        let world = self.world();
        let controller = &world.groups[&CONTROLLER];
        controller.leader()?;
        Configuration::replaced(controller.led().machine.system(), number)
    }

    /// Has an administrator change the configuration. False if `change` makes none.
    ///
    /// # Errors
    ///
    /// What should never have happened, and when group 0 doesn't answer.
    pub fn change(
        &mut self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync + 'static,
    ) -> Result<bool, String> {
        let world = Arc::clone(&self.world);
        let visitor = async move {
            loop {
                turn().await;
                let (server, until) = {
                    let mut world = lock(&world);
                    (world.random_server(), world.patience())
                };
                // Nobody asks a node that is down, and another one may do what this one couldn't.
                if lock(&world).reaches(server, CONTROLLER)
                    && let Ok(is_changed) = command(&world, server, until, &change).await
                {
                    return is_changed;
                }
            }
        };
        let mut changed = self.visit(CHANGE_MAX, core::iter::once(visitor))?;
        let changed = changed.pop().flatten();
        changed.ok_or_else(|| "the configuration can't be changed".to_owned())
    }

    /// The same through one server, without waiting for it. It is tried for as long as the server can't, but not again.
    pub fn begin_change(
        &mut self,
        server: Server,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync + 'static,
    ) {
        let world = Arc::clone(&self.world);
        let until = self.world().now.after(CHANGE_MAX);
        self.spawn(Owner::Nobody, async move {
            let _is_known = command(&world, server, until, change).await;
        });
    }

    /// Takes groups in, one after the other, and waits until they have their slots.
    ///
    /// # Errors
    ///
    /// What should never have happened, and when that takes too long.
    pub fn join(&mut self, groups: impl IntoIterator<Item = u64>) -> Result<(), String> {
        for id in groups {
            self.change(move |it| it.join(GroupId::new(id), nodes()).ok())?;
        }
        self.settled()
    }

    /// Takes groups out, one after the other, and waits until others have their slots.
    ///
    /// # Errors
    ///
    /// What should never have happened, and when that takes too long.
    pub fn leave(&mut self, groups: impl IntoIterator<Item = u64>) -> Result<(), String> {
        for id in groups {
            self.change(move |it| it.leave(GroupId::new(id)).ok())?;
        }
        self.settled()
    }

    fn settled(&mut self) -> Result<(), String> {
        match self.settle(REST_MAX)? {
            Some(_) => Ok(()),
            None => Err(self.world().unsettled()),
        }
    }

    /// Writes the same value under these keys, all at once. How many writes were acknowledged in time.
    ///
    /// # Errors
    ///
    /// What should never have happened.
    pub fn write(&mut self, keys: &[String], value: &str, span: Duration) -> Result<usize, String> {
        let world = Arc::clone(&self.world);
        let sequence = {
            let mut world = self.world();
            world.written += 1;
            world.written
        };
        let writes = keys.iter().map(|key| {
            // A session for each key: its answers are where the key is, and replace each other.
            let session = format!("writer {key}");
            let name = name(session.as_bytes(), sequence, None);
            let put = Put::new(key.as_bytes(), value.as_bytes());
            let batch = once(name, Command::Put(put));
            let (world, slot) = (Arc::clone(&world), hash_slot(key.as_bytes()));
            async move { ask(&world, slot, &batch).await.0 }
        });
        let replies = self.visit(span, writes)?;
        let done = replies.iter().filter(|reply| **reply == Some(Reply::Ok));
        Ok(done.count())
    }

    /// How many of these keys are found in time to have a value, if they are all read at once.
    ///
    /// # Errors
    ///
    /// What should never have happened, a wrong value among it.
    pub fn read(&mut self, keys: &[String], value: &str, span: Duration) -> Result<usize, String> {
        let world = Arc::clone(&self.world);
        let reads = keys.iter().map(|key| {
            let mut batch = Batch::new();
            let key = key.as_bytes();
            batch.push(&Command::Get { key });
            let (world, slot) = (Arc::clone(&world), hash_slot(key));
            async move { ask(&world, slot, &batch).await.0 }
        });
        let replies = self.visit(span, reads)?;
        let expected = Reply::Value(Some(Bytes::copy_from_slice(value.as_bytes())));
        let found = keys.iter().zip(&replies);
        let mut wrong = found.filter(|(_, reply)| reply.as_ref().is_some_and(|it| *it != expected));
        if let Some((key, reply)) = wrong.next() {
            return Err(format!("{key} is {reply:?} and not {value:?}"));
        }
        Ok(replies.iter().flatten().count())
    }

    /// What a group answers to a command, wherever its keys are. `None`: it has no leader.
    ///
    /// # Errors
    ///
    /// What should never have happened.
    pub fn ask(&mut self, group: GroupId, command: &Command<'_>) -> Result<Option<Reply>, String> {
        let mut batch = Batch::new();
        batch.push(command);
        let world = Arc::clone(&self.world);
        let visitor = async move {
            turn().await;
            let mut world = lock(&world);
            let server = world.random_server();
            world.ask(server, group, &batch)?.pop()
        };
        let mut replies = self.visit(CHANGE_MAX, core::iter::once(visitor))?;
        Ok(replies.pop().flatten().flatten())
    }

    /// Who leads a group, or would if a majority were in touch.
    #[must_use]
    pub fn leader(&self, group: GroupId) -> Option<Server> {
        let replica = self.world().groups[&group].leader()?;
        Some(Server { group, replica })
    }

    /// Changes whom a server reaches.
    pub fn set_reach(&mut self, server: Server, reach: Reach) {
        self.world().set_reach(server, reach);
    }

    /// Changes whom all servers of some groups reach.
    pub fn set_groups(&mut self, groups: impl IntoIterator<Item = u64>, reach: Reach) {
        let servers = groups.into_iter().map(GroupId::new).flat_map(servers_of);
        servers.for_each(|server| self.set_reach(server, reach));
    }

    /// The bytes that all replicas of some groups keep together.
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

    /// What has happened so far.
    #[must_use]
    pub fn summary(&self) -> Summary {
        self.world().summary
    }

    /// Nothing fails any more, and nobody begins anything. Everything must come to rest, every slot be where it should be, and
    /// every key what clients were told.
    ///
    /// # Errors
    ///
    /// What isn't so.
    pub fn end(&mut self) -> Result<Summary, String> {
        self.world().calm_down();
        if self.wait(REST_MAX, World::is_settled)?.is_none() {
            let why = self.world().unsettled();
            return Err(format!("it never came to rest: {why}"));
        }
        self.world().check_end()?;
        Ok(self.summary())
    }
}
