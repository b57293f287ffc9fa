//! Database workloads, each checked against the replies that it gets.
//!
//! * A *session* moves amounts between two keys and counts its transactions. It retries each until
//!   it is answered, and each must take effect exactly once, atomically.
//! * A *holder* takes a lock, reads a counter, pauses, and writes the increment with its fencing
//!   token. If mutual exclusion fails, a value is written twice.
//! * A *watch* must receive every change of every key, once and in order, or a notice that some
//!   were compacted.

mod holder;
mod session;
mod watch;

use core::fmt;
use core::time::Duration;

use kv_core::{Batch, Reply, ReplyError};
use sim::replay::{Operation, Status};
use sim::{Liveness, Violation, World};
use stdx::{Instant, NodeId, Prng};

use self::holder::{Counts, Holder};
use self::session::Session;
use self::watch::Watch;
use crate::cluster::{Cluster, Task};
use crate::node::{Outputs, RaftNode, WriteEnd};
use crate::options::Options;

/// The first request number of users, far above those of [`crate::Clients`].
const FIRST_NUMBER: u64 = 1 << 32;
/// The pause before a refused user retries at another node.
const REFUSED_PAUSE: Duration = Duration::from_millis(5);

/// How long replies are kept in a sandbox: 30 days, which is more than 500 clock steps of an hour.
const SANDBOX_KEEP_MS: u64 = 30 * 24 * 3_600_000;

/// The outcomes of users' requests, counted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Outcomes {
    /// Transactions of sessions.
    pub transactions: u64,
    /// Requests that were retried for lack of a reply.
    pub repeated: u64,
    /// Counter writes by the lock's holder.
    pub counted: u64,
    /// Counter writes that were refused for a stale fencing token.
    pub fenced: u64,
    /// Changes delivered to watches.
    pub changes: u64,
    /// Watches that ended because their history was compacted.
    pub gone: u64,
}

impl Outcomes {
    /// Adds another run's counts.
    pub const fn add(&mut self, other: Self) {
        self.transactions += other.transactions;
        self.repeated += other.repeated;
        self.counted += other.counted;
        self.fenced += other.fenced;
        self.changes += other.changes;
        self.gone += other.gone;
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { transactions, repeated, counted, fenced, changes, gone } = self;
        write!(
            f,
            "{transactions} transactions, {repeated} requests repeated, {counted} counts under a lock, {fenced} fenced \
             off, {changes} changes watched, {gone} times some were gone"
        )
    }
}

#[derive(Debug)]
enum Kind {
    Session(Session),
    Holder(Holder),
    Watch(Watch),
}

#[derive(Debug)]
struct User {
    kind: Kind,
    /// Identifies its latest request or wake-up.
    number: u64,
    /// Whether its current request was already sent.
    asked: bool,
    /// The time and the node of its latest request.
    sent: (Instant, NodeId),
}

impl User {
    /// Its current request with the reply, or with `None` if that was lost.
    fn describe(&self, reply: Option<&Reply>) -> Operation {
        let (client, request) = match &self.kind {
            Kind::Session(session) => session.describe(),
            Kind::Holder(holder) => holder.describe(),
            Kind::Watch(_) => unreachable!("a watch sends no requests"),
        };
        let (reply, status) = match reply {
            None => ("reply lost".to_owned(), Status::Unknown),
            Some(Reply::Error(ReplyError::Fenced { .. })) => {
                ("refused: stale fencing token".to_owned(), Status::Failed)
            }
            Some(Reply::Nil) => ("timed out in the queue".to_owned(), Status::Failed),
            Some(Reply::Version(token)) => (format!("granted, token {token}"), Status::Ok),
            Some(Reply::Value(value)) => (sim::linear::quote(value.as_ref()), Status::Ok),
            Some(Reply::Transaction(_)) => ("committed".to_owned(), Status::Ok),
            Some(Reply::Integer(_)) if request.starts_with("acquire") => {
                ("queued".to_owned(), Status::Ok)
            }
            Some(_) => ("ok".to_owned(), Status::Ok),
        };
        let (called, node) = self.sent;
        Operation { client, node: Some(node), called, request, reply, status }
    }
}

/// All users of a run.
#[derive(Debug)]
pub struct Users {
    users: Vec<User>,
    counts: Counts,
    prng: Prng,
    next_number: u64,
    think_max: Duration,
    timeout: Duration,
    outcomes: Outcomes,
}

impl Users {
    /// Creates the users, as many of each kind as the options say.
    #[must_use]
    pub fn new(seed: u64, options: &Options) -> Self {
        let kinds = (0..options.users).flat_map(|number| {
            [
                Kind::Session(Session::new(number, seed & 0x200 != 0)),
                Kind::Holder(Holder::new(number)),
                Kind::Watch(Watch::default()),
            ]
        });
        Self {
            users: kinds
                .map(|kind| User {
                    kind,
                    number: 0,
                    asked: false,
                    sent: (Instant::EPOCH, NodeId::ZERO),
                })
                .collect(),
            counts: Counts::default(),
            prng: Prng::from_seed(seed ^ 0x05e5_5105),
            next_number: FIRST_NUMBER,
            think_max: options.think_max,
            timeout: options.patience,
            outcomes: Outcomes::default(),
        }
    }

