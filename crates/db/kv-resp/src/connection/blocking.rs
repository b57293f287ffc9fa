//! Drives a [`BlockingCommand`]: attempts it, waits for its turn, and attempts it again.
//!
//! An element that is popped for a client that has hung up is lost. So a pop starts only while the
//! kernel says that the client is connected and, after the first attempt, not long after the
//! client's timeout. [`probe`] chooses the key, and [`pop`] takes from it.

mod pop;
mod probe;

use core::future::pending;
use core::pin::pin;
use core::time::Duration;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use kv_commands::{Command, Shape, write_reply};
use kv_core::Reply;
use kv_node::api::accounts::Caller;
use kv_node::api::push::{Invitation, Outages, Waiting};
use push_core::{BlockingCommand, OVERTIME_MAX, Outage, Overtime, PopSession};
use resp::Decoder;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, sleep_until};

use self::pop::{Pop, Take};
use self::probe::Probed;
use super::Connection;
use super::auth::{allows, explain};
use super::notices::revoke;
use crate::clients::Client;
use crate::denials::Origin;
use crate::error::CommandError;
use crate::limits;
use crate::pushes::Unblock;
use crate::session::Frontend;

/// The backoff between failed attempts. The first retry is immediate: after a leader change it
/// waits in the node until there is a new leader. Only refusals, such as overload, come at once.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// The least time between two reads of the pending entries, unless a key changes.
const CLAIM_INTERVAL_MIN: Duration = Duration::from_millis(50);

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
    /// A pop that is in flight, or whose outcome is unknown. It is settled before anything else.
    in_doubt: Option<Pop>,
    deadline: Option<Instant>,
    /// When a command that claims idle entries next looks for one.
    claim_at: Option<Instant>,
    overtime: Overtime,
    /// An attempt has begun since the deadline.
    has_timed_out: bool,
    /// `None` during the first attempt, before the client has blocked.
    unblocked: Option<oneshot::Receiver<Unblock>>,
    /// The latest of consecutive failed attempts.
    failure: Option<Failure>,
}

/// A failure that may be transient.
struct Failure {
    error: CommandError,
    /// When the first of the consecutive attempts failed.
    since: Instant,
    backoff: Duration,
}

/// The result of a command, or of one attempt: its reply, `None` if it found nothing, or an error.
type Outcome = Result<Option<Reply>, CommandError>;

/// What a command does next.
enum Turn {
    Take(Take),
    End(Outcome),
}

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
        let database = self.frontend.handle.database();
        let mut wait = Wait {
            frontend: Arc::clone(&self.frontend),
            client: Arc::clone(&self.client),
            caller: self.auth.caller(),
            command,
            request: Bytes::copy_from_slice(&self.input[consumed]),
            waiting: database.wait_for(blocking.wanted().clone(), blocking.keys().to_vec()),
            deadline: blocking.timeout().and_then(|it| Instant::now().checked_add(it)),
            claim_at: blocking.claims().then(Instant::now),
            blocking,
            session: core::mem::take(&mut self.pop_session),
            in_doubt: None,
            overtime: Overtime::default(),
            has_timed_out: false,
            unblocked: None,
            failure: None,
        };
        *self.client.blocked.lock() = Some((std::time::Instant::now(), wait.blocking.timeout()));
        let outcome = self.serve_blocked(&mut wait).await;
        *self.client.blocked.lock() = None;
        let has_blocked = self.client.pushes.lock().unblock.take().is_some();
        wait.abandon_pop();
        let Some(outcome) = outcome?.filter(|it| *it != Ok(None) || !self.client.is_stopped())
        else {
            return Ok(false);
        };
        self.pop_session = wait.session;
        // The write that woke the client has used up the tracking of its key.
        if self.mode.is_tracking
            && has_blocked
            && let Ok(Some(_)) = outcome
            && let Ok(Some(request)) = Decoder::new(limits::REQUEST).decode(&wait.request)
        {
            revoke(&self.frontend, &self.client, command.spec, &request);
        }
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

    /// Runs attempts until the command ends. `None` if the client has disconnected.
    async fn serve_blocked(&mut self, wait: &mut Wait) -> io::Result<Option<Outcome>> {
        let mut turn = self.block_on(pin!(wait.first_turn())).await?;
        loop {
            let take = match turn {
                Some(Turn::End(outcome)) => return Ok(Some(outcome)),
                Some(Turn::Take(take)) if !self.socket.has_hung_up() => take,
                // The node is closing the connection. A pop in doubt still gets its reply.
                None if self.client.is_stopped() && wait.in_doubt.is_some() => Take::InDoubt,
                Some(Turn::Take(_)) | None => return Ok(None),
            };
            let taken = {
                let mut taking = pin!(wait.take(take));
                match self.block_on(taking.as_mut()).await? {
                    Some(taken) => taken,
                    None if self.client.is_stopped() => taking.await,
                    None => return Ok(None),
                }
            };
            if matches!(&taken, Ok(Some(reply)) if wait.has_removed(reply))
                && self.socket.has_hung_up()
            {
                pop::count_lost(&self.frontend);
            }
            turn = match wait.conclude(taken) {
                Some(outcome) => Some(Turn::End(outcome)),
                None if self.client.is_stopped() => return Ok(None),
                None => self.block_on(pin!(wait.next_turn())).await?,
            };
        }
    }
}

impl Wait {
    /// A new client may take what the blocked ones leave, and its first attempt has no deadline.
    async fn first_turn(&mut self) -> Turn {
        let probed = self.probe(true).await;
        match self.turn_after(probed, None) {
            Some(turn) => turn,
            None => self.next_turn().await,
        }
    }

