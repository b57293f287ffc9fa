//! Drives a [`BlockingCommand`]: attempts it, waits for its turn, and attempts it again.
//!
//! A pop is sent only for a client that is still connected. It carries an idempotency key, so after
//! a leader change it is repeated without taking a second element.

use core::future::pending;
use core::pin::pin;
use core::time::Duration;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kv_commands::{Command, Shape, write_reply};
use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::accounts::Caller;
use kv_node::api::push::{Outages, Waiting};
use kv_node::api::{Freshness, PinnedReplies};
use push_core::{BlockingCommand, Outage, Overtime, PopSession};
use resp::Decoder;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::Connection;
use super::auth::{allows, explain};
use super::notices::revoke;
use crate::clients::Client;
use crate::denials::Origin;
use crate::error::CommandError;
use crate::executor::Work;
use crate::pushes::Unblock;
use crate::query;
use crate::session::Frontend;
use crate::{limits, random};

/// The backoff between failed attempts. The first retry is immediate: after a leader change it
/// waits in the node until there is a new leader. Only refusals, such as overload, come at once.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// A client that has closed its sending side is still served if the first probe is this quick.
const HALF_CLOSE_GRACE: Duration = Duration::from_millis(100);

/// How many of a command's first keys are probed on their own if its keys cannot all be read.
const FALLBACK_KEYS_MAX: usize = 16;

const UNBLOCKED: CommandError =
    CommandError::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK");

/// One blocking command. It borrows nothing from the connection, which keeps reading meanwhile.
struct Wait {
    frontend: Arc<Frontend>,
    client: Arc<Client>,
    caller: Caller,
    command: Command,
    /// The request as it arrived, for checking permissions again.
    request: Bytes,
    blocking: BlockingCommand,
    waiting: Waiting,
    session: PopSession,
    /// A pop whose outcome is unknown. It must be repeated before anything else happens.
    in_doubt: Option<Pop>,
    overtime: Overtime,
}

/// A pop with its idempotency key.
struct Pop {
    batch: Batch,
    /// The index of its key; `None` for any.
    chosen: Option<usize>,
    /// Its session, once the connection has begun another.
    session: Option<PopSession>,
}

/// The result of one attempt: the command's reply, `None` if it found nothing, or a failure that
/// may be transient.
type Attempt = Result<Option<Reply>, CommandError>;

/// What follows a probe.
enum Step {
    /// Take from the key with this index; for `None`, from any.
    Take(Option<usize>),
    /// The keys have nothing for this client.
    Wait,
    /// The probe has found an error, such as a key of another type.
    Reply(Reply),
}

type Probed = Result<Step, CommandError>;

impl Connection {
    /// Runs the blocking command that the input begins with. False if the client has disconnected.
    pub(super) async fn block(
        &mut self,
        command: Command,
        blocking: BlockingCommand,
    ) -> io::Result<bool> {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return Ok(true);
        };
        let consumed = self.done..self.done + request.consumed();
        self.done = consumed.end;
        self.count(command);
        if consumed.len() > limits::BLOCKING_REQUEST_BYTES_MAX || !blocking.is_within_limits() {
            self.refuse(CommandError::fixed(
                "ERR a blocking command is limited to 1 MiB and 65,536 keys of 65,472 bytes",
            ));
            return Ok(true);
        }
        // A client that does not read its replies must not hold a place in a queue.
        self.flush().await?;
        let deadline = blocking.timeout().and_then(|it| Instant::now().checked_add(it));
        let database = self.frontend.handle.database();
        let mut wait = Wait {
            frontend: Arc::clone(&self.frontend),
            client: Arc::clone(&self.client),
            caller: self.auth.caller(),
            command,
            request: Bytes::copy_from_slice(&self.input[consumed]),
            waiting: database.wait_for(blocking.wanted().clone(), blocking.keys().to_vec()),
            blocking,
            session: core::mem::take(&mut self.pop_session),
            in_doubt: None,
            overtime: Overtime::default(),
        };
        let first = match wait.probe_while_connected(self).await? {
            Some(Ok(step)) => wait.take(step).await,
            Some(Err(error)) => Err(error),
            None => return Ok(false),
        };
        let outcome = match first {
            Ok(Some(reply)) => Ok(Some(reply)),
            first => match wait.while_connected(self, first.err(), deadline).await? {
                Some(outcome) => outcome,
                None => return Ok(false),
            },
        };
        self.pop_session = wait.session;
        if outcome == Ok(None) {
            // Whatever the client does next, no node still reserves an element for this command.
            wait.waiting.leave().await;
        }
        let (mark, mut out) = (self.output.mark(), self.output.encoder(self.protocol));
        match outcome {
            Ok(Some(reply)) => write_reply(&reply, command.spec.name, Shape::Plain, &mut out),
            Ok(None) => out.null_array(),
            Err(error) => self.refuse(error),
        }
        let parties = (&*self.frontend, &*self.client, &self.auth);
        super::observe::replied(parties, &wait.request, self.output.since(mark).len());
        Ok(true)
    }
}

