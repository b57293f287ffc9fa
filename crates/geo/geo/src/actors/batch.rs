//! Client operations and their results.

use std::sync::Arc;

use actors::Reply;
use bytes::Bytes;
use geo_core::{AccountError, Balance, KeyReused, Session};
use thiserror::Error;

/// A change to a watched key.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// The key.
    pub key: Bytes,
    /// Its current value.
    pub value: Option<Bytes>,
    /// It reports a write by this actor's own clients. Each such write has an event, even one that
    /// lost.
    pub is_own: bool,
    /// The key's entry has changed.
    pub is_news: bool,
}

/// One client's operations, and the channel for their answers.
#[derive(Debug)]
pub struct Batch {
    /// The client's session.
    pub session: Session,
    /// The operations, in order.
    pub operations: Vec<Operation>,
    /// Receives one answer per operation, and the updated session.
    pub reply: Reply<Answers>,
}

/// The answers to a [`Batch`], unless it was refused as a whole.
pub type Answers = Result<(Vec<Answer>, Session), Refusal>;

/// A client operation.
#[derive(Clone, Debug)]
pub enum Operation {
    /// A key's value.
    Get(Bytes),
    /// Stores a value, or deletes the key.
    Put(Bytes, Option<Bytes>),
    /// Lists the keys that store a value: their prefix, the key to start after, and a limit.
    List(Bytes, Option<Bytes>, usize),
    /// As `List`, with the counters that store none: all keys that `Get` finds.
    ListStrings(Bytes, Option<Bytes>, usize),
    /// Adds to a counter.
    Add(Bytes, i64),
    /// A counter's value.
    Count(Bytes),
    /// Adds a member to a set, or removes it.
    Member(Bytes, Bytes, bool),
    /// One page of a set's members, after the given one.
    Members(Bytes, Option<Bytes>),
    /// Deposits into an account.
    Deposit(Bytes, u64),
    /// Spends from an account. If true, missing coins are requested from other regions.
    Spend(Bytes, u64, bool),
    /// Moves coins from one account to another, with the flag of `Spend`.
    Transfer(Bytes, Bytes, u64, bool),
    /// An account's balance.
    Balance(Bytes),
    /// One page of the names of counters, sets or accounts, after the given name.
    Names(Collection, Option<Bytes>),
}

/// A kind of named value that consists of several keys.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Collection {
    /// Counters that were added to, and have not been deleted or expired since.
    Counters,
    /// Sets with at least one member.
    Sets,
    /// Accounts that ever had a deposit.
    Accounts,
}

/// The result of an operation.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// A write has succeeded.
    Done,
    /// A key's value.
    Value(Option<Bytes>),
    /// Keys and values, and whether more follow.
    Entries(Vec<(Bytes, Bytes)>, bool),
    /// A counter's value.
    Number(i64),
    /// An account's balance.
    Balance(Balance),
}

/// The reason for refusing a batch.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum Refusal {
    /// The actor's replica is not ready yet.
    #[error("the region is starting: try again in a moment")]
    Starting,
    /// The actor lacks writes that the session has seen.
    #[error("writes that this session has seen did not reach this region within 2 s")]
    Behind,
    /// Too much is in flight.
    #[error("too many requests in flight: slow down and try again")]
    Busy,
    /// The log write failed.
    #[error("cannot write to the disk: {0}")]
    Disk(Arc<str>),
    /// The counter or account would be too large.
    #[error("{0}")]
    Overflow(Box<str>),
    /// The account refused the operation.
    #[error(transparent)]
    Account(#[from] AccountError),
    /// The region is stopping.
    #[error("the region is stopping")]
    Gone,
    /// The actor panicked, so the outcome is unknown.
    #[error("the outcome is unknown: the actor failed")]
    Unknown,
    /// The region has not loaded the store, so the answer could be incomplete.
    #[error("this region is still loading the store: try again, or ask another region")]
    Loading,
    /// Another running region has this region's name.
    #[error("another running region has this region's name: see `kontiki geo status`")]
    NameTaken,
    /// The idempotency key belongs to a different request.
    #[error(transparent)]
    KeyReused(#[from] KeyReused),
    /// The process has reached its memory limit.
    #[error("the region has reached its memory limit: delete keys, or raise --max-memory")]
    OutOfMemory,
}

impl Operation {
    /// The key of a `Get` or `Put`.
    pub(crate) fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Get(key) | Self::Put(key, _) => Some(key),
            _ => None,
        }
    }

    /// The key that it creates if that is missing.
    pub(crate) fn creates(&self) -> Option<&[u8]> {
        match self {
            Self::Put(key, Some(_)) | Self::Add(key, _) | Self::Member(key, _, true) => Some(key),
            _ => None,
        }
    }

    pub(crate) const fn writes(&self) -> bool {
        !matches!(
            self,
            Self::Get(_)
                | Self::List(..)
                | Self::Count(_)
                | Self::Members(..)
                | Self::Balance(_)
                | Self::Names(..)
        )
    }
}
