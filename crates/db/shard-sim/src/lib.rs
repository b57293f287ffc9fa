//! Slot migration, request routing and cross-shard transactions under simulated faults.
//!
//! Each group has three replicas of `kv_core`'s state machine; group 0 stores the configurations.
//! Only their logs are fault-free (`raft-sim` covers those). Leaders are replaced in the middle of
//! a migration, and some continue on a lagging replica. Servers are partitioned, or restart from
//! their disks. Requests are lost, duplicated or delayed. Administrators keep changing the
//! configuration.
//!
//! Leaders run `shard_core::hand_over` and servers run `shard_core::route`, as real nodes do. A
//! task is a future; the seed decides which one is polled next, about every 5 ms each.
//!
//! | entry point | its clients |
//! | --- | --- |
//! | [`run`] | increment counters idempotently, so replies reveal lost or duplicated writes |
//! | [`run_bank`] | move money between groups, and audit the total |
//! | [`run_pipelines`] | send pipelines, and compare the replies with a sequential model |
//! | [`run_multi_puts`] | share transactions for `MSET`s; each must be atomic and match its reply |
//! | [`run_keyspace`] | clear, count and list the keyspace while keys are renamed |
//! | [`run_model`] | send every data command in every way, and check each reply and each error |
//! | [`run_queues`] | pass jobs between collections with scripts and blocking pops, and account for each |
//! | `run_watches` | watch missing keys, which come and go or stay missing |
//!
//! A [`Story`] runs a scripted scenario: `tests/SCENARIOS.md` has a list.

mod abandoned;
mod bank;
mod change;
mod checks;
mod clients;
mod coordinator;
mod group;
mod keyspace;
mod leader;
mod model;
mod multi_puts;
mod narration;
mod pipelines;
mod queues;
mod reservations;
mod scale;
mod settings;
mod story;
mod swarm;
mod watches;
mod world;

use core::ops::AddAssign;
use core::task::Poll;
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard};

use kv_core::overlay::CONFLICT;
use kv_core::{Batch, Reply};
use stdx::GroupId;

pub use group::{REPLICAS, Reach, Server};
pub use model::RoutingBug;
pub use queues::{QueueBug, QueueSummary, run_queues};
pub use scale::Scale;
pub use settings::{Network, Settings};
pub use story::Story;
pub use swarm::Swarm;

use crate::world::World;

/// The duration of the fault phase of [`run`].
const FAULT_DURATION: Duration = Duration::from_secs(2);

/// The same for workloads with transactions, which take many requests each.
const TRANSACTION_FAULT_DURATION: Duration = Duration::from_secs(8);

/// The same for [`run_model`], whose only writer waits for every reply.
const MODEL_DURATION: Duration = Duration::from_secs(20);

/// A planted bug that a run must find.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Planted {
    /// A migration leaves the saved replies of idempotent requests behind.
    SessionsStay,
    /// The source keeps serving slots that have migrated.
    OldOwnerServes,
    /// Slots stay frozen after their migration is aborted.
    FreezeForgotten,
    /// A deposed leader sends the records of its stale replica.
    ReplicaLags,
    /// A source that installs a snapshot during the copy sends only the changes that it tracked.
    SnapshotUnseen,
    /// A migration is aborted during cutover without fencing the target, which can still take
    /// ownership of the slots later.
    TakenLater,
    /// A cross-shard transaction ignores its idempotency key.
    NameDropped,
    /// A participant aborts an abandoned prepared transaction without asking for the decision.
    DecisionUnasked,
    /// An abandoned prepared transaction keeps its locks forever.
    KeysHeldForEver,
    /// The first command of a pipeline races with the others.
    PipelineReordered,
    /// Listings and counts read each group separately.
    KeyspaceScattered,
    /// A cross-shard read skips its second round.
    ReadUnvalidated,
    /// A migration discards the source's prepared transactions instead of awaiting their decisions.
    LocksDiscarded,
    /// Recovery of an abandoned parallel commit asks only the first key's slot for the decision.
    OneRecordAsked,
    /// A parallel commit neither checks nor writes its decision records.
    CommitUnrecorded,
}

/// The counters of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Requests that got a reply.
    pub writes: u64,
    /// Cross-shard transactions that got a reply.
    pub across: u64,
    /// Slot migrations that started.
    pub handovers: u64,
    /// Leader changes.
    pub leaders: u64,
    /// Configuration changes by administrators.
    pub changes: u64,
    /// Stale migration steps and configuration writes that were refused.
    pub refused: u64,
}

