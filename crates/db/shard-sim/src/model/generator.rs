//! Seeded generation of requests, encoded as a frontend would.

use kv_core::{
    AppendReturning, Batch, Command, Compare, Condition, Deadline, ExpireCondition, Expiry, Fence,
    Fenced, ListQuery, Put, Returning, Transaction,
};
use shard_core::{Order, anchor};
use stdx::Prng;

use super::bugs::RoutingBug;
use crate::clients::{name, once};

/// Few keys, so that commands conflict. Two share a slot.
pub(super) const KEYS: [&[u8]; 6] = [b"a", b"b", b"c", b"d", b"e", b"{a}1"];

/// The maximum number of keys of a wide command. The minimum is two fewer.
pub(super) const WIDE_KEYS: usize = 65;

pub(super) const LOCK: &[u8] = b"lock";

/// The search for an order grows with the factorial of this.
const PIPELINE_MAX: u64 = 5;

/// Longer than a run.
const DEADLINE: Deadline = Deadline::After(3_600_000);

/// An idempotency token and its user.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Token {
    user: u8,
    number: u64,
}

/// The fencing token of a request.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fencing {
    None,
    Current,
    Stale,
}

#[derive(Clone, Debug)]
pub(super) struct Request<'a> {
    pub(super) command: Command<'a>,
    pub(super) token: Option<Token>,
    pub(super) fencing: Fencing,
}

impl<'a> Request<'a> {
    pub(super) const fn plain(command: Command<'a>) -> Self {
        Self { command, token: None, fencing: Fencing::None }
    }

    /// The request as a client resends it after losing its connection, and with it its `WATCH`.
    pub(super) fn retry(&self) -> Option<Self> {
        let mut retry = self.token.map(|_| self.clone())?;
        if let Command::Transaction(transaction) = &mut retry.command {
            transaction.compares.clear();
        }
        Some(retry)
    }

    /// Appends the request to a batch. `lock_token` is the current fencing token.
    pub(super) fn encode(&self, lock_token: u64, bug: Option<RoutingBug>, batch: &mut Batch) {
        let mut command = self.command.clone();
        let is_dropped = bug == Some(RoutingBug::FlushIgnoresToken) && command == Command::Clear;
        if self.fencing != Fencing::None {
            let token = lock_token - u64::from(self.fencing == Fencing::Stale);
            let fence = Fence { name: LOCK, token };
            command = Command::Fenced(Box::new(Fenced { fence, command }));
        }
        let Some(Token { user, number }) = self.token.filter(|_| !is_dropped) else {
            return batch.push(&command);
        };
        if bug != Some(RoutingBug::ReplySavedAtWatchedKey) {
            anchor(&mut command);
        }
        let scoped = match bug {
            Some(RoutingBug::TokenSharedByUsers) => format!("{number}"),
            _ => format!("{user} {number}"),
        };
        batch.append(&once(name(scoped.as_bytes(), 0, None), command));
    }
}

pub(super) struct Generator<'a> {
    prng: Prng,
    wide_keys: &'a [String],
    /// Idempotent requests since the last `Clear`, whose replies must still be saved.
    sent: Vec<Request<'a>>,
    tokens: u64,
}

impl<'a> Generator<'a> {
    pub(super) const fn new(prng: Prng, wide_keys: &'a [String]) -> Self {
        Self { prng, wide_keys, sent: Vec::new(), tokens: 0 }
    }

    pub(super) fn pipeline(&mut self) -> (Vec<Request<'a>>, Order) {
        let order = [Order::PerKey, Order::PerKey, Order::Strict][self.prng.index(3)];
        let count = 1 + self.prng.below(PIPELINE_MAX);
        ((0..count).map(|_| self.request()).collect(), order)
    }

    pub(super) fn forget_tokens(&mut self) {
        self.sent.clear();
    }

