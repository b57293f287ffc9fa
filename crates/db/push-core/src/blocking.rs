//! Splits a blocking command into steps that do not block.
//!
//! Each attempt first *probes* the keys with one read each, so a client that finds nothing writes
//! nothing to the log. It then *takes* from one key, so keys in several groups need no transaction.

use core::ops::Range;
use core::time::Duration;

use bytes::Bytes;
use kv_core::collections::{Blocking, Call, Op, Token, is, parse_timeout, tokens};
use kv_core::limits::{BATCH_COMMANDS_MAX, KEY_BYTES_MAX};
use kv_core::number::parse_i64;
use kv_core::value::Kind;
use kv_core::{ClusterTime, Command, MapTable, Reply, ReplyError, Seen, StateMachine};

use crate::waiters::Wanted;

/// A valid command that may have to wait.
#[derive(Clone, Debug)]
pub struct BlockingCommand {
    op: &'static Op,
    /// The arguments, starting with the command's name.
    args: Vec<Bytes>,
    /// The positions of the keys that it waits for.
    keys: Range<usize>,
    wanted: Wanted,
    timeout: Duration,
    /// It also claims the pending entries that have been idle for this long.
    claim_idle: Option<Duration>,
    /// An attempt has completed and found nothing. From then on a key of another type counts as
    /// empty, as in Redis.
    has_waited: bool,
}

impl BlockingCommand {
    /// Parses the arguments of a command, its name included. `None` if it is invalid or has no
    /// `BLOCK` option: run as an ordinary command, it then gives the right reply.
    #[must_use]
    pub fn parse(op: &'static Op, args: &[&[u8]]) -> Option<Self> {
        let mut positions = Vec::new();
        op.key_positions(args, |at| positions.push(at));
        let mut keys = *positions.first()?..positions.last()? + 1;
        let element = |kind, timeout: &[u8]| {
            let wanted = if kind == Kind::List { Wanted::List } else { Wanted::SortedSet };
            Some((wanted, parse_timeout(timeout).ok()?))
        };
        let mut claim_idle = None;
        let (wanted, timeout) = match op.blocking? {
            Blocking::Pop(kind) => element(kind, args.last()?)?,
            Blocking::MultiPop(kind) => element(kind, args[1])?,
            Blocking::Move => element(Kind::List, args.last()?)?,
            Blocking::Stream => stream_options(&args[1..keys.start - 1], &mut claim_idle)?,
        };
        if op.blocking == Some(Blocking::Move) {
            keys.end = keys.start + 1;
        }
        let command = Self {
            op,
            args: args.iter().map(|it| Bytes::copy_from_slice(it)).collect(),
            keys,
            wanted,
            timeout,
            claim_idle,
            has_waited: false,
        };
        let Ok(reply) = match command.wanted {
            // A consumer group's first attempt is the command itself, which validates it.
            Wanted::Group(_) => return Some(command),
            Wanted::Entries => {
                command.whole().read(&mut &Seen { time: ClusterTime::default(), record: None })?
            }
            _ => StateMachine::default().execute(&mut MapTable::default(), &command.whole(), true),
        };
        is_null(&reply).then_some(command)
    }

    /// Returns true if the keys fit in one batch and none exceeds the key size limit.
    #[must_use]
    pub fn is_within_limits(&self) -> bool {
        let keys = self.keys();
        keys.len() <= BATCH_COMMANDS_MAX && keys.iter().all(|key| key.len() <= KEY_BYTES_MAX)
    }

