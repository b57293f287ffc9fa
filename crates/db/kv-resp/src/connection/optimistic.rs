//! Hands windows with scripts, and transactions that cannot be split by group, to the
//! [`crate::executor`].

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use kv_commands::{Control, Handler, Role};

use super::doubt::BEHIND_UNKNOWN;
use super::observe::{self, LargeReplies};
use super::queue::Queue;
use super::transaction::{Ending, NOT_IN_TRANSACTION};
use super::watched::Watched;
use super::{Connection, Pending, check};
use crate::error::CommandError;
use crate::executor::{CONTENDED, Caller, Outcome, RequestReply, Requests, Step, StepReply, Work};
use crate::session::Session;

/// After this many failed attempts, the rest of a window fails too. Each may have waited for a
/// timeout.
const FAILURES_MAX: usize = 3;

/// The step that runs a request of a window, if the executor has a part in it.
fn step_of(pending: &Pending, request: &Bytes) -> Option<Step> {
    match pending {
        Pending::Exec(exec) => Some(Step::Transaction(exec.queue.segments.clone(), Vec::new())),
        _ => is_step(pending).then(|| Step::Request(request.clone())),
    }
}

fn is_step(pending: &Pending) -> bool {
    match pending {
        Pending::Local(command, _) => matches!(command.spec.role, Role::Publish { .. }),
        other => other.command().is_some(),
    }
}

/// The reply to a request of a window whose job has failed. Only writes can be in doubt.
fn failure_of(pending: &Pending, error: &CommandError) -> StepReply {
    let may_write = pending.command().is_some_and(|it| !it.spec.is_read());
    let is_own = may_write || *error != CommandError::UNKNOWN;
    StepReply::Failed(if is_own { error.clone() } else { BEHIND_UNKNOWN })
}

impl Connection {
    pub(super) fn caller(&self) -> Caller {
        Caller {
            client: Arc::clone(&self.client),
            user: self.auth.shared_user(),
            protocol: self.protocol,
            database: self.client.database(),
        }
    }

    /// Submits the window as a job, and answers the requests that have run. The others remain.
    pub(super) async fn run_job(&mut self) {
        let (mut job, began) = (self.job.take().unwrap_or_default(), Instant::now());
        self.discard_batch();
        let requests = observe::requests_of_segment(self);
        let count_max = if job.is_next_alone || job.failures > 0 { 1 } else { usize::MAX };
        let steps = self.pending.iter().zip(&requests);
        let steps: Vec<_> =
            steps.filter_map(|(it, (bytes, _))| step_of(it, bytes)).take(count_max).collect();
        let submitted = steps.len();
        let work = Work::Requests(Requests { caller: self.caller(), steps, is_window: true });
        let result = match self.doubt.is_raised() {
            true => Err(BEHIND_UNKNOWN),
            false => self.frontend.run_optimistically(work).await,
        };
        let outcome = result.unwrap_or_else(|error| {
            job.failures += 1;
            // One key or one group may be the cause, which must not fail the other requests.
            let may_split = error == CONTENDED || self.frontend.handle.database().is_sharded();
            let failed = match submitted {
                _ if error == CommandError::UNKNOWN => submitted,
                _ if error == BEHIND_UNKNOWN || !may_split || job.failures > FAILURES_MAX => {
                    usize::MAX
                }
                1 => 1,
                _ => 0,
            };
            let failed = self.pending.iter().filter(|it| is_step(it)).take(failed);
            Outcome::of(failed.map(|it| failure_of(it, &error)).collect())
        });
        job.is_next_alone = outcome.is_slow;
        let (answered, large) = self.answer_steps(outcome, began);
        if let Some((_, end)) = requests[..answered].last() {
            observe::end_segment_at(self, *end, began.elapsed(), &large);
        }
        job.advance(answered);
        self.job = (!self.pending.is_empty()).then_some(job);
    }

