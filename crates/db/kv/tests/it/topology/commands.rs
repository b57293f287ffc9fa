//! The model of the RESP data commands, after Redis's documentation and `docs/database/resp.md`.
//!
//! Each function also sees the server's reply, but only to settle what the documentation leaves
//! open, such as the last digits of a float.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv_core::{digest, hash_slot};
use resp::Value;

use super::expect::{Expect, bulk_of};
use super::model::{
    IncrementError, KEY_BYTES_MAX, LOCK_NAME_BYTES_MAX, LOCK_TTL_MS, Model, SLACK_MS, now_ms,
    parse_integer,
};

const STRING_BYTES_MAX: usize = 512 << 20;
pub(super) const FLOAT_BYTES_MAX: usize = 5_119;
pub(super) const LCS_CELLS_MAX: usize = 1 << 24;

const TOO_LARGE: Expect = Expect::Error("ERR string exceeds maximum allowed size");

/// `Err` ends a command early, with that reply.
type Outcome = Result<Expect, Expect>;

impl Model {
    /// Runs a command with a valid number of arguments. `None` if it is no data command.
    pub(super) fn run(&mut self, name: &str, words: &[Bytes], found: &Value) -> Option<Expect> {
        let arguments = &words[1..];
        let outcome = match name {
            "get" | "mget" | "strlen" | "getrange" | "substr" | "digest" | "lcs" => {
                self.read_string(name, arguments)
            }
            "exists" | "touch" | "type" | "ttl" | "pttl" | "expiretime" | "pexpiretime" => {
                Ok(self.read_key(name, arguments))
            }
            "object|encoding" | "object|refcount" | "object|idletime" | "object|freq"
            | "memory|usage" => Ok(self.describe(name, &arguments[1])),
            _ if name == "dbsize" || is_listing(name) => Ok(self.read_keyspace(name, arguments)),
            "set" | "setnx" | "setex" | "psetex" | "getset" | "mset" | "msetnx" => {
                self.set(name, arguments)
            }
            "append" | "setrange" | "incr" | "decr" | "incrby" | "decrby" => {
                self.modify(name, arguments)
            }
            "incrbyfloat" => self.increment_float(arguments, found),
            "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" | "getex" => {
                self.expire(name, arguments)
            }
            "del" | "unlink" | "getdel" | "delex" | "delifeq" | "rename" | "renamenx"
            | "flushall" | "flushdb" => self.remove(name, arguments),
            "kontiki.extend" | "kontiki.unlock" => self.change_lock(name, arguments),
            _ => return None,
        };
        Some(outcome.unwrap_or_else(|error| error))
    }

    fn read_string(&self, name: &str, arguments: &[Bytes]) -> Outcome {
        let stored = self.value(&arguments[0]);
        let value = stored.clone().unwrap_or_default();
        Ok(match name {
            "get" => Expect::bulk(stored),
            "mget" => {
                let values = arguments.iter().map(|key| Expect::bulk(self.value(key)));
                Expect::Array(values.collect())
            }
            "strlen" => Expect::integer(value.len()),
            "digest" => Expect::bulk(stored.map(|it| format!("{:016x}", digest(&it)).into())),
            "lcs" => {
                let other = self.value(&arguments[1]).unwrap_or_default();
                if (value.len() + 1) * (other.len() + 1) > LCS_CELLS_MAX {
                    return Err(Expect::Error("ERR String too long"));
                }
                let common = longest_common_subsequence(&value, &other);
                match arguments.get(2) {
                    Some(_) => Expect::integer(common.len()),
                    None => Expect::bulk(Some(common.into())),
                }
            }
            _ => {
                let (start, end) = (integer(&arguments[1])?, integer(&arguments[2])?);
                let length = i64::try_from(value.len()).unwrap();
                let index = |at: i64| if at < 0 { (length + at).max(0) } else { at };
                let is_reversed = start < 0 && end < 0 && start > end;
                let range = index(start)..=index(end).min(length - 1);
                let bytes = range.map(|at| value[usize::try_from(at).unwrap()]);
                Expect::bulk(Some(bytes.filter(|_| !is_reversed).collect()))
            }
        })
    }

