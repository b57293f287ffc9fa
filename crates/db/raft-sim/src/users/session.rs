//! A session whose transactions must take effect exactly once, atomically.

use kv_core::overlay::OptimisticCommand;
use kv_core::{Batch, Command, Compare, Once, Reply, RequestName, Transaction};
use sim::Violation;

use super::Outcomes;

/// One of two keys whose values always sum to zero. The hash tag puts all keys of transactions into
/// one slot.
pub(super) const LEFT: &[u8] = b"{db}left";
pub(super) const RIGHT: &[u8] = b"{db}right";
/// A key that never exists.
const MISSING: &[u8] = b"{db}missing";

/// Longer than any randomized run.
const KEEP_MS: u64 = 3_600_000;

/// One session.
#[derive(Debug)]
pub(super) struct Session {
    name: String,
    /// A key that only this session writes.
    own: String,
    /// The number of acknowledged transactions.
    done: u64,
    /// The number of transactions after which it next reserves a contended key.
    reserves_at: Option<u64>,
    /// How long the database keeps a reply for a retry.
    pub(super) keep_ms: u64,
}

impl Session {
    pub(super) fn new(number: u64, reserves: bool) -> Self {
        Self {
            name: format!("session {number}"),
            own: format!("{{db}}own {number}"),
            done: 0,
            reserves_at: reserves.then_some(0),
            keep_ms: KEEP_MS,
        }
    }

    /// The next transaction, always the same until it is answered.
    pub(super) fn ask(&self, batch: &mut Batch) {
        if self.reserves_at == Some(self.done) {
            let reserve = OptimisticCommand::Reserve { keys: vec![LEFT], for_ms: 100 };
            batch.push(&Command::Optimistic(reserve));
            return;
        }
        let own = self.own.as_bytes();
        let sequence = self.done + 1;
        let amount = i64::try_from(sequence % 9 + 1).expect("below 10");
        let transaction = Transaction {
            // Each transaction writes the key once.
            compares: vec![Compare::version(own, self.done)],
            then: vec![
                Command::Increment { key: LEFT, by: amount },
                Command::Increment { key: own, by: 1 },
                // This command fails, which must not stop the others from taking effect.
                Command::Rename { source: MISSING, target: MISSING, only_if_absent: false },
                Command::Increment { key: RIGHT, by: -amount },
            ],
            otherwise: Vec::new(),
        };
        let name = RequestName {
            bytes: self.name.as_bytes(),
            sequence,
            previous: None,
            keep_ms: self.keep_ms,
        };
        let command = Command::Transaction(Box::new(transaction));
        batch.push(&Command::Once(Box::new(Once { name, command })));
        // The other reservations expire.
        if self.reserves_at.is_some() && self.done.is_multiple_of(6) {
            batch.push(&Command::Optimistic(OptimisticCommand::Release { key: LEFT }));
        }
    }

    /// Its name and its current request in words.
    pub(super) fn describe(&self) -> (String, String) {
        (self.name.clone(), format!("transaction {}", self.done + 1))
    }

    pub(super) fn hear(&mut self, reply: &Reply, outcomes: &mut Outcomes) -> Result<(), Violation> {
        if self.reserves_at == Some(self.done) {
            self.reserves_at = Some(self.done + 3);
            return Ok(());
        }
        let name = &self.name;
        let count = self.done + 1;
        let replies = match reply {
            Reply::Transaction(done) if done.succeeded => &done.replies,
            other => {
                let detail = format!("{name}: request {count} was answered with {other:?}");
                return Err(Violation::new("sessions", detail));
            }
        };
        if replies.len() != 4 {
            let detail = format!("{name}: half of request {count} was answered: {replies:?}");
            return Err(Violation::new("transactions", detail));
        }
        let expected = i64::try_from(count).expect("a run has an end");
        if replies[1] != Reply::Integer(expected) {
            let detail = format!("{name}: request {count} counted {:?}", replies[1]);
            return Err(Violation::new("sessions", detail));
        }
        self.done = count;
        outcomes.transactions += 1;
        Ok(())
    }
}
