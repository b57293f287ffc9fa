//! `EXEC`: runs a transaction's commands atomically, and validates the versions that `WATCH`
//! recorded.
//!
//! The commands become one `Transaction`. If it writes, it goes through the log, and its reads run
//! when it is applied. A read-only transaction runs on one snapshot. With a single group that is a
//! `ReadView`, from which the replies are written without a copy.

use std::sync::Arc;

use bytes::BytesMut;
use engine::ReadView;
use kv_commands::{Context, Listing, Method, REPLY_BYTES_MAX, Source, Walk, write_reply};
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, STAGED_KEYS_MAX};
use kv_core::pinned::{Handle, no_op};
use kv_core::staging::Tail;
use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::accounts::scope_tokens;
use kv_node::api::shards::Order;
use kv_node::api::{Database, Freshness, Pipeline, ReadSet, ReplyStream, Staging};
use resp::{Request, encode_request};

use super::Connection;
use super::copies::Copies;
use super::notices::OwnWrites;
use super::once::KeptTerms;
use super::output::Streamed;
use super::pending::Exec;
use super::plan::{Part, Plan, walk};
use super::queue::Queue;
use super::reads::Applied;
use super::transaction::Ending;
use super::watched::Watched;
use crate::error::{CommandError, FromNode as _};
use crate::executor::{Contender, Work, needs_executor};
use crate::limits;
use crate::session::{Frontend, Session};

/// The memory of each command of a staged transaction, besides its request and any value it reads.
const COMMAND_BYTES: usize = size_of::<Part>() + 3 * size_of::<Reply>();

/// The source of a transaction's results.
enum Results<'a, 'v> {
    View(&'a ReadView<'v>),
    Replies(&'a [Reply]),
}

impl Plan {
    /// Stages the transaction `head` and the tail. `None` if it must run as one batch instead.
    async fn stage(&self, head: Batch, terms: &KeptTerms) -> Result<Option<Reply>, CommandError> {
        let Some(tail) = &self.tail else { return Ok(None) };
        let staging = Staging(tail.frontend.handle.database());
        let staged =
            staging.execute_with_tail(head, Box::new(tail.clone()), self.count * COMMAND_BYTES);
        let reply = staged.await.map_err(CommandError::of_execute)?;
        // The router would reply the same, after a copy of all commands.
        let is_refused =
            terms.is_empty() && (self.bytes > BATCH_BYTES_MAX || self.count > BATCH_COMMANDS_MAX);
        Ok(reply.or_else(|| is_refused.then_some(Reply::Error(ReplyError::AcrossGroups))))
    }

    /// Registers it if it `is_plain`: the executor knows neither of tokens nor of `NOLOOP`.
    fn contend<'f>(
        &self,
        frontend: &'f Frontend,
        watched: &Watched,
        is_plain: bool,
    ) -> Option<Contender<'f>> {
        let (database, keys) =
            (frontend.handle.database(), watched.keys.iter().map(|it| &it.0[..]));
        (is_plain && self.writes && self.tail.is_none())
            .then(|| frontend.executor.contention.enter(database, &self.commands, keys))?
    }
}