impl Wait {
    /// Runs the first probe, which may wait for a leader. `None` if the client has disconnected.
    async fn probe_while_connected(
        &mut self,
        connection: &mut Connection,
    ) -> io::Result<Option<Probed>> {
        let mut probe = pin!(self.probe());
        match timeout(HALF_CLOSE_GRACE, probe.as_mut()).await {
            Ok(probed) => Ok(Some(probed)),
            Err(_) => connection.block_on(probe).await,
        }
    }

    /// `None` if the client has disconnected.
    async fn while_connected(
        &mut self,
        connection: &mut Connection,
        failure: Option<CommandError>,
        deadline: Option<Instant>,
    ) -> io::Result<Option<Attempt>> {
        let (spec, request) = (self.command.spec, self.request.clone());
        let mut waited = pin!(self.until_served(failure, deadline));
        let mut outcome = connection.block_on(waited.as_mut()).await?;
        let was_blocked = connection.client.pushes.lock().unblock.take().is_some();
        // The write that woke the client has used up the tracking of its key.
        if connection.mode.is_tracking
            && let Some(Ok(Some(_))) = outcome
            && let Ok(Some(request)) = Decoder::new(limits::REQUEST).decode(&request)
        {
            revoke(&connection.frontend, &connection.client, spec, &request);
        }
        // The node is closing the connection. A pop in flight still gets its reply.
        if outcome.is_none() && was_blocked && connection.client.is_stopped() {
            outcome = Some(waited.await);
        }
        Ok(outcome.filter(|it| *it != Ok(None) || !connection.client.is_stopped()))
    }

    /// Waits until the command is served or fails; `None` if it times out or is unblocked.
    async fn until_served(
        &mut self,
        mut failure: Option<CommandError>,
        deadline: Option<Instant>,
    ) -> Attempt {
        // Local replicas wake the waiter on every change, but this node may lack a replica of some
        // group.
        if self.waiting.block().await && self.frontend.handle.database().is_sharded() {
            self.waiting.wake();
        }
        let (sender, mut unblocked) = oneshot::channel();
        self.client.pushes.lock().unblock = Some(sender);
        let mut failing_since = failure.is_some().then(Instant::now);
        let mut outages = Outages(self.frontend.handle.database()).watch();
        let (mut backoff, mut check_at) = (Duration::ZERO, deadline);
        loop {
            let (may_end, mut has_timed_out) = (self.in_doubt.is_none(), false);
            if may_end && self.must_leave(&outages.borrow_and_update()) {
                self.client.stop();
                return failure.map_or(Ok(None), Err);
            }
            tokio::select! {
                biased;
                how = &mut unblocked, if may_end => return match how {
                    Ok(Unblock::Error) => Err(UNBLOCKED),
                    Ok(Unblock::Timeout) | Err(_) => Ok(None),
                },
                () = self.waiting.woken() => {}
                // A later key may be affected, or a wake-up may have been lost.
                Ok(()) = outages.changed() => {
                    if may_end && self.must_leave(&outages.borrow()) {
                        continue;
                    }
                }
                // A client whose first attempt or wake-up has failed may have an element waiting.
                () = until(check_at), if failing_since.is_none() => {
                    if !self.overtime.needs_attempt(self.waiting.is_behind()) {
                        return Ok(None);
                    }
                    has_timed_out = true;
                }
                () = sleep(backoff), if failing_since.is_some() => {
                    backoff = (backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX);
                }
            }
            // Lets the runtime poll the socket, so that a disconnection is seen before the pop.
            tokio::task::yield_now().await;
            if may_end {
                self.check_permission()?;
            }
            let overtime = deadline.and_then(|it| Instant::now().checked_duration_since(it));
            if overtime.is_some() {
                self.waiting.allow_surplus();
            }
            match self.attempt().await {
                Ok(None) => {
                    (failure, failing_since, backoff) = (None, None, Duration::ZERO);
                    let Some(overtime) = overtime else { continue };
                    let Some(pause) = self.overtime.pause(overtime) else {
                        return Ok(None);
                    };
                    check_at = Some(Instant::now() + pause);
                }
                Ok(served) => return Ok(served),
                Err(error) => {
                    if has_timed_out && self.in_doubt.is_none() && !self.overtime.expects_element()
                    {
                        return Ok(None);
                    }
                    let since = failing_since.get_or_insert_with(Instant::now);
                    if self.is_final(&error, since.elapsed()) {
                        return Err(error);
                    }
                    failure = Some(error);
                }
            }
        }
    }

