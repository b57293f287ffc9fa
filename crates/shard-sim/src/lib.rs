//! Hand-overs of slots, and transactions in several groups, in a simulated world.
//!
//! Groups have three replicas each, of `kv_core`'s state machine, and the first one keeps the configurations. Their logs are
//! perfect, which is what `raft-sim` is about; everything else is not. Leaders are replaced while they hand slots over,
//! and some go on without knowing it, with a replica that lags. Servers are cut off from others, or start again with what was
//! on their disks. Requests are lost, repeated, or arrive much later. Administrators change their minds. Clients
//! count under names that the groups know again, so that each answer says whether a write was lost or took effect twice.
//!
//! What leaders do is `shard_core::hand_over`, and what servers do for clients `run_across`: the same as in real nodes. A task of the world is a future that is polled when it is its
//! turn, and the seed says whose turn it is. Every turn takes a part of the world's time, so that each task has one about every 5 ms.
//!
//! [`run`] does all of this at once, and [`run_bank`] with clients who move money. A [`Story`] does what a test tells it: `tests/SCENARIOS.md` has a list.

mod abandoned;
mod bank;
mod change;
mod checks;
mod clients;
mod coordinator;
mod group;
mod leader;
mod scale;
mod settings;
mod story;
mod world;

use core::ops::AddAssign;
use core::task::Poll;
use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard};

use kv_core::{Batch, Reply};
use stdx::GroupId;

pub use group::{REPLICAS, Reach, Server};
pub use scale::Scale;
pub use settings::{Network, Settings};
pub use story::Story;

use crate::world::World;

/// For so long everything may happen.
const WILD: Duration = Duration::from_secs(2);

/// The same for a bank: a transaction takes many requests.
const BANKING: Duration = Duration::from_secs(8);

/// A mistake on purpose, which a run must find.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Planted {
    /// What is known of requests that may be repeated stays behind.
    SessionsStay,
    /// Who gives slots serves them on.
    OldOwnerServes,
    /// Slots that were frozen for a hand-over that was given up stay so.
    FreezeForgotten,
    /// Whoever was the leader sends what its replica has, though others have written since.
    ReplicaLags,
    /// Whoever got a snapshot while it copied slots sends only what it saw change.
    SnapshotUnseen,
    /// Whoever ends a hand-over asks whether the slots were taken, and doesn't keep them from being taken later.
    TakenLater,
    /// A transaction in several groups runs as if it had no name.
    NameDropped,
    /// Keys that were held for long are let go of without asking what was decided.
    DecisionUnasked,
    /// Nobody lets go of them.
    KeysHeldForEver,
}

/// What happened in a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Summary {
    /// Writes that were answered.
    pub writes: u64,
    /// Transactions in several groups that were answered.
    pub across: u64,
    /// Hand-overs that began.
    pub handovers: u64,
    /// Leaders that were replaced.
    pub leaders: u64,
    /// Changes that administrators made.
    pub changes: u64,
    /// Steps and configurations that came too late, and changed nothing.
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

/// The world, as each task sees it.
type Shared = Arc<Mutex<World>>;

fn lock(world: &Shared) -> MutexGuard<'_, World> {
    world.lock().expect("no task panics")
}

/// Nothing is known about what was asked.
#[derive(Debug, PartialEq)]
struct Lost;

/// Ends when it is the task's turn again.
async fn turn() {
    let mut is_asked = false;
    core::future::poll_fn(|_| {
        if core::mem::replace(&mut is_asked, true) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// Lets time pass.
async fn rest(world: &Shared, span: Duration) {
    let until = lock(world).now.after(span);
    while lock(world).now < until {
        turn().await;
    }
}

/// Has a server ask a group, behind those who did before.
async fn request(
    world: &Shared,
    server: Server,
    group: GroupId,
    batch: &Batch,
) -> Option<Vec<Reply>> {
    queue(world, group).await;
    lock(world).ask(server, group, batch)
}

/// Waits until a group has time for one more request.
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

/// Runs a seed: everything fails that can, until nothing does any more.
///
/// # Errors
///
/// What should never have happened.
pub fn run(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let mut story = Story::new(seed, Settings::wild(planted));
    story.run(WILD)?;
    story.end()
}

/// The same with clients who move money between groups.
///
/// # Errors
///
/// What should never have happened.
pub fn run_bank(seed: u64, planted: Option<Planted>) -> Result<Summary, String> {
    let settings = Settings {
        counters: 0,
        tellers: 3,
        ..Settings::wild(planted)
    };
    let mut story = Story::new(seed, settings);
    story.run(BANKING)?;
    story.end()
}