impl Connection {
    /// Runs the queued commands and writes their replies.
    pub(super) async fn execute_queue(
        &mut self,
        queue: &Arc<Queue>,
        watched: &Watched,
        terms: &KeptTerms,
    ) -> Result<Ending, CommandError> {
        let frontend = Arc::clone(&self.frontend);
        let database = frontend.handle.database();
        let mut plan = make_plan(&frontend, self.client.database(), queue, terms).await;
        if !plan.copies.is_empty() {
            plan.has_large_copy = Box::pin(Copies::include_a_large_one(&plan, database)).await;
        }
        let contender =
            plan.contend(&frontend, watched, terms.is_empty() && !self.mode.is_tracking);
        if plan.has_script
            || terms.is_empty() && plan.prefers_executor()
            || contender.as_ref().is_some_and(|it| it.is_contended)
        {
            if !terms.is_empty() {
                let text = "EXECABORT Transaction discarded: a script cannot have a token";
                return Err(CommandError::fixed(text));
            }
            return Box::pin(self.execute_optimistically(queue, watched)).await;
        }
        let writes = plan.writes || terms.has_fence();
        let fits_a_view = !writes && !plan.excludes_view && plan.parts.len() <= BATCH_COMMANDS_MAX;
        if fits_a_view && let Some(ending) = self.answer_from_a_view(queue, &plan, watched).await? {
            return Ok(ending);
        }
        // A read becomes one command per key.
        if plan.count > STAGED_KEYS_MAX {
            return Err(CommandError::TOO_MANY_KEYS);
        }
        let mut reply = run(self, queue, &mut plan, watched, terms).await?;
        let is_cut = !writes && plan.is_cut(reply.as_ref());
        // The log cannot pin unnamed keys, and their read may have been cut for its duration.
        if is_cut && !plan.reads_unnamed_keys {
            plan = make_plan(&frontend, self.client.database(), queue, terms).await;
            plan.is_logged = true;
            reply = Box::pin(run(self, queue, &mut plan, watched, terms)).await?;
        }
        match reply {
            Some(Reply::Transaction(done))
                if is_cut && !plan.is_logged
                    || !writes && done.replies.iter().any(needs_further_reads) =>
            {
                Box::pin(self.execute_optimistically(queue, watched)).await
            }
            Some(Reply::Transaction(done)) if done.succeeded => {
                let watched = (!writes).then_some(watched);
                self.write_replies(queue, &plan, watched, Results::Replies(&done.replies));
                Ok(Ending::Answered)
            }
            Some(Reply::Transaction(_)) => Ok(Ending::Discarded),
            Some(reply) if (!writes || terms.is_empty()) && needs_executor(&reply) => {
                Box::pin(self.execute_optimistically(queue, watched)).await
            }
            Some(Reply::Error(error)) => Err(CommandError::of_reply(error, "exec")),
            _ => Err(CommandError::NO_REPLY),
        }
    }

    /// Answers a read-only transaction from one view. `None` if it must be routed.
    async fn answer_from_a_view(
        &mut self,
        queue: &Queue,
        plan: &Plan,
        watched: &Watched,
    ) -> Result<Option<Ending>, CommandError> {
        let frontend = Arc::clone(&self.frontend);
        let view =
            frontend.handle.database().reads(Freshness::Linearizable).view(|| ReadSet::Everything);
        let Some(view) = view.await.map_err(CommandError::of_read)? else { return Ok(None) };
        match watched.holds(&view)? {
            Some(true) => {}
            Some(false) => return Ok(Some(Ending::Discarded)),
            None => return Ok(None),
        }
        let (start, selected) = (self.output.mark(), self.client.database());
        if self.write_replies(queue, plan, Some(watched), Results::View(&view)) {
            return Ok(Some(Ending::Answered));
        }
        // Of the commands that run under a view, none is deferred, and only `SELECT` has an effect.
        self.output.rewind(start);
        self.client.select(selected);
        Ok(None)
    }

    /// Writes the reply of a transaction that has run in a batch.
    pub(super) fn answer_exec(&mut self, exec: &Exec, reply: Option<&Reply>) {
        match reply {
            Some(Reply::Transaction(done)) => {
                self.write_replies(&exec.queue, &exec.plan, None, Results::Replies(&done.replies));
                self.count_calls(&exec.calls);
            }
            Some(Reply::Error(error)) => self.answer_error(&CommandError::of_reply(*error, "exec")),
            _ => self.answer_error(&CommandError::NO_REPLY),
        }
    }