    fn read_key(&self, name: &str, keys: &[Bytes]) -> Expect {
        let existing = keys.iter().filter(|key| self.records.contains_key(*key));
        let unit_ms = if name.starts_with('p') { 1 } else { 1_000 };
        match (name, existing.count(), self.deadline_ms(&keys[0])) {
            ("exists" | "touch", count, _) => Expect::integer(count),
            ("type", 0, _) => Expect::simple("none"),
            ("type", ..) => Expect::simple("string"),
            (_, 0, _) => Expect::integer(-2),
            (_, _, None) => Expect::integer(-1),
            (_, _, Some(deadline_ms)) => {
                let since_ms = if name.ends_with("ttl") { now_ms() } else { 0 };
                Expect::Near((deadline_ms - since_ms) / unit_ms, SLACK_MS / unit_ms)
            }
        }
    }

    fn describe(&self, name: &str, key: &[u8]) -> Expect {
        let Some(value) = self.value(key) else {
            return Expect::NULL;
        };
        match name {
            "object|encoding" if parse_integer(&value).is_some() => {
                Expect::bulk(Some("int".into()))
            }
            "object|encoding" if value.len() <= 44 => Expect::bulk(Some("embstr".into())),
            "object|encoding" => Expect::bulk(Some("raw".into())),
            "object|refcount" => Expect::integer(1),
            // From zero to an hour.
            "object|idletime" => Expect::Near(1_800, 1_800),
            "object|freq" => Expect::Error("ERR An LFU maxmemory policy is not selected"),
            _ => Expect::Near(i64::try_from(key.len() + value.len() + 64).unwrap(), 64),
        }
    }

    fn read_keyspace(&self, name: &str, arguments: &[Bytes]) -> Expect {
        let wanted = |key: &&Bytes| match name {
            "keys" => matches(&arguments[0], key),
            "scan" => option(arguments, "MATCH").is_none_or(|pattern| matches(pattern, key)),
            "dbsize" | "randomkey" => true,
            _ => parse_integer(&arguments[1]) == Some(hash_slot(key).into()),
        };
        let keys: BTreeSet<_> = self.records.keys().filter(wanted).cloned().collect();
        match name {
            "keys" => Expect::Keys(keys.len(), keys),
            "scan" => Expect::Page(keys),
            "randomkey" if keys.is_empty() => Expect::NULL,
            "randomkey" => Expect::OneOf(keys),
            "cluster|getkeysinslot" => {
                let count = parse_integer(&arguments[2]).unwrap();
                Expect::Keys(keys.len().min(count.try_into().unwrap()), keys)
            }
            _ => Expect::integer(keys.len()),
        }
    }

    fn set(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        let key = writable(&arguments[0])?;
        let old = self.value(key);
        match name {
            "mset" | "msetnx" => return self.set_pairs(name, arguments),
            "setex" | "psetex" => {
                let unit = if name == "setex" { "EX" } else { "PX" };
                let deadline_ms = positive_deadline(name, unit, &arguments[1])?;
                self.put(key, arguments[2].clone(), Some(deadline_ms));
                return Ok(Expect::OK);
            }
            _ => {}
        }
        let options = &arguments[2..];
        if has(options, "NX") && has(options, "XX") {
            return Err(Expect::redis_error("ERR syntax error"));
        }
        let kept = self.deadline_ms(key).filter(|_| has(options, "KEEPTTL"));
        let deadline_ms = deadline_option(name, options)?.or(kept);
        let is_written = holds(options, old.as_ref()) && (name != "setnx" || old.is_none());
        if is_written {
            self.put(key, arguments[1].clone(), deadline_ms);
        }
        Ok(match name {
            "setnx" => Expect::integer(is_written),
            _ if name == "getset" || has(options, "GET") => Expect::bulk(old),
            _ if is_written => Expect::OK,
            _ => Expect::NULL,
        })
    }

