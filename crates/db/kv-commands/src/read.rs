//! Reads of named keys.
//!
//! A read has two halves. Its *query* makes one `kv-core` read for each key; that runs where the
//! key is, and returns only its result. Its *format* writes the results as one reply. On a local
//! view the format runs each query when it needs the result, and borrows values. Otherwise
//! the caller runs [`Read::commands`] first, and the format consumes their replies in order.

use std::borrow::Cow;

use kv_core::collections::{Token, tokens};
use kv_core::opcode::Records;
use kv_core::{ClusterTime, Command, Kind, Meta, Reply, Seen};
use resp::{Encoder, Request};

use crate::arguments::is_key;
use crate::call;
use crate::error::CommandError;
use crate::reply::{Shape, write_reply};
use crate::spec::Spec;

pub(crate) type Queried<'a> = Result<Command<'a>, CommandError>;
pub(crate) type Done = Result<(), CommandError>;

/// Makes the read for one key of a request.
pub(crate) type Query = for<'a> fn(&Request<'a>, &'a [u8]) -> Queried<'a>;

/// Writes the reply. It takes the result of each key once, in the order of the keys.
pub(crate) type Format = fn(&mut Results<'_>, &Request<'_>, &mut Encoder<'_>) -> Done;

/// The implementation of a read.
#[derive(Clone, Copy, Debug)]
pub struct Read {
    pub(crate) query: Query,
    pub(crate) format: Format,
}

/// The source of a read's results.
pub enum Source<'s> {
    /// Records that are available locally.
    Local(&'s mut dyn Records<Error = CommandError>),
    /// The replies to [`Read::commands`].
    Replies(&'s [Reply]),
}

/// Keyspace hits and misses, as `INFO` reports them.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Hits {
    /// Values that were found.
    pub hits: u64,
    /// Values that were absent.
    pub misses: u64,
}

/// The source of `OBJECT FREQ` and `IDLETIME`.
pub trait AccessCounts {
    /// The recent accesses to a key; `None` if they are not counted.
    fn frequency(&self, key: &[u8]) -> Option<u64>;

    /// A lower bound on the time since the last access; `None` if accesses are counted instead.
    fn idle_ms(&self, key: &[u8]) -> Option<u64> {
        self.frequency(key).is_none().then_some(0)
    }
}

impl AccessCounts for () {
    fn frequency(&self, _: &[u8]) -> Option<u64> {
        None
    }
}

/// The caller's side of a run of reads.
pub struct Context<'c> {
    /// The node's estimate of cluster time in milliseconds. Called only by reads that need it.
    now_ms: &'c dyn Fn() -> u64,
    accesses: &'c dyn AccessCounts,
    /// Counted by the reads.
    pub hits: Hits,
}

impl<'c> Context<'c> {
    /// A context that has counted nothing yet.
    pub fn new(now_ms: &'c dyn Fn() -> u64) -> Self {
        let hits = Hits::default();
        Self { now_ms, accesses: &(), hits }
    }

    /// The same with access counts.
    #[must_use]
    pub const fn with_accesses(self, accesses: &'c dyn AccessCounts) -> Self {
        Self { accesses, ..self }
    }
}

impl core::fmt::Debug for Source<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Local(_) => f.write_str("Local"),
            Self::Replies(replies) => f.debug_tuple("Replies").field(replies).finish(),
        }
    }
}

impl core::fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut fields = f.debug_struct("Context");
        fields.field("hits", &self.hits).finish_non_exhaustive()
    }
}

impl Read {
    /// Makes the commands of a request: one for each key that can exist.
    ///
    /// # Errors
    ///
    /// When the arguments are invalid.
    pub fn commands<'a>(
        self,
        spec: &Spec,
        request: &Request<'a>,
    ) -> Result<Vec<Command<'a>>, CommandError> {
        if let Some(op) = spec.op {
            return Ok(vec![call::command(op, request)?]);
        }
        let keys = spec.keys.of(request).filter(|key| is_key(key));
        keys.map(|key| (self.query)(request, key)).collect()
    }

    /// Writes the reply to a request.
    ///
    /// # Errors
    ///
    /// When the reply is an error. Nothing was written then.
    #[inline]
    pub fn answer(
        self,
        spec: &Spec,
        request: &Request<'_>,
        source: Source<'_>,
        context: &mut Context<'_>,
        out: &mut Encoder<'_>,
    ) -> Result<(), CommandError> {
        if let Some(op) = spec.op {
            return call::answer((op, spec.role), request, source, context.now_ms, out);
        }
        let mut results = Results {
            spec,
            query: self.query,
            request: *request,
            // Rebuilt, so that its lifetime can shrink to that of the other borrows.
            source: match source {
                Source::Local(records) => Source::Local(records),
                Source::Replies(replies) => Source::Replies(replies),
            },
            now_ms: context.now_ms,
            accesses: context.accesses,
            hits: &mut context.hits,
        };
        let before = out.len();
        (self.format)(&mut results, request, out).inspect_err(|_| out.truncate(before))
    }
}

/// The results of a read's queries.
pub(crate) struct Results<'r> {
    spec: &'r Spec,
    query: Query,
    request: Request<'r>,
    source: Source<'r>,
    now_ms: &'r dyn Fn() -> u64,
    pub(crate) accesses: &'r dyn AccessCounts,
    hits: &'r mut Hits,
}

