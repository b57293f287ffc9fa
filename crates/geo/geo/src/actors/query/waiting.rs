//! Decides whether a batch runs now, waits, or is answered from an idempotency record.

use core::time::Duration;

use actors::Context;
use bytes::Bytes;
use geo_core::{Access, Vector};
use stdx::Instant;

use crate::actors::query::idempotency::{answer_of, request_of};
use crate::actors::{Batch, HubMessage, Operation, Query, QueryMessage, Refusal};

/// How long a call waits for the writes that its session has seen.
const SESSION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a read waits for a new region to load the store, and a retry for its first attempt.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

const WAITING_MAX: usize = 1 << 16;

/// The interval at which the hub is asked about writes that sessions are waiting for.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(300);

/// A batch that has not run yet.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) batch: Batch,
    /// It comes from a client of the store, not from the program that embeds the region.
    pub(super) is_remote: bool,
    pub(super) idempotency_key: Option<Bytes>,
    pub(super) since: Instant,
}

impl Query {
    pub(super) fn run(&mut self, context: &Context<'_, QueryMessage>, call: Call) {
        if !self.replica.is_ready() {
            return call.batch.reply.send(Err(Refusal::Starting));
        }
        match self.obstacle(&call) {
            None => self.run_once(context, call),
            Some((refusal, timeout)) if context.now().since(call.since) >= timeout => {
                call.batch.reply.send(Err(refusal));
            }
            Some(_) if self.waiting.len() >= WAITING_MAX => {
                call.batch.reply.send(Err(Refusal::Busy));
            }
            Some(_) if call.batch.reply.is_abandoned() => {}
            Some(_) => self.waiting.push(call),
        }
    }

    /// Runs the waiting calls that can run now, and refuses those that have timed out.
    pub(super) fn retry(&mut self, context: &Context<'_, QueryMessage>) {
        for call in core::mem::take(&mut self.waiting) {
            self.run(context, call);
        }
    }

    /// Asks the hub whether the writes that sessions are waiting for are lost.
    pub(super) fn inquire(&mut self, context: &Context<'_, QueryMessage>) {
        let is_due = |at| context.now().since(at) >= INQUIRY_INTERVAL;
        let Some(hub) = self.hub.get().filter(|_| is_due(self.inquired_at)) else {
            return;
        };
        let overdue = self.waiting.iter().filter(|call| is_due(call.since));
        let missing = overdue.flat_map(|call| self.replica.missing(&call.batch.session));
        let missing: Vector = missing.collect();
        // If the hub's mailbox is full, the next tick tries again.
        if !missing.is_empty() && context.tell(hub, HubMessage::Missing(self.at, missing)).is_ok() {
            self.inquired_at = context.now();
        }
    }

    /// The reason why a call cannot run yet, and how long it may wait.
    fn obstacle(&self, call: &Call) -> Option<(Refusal, Duration)> {
        let Batch { session, operations, .. } = &call.batch;
        let key = call.idempotency_key.as_ref();
        if self.access == Access::NameTaken && operations.iter().any(Operation::writes) {
            return Some((Refusal::NameTaken, Duration::ZERO));
        }
        let needs_all = |operation: &Operation| match operation {
            Operation::Get(name) => self.replica.row(name).is_none(),
            other => !other.writes(),
        };
        if self.access < Access::CatchingUp
            && call.is_remote
            && (key.is_some() || operations.iter().any(needs_all))
        {
            return Some(match self.access {
                Access::NameTaken => (Refusal::NameTaken, Duration::ZERO),
                _ => (Refusal::Loading, WAIT_TIMEOUT),
            });
        }
        if key.is_some_and(|key| self.keys_in_flight.contains(key)) {
            return Some((Refusal::Unknown, WAIT_TIMEOUT));
        }
        // A blind write only has to be later than the session, which its timestamp ensures,
        // unless the session's time is implausible.
        let is_blind = operations
            .iter()
            .all(|operation| matches!(operation, Operation::Put(..) | Operation::Member(..)));
        let is_served = is_blind && self.replica.can_follow(self.wall_ms, session.latest())
            || self.replica.covers(session);
        (!is_served).then_some((Refusal::Behind, SESSION_TIMEOUT))
    }

    /// Runs a call, unless its idempotency key shows that it has run before.
    fn run_once(&mut self, context: &Context<'_, QueryMessage>, call: Call) {
        let batch = call.batch;
        let (Some(key), [operation]) = (call.idempotency_key, &batch.operations[..]) else {
            return self.execute(context, batch, None);
        };
        let Some(request) = request_of(operation) else {
            return self.execute(context, batch, None);
        };
        match self.replica.recall(&key, &request) {
            Ok(None) => self.execute(context, batch, Some((key, request))),
            Ok(Some(outcome)) => {
                let answers = vec![answer_of(operation, outcome)];
                batch.reply.send(Ok((answers, batch.session)));
            }
            Err(error) => batch.reply.send(Err(error.into())),
        }
    }
}