    /// Drops the assumptions that only a randomized run meets: that no client deletes a key, and
    /// that no clock is stepped by hours.
    pub(crate) fn expect_any_action(&mut self) {
        for user in &mut self.users {
            match &mut user.kind {
                Kind::Session(session) => session.keep_ms = SANDBOX_KEEP_MS,
                Kind::Watch(watch) => watch.allows_deletes = true,
                Kind::Holder(_) => {}
            }
        }
    }

    /// Starts all users.
    pub fn begin(&mut self, world: &mut World<RaftNode, Task>) {
        for at in 0..self.users.len() {
            self.think(world, at);
        }
    }

    /// The outcome counters.
    #[must_use]
    pub const fn told(&self) -> Outcomes {
        self.outcomes
    }

    /// Runs the next step of the user with index `at`: a read at a node, a request or a retry. Does
    /// nothing if `number` names a step that has been superseded.
    ///
    /// # Errors
    ///
    /// When a reply is impossible.
    pub fn act(cluster: &mut Cluster, at: usize, number: u64) -> Result<(), Violation> {
        let hosts = cluster.world.hosts().count();
        let users = &mut cluster.users;
        if users.users[at].number != number {
            return Ok(());
        }
        let (host, luck) = (users.prng.index(hosts), users.prng.below(10));
        let target = cluster.target(host, luck);
        let Cluster { world, users, .. } = cluster;
        if let Kind::Watch(watch) = &mut users.users[at].kind {
            let node = world.process(target);
            if let Some(node) = node.filter(|_| world.liveness(target) == Liveness::Up) {
                watch.look(node.machine(), &mut users.outcomes)?;
            }
            users.think(world, at);
            return Ok(());
        }
        let batch = users.ask(at);
        users.users[at].sent = (world.now(), target);
        let number = users.wake(world, at, users.timeout);
        let is_taken = cluster.act(target, |node, context| node.submit(context, number, batch));
        let Cluster { world, users, .. } = cluster;
        if is_taken == Some(true) {
            let again = core::mem::replace(&mut users.users[at].asked, true);
            users.outcomes.repeated += u64::from(again);
        } else {
            users.wake(world, at, REFUSED_PAUSE);
        }
        Ok(())
    }

    /// Delivers the replies among a node's outputs, and loses some.
    ///
    /// # Errors
    ///
    /// When a reply is impossible.
    ///
    /// # Panics
    ///
    /// When an applied command has no reply.
    pub fn hear(
        &mut self,
        world: &mut World<RaftNode, Task>,
        outputs: &Outputs,
    ) -> Result<(), Violation> {
        for WriteEnd { number, outcome, .. } in &outputs.writes {
            let Ok(replies) = outcome else {
                continue;
            };
            let waits = |user: &User| user.number == *number;
            let Some(at) = self.users.iter().position(waits) else {
                continue;
            };
            if self.prng.chance(1, 5) {
                world.record_operation(|| self.users[at].describe(None));
                continue;
            }
            let reply = replies.first().expect("each command has a reply");
            world.record_operation(|| self.users[at].describe(Some(reply)));
            self.judge(at, reply)?;
            self.users[at].asked = false;
            self.think(world, at);
        }
        Ok(())
    }

    fn judge(&mut self, at: usize, reply: &Reply) -> Result<(), Violation> {
        match &mut self.users[at].kind {
            Kind::Session(session) => session.hear(reply, &mut self.outcomes),
            Kind::Holder(holder) => {
                holder.hear(reply, &mut self.counts, &mut self.prng, &mut self.outcomes)
            }
            Kind::Watch(_) => Ok(()),
        }
    }

    /// A user's current request.
    fn ask(&self, at: usize) -> Batch {
        let mut batch = Batch::new();
        match &self.users[at].kind {
            Kind::Session(session) => session.ask(&mut batch),
            Kind::Holder(holder) => holder.ask(&mut batch),
            Kind::Watch(_) => {}
        }
        batch
    }

    /// Schedules a user's next step. Some pause for longer than their lock's TTL, or than the
    /// history is kept.
    fn think(&mut self, world: &mut World<RaftNode, Task>, at: usize) {
        let mut pause = self.prng.duration(Duration::from_micros(10)..self.think_max);
        if self.prng.chance(1, 20) {
            pause += self.prng.duration(Duration::ZERO..Duration::from_secs(2));
        }
        self.wake(world, at, pause);
    }

    /// Schedules a wake-up under a new number, which an earlier event supersedes.
    fn wake(&mut self, world: &mut World<RaftNode, Task>, at: usize, pause: Duration) -> u64 {
        let number = self.next_number;
        self.next_number += 1;
        self.users[at].number = number;
        world.schedule(pause, Task::User(at, number));
        number
    }
}