    fn set_pairs(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        let (pairs, []) = arguments.as_chunks::<2>() else {
            return Err(wrong_arity(name));
        };
        for [key, _] in pairs {
            writable(key)?;
        }
        if name == "msetnx" && pairs.iter().any(|[key, _]| self.records.contains_key(key)) {
            return Ok(Expect::integer(0));
        }
        let mut written = BTreeSet::new();
        for [key, value] in pairs {
            self.put(key, value.clone(), None);
            // Beside a script, a key that is named twice is stored once.
            if !written.insert(key) {
                self.blur_version(key);
                self.records.get_mut(key).unwrap().version -= 1;
            }
        }
        Ok(match name {
            "mset" => Expect::OK,
            _ => Expect::integer(1),
        })
    }

    fn modify(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        let key = writable(&arguments[0])?;
        let by = match name {
            "append" => {
                let length = self.append_within(key, &arguments[1], STRING_BYTES_MAX);
                return length.map(Expect::integer).ok_or(TOO_LARGE);
            }
            "setrange" => return self.set_range(key, integer(&arguments[1])?, &arguments[2]),
            "incr" => 1,
            "decr" => -1,
            "incrby" => integer(&arguments[1])?,
            _ => integer(&arguments[1])?
                .checked_neg()
                .ok_or_else(|| Expect::redis_error("ERR decrement would overflow"))?,
        };
        Ok(match self.increment(key, by) {
            Ok(sum) => Expect::integer(sum),
            Err(IncrementError::NotAnInteger) => not_an_integer(),
            Err(IncrementError::Overflow) => {
                Expect::redis_error("ERR increment or decrement would overflow")
            }
        })
    }

    fn set_range(&mut self, key: &Bytes, offset: i64, patch: &[u8]) -> Outcome {
        let out_of_range = |_| Expect::redis_error("ERR offset is out of range");
        let offset = usize::try_from(offset).map_err(out_of_range)?;
        let mut value = self.value(key).unwrap_or_default().to_vec();
        let end = offset + patch.len();
        if patch.is_empty() {
            return Ok(Expect::integer(value.len()));
        }
        if end > STRING_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        value.extend_from_slice(&vec![0; end.saturating_sub(value.len())]);
        value[offset..end].copy_from_slice(patch);
        let length = value.len();
        self.update(key, value);
        Ok(Expect::integer(length))
    }

    /// The server and Redis add 80-bit floats, so the reply supplies the last digits.
    fn increment_float(&mut self, arguments: &[Bytes], found: &Value) -> Outcome {
        let float = |text: &Bytes| {
            let text = str::from_utf8(text).ok();
            let text = text.filter(|it| it.len() <= FLOAT_BYTES_MAX);
            let number = text.and_then(|it| it.parse::<f64>().ok());
            number.ok_or_else(|| Expect::redis_error("ERR value is not a valid float"))
        };
        let key = writable(&arguments[0])?;
        if self.value(key).iter().chain([&arguments[1]]).any(|it| is_beyond_f64(it)) {
            // The reply supplies the whole result, and Redis must give the same.
            if let Some(text) = bulk_of(found) {
                self.update(key, text.clone());
            }
            return Ok(Expect::Exactly(found.clone()));
        }
        let old = self.value(key).as_ref().map_or(Ok(0.0), float)?;
        let by = float(&arguments[1])?;
        // The reply has at most 17 digits after the point.
        let (sum, error_max) = (old + by, (old.abs() + by.abs()) * 1e-12 + 1e-17);
        let is_close = |text: &&Bytes| float(text).is_ok_and(|it| (it - sum).abs() <= error_max);
        let text = bulk_of(found).filter(is_close).cloned();
        let text = text.unwrap_or_else(|| sum.to_string().into());
        self.update(key, text.clone());
        Ok(Expect::bulk(Some(text)))
    }

