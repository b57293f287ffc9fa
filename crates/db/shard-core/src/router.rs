//! The request router: runs a client's batch wherever its keys are, in order.
//!
//! A batch is cut into *steps* (see [`plan()`]) that run one after the other. A group refuses a
//! command whose keys are locked or have moved; refused commands are retried before the next step
//! starts. A step never contains a command that could overtake a refused one on a shared key, so
//! a retry cannot reorder the batch. A batch of single-key commands is one step, and is sent
//! without a plan (see [`Split`]), unless it has [`enqueues`] that must wait.
//!
//! In [strict order](Order::Strict), writes share a commit with the reads between them, and a run of
//! reads shares a snapshot.
//! If such a step does not reach one of its groups, its commands run again group by group, so that
//! an unavailable group fails only its own commands. A write with an unknown outcome, or a key that
//! stays locked, ends the batch: a later command could overtake it.
//!
//! Every error but [`ReplyError::Undecided`] and [`Coordinator::UNKNOWN`] means that the command
//! was not executed.

mod enqueues;
mod plan;
mod shared;
mod split;

use std::collections::{BTreeMap, BTreeSet};

use kv_core::pinned::{no_op, parts_of};
use kv_core::{Batch, Command, Compare, Reply, ReplyError, Transaction, hash_slot};
use stdx::GroupId;

use self::enqueues::Deferral;
pub use self::plan::safe_to_retry;
use self::plan::{Joining, Route, Step, place, plan};
use self::shared::{Nesting, flatten};
pub use self::shared::{is_shareable, ordered_groups, route_shared, shareable_groups};
use self::split::{Split, chain_again};
use crate::cross_shard::{Coordinator, is_moving, run_across};
use crate::join::join_all;
use crate::staging::run_staged;

const NOT_RUN: Reply = Reply::Error(ReplyError::NotReached);

/// A batch in strict order ends once more steps than this have not reached their groups. Each of
/// them may have waited for a timeout.
const UNREACHED_STEPS_MAX: usize = 2;

/// Which commands of a batch take effect in the order in which they were sent.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Order {
    /// Commands that share a key. Others may overlap, as in Redis Cluster.
    #[default]
    PerKey,
    /// All commands.
    Strict,
}

/// What [`route`] needs from a node, or from a simulated one.
pub trait Router: Coordinator<Error: Clone + Sync> {
    /// The slot of a `Scan` cursor.
    fn slot_of_cursor(&self, cursor: u64) -> u16;

    /// What to tell the commands that `error` kept from running, if others of their batch ran.
    fn refusal(_error: &Self::Error) -> ReplyError {
        ReplyError::NotReached
    }