    /// Waits until the client has something to take, or the command ends.
    async fn next_turn(&mut self) -> Turn {
        if self.unblocked.is_none() {
            self.block().await;
        }
        loop {
            if let Some(outcome) = self.until_woken().await {
                return Turn::End(outcome);
            }
            if self.in_doubt.is_some() {
                return Turn::Take(Take::InDoubt);
            }
            if let Err(error) = self.check_permission() {
                return Turn::End(Err(error));
            }
            let invitation = self.waiting.invitation();
            let probed = match invitation.as_ref().map(Invitation::key) {
                // No other key has priority over it.
                Some(key) if key == self.blocking.keys()[0] => Ok(Probed::Key(0, 1)),
                key => {
                    let (takes_surplus, end) = (key.is_some() || self.has_timed_out, self.end());
                    tokio::select! {
                        probed = self.probe(takes_surplus) => probed,
                        () = until(end) => return Turn::End(Ok(None)),
                    }
                }
            };
            let overtime = self.deadline.and_then(|it| Instant::now().checked_duration_since(it));
            if !overtime.is_none_or(Overtime::allows_pop) {
                return Turn::End(Ok(None));
            }
            if let Some(turn) = self.turn_after(probed, invitation) {
                return turn;
            }
        }
    }

    /// Announces the client to the other nodes.
    async fn block(&mut self) {
        // Local replicas wake the waiter on every change, but this node may lack a replica of some
        // group.
        if self.waiting.block().await && self.frontend.handle.database().is_sharded() {
            self.waiting.wake();
        }
        let (sender, unblocked) = oneshot::channel();
        self.client.pushes.lock().unblock = Some(sender);
        self.unblocked = Some(unblocked);
    }

    /// Returns when another attempt is due, or with the outcome of a command that ends without one.
    async fn until_woken(&mut self) -> Option<Outcome> {
        let frontend = Arc::clone(&self.frontend);
        let mut outages = Outages(frontend.handle.database()).watch();
        let (may_end, backoff) =
            (self.in_doubt.is_none(), self.failure.as_ref().map(|it| it.backoff));
        let check_at = if self.has_timed_out { self.end() } else { self.deadline };
        if may_end {
            self.waiting.take_invitations();
        }
        if !(may_end && self.must_leave(&outages.borrow_and_update())) {
            let unblocked = self.unblocked.as_mut().expect("the client has blocked");
            tokio::select! {
                biased;
                how = unblocked, if may_end => return Some(match how {
                    Ok(Unblock::Error) => Err(UNBLOCKED),
                    Ok(Unblock::Timeout) | Err(_) => Ok(None),
                }),
                () = self.waiting.woken() => return None,
                () = until(check_at), if may_end => {
                    let is_needed = self.overtime.needs_attempt(self.waiting.is_behind());
                    let is_over = core::mem::replace(&mut self.has_timed_out, true);
                    return (is_over || !is_needed && backoff.is_none()).then_some(Ok(None));
                }
                () = until(self.claim_at), if may_end && backoff.is_none() => {
                    self.claim_at = Some(Instant::now() + CLAIM_INTERVAL_MIN);
                    return None;
                }
                // A later key may be affected, or a wake-up may have been lost.
                Ok(()) = outages.changed() => {}
                () = sleep(backoff.unwrap_or_default()), if backoff.is_some() => return None,
            }
        }
        (may_end && self.must_leave(&outages.borrow())).then(|| {
            self.client.stop();
            self.failure.take().map_or(Ok(None), |failure| Err(failure.error))
        })
    }

    /// The time after which no pop starts for the client.
    fn end(&self) -> Option<Instant> {
        self.deadline?.checked_add(OVERTIME_MAX)
    }

    /// What follows a probe; `None` if the client waits.
    fn turn_after(
        &mut self,
        probed: Result<Probed, CommandError>,
        invitation: Option<Invitation>,
    ) -> Option<Turn> {
        let attempt = match probed {
            Ok(Probed::Key(nth, available)) => {
                return Some(Turn::Take(self.take_from(nth, available, invitation)?));
            }
            Ok(Probed::AnyKey) => return Some(Turn::Take(Take::Alone(None))),
            Ok(Probed::Nothing) => Ok(self.served(None)),
            Ok(Probed::Reply(reply)) => Ok(self.served(Some(reply))),
            Err(error) => Err(error),
        };
        self.conclude(attempt).map(Turn::End)
    }

    /// Records the result of an attempt. Returns the command's outcome if it ends.
    fn conclude(&mut self, attempt: Outcome) -> Option<Outcome> {
        let earlier = self.failure.take();
        let error = match attempt {
            Ok(None) => {
                return (self.has_timed_out && !self.overtime.keeps_place()).then_some(Ok(None));
            }
            Ok(reply) => return Some(Ok(reply)),
            Err(error) => error,
        };
        let (since, backoff) = earlier.map_or_else(
            || (Instant::now(), Duration::ZERO),
            |it| (it.since, (it.backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX)),
        );
        if self.is_final(&error, since.elapsed()) {
            return Some(Err(error));
        }
        self.failure = Some(Failure { error, since, backoff });
        None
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
        allows(&self.frontend, known, None, self.command, &request).map_err(|denied| {
            let (why, reason, object) = explain(known, self.command, &request, denied);
            self.frontend.note_denial(&self.client, reason, object, &known.name, Origin::TopLevel);
            CommandError::new(format!("NOPERM {why}"))
        })
    }
}

async fn until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => sleep_until(deadline).await,
        None => pending().await,
    }
}
