//! The model of a RESP connection: arity, transactions, fencing tokens and idempotency keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use resp::Value;

use super::commands::{is_listing, lock_name, lock_ttl, wrong_arity};
use super::expect::{Expect, is_error};
use super::model::{MIB, Model, OWNER_BYTES_MAX, TOKEN_BYTES_MAX, VALUE_BYTES_MAX, parse_integer};
use super::table::{CommandTable, Request, server_reply};

/// Of one request, and of those of a transaction.
const REQUEST_BYTES_MAX: usize = 576 * MIB;
pub(super) const QUEUED_MAX: usize = 1 << 20;
pub(super) const READ_KEYS_MAX: usize = 65_536;
pub(super) const WATCHED_MAX: usize = 32_768;
const SAVED_BYTES_MAX: usize = MIB;

/// A connection during one pipeline. Pipelines end outside `MULTI` and watch nothing.
pub(super) struct Session<'a> {
    model: &'a mut Model,
    table: &'a CommandTable,
    user: &'static str,
    transaction: Option<Transaction<'a>>,
    /// The watched keys, with their versions.
    watched: BTreeMap<Bytes, u64>,
}

#[derive(Default)]
struct Transaction<'a> {
    requests: Vec<&'a [Bytes]>,
    bytes: usize,
    is_aborted: bool,
}

/// What precedes a command: an idempotency key, and a lock with its fencing token.
#[derive(Clone, Copy, Default)]
struct Prefixes<'a> {
    once: Option<&'a Bytes>,
    fence: Option<(&'a Bytes, u64)>,
}

impl<'a> Session<'a> {
    pub(super) const fn new(
        model: &'a mut Model,
        table: &'a CommandTable,
        user: &'static str,
    ) -> Self {
        Self { model, table, user, transaction: None, watched: BTreeMap::new() }
    }

    /// Runs a request. `found` settles what the documentation leaves open.
    pub(super) fn run(&mut self, request: &'a Request, found: &Value) -> Expect {
        let bytes = encoded_bytes(request);
        let is_too_large = request
            .iter()
            .enumerate()
            .any(|(at, it)| it.len() > VALUE_BYTES_MAX && (at != 2 || request[0] != "SET"))
            || bytes > REQUEST_BYTES_MAX;
        let outcome = match is_too_large {
            true => Err(Expect::Error("ERR")),
            false => self.admit(request, bytes, Prefixes::default(), found),
        };
        outcome.unwrap_or_else(|refusal| {
            if let Some(transaction) = &mut self.transaction {
                transaction.is_aborted = true;
            }
            refusal
        })
    }

    /// `Err` if the request is refused, which aborts an open transaction.
    fn admit(
        &mut self,
        words: &'a [Bytes],
        bytes: usize,
        mut prefixes: Prefixes<'a>,
        found: &Value,
    ) -> Result<Expect, Expect> {
        let command = self.table.find(words);
        let command = command.ok_or(Expect::Error("ERR unknown command"))?;
        let name = command.name.as_str();
        if !command.accepts(words.len()) {
            return Err(wrong_arity(name));
        }
        let skipped = match name {
            "kontiki.once" if (1..=TOKEN_BYTES_MAX).contains(&words[1].len()) => {
                prefixes.once = Some(&words[1]);
                2
            }
            "kontiki.once" => return Err(Expect::Error("ERR")),
            "kontiki.fence" => {
                let token = parse_integer(&words[2]).unwrap().try_into().unwrap();
                prefixes.fence = Some((lock_name(&words[1])?, token));
                3
            }
            "multi" | "exec" | "discard" | "watch" | "unwatch" => {
                return self.control(name, words, prefixes, found);
            }
            "kontiki.lock" => return self.lock(words, found),
            _ => 0,
        };
        if skipped > 0 {
            return self.admit(&words[skipped..], bytes, prefixes, found);
        }
        if let Some(transaction) = &mut self.transaction {
            transaction.bytes += bytes;
            if transaction.requests.len() == QUEUED_MAX || transaction.bytes > REQUEST_BYTES_MAX {
                return Err(Expect::Error("ERR the transaction exceeds"));
            }
            transaction.requests.push(words);
            return Ok(Expect::simple("QUEUED"));
        }
        Ok(self.guarded(prefixes, found, |session| session.command(words, found)))
    }

    fn command(&mut self, words: &[Bytes], found: &Value) -> Expect {
        let name = &self.table.find(words).unwrap().name;
        let reply = self.model.run(name, words, found);
        reply.unwrap_or_else(|| server_reply(words))
    }

    /// Runs a write unless its reply is saved or its fencing token is stale.
    fn guarded(
        &mut self,
        prefixes: Prefixes<'_>,
        found: &Value,
        write: impl FnOnce(&mut Self) -> Expect,
    ) -> Expect {
        let key = prefixes.once.map(|token| (self.user, token.clone()));
        if let Some(saved) = key.as_ref().and_then(|it| self.model.saved_replies.get(it)) {
            return saved.clone();
        }
        if prefixes.fence.is_some_and(|(lock, token)| !self.model.is_held(lock, token)) {
            return Expect::Error("FENCED");
        }
        let reply = write(self);
        if let Some(key) = key {
            let saved = match payload_bytes(found) {
                ..=SAVED_BYTES_MAX => reply.clone(),
                _ => Expect::Error("ERR the request was executed before"),
            };
            self.model.saved_replies.insert(key, saved);
        }
        reply
    }