    /// Counts a command towards the load of its slots.
    fn observe(&self, command: &Command<'_>);

    /// Whether all groups understand [`Command::Chain`].
    fn may_chain(&self) -> bool {
        false
    }

    /// Whether a cross-shard read that is too large for views runs again in the logs, which pin its
    /// replies. A read before a later write needs that, because its client cannot repeat it.
    fn logs_large_reads(&self) -> bool {
        false
    }

    /// Runs writes with [`route_shared`], together with those of other clients. `None` if they did
    /// not run.
    fn share(
        &self,
        _writes: &Batch,
    ) -> impl Future<Output = Option<Result<Vec<Reply>, Self::Error>>> + Send {
        core::future::ready(None)
    }
}

/// Runs a batch and returns one reply per command.
///
/// # Errors
///
/// When every command failed with the same error. If only some did, their replies are errors.
pub async fn route<R: Router>(
    router: &R,
    batch: &Batch,
    order: Order,
) -> Result<Vec<Reply>, R::Error> {
    let limits = router.staging_limits();
    if limits.is_exceeded_by(batch)
        && let Some(outcome) = Box::pin(run_staged(router, batch, limits)).await
    {
        return outcome.map(|reply| vec![reply]);
    }
    let backoff = router.patience();
    let answers = match Split::new(router, batch, order) {
        Some(split) => match split.run(router).await {
            Ok(replies) => return Ok(replies),
            Err(answers) => Some(answers),
        },
        None => None,
    };
    // Boxed, or every batch would carry the state of two-phase commit, which takes kilobytes.
    Box::pin(route_in_steps(router, batch, order, Joining::Allowed, answers, backoff)).await
}

/// Completes a batch that was tried in a [shared transaction](route_shared). If it is a pipeline in
/// strict order that did not reach some group, the commands of the other groups run now.
///
/// # Errors
///
/// As [`route`].
pub async fn route_after_sharing<R: Router>(
    router: &R,
    batch: &Batch,
    order: Order,
    outcome: Result<Vec<Reply>, R::Error>,
) -> Result<Vec<Reply>, R::Error> {
    if order == Order::PerKey || batch.len() == 1 || !are_unreached::<R>(&outcome) {
        return outcome;
    }
    let backoff = router.patience();
    Box::pin(route_in_steps(router, batch, order, Joining::Forbidden, None, backoff)).await
}

/// Whether an error means that a request did not run because a group is unavailable.
fn is_unreached<R: Router>(error: &R::Error) -> bool {
    *error != R::UNKNOWN && R::refusal(error) == ReplyError::NotReached
}

/// Whether that holds for all of some commands.
fn are_unreached<R: Router>(outcome: &Result<Vec<Reply>, R::Error>) -> bool {
    outcome.as_ref().map_or_else(is_unreached::<R>, |all| all.iter().all(|it| *it == NOT_RUN))
}

/// Continues [`route`] after the `answers` to a [`Split`], or from the start.
async fn route_in_steps<R: Router>(
    router: &R,
    batch: &Batch,
    order: Order,
    joining: Joining,
    answers: Option<Vec<Answer<R::Error>>>,
    backoff: R::Patience,
) -> Result<Vec<Reply>, R::Error> {
    let items: Vec<_> = batch.each().map(Item::new).collect();
    let mut routing = Routing {
        router,
        order,
        joining,
        items: &items,
        outcomes: vec![None; items.len()],
        failed: BTreeSet::new(),
        unreached_steps: 0,
        is_degraded: false,
        is_chain: order == Order::Strict && answers.is_some(),
    };
    routing.run(answers, backoff).await;
    let outcomes = routing.outcomes;
    if let Some(Some(Err(error))) = outcomes.first()
        && outcomes.iter().all(|it| *it == outcomes[0])
    {
        return Err(error.clone());
    }
    let cause = outcomes.iter().flatten().find_map(|it| it.as_ref().err());
    let is_refused = order == Order::Strict && outcomes.iter().flatten().flatten().any(is_moving);
    let skipped = match cause {
        Some(error) => R::refusal(error),
        None if is_refused => ReplyError::Held,
        None => ReplyError::NotReached,
    };
    let replies = items.iter().zip(outcomes).map(|(item, it)| match it {
        Some(Ok(NOT_RUN)) | None => Reply::Error(skipped),
        Some(Ok(reply)) => reply,
        Some(Err(error)) if error == R::UNKNOWN && !item.command.is_read_only() => {
            Reply::Error(ReplyError::Undecided)
        }
        Some(Err(error)) => Reply::Error(R::refusal(&error)),
    });
    Ok(replies.collect())
}

/// Makes a transaction's first key that of its first operation, whatever it compares.
///
/// The reply of an idempotent request is saved in the slot of its first key. After this, a retry
/// finds it with other compares, or without the `WATCH` of its lost connection.
pub fn anchor(command: &mut Command<'_>) {
    match command {
        Command::Fenced(fenced) => anchor(&mut fenced.command),
        Command::Transaction(transaction) => {
            let key = transaction.commands().find_map(Command::first_key);
            let key = key.unwrap_or_default();
            if transaction.first_key() != Some(key) {
                transaction.compares.insert(0, Compare::anchor(key));
            }
        }
        _ => {}
    }
}

/// A command of the batch.
struct Item<'a> {
    command: Command<'a>,
    /// Its encoding, unless the router changed it.
    encoded: Option<&'a [u8]>,
}

impl<'a> Item<'a> {
    /// Whether it has the form of an overlay's commit.
    fn is_optimistic(&self) -> bool {
        matches!(&self.command, Command::Transaction(it)
            if it.commands().all(|it| matches!(it, Command::Optimistic(_))))
    }

    fn new((command, encoded): (Command<'a>, &'a [u8])) -> Self {
        match command {
            // A read can be repeated freely, so its reply need not be saved.
            Command::Once(once) if once.command.is_read_only() => {
                Self { command: once.command, encoded: None }
            }
            command => Self { command, encoded: Some(encoded) },
        }
    }
}

/// A group's answer to its commands of a round.
struct Answer<E> {
    group: GroupId,
    /// The positions of those commands in the batch.
    members: Vec<usize>,
    outcome: Result<Vec<Reply>, E>,
}