    fn request(&mut self) -> Request<'a> {
        let request = self.retry().unwrap_or_else(|| self.new_request());
        let clears = match &request.command {
            Command::Transaction(it) => it.commands().any(|it| *it == Command::Clear),
            other => *other == Command::Clear,
        };
        if clears {
            self.forget_tokens();
        }
        self.sent.extend(request.token.map(|_| request.clone()));
        request
    }

    /// Occasionally repeats an earlier request, sometimes as another user with the same token.
    fn retry(&mut self) -> Option<Request<'a>> {
        let is_retry = self.prng.chance(1, 4);
        let mut retry = self.prng.choose(&self.sent).filter(|_| is_retry)?.retry()?;
        if let Some(token) = &mut retry.token
            && self.prng.chance(1, 4)
        {
            token.user = token.user.wrapping_add(1);
        }
        Some(retry)
    }

    fn new_request(&mut self) -> Request<'a> {
        let command = match self.prng.below(16) {
            0..4 => self.transaction(),
            4 => self.wide_command(),
            5 => Command::Keys { pattern: b"*" },
            _ => self.command(),
        };
        let mut request = Request::plain(command);
        if !request.command.is_read_only() {
            self.tokens += 1;
            request.token =
                self.prng.chance(1, 2).then_some(Token { user: 0, number: self.tokens });
            request.fencing = match self.prng.below(12) {
                0 => Fencing::Stale,
                1 | 2 => Fencing::Current,
                _ => Fencing::None,
            };
        }
        request
    }

    fn key(&mut self) -> &'static [u8] {
        KEYS[self.prng.index(KEYS.len())]
    }

    fn transaction(&mut self) -> Command<'a> {
        let compares = (0..self.prng.below(3)).map(|_| match self.prng.below(4) {
            0 => Compare::version(self.key(), 0),
            1 => Compare::exists(self.key()),
            _ => Compare::anchor(self.key()),
        });
        let compares = compares.collect();
        let [then, otherwise] = [self.prng.range(1..4), self.prng.below(2)]
            .map(|count| (0..count).map(|_| self.command()).collect());
        Command::Transaction(Box::new(Transaction { compares, then, otherwise }))
    }

    /// `MGET`, `MSET` or `DEL` of 63, 64 or 65 keys.
    fn wide_command(&mut self) -> Command<'a> {
        let keys = self.wide_keys[self.prng.index(3)..].iter();
        let keys = keys.map(String::as_bytes);
        match self.prng.below(4) {
            0 => Command::Delete { keys: keys.collect() },
            1 => Command::MultiPut {
                pairs: keys.map(|key| (key, key)).collect(),
                only_if_none_exists: false,
            },
            _ => Command::Transaction(Box::new(Transaction {
                then: keys.map(|key| Command::Get { key }).collect(),
                ..Transaction::default()
            })),
        }
    }

    fn command(&mut self) -> Command<'a> {
        let (key, other) = (self.key(), self.key());
        let value = &b"123456789"[self.prng.index(9)..][..1];
        let conditions = [Condition::Always, Condition::IfAbsent, Condition::IfValue(value)];
        let condition = conditions[self.prng.index(3)];
        let expiry = [Expiry::Clear, Expiry::Keep, Expiry::Set(DEADLINE)][self.prng.index(3)];
        let flag = self.prng.chance(1, 2);
        match self.prng.below(24) {
            0 | 1 => Command::Get { key },
            2 => Command::Look { key, with_value: flag },
            3 => Command::Count,
            4 => Command::List(ListQuery::new(b"", flag.then_some(key), 4)),
            5 => Command::Clear,
            6 | 7 => Command::Put(Put {
                expiry,
                condition,
                returning: if flag { Returning::Old } else { Returning::Status },
                ..Put::new(key, value)
            }),
            8 => Command::SetRange { key, offset: 0, value },
            9 => Command::Delete { keys: vec![key, other] },
            10 => Command::DeleteIf { key, condition },
            11 => Command::IncrementFloat { key, by: value },
            12 => Command::GetDelete { key },
            13 => Command::GetExpire { key, expiry },
            14 => Command::Expire { key, deadline: DEADLINE, condition: ExpireCondition::IfNone },
            15 => Command::Persist { key },
            16 | 17 => Command::MultiPut {
                pairs: vec![(key, value), (other, value)],
                only_if_none_exists: flag,
            },
            18 => Command::Rename { source: key, target: other, only_if_absent: flag },
            19 | 20 => Command::Increment { key, by: 1 },
            _ => Command::Append { key, value, returning: AppendReturning::NewLength },
        }
    }
}