impl Results<'_> {
    /// The result of any query.
    pub(crate) fn reply(&mut self, key: &[u8]) -> Result<Reply, CommandError> {
        let command = (self.query)(&self.request, key)?;
        let absent = Seen { time: ClusterTime::default(), record: None };
        let compute = |mut seen: &Seen| {
            let Ok(reply) = command.read(&mut seen).ok_or(CommandError::NO_REPLY)?;
            Ok::<_, CommandError>(reply)
        };
        let reply = match &mut self.source {
            Source::Local(records) => {
                command.read(&mut **records).ok_or(CommandError::NO_REPLY)??
            }
            Source::Replies(replies) => match next(replies, key, self.spec)? {
                None => compute(&absent)?,
                Some(Reply::Seen(seen)) => compute(seen)?,
                Some(reply) => reply.clone(),
            },
        };
        match reply {
            Reply::Error(error) => Err(CommandError::of_reply(error, self.spec.name)),
            reply => Ok(reply),
        }
    }

    /// The result of the query [`value`], without a copy.
    #[inline]
    pub(crate) fn value(&mut self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>, CommandError> {
        let found = match &mut self.source {
            Source::Local(records) => records.get(key)?,
            Source::Replies(replies) => match next(replies, key, self.spec)? {
                None => None,
                Some(Reply::Value(value)) => return Ok(value.as_deref().map(Cow::Borrowed)),
                Some(Reply::Output(output)) => {
                    return match tokens(output).next() {
                        Some(Token::Bulk(value)) => Ok(Some(Cow::Borrowed(value))),
                        Some(Token::Error(text)) => Err(CommandError::new(text)),
                        _ => Err(CommandError::NO_REPLY),
                    };
                }
                Some(Reply::Seen(seen)) => {
                    let record = seen.record.as_ref();
                    record.map(|(meta, value)| (*meta, Cow::Borrowed(&value[..])))
                }
                Some(_) => return Err(CommandError::NO_REPLY),
            },
        };
        match found {
            Some((meta, value)) if meta.kind == Kind::String => Ok(Some(value)),
            Some((meta, _)) if meta.kind == Kind::LargeString => {
                Err(CommandError::ANSWER_TOO_LARGE)
            }
            Some((meta, _)) if meta.kind.is_collection() => Err(CommandError::WRONG_TYPE),
            _ => Ok(None),
        }
    }

    /// Writes the result of the query [`value`], and counts it as a hit or a miss.
    #[inline]
    pub(crate) fn write_value(&mut self, key: &[u8], out: &mut Encoder<'_>) -> Done {
        let value = self.value(key)?;
        let is_hit = value.is_some();
        out.optional_bulk(value.as_deref());
        self.hits.hits += u64::from(is_hit);
        self.hits.misses += u64::from(!is_hit);
        Ok(())
    }

    /// Fails if the values of the remaining keys exceed a size. It takes no result.
    pub(crate) fn check_values<'k>(
        &mut self,
        keys: impl Iterator<Item = &'k [u8]>,
        bytes_max: usize,
    ) -> Done {
        // Replies are in memory already, and were limited where they were read.
        let Source::Local(records) = &mut self.source else {
            return Ok(());
        };
        let mut bytes_left = bytes_max;
        for key in keys {
            let string = records.get(key)?.filter(|(meta, _)| meta.kind == Kind::String);
            let bytes = string.map_or(0, |(_, value)| value.len());
            bytes_left = bytes_left.checked_sub(bytes).ok_or(CommandError::REPLY_TOO_LARGE)?;
        }
        Ok(())
    }

    /// The result of the query [`meta`], with the time at which it was read.
    pub(crate) fn meta(&mut self, key: &[u8]) -> Result<Option<(Meta, ClusterTime)>, CommandError> {
        let found = match &mut self.source {
            Source::Local(records) => {
                let time = records.time();
                records.get(key)?.map(|(meta, _)| (meta, time))
            }
            Source::Replies(replies) => match next(replies, key, self.spec)? {
                None => None,
                Some(Reply::Seen(seen)) => seen.record.as_ref().map(|it| (it.0, seen.time)),
                Some(_) => return Err(CommandError::NO_REPLY),
            },
        };
        Ok(found.filter(|(meta, _)| !meta.kind.is_hidden()))
    }

    /// See [`Context::now_ms`].
    pub(crate) fn now_ms(&self) -> u64 {
        (self.now_ms)()
    }

    fn write(&mut self, shape: Shape, out: &mut Encoder<'_>) -> Done {
        let key = self.spec.keys.of(&self.request).next();
        let reply = self.reply(key.ok_or(CommandError::SYNTAX)?)?;
        write_reply(&reply, self.spec.name, shape, out);
        Ok(())
    }
}

/// Takes the reply for a key. `None` for a key that cannot exist: no command was sent for it.
fn next<'r>(
    replies: &mut &'r [Reply],
    key: &[u8],
    spec: &Spec,
) -> Result<Option<&'r Reply>, CommandError> {
    if !is_key(key) {
        return Ok(None);
    }
    match replies.split_off_first().ok_or(CommandError::NO_REPLY)? {
        Reply::Error(error) => Err(CommandError::of_reply(*error, spec.name)),
        reply => Ok(Some(reply)),
    }
}

/// The query for a whole value.
pub(crate) fn value<'a>(_: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    Ok(Command::Get { key })
}

/// The query for a key's type, version and deadline.
pub(crate) fn meta<'a>(_: &Request<'a>, key: &'a [u8]) -> Queried<'a> {
    let with_value = false;
    Ok(Command::Look { key, with_value })
}

/// The format of a single-key read whose result is its reply.
pub(crate) fn plain(results: &mut Results<'_>, _: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    results.write(Shape::Plain, out)
}

/// As [`plain`], with 0 in place of null.
pub(crate) fn zero_if_absent(
    results: &mut Results<'_>,
    _: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    results.write(Shape::Flag, out)
}