    fn expire(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        let (key, options) = (writable(&arguments[0])?, &arguments[1..]);
        let (value, old) = (self.value(key), self.deadline_ms(key));
        let new = match name {
            "persist" => None,
            "getex" if has(options, "PERSIST") => None,
            "getex" => deadline_option(name, options)?.or(old),
            "expire" => Some(deadline("EX", integer(&options[0])?)),
            "pexpire" => Some(deadline("PX", integer(&options[0])?)),
            "expireat" => Some(deadline("EXAT", integer(&options[0])?)),
            _ => Some(deadline("PXAT", integer(&options[0])?)),
        };
        let [old_ms, new_ms] = [old, new].map(|it| it.unwrap_or(i64::MAX));
        let is_refused = has(options, "NX") && old.is_some()
            || has(options, "XX") && old.is_none()
            || has(options, "GT") && new_ms <= old_ms
            || has(options, "LT") && new_ms >= old_ms
            || matches!(name, "persist" | "getex") && new == old;
        let changed = value.clone().filter(|_| !is_refused);
        if let Some(value) = changed.clone() {
            self.put(key, value, new);
        }
        Ok(match name {
            "getex" => Expect::bulk(value),
            _ => Expect::integer(changed.is_some()),
        })
    }

    fn remove(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        if name.starts_with("flush") {
            self.clear();
            return Ok(Expect::OK);
        }
        if matches!(name, "del" | "unlink") {
            let deleted = arguments.iter().filter(|key| self.delete(key));
            return Ok(Expect::integer(deleted.count()));
        }
        let key = writable(&arguments[0])?;
        let old = self.value(key);
        if name == "getdel" {
            self.delete(key);
            return Ok(Expect::bulk(old));
        }
        if name == "delifeq" {
            let is_deleted = old.as_ref() == Some(&arguments[1]) && self.delete(key);
            return Ok(Expect::integer(is_deleted));
        }
        if name == "delex" {
            let is_deleted = holds(&arguments[1..], old.as_ref()) && self.delete(key);
            return Ok(Expect::integer(is_deleted));
        }
        let target = writable(&arguments[1])?;
        let value = old.ok_or_else(|| Expect::redis_error("ERR no such key"))?;
        let is_moved = key != target && (name == "rename" || !self.records.contains_key(target));
        if is_moved {
            self.put(target, value, self.deadline_ms(key));
            self.delete(key);
        }
        Ok(match name {
            "rename" => Expect::OK,
            _ => Expect::integer(is_moved),
        })
    }

    fn change_lock(&mut self, name: &str, arguments: &[Bytes]) -> Outcome {
        let lock = lock_name(&arguments[0])?;
        let token = integer(&arguments[1])?.try_into().unwrap();
        if name == "kontiki.unlock" {
            return Ok(Expect::integer(self.release(lock, token)));
        }
        lock_ttl(&arguments[2])?;
        let is_held = self.is_held(lock, token);
        is_held.then_some(Expect::OK).ok_or(Expect::Error("FENCED"))
    }
}

/// Whether a command returns key names from the whole keyspace.
pub(super) fn is_listing(name: &str) -> bool {
    matches!(name, "keys" | "scan" | "randomkey") || name.ends_with("keysinslot")
}

pub(super) fn wrong_arity(name: &str) -> Expect {
    Expect::redis_error(format!("ERR wrong number of arguments for '{name}' command"))
}

pub(super) fn lock_name(name: &Bytes) -> Result<&Bytes, Expect> {
    let is_valid = (1..=LOCK_NAME_BYTES_MAX).contains(&name.len());
    is_valid.then_some(name).ok_or(Expect::Error("ERR"))
}

pub(super) fn lock_ttl(text: &[u8]) -> Result<(), Expect> {
    let is_valid = LOCK_TTL_MS.contains(&integer(text)?.try_into().unwrap());
    is_valid.then_some(()).ok_or(Expect::Error("ERR"))
}