struct Routing<'r, 'a, R: Router> {
    router: &'r R,
    order: Order,
    joining: Joining,
    items: &'r [Item<'a>],
    /// `None` until a command was sent.
    outcomes: Vec<Option<Result<Reply, R::Error>>>,
    /// Groups that did not answer. They get no more commands of this batch: an earlier one may
    /// still be in flight.
    failed: BTreeSet<GroupId>,
    unreached_steps: usize,
    /// A request has timed out, so the rest of the batch does not wait again.
    is_degraded: bool,
    /// The batch was sent as a chain, so its rest is sent as one too.
    is_chain: bool,
}

impl<'a, R: Router> Routing<'_, 'a, R> {
    async fn run(&mut self, mut answers: Option<Vec<Answer<R::Error>>>, mut backoff: R::Patience) {
        let all: Vec<_> = (0..self.items.len()).collect();
        let mut next = 0;
        while next < all.len() && !(self.is_degraded && self.order == Order::Strict) {
            if self.is_chain && answers.is_none() && self.failed.is_empty() {
                answers = chain_again(self.router, self.items, next).await;
            }
            let (count, mut pending) = match answers.take() {
                Some(answers) if self.is_chain => self.settle_chain(next, answers),
                Some(answers) => (all.len(), self.settle(answers)),
                None => self.step(&all[next..], 0).await,
            };
            next += count;
            let (mut attempt, mut was_refused) = (0, true);
            while !pending.is_empty() {
                if was_refused {
                    let may_retry = match self.items[pending[0]].is_optimistic() {
                        _ if self.is_degraded => false,
                        // Its sender's thread must not wait for a staged transaction.
                        true => self.router.wait(&mut backoff).await,
                        false => self.router.wait_for_keys(&mut backoff).await,
                    };
                    if !may_retry {
                        self.is_degraded = true;
                        break;
                    }
                    attempt += 1;
                } else if self.is_degraded && self.order == Order::Strict {
                    break;
                }
                let (count, refused) = self.step(&pending, attempt).await;
                was_refused = !refused.is_empty();
                pending.splice(..count, refused);
            }
            backoff = self.router.patience();
        }
    }

    /// Runs the first step of `queue`. Returns its length and those of its commands to retry.
    async fn step(&mut self, queue: &[usize], attempt: usize) -> (usize, Vec<usize>) {
        let Some(known) = self.router.known() else {
            return (queue.len(), queue.to_vec());
        };
        let (router, items, configuration) = (self.router, self.items, known.at(attempt));
        let place = |command: &Command<'_>| place(command, configuration, router);
        let commands = queue.iter().map(|nth| &items[*nth].command);
        let count = match plan(commands, self.order, self.joining, place) {
            Step::Wave(groups) => return (groups.len(), self.wave(queue, groups, attempt).await),
            Step::Alone => {
                let command = &items[queue[0]].command;
                self.outcomes[queue[0]] = Some(self.alone(command, place(command), attempt).await);
                1
            }
            Step::Snapshot(count) => {
                let (reads, nesting) = self.transaction_of(&queue[..count]);
                let outcome = self.one(&reads, place(&reads), attempt).await;
                let outcome = outcome.map(|reply| nesting.replies(reply));
                // A read may fail only because of the others, for their size or for a locked key.
                let is_shared_error = |it: &Reply| {
                    is_moving(it)
                        || *it == NOT_RUN
                        || *it == Reply::Error(ReplyError::AnswerTooLarge)
                };
                let has_failed = !outcome.as_ref().is_ok_and(|it| !it.iter().any(is_shared_error));
                self.conclude(&queue[..count], outcome, has_failed)
            }
            Step::Bundle(count) => {
                let (bundle, nesting) = self.transaction_of(&queue[..count]);
                let route = place(&bundle);
                // The caller has already tried to share the whole batch.
                let may_share = self.order == Order::Strict && attempt == 0 && count < items.len();
                let shared = match may_share && route == Route::Across {
                    true => self.share(&queue[..count]).await,
                    false => None,
                };
                let outcome = match shared {
                    Some(outcome) => outcome,
                    None => self.one(&bundle, route, attempt).await.map(|it| nesting.replies(it)),
                };
                let lacks_a_group = route == Route::Across && are_unreached::<R>(&outcome);
                self.conclude(&queue[..count], outcome, lacks_a_group)
            }
        };
        let is_refused = matches!(&self.outcomes[queue[0]], Some(Ok(reply)) if is_moving(reply));
        let refused = if is_refused { &queue[..count] } else { &[] };
        (count, refused.to_vec())
    }

    fn transaction_of(&self, members: &[usize]) -> (Command<'a>, Nesting) {
        let (then, nesting) = flatten(members.iter().map(|nth| self.items[*nth].command.clone()));
        (Command::Transaction(Box::new(Transaction { then, ..Transaction::default() })), nesting)
    }

    /// Runs a bundle in a shared transaction; `None` if it did not run. With a transaction each,
    /// many clients would wait for a hot key until their deadline.
    async fn share(&mut self, members: &[usize]) -> Option<Result<Vec<Reply>, R::Error>> {
        let mut writes = Batch::new();
        members.iter().for_each(|nth| writes.push(&self.items[*nth].command));
        let outcome = self.router.share(&writes).await?;
        let is_unreached = are_unreached::<R>(&outcome);
        if is_unreached || outcome.is_err() {
            self.note_failure(is_unreached);
        }
        Some(outcome)
    }

    /// Stores the outcome of commands that ran or failed together, and returns their number. If
    /// they `may_run_apart` after a failure that left no effect, it returns 0, and they are planned
    /// again.
    fn conclude(
        &mut self,
        members: &[usize],
        outcome: Result<Vec<Reply>, R::Error>,
        may_run_apart: bool,
    ) -> usize {
        if may_run_apart && !self.is_degraded && self.joining == Joining::Allowed {
            self.joining = Joining::Forbidden;
            return 0;
        }
        let mut replies = outcome.map(Vec::into_iter);
        for nth in members {
            self.outcomes[*nth] = Some(match &mut replies {
                Ok(replies) => replies.next().ok_or(R::UNKNOWN),
                Err(error) => Err(error.clone()),
            });
        }
        members.len()
    }

    /// Notes a step that failed. In strict order, later steps still run if it merely did not reach
    /// a group.
    fn note_failure(&mut self, is_unreached: bool) {
        self.unreached_steps += 1;
        let may_continue = self.order == Order::Strict && is_unreached;
        self.is_degraded |= !may_continue || self.unreached_steps > UNREACHED_STEPS_MAX;
    }

    /// Whether a command needs a group that has failed.
    fn needs_failed_group(&self, command: &Command<'_>, place: Route, attempt: usize) -> bool {
        match place {
            _ if self.failed.is_empty() => false,
            Route::Group(group) | Route::Barrier(group) => self.failed.contains(&group),
            Route::Across => {
                let mut is_needed = command.is_keyspace_wide();
                command.for_each_key(&mut |key| {
                    is_needed |= self.failed.contains(&self.router.holder(hash_slot(key), attempt));
                });
                is_needed
            }
        }
    }

    /// As [`Self::one`], with [`Router::logs_large_reads`].
    async fn alone(
        &mut self,
        command: &Command<'_>,
        place: Route,
        attempt: usize,
    ) -> Result<Reply, R::Error> {
        let reply = self.one(command, place, attempt).await?;
        let (Command::Transaction(reads), Some(key)) = (command, command.first_key()) else {
            return Ok(reply);
        };
        let is_cut = parts_of(&reply).contains(&Reply::Error(ReplyError::AnswerTooLarge));
        let may_log =
            self.router.logs_large_reads() && command.is_read_only() && is_shareable(command);
        if !(is_cut && may_log && place == Route::Across) {
            return Ok(reply);
        }
        let mut logged = reads.clone();
        logged.then.push(no_op(key));
        let mut reply = self.one(&Command::Transaction(logged), place, attempt).await?;
        if let Reply::Transaction(done) = &mut reply {
            done.replies.pop();
        }
        Ok(reply)
    }

    /// Runs one command by itself.
    async fn one(
        &mut self,
        command: &Command<'_>,
        place: Route,
        attempt: usize,
    ) -> Result<Reply, R::Error> {
        if self.is_degraded || self.needs_failed_group(command, place, attempt) {
            return Ok(NOT_RUN);
        }
        let outcome = match place {
            Route::Group(group) | Route::Barrier(group) => {
                let mut batch = Batch::new();
                batch.push(command);
                let replies = self.router.ask(group, batch).await;
                replies.and_then(|mut it| it.pop().ok_or(R::UNKNOWN))
            }
            Route::Across => run_across(self.router, command, attempt).await,
        };
        if matches!(outcome, Err(_) | Ok(NOT_RUN)) {
            self.note_failure(outcome.as_ref().err().is_none_or(is_unreached::<R>));
            if let Route::Group(group) | Route::Barrier(group) = place {
                self.failed.insert(group);
            }
        }
        outcome
    }

    /// Runs the front of `queue` in these groups, in as many rounds as its [`enqueues`] need.
    /// Returns the commands to retry.
    async fn wave(&mut self, queue: &[usize], groups: Vec<GroupId>, attempt: usize) -> Vec<usize> {
        // One group keeps the order by itself unless it refuses a store, which is likely in a retry.
        let may_defer = attempt > 0 || groups.iter().any(|it| *it != groups[0]);
        let mut members: Vec<_> = queue.iter().copied().zip(groups).collect();
        let (items, mut refused) = (self.items, Vec::new());
        while refused.is_empty() && !members.is_empty() {
            let mut deferral = Deferral::default();
            let deferred: Vec<_> = members
                .extract_if(.., |it| may_defer && deferral.defers(&items[it.0].command))
                .collect();
            refused = self.round(members).await;
            members = deferred;
        }
        for (nth, _) in members {
            self.outcomes[nth] = Some(Ok(Reply::Error(ReplyError::Held)));
            refused.push(nth);
        }
        refused.sort_unstable();
        refused
    }

    /// Sends commands to their groups concurrently, one batch per group. Returns those to retry.
    async fn round(&mut self, commands: Vec<(usize, GroupId)>) -> Vec<usize> {
        let mut batches: BTreeMap<GroupId, (Batch, Vec<usize>)> = BTreeMap::new();
        for (nth, group) in commands {
            if self.failed.contains(&group) {
                self.outcomes[nth] = Some(Ok(NOT_RUN));
                continue;
            }
            let (batch, members) = batches.entry(group).or_default();
            match &self.items[nth] {
                Item { encoded: Some(encoded), .. } => batch.push_encoded(encoded),
                Item { command, .. } => batch.push(command),
            }
            members.push(nth);
        }
        let router = self.router;
        let asked = batches.into_iter().map(|(group, (batch, members))| async move {
            let outcome = router.ask(group, batch).await;
            Answer { group, members, outcome }
        });
        let answers = join_all(asked.collect()).await;
        self.settle(answers)
    }

    /// A chain's step ends with its first refused command, which is retried with a timeout of its
    /// own. Returns the length of the step, and that command.
    fn settle_chain(
        &mut self,
        first: usize,
        answers: Vec<Answer<R::Error>>,
    ) -> (usize, Vec<usize>) {
        let Some(&refused) = self.settle(answers).first() else {
            return (self.items.len() - first, Vec::new());
        };
        self.outcomes[refused + 1..].fill(None);
        (refused + 1 - first, vec![refused])
    }

    /// Stores the outcomes of a round. Returns the commands to retry.
    fn settle(&mut self, answers: Vec<Answer<R::Error>>) -> Vec<usize> {
        let mut refused = Vec::new();
        for answer in answers {
            match answer.outcome {
                Ok(replies) => self.record(&answer.members, replies, &mut refused),
                Err(error) => {
                    for nth in answer.members {
                        self.outcomes[nth] = Some(Err(error.clone()));
                    }
                    self.failed.insert(answer.group);
                    self.note_failure(is_unreached::<R>(&error));
                }
            }
        }
        refused.sort_unstable();
        refused
    }

    /// Stores one group's replies, and adds the commands to retry to `refused`.
    fn record(&mut self, members: &[usize], replies: Vec<Reply>, refused: &mut Vec<usize>) {
        let mut unwritten = BTreeSet::new();
        for (nth, mut reply) in members.iter().zip(replies) {
            let command = &self.items[*nth].command;
            // A write barrier refuses writes and admits reads, which then miss those writes.
            if !unwritten.is_empty() && command.is_read_only() {
                command.for_each_key(&mut |key| {
                    if unwritten.contains(key) {
                        reply = Reply::Error(ReplyError::Held);
                    }
                });
            }
            if is_moving(&reply) {
                refused.push(*nth);
                if !command.is_read_only() {
                    command.for_each_key(&mut |key| {
                        unwritten.insert(key);
                    });
                }
            }
            self.outcomes[*nth] = Some(Ok(reply));
        }
    }
}
