//! Clients' writes, as commands of the database.

use bytes::{Bytes, BytesMut};
use kv_core::{AppendReturning, Batch, Condition, Put, Reply, ReplyError};
use sim::linear::{Operation, Outcome};

use crate::database;

/// A write of a client; its number is never used twice.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Command {
    /// Unique in a run.
    pub number: u64,
    /// The key.
    pub key: u8,
    /// The operation.
    pub operation: Operation,
}

impl Command {
    /// The operation as a batch, tagged with a `Get` whose key encodes the command's number. The
    /// tag identifies the command in the log.
    #[must_use]
    pub fn batch(&self) -> Batch {
        let key = &[self.key][..];
        let mut batch = Batch::new();
        batch.push(&match &self.operation {
            Operation::Get => kv_core::Command::Get { key },
            Operation::Put(value) => kv_core::Command::Put(Put::new(key, value)),
            Operation::Append(value) => {
                kv_core::Command::Append { key, value, returning: AppendReturning::NewLength }
            }
            Operation::Delete => kv_core::Command::Delete { keys: vec![key] },
            Operation::CompareAndSet { expected, value } => kv_core::Command::Put(Put {
                condition: expected.as_deref().map_or(Condition::IfAbsent, Condition::IfValue),
                ..Put::new(key, value)
            }),
        });
        let key = &self.number.to_le_bytes();
        batch.push(&kv_core::Command::Get { key });
        batch
    }

    /// Encodes the command as the payload of a log entry of its own.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut payload = BytesMut::new();
        kv_core::begin_payload(&mut payload, 1);
        payload.extend_from_slice(self.batch().bytes());
        payload.freeze()
    }

    /// Returns the number of the first client command in a log entry's payload, if it has one.
    #[must_use]
    pub fn number_of(payload: &[u8]) -> Option<u64> {
        numbers(payload).next()
    }
}

/// Interprets the replies to a [`Command::batch`]; `None` if they do not fit this operation.
pub(crate) fn outcome(operation: &Operation, replies: &[Reply]) -> Option<Outcome> {
    let [reply, Reply::Value(None)] = replies else {
        return None;
    };
    match (operation, reply) {
        (Operation::Put(_) | Operation::CompareAndSet { .. }, Reply::Ok)
        | (Operation::Append(_) | Operation::Delete, Reply::Integer(_)) => Some(Outcome::Done),
        (
            Operation::CompareAndSet { .. },
            Reply::Nil | Reply::Error(ReplyError::ValueMismatch { .. }),
        ) => Some(Outcome::Refused),
        _ => None,
    }
}

/// The numbers of the commands in an entry.
pub(crate) fn numbers(payload: &[u8]) -> impl Iterator<Item = u64> {
    let mut rest = database::commands(payload).unwrap_or_default();
    let commands = core::iter::from_fn(move || kv_core::Command::decode(&mut rest).ok());
    commands.filter_map(|command| match command {
        kv_core::Command::Get { key } => key.try_into().ok().map(u64::from_le_bytes),
        _ => None,
    })
}