/// Whether C's `strtold` may read a text differently than Rust reads an `f64`.
fn is_beyond_f64(text: &[u8]) -> bool {
    let number = str::from_utf8(text).ok().and_then(|it| it.parse::<f64>().ok());
    let is_out_of_range = |it: f64| !it.is_finite() || !it.is_normal() && text.contains(&b'e');
    text.len() <= FLOAT_BYTES_MAX
        && (text.starts_with(b"0x") || number.is_some_and(is_out_of_range))
}

fn not_an_integer() -> Expect {
    Expect::redis_error("ERR value is not an integer or out of range")
}

fn integer(text: &[u8]) -> Result<i64, Expect> {
    parse_integer(text).ok_or_else(not_an_integer)
}

fn writable(key: &Bytes) -> Result<&Bytes, Expect> {
    let too_long = Expect::Error("ERR key is longer than 65472 bytes");
    (key.len() <= KEY_BYTES_MAX).then_some(key).ok_or(too_long)
}

fn has(options: &[Bytes], word: &str) -> bool {
    options.iter().any(|it| it == word)
}

/// The argument after an option's name.
fn option<'a>(options: &'a [Bytes], word: &str) -> Option<&'a Bytes> {
    options.get(options.iter().position(|it| it == word)? + 1)
}

/// Whether the condition among the options of `SET` or `DELEX` holds.
fn holds(options: &[Bytes], old: Option<&Bytes>) -> bool {
    let hash = old.map(|it| Bytes::from(format!("{:016x}", digest(it))));
    (!has(options, "NX") || old.is_none())
        && (!has(options, "XX") || old.is_some())
        && option(options, "IFEQ").is_none_or(|it| old == Some(it))
        && option(options, "IFNE").is_none_or(|it| old != Some(it))
        && option(options, "IFDEQ").is_none_or(|it| hash.as_ref() == Some(it))
        && option(options, "IFDNE").is_none_or(|it| hash.as_ref() != Some(it))
}

fn deadline(unit: &str, number: i64) -> i64 {
    let since_ms = if unit.ends_with("AT") { 0 } else { now_ms() };
    since_ms + number * if unit.starts_with("EX") { 1_000 } else { 1 }
}

fn positive_deadline(name: &str, unit: &str, text: &[u8]) -> Result<i64, Expect> {
    match integer(text)? {
        number @ 1.. => Ok(deadline(unit, number)),
        _ => Err(Expect::redis_error(format!("ERR invalid expire time in '{name}' command"))),
    }
}

fn deadline_option(name: &str, options: &[Bytes]) -> Result<Option<i64>, Expect> {
    let mut units = ["EX", "PX", "EXAT", "PXAT"].into_iter();
    let found = units.find_map(|unit| Some(positive_deadline(name, unit, option(options, unit)?)));
    found.transpose()
}

/// Glob matching with `*` and `?`.
fn matches(pattern: &[u8], key: &[u8]) -> bool {
    match (pattern, key) {
        ([b'*', rest @ ..], _) => (0..=key.len()).rev().any(|at| matches(rest, &key[at..])),
        ([first, rest @ ..], [byte, tail @ ..]) => {
            (*first == b'?' || first == byte) && matches(rest, tail)
        }
        _ => pattern.is_empty() && key.is_empty(),
    }
}

/// Of equally long subsequences, Redis keeps the one that ends earlier in `second`.
fn longest_common_subsequence(first: &[u8], second: &[u8]) -> Vec<u8> {
    let mut row = vec![Vec::new(); second.len() + 1];
    for byte in first {
        let above = row.clone();
        for (at, other) in second.iter().enumerate() {
            row[at + 1] = if byte == other {
                [&above[at][..], &[*byte]].concat()
            } else if above[at + 1].len() > row[at].len() {
                above[at + 1].clone()
            } else {
                row[at].clone()
            };
        }
    }
    row.pop().unwrap()
}
