//! Internal: slot migration, request routing and cross-shard transactions under simulated faults.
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
//! | `run_backups` | take backups beside transfers and autoscaling, and restore one |
//! | `run_restore_points` | resolve the state of random instants beside ordinary or staged transfers |
//! | `run_databases` | flush and swap databases lazily, write large strings, and read all keys at once |
//! | `run_eviction` | remove and restore deadlines while a `volatile-` policy evicts |
//! | `run_staged` | stage their transactions, scripts and copies over several entries |
//! | `run_large` | move money in a cluster of hundreds of nodes, whose groups run Raft |
//! | `run_recovery` | do some of the above, while groups lose their majority and are recovered |
//! | `run_watches` | watch missing keys, which come and go or stay missing |
//!
//! A [`ShardScenario`] runs a scripted scenario: `tests/SCENARIOS.md` has a list.

mod abandoned;
mod backups;
mod bank;
mod change;
mod checks;
mod clients;
mod controls;
mod coordinator;
mod databases;
mod eviction;
mod group;
mod keyspace;
mod large;
mod leader;
mod model;
mod multi_puts;
mod narration;
mod pipelines;
mod queues;
mod recovery;
mod reservations;
mod runs;
mod sandbox;
mod scale;
mod settings;
mod staging;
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

pub use backups::{run_backups, run_restore_points};
pub use databases::run_databases;
pub use eviction::run_eviction;
pub use group::{REPLICAS, Reach, Server};
pub use large::{LargeCluster, run_large};
pub use model::RoutingBug;
pub use queues::{QueueBug, QueueSummary, run_queues};
pub use recovery::{RecoverySummary, run_recovery};
pub use runs::run_watches;
pub use runs::{run, run_bank, run_keyspace, run_model, run_multi_puts, run_pipelines};
pub use scale::Scale;
pub use settings::{Network, Settings};
pub use staging::run_staged;
pub use story::ShardScenario;
pub use swarm::Swarm;

use crate::world::World;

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
    /// A leader starts a migration without counting its id as issued.
    IdReused,
    /// An heir does not replay the last entries of its log.
    LogTailDropped,
    /// An heir keeps the slots that its group had given away.
    StaleSlotsKept,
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