    /// Whether a failure ends the command. A node that is shutting down executes nothing more, and a
    /// full disk is no outage that a failover ends.
    fn is_final(&self, error: &CommandError, failing_for: Duration) -> bool {
        error.is_out_of_space() && self.in_doubt.is_none()
            || self.client.is_stopped()
            || failing_for > limits::BLOCKED_OUTAGE_MAX
    }

    /// Whether this node cannot serve the first key, and therefore none: it has priority.
    fn must_leave(&self, outage: &Outage) -> bool {
        let (database, first) = (self.frontend.handle.database(), self.blocking.keys().first());
        first.is_some_and(|key| outage.ends(Outages(database).awaited_at(key)))
    }

    async fn attempt(&mut self) -> Attempt {
        if let Some(pop) = self.in_doubt.take() {
            let reply = self.pop(pop, true).await?;
            return Ok(self.served(Some(reply)));
        }
        let step = self.probe().await?;
        self.take(step).await
    }

    /// Reads what the keys hold, and chooses one.
    async fn probe(&mut self) -> Probed {
        let keys = self.blocking.keys().len();
        let probed = self.probe_first(keys).await;
        if probed.is_err()
            && self.frontend.handle.database().reads(Freshness::Linearizable).may_fail_by_key()
            && self.blocking.wanted().is_counted()
        {
            // An unavailable group does not matter to the keys that take priority over its own.
            for count in (1..keys).take(FALLBACK_KEYS_MAX) {
                match self.probe_first(count).await {
                    Ok(Step::Wait) => {}
                    Ok(step) => return Ok(step),
                    Err(_) => break,
                }
            }
        }
        probed
    }

    /// The same for only this many of the keys.
    async fn probe_first(&mut self, count: usize) -> Probed {
        let Some(mut reads) = self.blocking.probe() else {
            return Ok(Step::Take(None));
        };
        reads.truncate(count);
        let (replies, is_atomic) = self.read(reads).await?;
        let available = match self.blocking.probed(replies) {
            Ok(available) => available,
            Err(reply) => return Ok(Step::Reply(reply)),
        };
        self.waiting.survey(&available).await;
        if count == self.blocking.keys().len() {
            self.overtime.probed(self.waiting.prospect(&available));
        }
        let Some(mut chosen) = self.waiting.choose(&available) else {
            return Ok(Step::Wait);
        };
        while !is_atomic && let Some(reads) = self.blocking.recheck(chosen) {
            let (replies, _) = self.read(reads).await?;
            let available = match self.blocking.probed(replies) {
                Ok(available) => available,
                Err(reply) => return Ok(Step::Reply(reply)),
            };
            if available.iter().any(|count| *count > 0) {
                self.waiting.survey(&available).await;
            }
            let Some(earlier) = self.waiting.choose(&available) else { break };
            chosen = earlier;
        }
        Ok(Step::Take(Some(chosen)))
    }

    /// Returns the replies, and whether they are from one instant.
    async fn read(
        &self,
        reads: Vec<kv_core::Command<'_>>,
    ) -> Result<(Vec<Reply>, bool), CommandError> {
        let database = self.frontend.handle.database();
        let (replies, is_atomic) =
            query::read_all(database, &reads, Freshness::Linearizable).await?;
        let replies = replies.into_iter().map(settled).collect::<Result<_, _>>()?;
        Ok((replies, is_atomic))
    }

    /// Completes an attempt after its probe.
    async fn take(&mut self, step: Step) -> Attempt {
        let reply = match step {
            Step::Take(chosen) => Some(self.take_from(chosen).await?),
            Step::Wait => None,
            Step::Reply(reply) => Some(reply),
        };
        Ok(self.served(reply))
    }

    /// Keeps a reply only if it ends the command.
    fn served(&mut self, reply: Option<Reply>) -> Option<Reply> {
        let reply = reply.filter(|reply| {
            let is_served = self.blocking.is_served(reply);
            // Another client was faster, but a later key may have an element.
            if !is_served && self.blocking.wanted().is_counted() {
                self.waiting.wake();
            }
            is_served
        });
        self.blocking.found_nothing();
        reply
    }

