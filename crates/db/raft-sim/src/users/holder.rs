//! Lock holders, which increment a counter with their fencing token.

use std::collections::BTreeMap;

use kv_core::{Batch, Claimant, Command, Fence, Fenced, LockCommand, Put, Reply, ReplyError};
use sim::Violation;
use stdx::Prng;

use super::Outcomes;

const LOCK: &[u8] = b"lock";
const COUNT: &[u8] = b"count";

/// The lock's TTL, and the timeout for acquiring it.
const TTL_MS: u64 = 500;
const WAIT_MS: u64 = 2_000;

/// Every counter value that was written, with its fencing token.
#[derive(Debug, Default)]
pub(super) struct Counts(BTreeMap<u64, u64>);

/// A client that takes the lock repeatedly, each time as a new owner.
#[derive(Debug)]
pub(super) struct Holder {
    number: u64,
    round: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Waits,
    Reads { token: u64 },
    Writes { token: u64, count: u64 },
    Leaves { token: u64 },
}

impl Holder {
    pub(super) const fn new(number: u64) -> Self {
        Self { number, round: 0, phase: Phase::Waits }
    }

    pub(super) fn ask(&self, batch: &mut Batch) {
        let name = LOCK;
        match self.phase {
            Phase::Waits => batch.push(&Command::Lock(LockCommand::Acquire {
                name,
                owner: format!("{} {}", self.number, self.round).as_bytes(),
                ttl_ms: TTL_MS,
                wait_ms: WAIT_MS,
            })),
            Phase::Reads { .. } => batch.push(&Command::Get { key: COUNT }),
            Phase::Writes { token, count } => {
                let value = count.to_string();
                let command = Command::Put(Put::new(COUNT, value.as_bytes()));
                let fence = Fence { name, token };
                batch.push(&Command::Fenced(Box::new(Fenced { fence, command })));
            }
            Phase::Leaves { token } => batch
                .push(&Command::Lock(LockCommand::Release { name, who: Claimant::Token(token) })),
        }
    }

    /// Its name and its current request in words.
    pub(super) fn describe(&self) -> (String, String) {
        let request = match self.phase {
            Phase::Waits => "acquire the lock".to_owned(),
            Phase::Reads { .. } => "get count".to_owned(),
            Phase::Writes { token, count } => format!("put count {count} with token {token}"),
            Phase::Leaves { token } => format!("release the lock with token {token}"),
        };
        (format!("locker {}", self.number), request)
    }

    pub(super) fn hear(
        &mut self,
        reply: &Reply,
        counts: &mut Counts,
        prng: &mut Prng,
        outcomes: &mut Outcomes,
    ) -> Result<(), Violation> {
        match (self.phase, reply) {
            (Phase::Waits, Reply::Version(token)) => self.phase = Phase::Reads { token: *token },
            (Phase::Waits, Reply::Integer(_)) => {}
            (Phase::Waits, Reply::Nil) | (Phase::Leaves { .. }, Reply::Integer(_)) => self.leave(),
            (Phase::Reads { token }, Reply::Value(value)) => {
                let text = value.as_deref().unwrap_or(b"0");
                let count = core::str::from_utf8(text).ok().and_then(|it| it.parse().ok());
                let count: u64 = count.expect("holders write numbers");
                let count = count + 1;
                self.phase = Phase::Writes { token, count };
            }
            (Phase::Writes { token, count }, Reply::Ok) => {
                counts.add(count, token)?;
                outcomes.counted += 1;
                // Some crash without releasing the lock.
                if prng.chance(1, 4) {
                    self.leave();
                } else {
                    self.phase = Phase::Leaves { token };
                }
            }
            (Phase::Writes { .. }, Reply::Error(ReplyError::Fenced { .. })) => {
                outcomes.fenced += 1;
                self.leave();
            }
            (phase, other) => {
                let detail = format!("{phase:?} was answered with {other:?}");
                return Err(Violation::new("locks", detail));
            }
        }
        Ok(())
    }

    const fn leave(&mut self) {
        self.round += 1;
        self.phase = Phase::Waits;
    }
}

impl Counts {
    /// Checks that each value is written once, and a later one with a later token.
    fn add(&mut self, count: u64, token: u64) -> Result<(), Violation> {
        let twice = self.0.insert(count, token).map(|other| (count, other));
        let before = self.0.range(..count).next_back();
        let before = before.filter(|(_, other)| **other >= token);
        let after = self.0.range(count + 1..).next();
        let after = after.filter(|(_, other)| **other <= token);
        let odd = before.or(after).map(|(count, token)| (*count, *token));
        twice.or(odd).map_or(Ok(()), |(other, other_token)| {
            let detail =
                format!("{count} was written under token {token}, and {other} under {other_token}");
            Err(Violation::new("locks", detail))
        })
    }
}