    fn control(
        &mut self,
        name: &str,
        words: &[Bytes],
        prefixes: Prefixes<'_>,
        found: &Value,
    ) -> Result<Expect, Expect> {
        let error = match (name, self.transaction.is_some()) {
            ("multi", false) => {
                self.transaction = Some(Transaction::default());
                return Ok(Expect::OK);
            }
            ("watch", false) => return self.watch(&words[1..]),
            ("unwatch", _) | ("discard", true) => {
                (self.transaction, self.watched) = (None, BTreeMap::new());
                return Ok(Expect::OK);
            }
            ("exec", true) => return Ok(self.execute(prefixes, found)),
            ("multi", true) => "ERR MULTI calls can not be nested",
            ("watch", true) => "ERR WATCH inside MULTI is not allowed",
            ("exec", false) => "ERR EXEC without MULTI",
            _ => "ERR DISCARD without MULTI",
        };
        Ok(Expect::redis_error(error))
    }

    fn watch(&mut self, keys: &[Bytes]) -> Result<Expect, Expect> {
        let mut bytes: usize = self.watched.keys().map(Bytes::len).sum();
        for key in keys {
            if self.watched.contains_key(key) {
                continue;
            }
            bytes += key.len();
            if self.watched.len() == WATCHED_MAX || bytes > 2 * MIB {
                self.watched = [(keys[0].clone(), u64::MAX)].into();
                return Err(Expect::Error("ERR more than 32,768 keys"));
            }
            self.watched.insert(key.clone(), self.model.version(key));
        }
        Ok(Expect::OK)
    }

    fn execute(&mut self, prefixes: Prefixes<'_>, found: &Value) -> Expect {
        let transaction = self.transaction.take().unwrap();
        let watched = std::mem::take(&mut self.watched);
        if transaction.is_aborted {
            let text = "EXECABORT Transaction discarded because of previous errors.";
            return Expect::redis_error(text);
        }
        let (requests, table) = (&transaction.requests, self.table);
        let commands = || requests.iter().map(|it| table.find(it).unwrap());
        let may_refuse = self.model.is_sharded || commands().any(|it| it.is_write);
        let costs = commands().zip(requests);
        let costs = costs.map(|(it, words)| if it.is_write { 1 } else { words.len() - 1 });
        if may_refuse && costs.sum::<usize>() > READ_KEYS_MAX && is_operation_limit(found) {
            return Expect::Error("ERR");
        }
        let may_run_as_script = commands().any(|it| {
            is_listing(&it.name) || matches!(&it.name[..], "object|idletime" | "object|freq")
        });
        self.guarded(prefixes, found, |session| {
            if watched.iter().any(|(key, version)| session.model.version(key) != *version) {
                return Expect::NULL;
            }
            let versions = may_run_as_script.then(|| session.model.versions());
            let replies = session.run_queued(requests, found);
            if let Some(versions) = versions {
                session.model.merge_writes(&versions);
            }
            Expect::Array(replies)
        })
    }

    fn run_queued(&mut self, requests: &[&[Bytes]], found: &Value) -> Vec<Expect> {
        let found = match found {
            Value::Array(replies) => &replies[..],
            _ => &[],
        };
        let mut replies = Vec::new();
        for (at, words) in requests.iter().enumerate() {
            let found = found.get(at).unwrap_or(&Value::Null);
            replies.push(self.command(words, found));
        }
        replies
    }

    fn lock(&mut self, words: &[Bytes], found: &Value) -> Result<Expect, Expect> {
        let (name, owner) = (lock_name(&words[1])?, &words[2]);
        lock_ttl(&words[3])?;
        if !(1..=OWNER_BYTES_MAX).contains(&owner.len()) {
            return Err(Expect::Error("ERR"));
        }
        let shown = match found {
            Value::Integer(token) => u64::try_from(*token).unwrap(),
            _ => 0,
        };
        let token = self.model.acquire(name, owner, shown);
        Ok(token.map_or(Expect::NULL, Expect::integer))
    }
}

/// The length of a request on the wire.
pub(super) fn encoded_bytes(request: &[Bytes]) -> usize {
    let header = |count: usize| count.checked_ilog10().unwrap_or(0) as usize + 4;
    let arguments = request.iter().map(|it| header(it.len()) + it.len() + 2);
    header(request.len()) + arguments.sum::<usize>()
}

fn is_operation_limit(found: &Value) -> bool {
    is_error(found, "ERR a transaction or a cross-shard read is limited")
}

fn payload_bytes(value: &Value) -> usize {
    match value {
        Value::Bulk(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(payload_bytes).sum(),
        _ => 0,
    }
}