    /// The keys that it waits for, in the order of preference.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.args[self.keys.clone()]
    }

    /// What it waits for.
    #[must_use]
    pub const fn wanted(&self) -> &Wanted {
        &self.wanted
    }

    /// Whether its reply is the only copy of the elements that it takes.
    #[must_use]
    pub const fn removes_elements(&self) -> bool {
        matches!(self.op.blocking, Some(Blocking::Pop(_) | Blocking::MultiPop(_)))
    }

    /// The key to which it moves an element, if any.
    #[must_use]
    pub fn destination(&self) -> Option<&[u8]> {
        (self.op.blocking == Some(Blocking::Move)).then(|| &self.args[self.keys.end][..])
    }

    /// The longest wait; `None` for no limit.
    #[must_use]
    pub fn timeout(&self) -> Option<Duration> {
        Some(self.timeout).filter(|timeout| !timeout.is_zero())
    }

    /// The reads with which an attempt starts, one per key, unless it starts with [`Self::take`].
    ///
    /// They must not run as a cross-shard transaction: under contention that locks the keys, and
    /// many waiters would lock out the pushes and pops.
    #[must_use]
    pub fn probe(&self) -> Option<Vec<Command<'_>>> {
        let (op, group) = match &self.wanted {
            Wanted::List => (const { Op::named("llen") }, None),
            Wanted::SortedSet => (const { Op::named("zcard") }, None),
            Wanted::Group(name) if self.has_waited => {
                (Op::named("stream.undelivered"), Some(&**name))
            }
            Wanted::Entries if self.args[self.keys.end..].iter().any(|id| id == "$") => {
                (Op::named("stream.last-id"), None)
            }
            Wanted::Group(_) | Wanted::Entries => return None,
        };
        let keys = self.keys().iter();
        let reads = keys.map(|key| Call::new(op, [&**key].into_iter().chain(group), 0));
        Some(reads.map(Command::Call).collect())
    }

    /// Whether it also waits for pending entries to become idle, which no write announces.
    #[must_use]
    pub const fn claims(&self) -> bool {
        self.claim_idle.is_some()
    }

    /// The reads that find the next entry to claim. There are none before the command has waited.
    #[must_use]
    pub fn probe_claims(&self) -> Option<Vec<Command<'_>>> {
        let Wanted::Group(group) = &self.wanted else { return None };
        let op = const { Op::named("stream.oldest-delivery") };
        let reads = self.keys().iter().map(|key| Call::new(op, [&**key, &**group], 0));
        (self.claims() && self.has_waited).then(|| reads.map(Command::Call).collect())
    }

    /// The least time until there is an entry to claim, by the replies to [`Self::probe_claims`] and
    /// the date `now`. An entry that is not pending yet cannot be due sooner.
    #[must_use]
    pub fn time_to_claim(&self, replies: &[Reply], now: Duration) -> Option<Duration> {
        let delivered = replies.iter().filter_map(|reply| match reply {
            Reply::Integer(date_ms) => Some(Duration::from_millis(date_ms.unsigned_abs())),
            _ => None,
        });
        let idle = self.claim_idle?;
        Some(match delivered.min() {
            Some(oldest) => idle.saturating_sub(now.saturating_sub(oldest)),
            // Zero would mean that an entry is due.
            None => idle.max(Duration::from_millis(1)),
        })
    }

    /// The reads to repeat before taking from the key with this index, if the probe was not atomic.
    ///
    /// A transaction may have pushed to both an earlier key and the chosen key between their two
    /// reads. If the earlier keys are still empty now, they were empty while the chosen key had its
    /// element. Otherwise one of them is chosen, and rechecked in turn.
    #[must_use]
    pub fn recheck(&self, chosen: usize) -> Option<Vec<Command<'_>>> {
        if chosen == 0 || !self.wanted.is_counted() {
            return None;
        }
        let mut reads = self.probe()?;
        reads.truncate(chosen);
        Some(reads)
    }

    /// Turns the replies to [`Self::probe`] or [`Self::recheck`] into the element count of each key.
    ///
    /// # Errors
    ///
    /// The reply with which the command ends.
    pub fn probed(&mut self, replies: Vec<Reply>) -> Result<Vec<u64>, Reply> {
        let is_group = matches!(self.wanted, Wanted::Group(_));
        let mut available = Vec::new();
        for (nth, reply) in replies.into_iter().enumerate() {
            // Redis checks the types only up to the first key that has an element.
            let is_reached = !self.has_waited && available.iter().all(|count| *count == 0);
            available.push(match (&reply, self.args.get_mut(self.keys.end + nth)) {
                (Reply::Integer(count), _) => count.unsigned_abs(),
                (Reply::Output(output), Some(id))
                    if let Some(Token::Bulk(last)) = tokens(output).next() =>
                {
                    if id == "$" {
                        *id = Bytes::copy_from_slice(last);
                    }
                    1
                }
                (Reply::Error(ReplyError::WrongType), _) if !is_group && !is_reached => 0,
                _ => return Err(reply),
            });
        }
        Ok(available)
    }

    /// The command that takes from the key with this index; for `None`, from any.
    #[must_use]
    pub fn take(&self, nth: Option<usize>) -> Command<'_> {
        let Some(nth) = nth.filter(|_| self.wanted != Wanted::Entries) else {
            return self.whole();
        };
        let mut args: Vec<&[u8]> = self.args[..self.keys.start].iter().map(|it| &**it).collect();
        if matches!(self.op.blocking, Some(Blocking::MultiPop(_))) {
            args[2] = b"1";
        }
        args.push(&self.keys()[nth]);
        let rest = &self.args[self.keys.end..];
        match self.wanted {
            Wanted::Group(_) => args.push(&rest[nth]),
            _ => args.extend(rest.iter().map(|it| &**it)),
        }
        Command::Call(Call::new(self.op, args.into_iter().skip(1), 0))
    }

    /// Whether the reply to [`Self::take`] ends the command.
    #[must_use]
    pub fn is_served(&self, reply: &Reply) -> bool {
        // With several keys, to wait for this one would hide the entries of the others.
        let is_other_type = *reply == Reply::Error(ReplyError::WrongType) && self.keys.len() == 1;
        !(is_null(reply) || is_other_type && self.has_waited && self.wanted == Wanted::Entries)
    }

    /// Records that an attempt has found nothing.
    pub const fn found_nothing(&mut self) {
        self.has_waited = true;
    }

    fn whole(&self) -> Command<'_> {
        Command::Call(Call::new(self.op, self.args[1..].iter().map(|it| &**it), 0))
    }
}

/// Reads the options before `STREAMS`.
fn stream_options(
    options: &[&[u8]],
    claim_idle: &mut Option<Duration>,
) -> Option<(Wanted, Duration)> {
    let (mut wanted, mut timeout) = (Wanted::Entries, None);
    let mut words = options.iter();
    let duration = |text| Some(Duration::from_millis(u64::try_from(parse_i64(text)?).ok()?));
    while let Some(word) = words.next() {
        if is(word, "BLOCK") {
            timeout = Some(duration(words.next()?)?);
        } else if is(word, "CLAIM") {
            *claim_idle = Some(duration(words.next()?)?);
        } else if is(word, "GROUP") {
            wanted = Wanted::Group(Bytes::copy_from_slice(words.next()?));
            words.next()?;
        } else if is(word, "COUNT") {
            words.next()?;
        }
    }
    Some((wanted, timeout?))
}

fn is_null(reply: &Reply) -> bool {
    let Reply::Output(output) = reply else {
        return false;
    };
    matches!(tokens(output).next(), Some(Token::Nil | Token::NilArray))
}