    /// `watched` is given if the transaction may run again, to stream its replies. Returns false
    /// if one was too large, and it cannot be streamed.
    fn write_replies(
        &mut self,
        queue: &Queue,
        plan: &Plan,
        watched: Option<&Watched>,
        mut results: Results<'_, '_>,
    ) -> bool {
        let (frontend, user) = (&*self.frontend, self.auth.user());
        let (output, protocol) = (&mut self.output, self.protocol);
        let mut session = Session { frontend, client: &self.client, protocol: &mut self.protocol };
        let now_ms = || frontend.handle.database().now_ms();
        let mut context = Context::new(&now_ms).with_accesses(frontend);
        let (mut parts, mut has_pins) = (plan.parts.iter(), false);
        let (mark, start, mut is_cut) = (output.mark(), output.bytes(), false);
        output.encoder(protocol).array(parts.len());
        queue.for_each(|request| {
            let (is_full, before) = (output.bytes() > start + REPLY_BYTES_MAX, output.mark());
            let part = parts.next();
            if let Some(pinned) = part.and_then(|it| results.take_pinned(it, request)) {
                has_pins = true;
                return output.stream(pinned);
            }
            let out = &mut output.encoder(protocol);
            let result = match part {
                Some(Part::Read(..) | Part::Listing(..))
                    if is_full && matches!(results, Results::View(_)) =>
                {
                    Err(CommandError::REPLY_TOO_LARGE)
                }
                Some(Part::Write(command, shape)) => results.take(1).map(|replies| {
                    write_reply(&replies[0], command.spec.name, *shape, out);
                }),
                Some(Part::Read(command, read, count)) => results.read(*count, |source| {
                    read.answer(command.spec, request, source, &mut context, out)
                }),
                Some(Part::Listing(command, listing)) => {
                    let permissions = frontend.handle.admission().permissions();
                    let is_visible = permissions.listable(user, command.spec.name);
                    results.list(listing, &is_visible).map(|it| it.write(out))
                }
                // A local command cannot close or pause the connection from here.
                Some(Part::Local(command)) => {
                    match session.run_queued(*command, request, out, is_full) {
                        Ok(Some(job)) => return output.defer(protocol, *job),
                        other => other.map(drop),
                    }
                }
                Some(Part::Unwatch) => {
                    out.ok();
                    Ok(())
                }
                Some(Part::Refused(error)) => Err(error.clone()),
                None => Ok(()),
            };
            if let Err(error) = result {
                is_cut |= error == CommandError::ANSWER_TOO_LARGE;
                out.error(error.text());
            }
            // The transaction may run again for a reply that was cut.
            if !is_cut {
                frontend.count_if_error(self.thread, &self.client, output.since(before));
            }
        });
        let bytes_max = ReplyStream::scaled_bytes_max(frontend.handle.database());
        is_cut |= output.bytes().saturating_sub(start) > bytes_max;
        if let Some(watched) = watched.filter(|_| is_cut && !has_pins && plan.can_be_streamed()) {
            output.rewind(mark);
            output.stream(Streamed::Transaction(
                queue.segments.concat().into(),
                watched.keys.clone(),
            ));
        }
        frontend.stats.thread(self.thread).add_hits(context.hits);
        !is_cut || plan.can_be_streamed()
    }
}

impl<'a> Results<'a, '_> {
    /// Takes the next replies. A saved reply may have fewer, if its token was reused by mistake.
    fn take(&mut self, count: usize) -> Result<&'a [Reply], CommandError> {
        match self {
            Self::Replies(replies) => replies.split_off(..count).ok_or(CommandError::NO_REPLY),
            Self::View(_) => Err(CommandError::NO_REPLY),
        }
    }

    /// Takes the replies of a part if any of them is pinned, and returns their stream.
    #[inline]
    fn take_pinned(&mut self, part: &Part, request: &Request<'_>) -> Option<Streamed> {
        let (command, count) = match *part {
            Part::Write(command, _) => (command, 1),
            Part::Read(command, _, count) => (command, count),
            _ => return None,
        };
        let Self::Replies(replies) = self else { return None };
        replies.get(..count).filter(|it| it.iter().any(Handle::is_in))?;
        // Only the reply of a read depends on its arguments, and those of a write may be large.
        let mut encoded = BytesMut::new();
        if matches!(part, Part::Read(..)) {
            encode_request(&mut encoded, &request.iter().collect::<Vec<_>>());
        }
        Some(Streamed::pinned(command, encoded.freeze(), replies.split_off(..count)?, true))
    }

    /// Answers a read that has this many commands.
    fn read(
        &mut self,
        count: usize,
        answer: impl FnOnce(Source<'_>) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        match self {
            Self::View(view) => answer(Source::Local(&mut Applied(view))),
            Self::Replies(_) => answer(Source::Replies(self.take(count)?)),
        }
    }

    /// Completes a listing.
    fn list(
        &mut self,
        listing: &Listing,
        is_visible: &dyn Fn(&[u8]) -> bool,
    ) -> Result<Walk, CommandError> {
        let Self::View(view) = self else {
            let mut walk = walk(listing, Method::OneRead);
            walk.feed(&self.take(1)?[0], is_visible)?;
            return Ok(walk);
        };
        let mut walk = walk(listing, Method::Any);
        while let Some(reply) = walk.next_read().map(|read| view.answer(&read)) {
            let reply = reply.map_err(CommandError::storage)?;
            walk.feed(&reply.ok_or(CommandError::NO_REPLY)?, is_visible)?;
        }
        Ok(walk)
    }
}