impl AddAssign for Summary {
    fn add_assign(&mut self, other: Self) {
        self.writes += other.writes;
        self.across += other.across;
        self.handovers += other.handovers;
        self.leaders += other.leaders;
        self.changes += other.changes;
        self.refused += other.refused;
    }
}

/// The world, shared by all tasks.
type Shared = Arc<Mutex<World>>;

fn lock(world: &Shared) -> MutexGuard<'_, World> {
    world.lock().expect("no task panics")
}

/// A request without a reply; its outcome is unknown.
#[derive(Clone, Debug, PartialEq)]
struct Lost;

/// Yields to the scheduler once.
async fn turn() {
    let mut is_asked = false;
    core::future::poll_fn(|_| {
        if core::mem::replace(&mut is_asked, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

/// Sleeps in virtual time.
async fn rest(world: &Shared, duration: Duration) {
    let until = lock(world).now.after(duration);
    while lock(world).now < until {
        turn().await;
    }
}

/// Sends a request from a server to a group, behind those already queued.
async fn request(
    world: &Shared,
    server: Server,
    group: GroupId,
    batch: &Batch,
) -> Option<Vec<Reply>> {
    queue(world, group).await;
    if !reservations::admit(world, server, group, batch).await {
        return Some(vec![CONFLICT; batch.len()]);
    }
    lock(world).ask(server, group, batch)
}

/// Waits until a group has served its queue.
async fn queue(world: &Shared, group: GroupId) {
    turn().await;
    let wait = {
        let mut world = lock(world);
        let (now, request) = (world.now, world.settings.request);
        let busy_until = &mut world.group(group).busy_until;
        *busy_until = now.max(*busy_until).after(request);
        busy_until.since(now)
    };
    rest(world, wait).await;
}

/// Runs a seed with counting clients: a phase with all kinds of faults, then recovery.
///
/// # Errors
///
/// The first violated invariant.
pub fn run(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = Story::new(seed, Settings::wild(planted));
    story.run(FAULT_DURATION)?;
    story.end()
}

/// The same with clients that move money between groups.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_bank(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = Story::new(seed, bank_settings(planted));
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with pipelining clients that contend for keys.
///
/// # Errors
///
/// The first reply that differs from the sequential model, or another violated invariant.
pub fn run_pipelines(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    for client in 0..3 {
        story.add_client(|world| pipelines::pipeline(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with clients whose `MSET`s share transactions.
///
/// # Errors
///
/// The first `MSET` whose keys contradict its reply or each other, or another violated invariant.
pub fn run_multi_puts(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    for client in 0..3 {
        story.add_client(|world| multi_puts::write(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with clients that run keyspace-wide commands.
///
/// # Errors
///
/// The first count or listing that shows half of a transaction, or another violated invariant.
pub fn run_keyspace(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = without_counters(seed, planted);
    story.add_client(keyspace::refill);
    story.add_client(keyspace::inspect);
    for _ in 0..3 {
        story.add_client(keyspace::rename);
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

/// The same with one client that sends all data commands, and others that contend for its keys.
///
/// # Errors
///
/// The first pipeline whose replies no sequential order explains, or another violated invariant.
pub fn run_model(seed: u64, bug: Option<RoutingBug>) -> Result<Summary, String> {
    let mut story = without_counters(seed, None);
    story.add_client(|world| model::client(world, bug));
    for _ in 0..2 {
        story.add_client(model::contend);
    }
    story.run(MODEL_DURATION)?;
    story.end()
}

/// The same with clients that watch missing keys. Internal.
///
/// # Errors
///
/// The first transaction that ran or aborted wrongly, or another violated invariant.
#[doc(hidden)]
pub fn run_watches(seed: u64) -> Result<Summary, String> {
    let mut story = without_counters(seed, None);
    for client in 0..3 {
        story.add_client(|world| watches::watch(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()
}

const fn bank_settings(planted: Option<Planted>) -> Settings {
    Settings { counters: 0, tellers: 3, ..Settings::wild(planted) }
}

fn without_counters(seed: u64, planted: Option<Planted>) -> Story {
    let settings = Settings { counters: 0, ..Settings::wild(planted) };
    let story = Story::new(seed, settings);
    story.resolve_early();
    story
}
