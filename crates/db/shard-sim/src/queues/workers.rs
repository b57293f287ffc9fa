//! Workers that wait for jobs as a connection does, and may die at any point.

use core::time::Duration;

use kv_core::{Command, Reply};
use push_core::{
    BlockingCommand, OVERTIME_MAX, Overtime, PopSession, Ticket, Wanted, cancellation, is_cancelled,
};

use super::containers::{STREAM, batch_of, elements, op, require_success, take};
use super::{QueueBug, Queues};
use crate::coordinator::retry_until_reply;
use crate::{lock, turn};

/// The longest wait, after which the client times out or disconnects.
const WAIT_MAX: Duration = Duration::from_millis(800);

enum Outcome {
    Served(Reply),
    Empty,
    Died,
}

impl Queues {
    /// Runs one worker after the other, until faults stop.
    pub(super) async fn work(self) {
        while !self.is_calm() {
            let processing = format!("list:processing-{}", self.ledger().processing.len());
            self.ledger().processing.push(processing.clone());
            let mut session = PopSession::default();
            while !self.is_calm() && self.fetch(&mut session, &processing).await {}
        }
    }

    /// Runs one blocking command. Returns false if the worker has died.
    async fn fetch(&self, session: &mut PopSession, processing: &str) -> bool {
        let line = match self.draw(|it| it.below(6)) {
            0 => "blpop list:urgent list:ready 0".to_owned(),
            1 => "blmpop 0 2 list:ready list:urgent RIGHT COUNT 2".to_owned(),
            2 => "bzpopmin zset:ready 0".to_owned(),
            3 => format!("xreadgroup GROUP g c COUNT 2 BLOCK 0 STREAMS {STREAM} >"),
            _ => format!("blmove list:ready {processing} LEFT RIGHT 0"),
        };
        let reply = match self.block(session, &line).await {
            Outcome::Served(reply) => reply,
            Outcome::Empty => return true,
            Outcome::Died => return false,
        };
        self.check(require_success(&line, &reply));
        let jobs = elements(&reply);
        if line.starts_with("blmove") {
            let moved = elements(&self.call(session, &take(processing, 9)).await);
            if moved != jobs {
                self.check(Err(format!("{line} returned {jobs:?}, but moved {moved:?}")));
            }
        }
        let delivered = self.ledger().deliver(&jobs);
        self.check(delivered);
        true
    }

    async fn block(&self, session: &mut PopSession, line: &str) -> Outcome {
        let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
        let mut blocking = BlockingCommand::parse(op(line), &words).expect("it is valid");
        let (wanted, keys) = (blocking.wanted().clone(), blocking.keys().to_vec());
        let ticket = self.ledger().waiters.arrive(0, wanted, keys);
        let timeout = self.draw(|it| it.duration(Duration::ZERO..WAIT_MAX));
        let deadline = lock(&self.world).now.after(timeout);
        let (mut policy, mut check_at) = (Overtime::default(), deadline);
        let first = self.attempt(session, &mut blocking, &mut policy, (ticket, true));
        let mut outcome = first.await;
        while matches!(outcome, Outcome::Empty) {
            blocking.found_nothing();
            turn().await;
            self.notify();
            let now = lock(&self.world).now;
            if !self.ledger().woken.remove(&ticket) {
                if now < check_at {
                    continue;
                }
                let is_behind = self.ledger().waiters.is_behind(ticket);
                self.check(self.require_nothing_for(ticket, &blocking));
                if check_at > deadline || !policy.needs_attempt(is_behind) {
                    break;
                }
                check_at = deadline.after(OVERTIME_MAX);
            }
            let waiter = (ticket, check_at > deadline);
            outcome = self.attempt(session, &mut blocking, &mut policy, waiter).await;
            self.ledger().summary.woken += u64::from(matches!(outcome, Outcome::Served(_)));
            if check_at > deadline && !policy.keeps_place() {
                break;
            }
        }
        let mut ledger = self.ledger();
        let successors = ledger.waiters.leave(ticket);
        if self.bug != Some(QueueBug::SuccessorSleeps) {
            ledger.woken.extend(successors);
        }
        outcome
    }

    /// Probes the keys, and takes from one if it is this waiter's turn.
    async fn attempt(
        &self,
        session: &mut PopSession,
        blocking: &mut BlockingCommand,
        policy: &mut Overtime,
        (ticket, takes_surplus): (Ticket, bool),
    ) -> Outcome {
        let mut chosen = None;
        let batches = |reads: Vec<Command<'_>>| Vec::from_iter(reads.iter().map(batch_of));
        let mut next = blocking.probe().map(batches);
        while let Some(reads) = next {
            let mut replies = Vec::new();
            for read in &reads {
                replies.push(retry_until_reply(&self.world, read).await);
            }
            let available = match blocking.probed(replies) {
                Ok(available) => available,
                Err(reply) => return Outcome::Served(reply),
            };
            let earliest = self.ledger().waiters.choose(ticket, &available, takes_surplus);
            if chosen.is_none() {
                policy.probed(&available);
            }
            chosen = earliest.or(chosen);
            if chosen.is_none() {
                return Outcome::Empty;
            }
            next = earliest.and_then(|nth| blocking.recheck(nth).map(batches));
        }
        let mut pop = self.wrap(session, blocking.take(chosen));
        let mut cancels = false;
        let reply = loop {
            let request = if cancels { cancellation(&pop) } else { pop.clone() };
            if let Some(reply) = self.send(&request).await {
                break reply;
            }
            if self.draw(|it| it.chance(1, 10)) {
                let mut ledger = self.ledger();
                ledger.summary.deaths += 1;
                ledger.abandoned.push(pop);
                return Outcome::Died;
            }
            if self.bug != Some(QueueBug::ReplyDropped) {
                session.restart();
            }
            cancels = blocking.removes_elements() && self.bug != Some(QueueBug::PopRepeated);
            if self.bug == Some(QueueBug::PopRepeated) {
                pop = self.wrap(session, blocking.take(chosen));
            }
        };
        if !(cancels && is_cancelled(&reply)) && blocking.is_served(&reply) {
            return Outcome::Served(reply);
        }
        // Another client was faster, but a later key may have an element.
        if matches!(blocking.wanted(), Wanted::List | Wanted::SortedSet) {
            self.ledger().woken.insert(ticket);
        }
        Outcome::Empty
    }

    /// Checks for lost wake-ups: a sleeping waiter must not be first in the queue of a non-empty
    /// key.
    fn require_nothing_for(&self, ticket: Ticket, command: &BlockingCommand) -> Result<(), String> {
        let ledger = self.ledger();
        let pops = matches!(command.wanted(), Wanted::List | Wanted::SortedSet);
        for (key, version) in &ledger.versions {
            let mut heads = ledger.waiters.changed(key.as_bytes());
            if pops && version.is_some() && heads.any(|it| it == ticket) {
                return Err(format!("the first waiter of {key} was not woken"));
            }
        }
        Ok(())
    }
}