    async fn take_from(&mut self, chosen: Option<usize>) -> Result<Reply, CommandError> {
        let frontend = Arc::clone(&self.frontend);
        let database = frontend.handle.database();
        let take = self.blocking.take(chosen);
        if !take.is_read() {
            let pop =
                Pop { batch: self.session.wrap(take, || random::hex(32)), chosen, session: None };
            return self.pop(pop, false).await;
        }
        let reply = query::read(database, &take).await?;
        let mut plain = Batch::new();
        plain.push(&take);
        let mut replies = match reply {
            Reply::Error(ReplyError::AcrossGroups) => execute(&frontend, plain).await?,
            // The executor builds the reply on this node, where it may be as long as a string.
            Reply::Error(ReplyError::AnswerTooLarge) => {
                frontend.run_optimistically(Work::Commands(plain)).await?.replies
            }
            reply => return settled(reply),
        };
        let reply = replies.pop().ok_or(CommandError::NO_REPLY)?;
        settled(reply)
    }

    /// Frees the saved copy of a large reply in the background.
    fn release(&mut self, mut pop: Pop, reply: &Reply) {
        let session = pop.session.as_mut().unwrap_or(&mut self.session);
        let key = self.blocking.take(pop.chosen).first_key();
        let Some(batch) = key.and_then(|key| session.release(key, reply.payload_bytes())) else {
            return;
        };
        let frontend = Arc::clone(&self.frontend);
        tokio::spawn(async move {
            if let Err(error) = frontend.handle.database().execute(batch).await {
                tracing::debug!("the saved reply of a pop stays until it expires: {error}");
            }
        });
    }

    /// Sends an idempotent pop. If its outcome stays unknown, it is kept for the next attempt.
    async fn pop(&mut self, mut pop: Pop, was_in_doubt: bool) -> Result<Reply, CommandError> {
        let popping = self.client.popping.lock().await;
        let replies = execute(&self.frontend, pop.batch.clone()).await;
        drop(popping);
        let refusal = match replies.map(|mut it| it.pop()) {
            Ok(None | Some(Reply::Error(ReplyError::Undecided))) => None,
            Ok(Some(reply)) => match settled(reply) {
                Ok(reply) => {
                    self.release(pop, &reply);
                    return Ok(reply);
                }
                Err(error) => Some(error),
            },
            Err(error) => Some(error).filter(|it| *it != CommandError::UNKNOWN),
        };
        Err(refusal.filter(|_| !was_in_doubt).unwrap_or_else(|| {
            pop.session = pop.session.take().or_else(|| self.session.restart());
            self.in_doubt = Some(pop);
            CommandError::UNKNOWN
        }))
    }

    /// Fails if the user has lost the command or a key while the client was blocked.
    fn check_permission(&mut self) -> Result<(), CommandError> {
        let permissions = self.frontend.handle.admission().permissions();
        if permissions.is_present(&self.caller) {
            return Ok(());
        }
        permissions.refresh(&mut self.caller);
        let unknown = CommandError::fixed("NOAUTH Authentication required.");
        let known = self.caller.who().ok_or(unknown)?;
        let mut decoder = Decoder::new(limits::REQUEST);
        let request = decoder.decode(&self.request).ok().flatten();
        let request = request.ok_or(CommandError::SYNTAX)?;
        allows(&self.frontend, known, self.command, &request).map_err(|denied| {
            let (why, reason, object) = explain(known, self.command, &request, denied);
            self.frontend.note_denial(&self.client, reason, object, &known.name, Origin::TopLevel);
            CommandError::new(format!("NOPERM {why}"))
        })
    }
}

/// Runs one command. A pinned reply is fetched whole before any of it is sent: if its node fails
/// meanwhile, the pop can then be repeated, and another replica has the pin too.
async fn execute(frontend: &Arc<Frontend>, batch: Batch) -> Result<Vec<Reply>, CommandError> {
    let replies = frontend.execute_alone(batch).await?;
    Ok(PinnedReplies::collect(frontend.handle.database(), replies).await)
}

/// Turns a retryable error reply into a failure.
fn settled(reply: Reply) -> Result<Reply, CommandError> {
    use ReplyError::{DiskFull, Elsewhere, Held, NotReached, TooManyAnswers};
    match reply {
        Reply::Error(error @ (DiskFull | Elsewhere | Held | NotReached | TooManyAnswers)) => {
            Err(CommandError::of_reply(error, ""))
        }
        reply => Ok(reply),
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}