    /// Answers the window up to the first step without a reply. Returns the number of requests.
    fn answer_steps(&mut self, outcome: Outcome, began: Instant) -> (usize, LargeReplies) {
        let Outcome { steps, receivers, hits, .. } = outcome;
        let share = began.elapsed() / u32::try_from(steps.len().max(1)).unwrap_or(u32::MAX);
        let (mut window, mut replies) = (core::mem::take(&mut self.pending), steps.into_iter());
        let (mut answered, mut large) = (0, LargeReplies::default());
        for pending in &window {
            let before = self.output.bytes();
            if is_step(pending) {
                let Some(reply) = replies.next() else { break };
                self.write_step(pending, reply, &receivers);
                let stats = self.frontend.stats.thread(self.thread);
                pending.command().inspect(|it| stats.spend(it.index, share));
            } else {
                self.answer_locally(pending);
            }
            large.add(&self.frontend, answered, self.output.bytes().saturating_sub(before));
            answered += 1;
        }
        self.frontend.stats.thread(self.thread).add_hits(hits);
        window.drain(..answered);
        self.pending = window;
        (answered, large)
    }

    fn write_step(&mut self, pending: &Pending, reply: StepReply, receivers: &[u64]) {
        match (reply, pending) {
            (StepReply::Request(RequestReply::Encoded(reply)), _) => {
                self.frontend.count_if_error(self.thread, &self.client, &reply);
                self.doubt.see_reply(&reply);
                self.output.append(reply);
            }
            (StepReply::Request(RequestReply::Published(nth)), _) => {
                self.output.encoder(self.protocol).integer(receivers[nth].cast_signed());
            }
            (StepReply::Transaction(replies), Pending::Exec(exec)) => {
                self.write_transaction(&exec.queue, replies, receivers);
                self.count_calls(&exec.calls);
            }
            (StepReply::Failed(error), _) => self.answer_error(&error),
            _ => self.answer_error(&CommandError::NO_REPLY),
        }
    }

    /// Runs a transaction in the executor, by itself.
    pub(super) async fn execute_optimistically(
        &mut self,
        queue: &Queue,
        watched: &Watched,
    ) -> Result<Ending, CommandError> {
        let transaction = Step::Transaction(queue.segments.clone(), watched.keys.clone());
        let Some(replies) = self.frontend.run_transaction(self.caller(), transaction).await? else {
            return Ok(Ending::Discarded);
        };
        self.write_transaction(queue, replies, &[]);
        Ok(Ending::Answered)
    }

    /// Writes the reply to `EXEC`. Its local commands run now, as they always do.
    fn write_transaction(&mut self, queue: &Queue, replies: Vec<RequestReply>, receivers: &[u64]) {
        let (frontend, output, protocol) = (&*self.frontend, &mut self.output, self.protocol);
        let mut session = Session { frontend, client: &self.client, protocol: &mut self.protocol };
        let mut replies = replies.into_iter();
        let end = output.bytes() + kv_commands::REPLY_BYTES_MAX;
        output.encoder(protocol).array(replies.len());
        queue.for_each(|request| {
            let (is_full, out) = (output.bytes() > end, &mut output.encoder(protocol));
            match replies.next() {
                None => return,
                Some(RequestReply::Encoded(reply)) => {
                    frontend.count_if_error(self.thread, &self.client, &reply);
                    return output.append(reply);
                }
                Some(RequestReply::Published(nth)) => {
                    return out.integer(receivers[nth].cast_signed());
                }
                Some(RequestReply::Local) => {}
            }
            let result = match check(frontend, request).map(|it| (it, it.spec.handler)) {
                Ok((command, Handler::Local)) => session.run_queued(command, request, out, is_full),
                Ok((_, Handler::Control(Control::Unwatch))) => return out.ok(),
                _ => Err(NOT_IN_TRANSACTION),
            };
            match result {
                Ok(None) => {}
                Ok(Some(job)) => output.defer(protocol, *job),
                Err(error) => out.error(error.text()),
            }
        });
    }
}