async fn make_plan(
    frontend: &Arc<Frontend>,
    selected: u8,
    queue: &Arc<Queue>,
    terms: &KeptTerms,
) -> Plan {
    let has_terms = !terms.is_empty();
    let shared = (Arc::clone(frontend), Arc::clone(queue));
    let planning = move || Plan::of(&shared.0, selected, &shared.1, has_terms);
    compute(frontend.handle.database(), queue, planning).await
}

/// Whether a reply is that of a `SCAN` with `TYPE` that only the executor can complete.
fn needs_further_reads(reply: &Reply) -> bool {
    matches!(reply, Reply::Listing(page) if page.more)
}

/// Runs a plan's commands as one transaction of the state machine.
#[expect(clippy::needless_pass_by_ref_mut, reason = "a shared connection is not `Send`")]
async fn run(
    connection: &mut Connection,
    queue: &Queue,
    plan: &mut Plan,
    watched: &Watched,
    terms: &KeptTerms,
) -> Result<Option<Reply>, CommandError> {
    let frontend = &*connection.frontend;
    let (database, writes) = (frontend.handle.database(), plan.writes || terms.has_fence());
    let (user, fingerprint) = (connection.auth.user(), plan.fingerprint.sequence());
    let with_tokens = |batch: Batch| match writes && !terms.is_empty() {
        true => scope_tokens(database, user, terms.wrap(&batch, fingerprint)),
        false => batch,
    };
    // `NOLOOP` needs all commands at once.
    if plan.tail.is_some() && !connection.mode.is_no_loop {
        let head = with_tokens(encode(watched, &plan.commands));
        if let Some(reply) = plan.stage(head, terms).await? {
            return Ok(Some(reply));
        }
    }
    let (keys, tail, is_logged) = (watched.clone(), plan.tail.take(), plan.is_logged);
    let mut commands = core::mem::take(&mut plan.commands);
    let encoding = compute(database, queue, move || {
        tail.iter().flat_map(Tail::pieces).for_each(|piece| commands.append(&piece));
        if is_logged && let Some(key) = first_key(&commands) {
            // Its reply comes last, and is ignored.
            commands.push(&no_op(&key));
        }
        encode(&keys, &commands)
    });
    let batch = with_tokens(encoding.await);
    if !writes && !is_logged {
        let replies = database.reads(Freshness::Linearizable).query(batch).await;
        return Ok(replies.map_err(CommandError::of_query)?.0.pop());
    }
    let own = OwnWrites::begin(&connection.frontend, &connection.client, connection.mode, &batch);
    let replies = match terms.is_empty() {
        true => {
            Pipeline(database).execute(batch, Order::PerKey).await.map_err(CommandError::of_execute)
        }
        false if plan.has_large_copy => {
            let running = connection.frontend.run_optimistically(Work::Commands(batch));
            Box::pin(running).await.map(|outcome| outcome.replies)
        }
        false => connection.frontend.execute_alone(batch).await,
    };
    own.end(&connection.frontend, &connection.client, replies.as_deref().unwrap_or_default());
    Ok(replies?.pop())
}

/// Runs work that is linear in a transaction. For a large one, it would stall other connections.
async fn compute<T: Send + 'static>(
    database: &Database,
    queue: &Queue,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match queue.bytes > limits::INLINE_QUEUE_BYTES_MAX {
        true => Box::pin(database.run_bulk_read(async move { work() })).await,
        false => work(),
    }
}

fn encode(watched: &Watched, commands: &Batch) -> Batch {
    // Without the spare capacity, the last byte would double it.
    let mut batch = Batch::with_capacity(commands.bytes().len() + 16);
    batch.push_transaction(&watched.compares(), commands, &Batch::new());
    batch
}

fn first_key(commands: &Batch) -> Option<Vec<u8>> {
    commands.each().find_map(|(command, _)| command.first_key().map(<[u8]>::to_vec))
}
