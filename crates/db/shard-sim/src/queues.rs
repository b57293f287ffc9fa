//! Job queues: scripts and blocking pops pass unique jobs between collections of every type.
//!
//! Every acknowledged job must be delivered exactly once, and replicas that have applied the same
//! entries must hold the same bytes. The clients drive the cores that a node drives:
//! [`script_core`] with its overlays, [`push_core`] and the router. A script is a sequence of
//! commands here, because Lua never reaches the log.

mod bugs;
mod checks;
mod cluster;
pub(crate) mod containers;
mod executor;
mod ledger;
mod scripts;
mod workers;

use core::time::Duration;
use std::sync::{Arc, Mutex, MutexGuard};

use kv_core::{Batch, Command, Reply, ReplyError};
use push_core::PopSession;
use stdx::Prng;

pub use self::bugs::QueueBug;
pub(crate) use self::bugs::reseeded;
use self::containers::command;
use self::ledger::Ledger;
use crate::coordinator::Router;
use crate::runs::{TRANSACTION_FAULT_DURATION, without_counters};
use crate::{ShardScenario, Shared, Summary, lock, rest, turn};

const WORKERS: usize = 4;
const SCRIPT_NODES: usize = 2;
const SCRIPT_CLIENTS: usize = 3;

/// The longest delay of a request that its sender has given up on.
const STALL_MAX: Duration = Duration::from_millis(600);

/// The counters of a run of [`run_queues`].
#[derive(Clone, Copy, Debug, Default)]
pub struct QueueSummary {
    /// The counters that all workloads have.
    pub cluster: Summary,
    /// Blocking commands that were served after they had waited.
    pub woken: u64,
    /// Workers that died while their pop was in flight.
    pub deaths: u64,
    /// Scripts that committed.
    pub commits: u64,
    /// Scripts that lost a conflict.
    pub conflicts: u64,
    /// Transactions that committed several scripts.
    pub shared_commits: u64,
    /// Batches of several transactions.
    pub batches: u64,
    /// Rounds that reserved keys.
    pub reserving_rounds: u64,
    /// Commits that were given a delta with a wrong checksum.
    pub inexact_deltas: u64,
    /// Blocking moves between groups, which run like scripts.
    pub moves_across: u64,
    /// Comparisons of a follower with its leader.
    pub comparisons: u64,
    /// The most pages that a group had at once.
    pub pages_max: usize,
}

/// Runs a seed with job queues: a phase with all kinds of faults, then recovery.
///
/// # Errors
///
/// The first job that is lost or delivered twice, replicas that differ, or another violated
/// invariant.
pub fn run_queues(seed: u64, bug: Option<QueueBug>) -> Result<QueueSummary, String> {
    run_in(without_counters(seed, None), bug)
}

pub(crate) fn run_in(
    mut story: ShardScenario,
    bug: Option<QueueBug>,
) -> Result<QueueSummary, String> {
    let queues = Queues { world: story.shared(), ledger: Arc::new(Mutex::new(Ledger::new())), bug };
    queues.set_up();
    story.add_client(|_| queues.clone().monitor());
    story.add_client(|_| queues.client(queues.clone().produce()));
    for _ in 0..SCRIPT_CLIENTS {
        story.add_client(|_| queues.client(queues.clone().run_scripts()));
    }
    for _ in 0..WORKERS {
        story.add_client(|_| queues.client(queues.clone().work()));
    }
    story.add_client(|_| queues.client(queues.clone().close()));
    story.run(TRANSACTION_FAULT_DURATION)?;
    let cluster = story.end()?;
    let summary = queues.ledger().summary;
    Ok(QueueSummary { cluster, ..summary })
}

/// The state that all clients share.
#[derive(Clone)]
struct Queues {
    world: Shared,
    ledger: Arc<Mutex<Ledger>>,
    bug: Option<QueueBug>,
}

impl Queues {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("no task panics")
    }

    fn draw<T>(&self, draw: impl FnOnce(&mut Prng) -> T) -> T {
        draw(&mut lock(&self.world).prng)
    }

    fn is_calm(&self) -> bool {
        lock(&self.world).is_calm
    }

    fn check(&self, verdict: Result<(), String>) {
        if let Err(violation) = verdict {
            lock(&self.world).violation.get_or_insert(violation);
        }
    }

    /// A task that the end of the run waits for.
    fn client<F: Future<Output = ()>>(&self, task: F) -> impl Future<Output = ()> + use<F> {
        let world = Arc::clone(&self.world);
        lock(&world).busy += 1;
        async move {
            task.await;
            lock(&world).busy -= 1;
        }
    }

    fn wrap(&self, session: &mut PopSession, command: Command<'_>) -> Batch {
        session.wrap(command, || format!("{:x}", self.draw(Prng::next_u64)))
    }

    /// Makes one attempt at an idempotent write. `None` if its outcome is unknown, also because it
    /// stalls, and arrives after its retry.
    async fn send(&self, batch: &Batch) -> Option<Reply> {
        turn().await;
        if self.is_calm() || !self.draw(|it| it.chance(1, 10)) {
            return self.execute_alone(batch).await;
        }
        let delay = self.draw(|it| it.duration(Duration::ZERO..STALL_MAX));
        let (queues, batch) = (self.clone(), batch.clone());
        let stalled = self.client(async move {
            rest(&queues.world, delay).await;
            drop(queues.execute_alone(&batch).await);
        });
        lock(&self.world).background.push(Box::pin(stalled));
        None
    }

    /// Runs a command as a node does: through the router, or in the executor if it cannot be split.
    async fn execute_alone(&self, batch: &Batch) -> Option<Reply> {
        match Router::anywhere(&self.world).run(batch).await? {
            Reply::Error(ReplyError::AcrossGroups) => self.execute_across(batch).await,
            reply => Some(reply),
        }
    }

    /// Runs a command exactly once.
    async fn call(&self, session: &mut PopSession, line: &str) -> Reply {
        let batch = self.wrap(session, command(line, self.draw(Prng::next_u64)));
        loop {
            if let Some(reply) = self.send(&batch).await {
                self.check(containers::require_success(line, &reply));
                return reply;
            }
            session.restart();
        }
    }
}
