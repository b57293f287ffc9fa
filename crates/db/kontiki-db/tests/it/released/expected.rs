//! Compares a cluster's contents with a fixture's `expected.json`.
//!
//! A *check* is a database, a command and its RESP2 reply. A string in either is text,
//! `{"base64"}`, or `{"sha256"}` of a long one. A whole long reply is `{"sha256"}` of its JSON. A
//! check's `order` says how the reply is sorted first.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use redis::{Connection, Value};
use serde_json::{Value as Json, json};
use sha2::{Digest as _, Sha256};

/// A slot migration makes a key's expiry later by its own duration.
const MIGRATED_MS_MAX: i64 = 1_000;

/// A restore takes far less than this.
const RESTORE_SECONDS_MAX: i64 = 600;

/// A connection that compares its cluster with expectations.
pub(super) struct Reader {
    pub(super) connection: Connection,
}

impl Reader {
    pub(super) fn ask(&mut self, command: &Json) -> Result<Value, redis::RedisError> {
        let words = Vec::from_iter(list(command).iter().map(bytes));
        redis::Cmd::new().arg(words).query(&mut self.connection)
    }

    /// Runs every check of a list.
    pub(super) fn check_all(&mut self, checks: &Json) {
        assert!(!list(checks).is_empty());
        for check in list(checks) {
            self.ask(&json!(["SELECT", check["db"].to_string()])).unwrap();
            let (command, expected) = (&check["command"], &check["reply"]);
            let reply = self.ask(command).unwrap_or_else(|error| panic!("{command}: {error}"));
            let reply = sorted(reply, check["order"].as_str());
            match (command[0].as_str().unwrap(), &reply, expected.as_i64()) {
                ("PEXPIRETIME", Value::Int(at), Some(due @ 1..)) => Self::check_date(*at, due),
                ("TTL", Value::Int(left), Some(due @ 1..)) => {
                    assert!((left - due).abs() < RESTORE_SECONDS_MAX, "{command}: {left}");
                }
                _ => assert!(is_match(&reply, expected), "{command}: {:.300}", to_json(&reply)),
            }
        }
        self.ask(&json!(["SELECT", "0"])).unwrap();
    }

    /// Checks pairs of a key and its string, of which null is a missing one, and that there are no
    /// other keys.
    pub(super) fn check_values(&mut self, pairs: &Json, key_count: Option<i64>) {
        for pairs in list(pairs).chunks(500) {
            let keys = Vec::from_iter(pairs.iter().map(|pair| bytes(&pair[0])));
            let values: Vec<Value> =
                redis::cmd("MGET").arg(keys).query(&mut self.connection).unwrap();
            assert_eq!(values.len(), pairs.len());
            for (pair, value) in pairs.iter().zip(values) {
                assert!(is_match(&value, &pair[1]), "{}: {value:?}", pair[0]);
            }
        }
        let listed = list(pairs).iter().filter(|pair| !pair[1].is_null()).count();
        let key_count = key_count.unwrap_or_else(|| listed.try_into().unwrap());
        assert_eq!(self.ask(&json!(["DBSIZE"])).unwrap(), Value::Int(key_count));
    }

    pub(super) fn check_deadline(&mut self, key: &Json, due_ms: i64) {
        let Ok(Value::Int(at)) = self.ask(&json!(["PEXPIRETIME", key])) else { panic!("{key}") };
        Self::check_date(at, due_ms);
    }

    fn check_date(at_ms: i64, due_ms: i64) {
        let allowed = -MIGRATED_MS_MAX..=MIGRATED_MS_MAX;
        assert!(allowed.contains(&(at_ms - due_ms)), "{at_ms} instead of {due_ms}");
    }

    /// Checks the writes of clients that were interrupted. Each has a counter, whose value selects
    /// the checks that must hold: a request in flight has run whole or not at all.
    pub(super) fn check_load(&mut self, clients: &Json) {
        for client in list(clients) {
            self.ask(&json!(["SELECT", client["db"].to_string()])).unwrap();
            let count = to_json(&self.ask(&json!(["GET", client["counter"]])).unwrap());
            let outcome = client["outcomes"].get(count.as_str().unwrap());
            self.check_all(outcome.unwrap_or_else(|| panic!("{}: {count}", client["counter"])));
        }
    }

    pub(super) fn check_config(&mut self, settings: &Json) {
        for (name, value) in settings.as_object().unwrap() {
            let reply = self.ask(&json!(["CONFIG", "GET", name])).unwrap();
            assert_eq!(to_json(&reply), json!([name, value]));
        }
    }

    /// Signs in as a user, and tries a command that it may run and one that it may not.
    pub(super) fn check_user(mut self, name: &Json, user: &Json) {
        self.ask(&json!(["AUTH", name, user["password"]])).unwrap();
        self.ask(&user["may"]).unwrap();
        if let Some(command) = user.get("may_not") {
            assert_eq!(self.ask(command).unwrap_err().code(), Some("NOPERM"), "{name}");
        }
    }
}

pub(super) fn list(json: &Json) -> &[Json] {
    json.as_array().unwrap_or_else(|| panic!("no list: {json}"))
}

fn bytes(string: &Json) -> Vec<u8> {
    match string.as_str() {
        Some(text) => text.into(),
        None => BASE64_STANDARD.decode(string["base64"].as_str().unwrap()).unwrap(),
    }
}

fn sorted(reply: Value, order: Option<&str>) -> Value {
    let (Value::Array(items), Some(order)) = (&reply, order) else { return reply };
    let name = |value: &Value| match value {
        Value::BulkString(bytes) => bytes.clone(),
        other => panic!("{other:?} has no order"),
    };
    if order == "pending" {
        let without_idle_time = |entry: &Value| {
            let mut fields = entry.as_sequence().unwrap().to_vec();
            fields.remove(2);
            Value::Array(fields)
        };
        return Value::Array(items.iter().map(without_idle_time).collect());
    }
    let mut elements = Vec::from_iter(items.chunks(if order == "pairs" { 2 } else { 1 }));
    elements.sort_by_cached_key(|element| name(&element[0]));
    Value::Array(elements.concat())
}

fn is_match(reply: &Value, expected: &Json) -> bool {
    let has_digest = |bytes: &[u8]| expected["sha256"] == hex::encode(Sha256::digest(bytes));
    match (reply, expected) {
        (Value::BulkString(bytes), _) if has_digest(bytes) => true,
        _ if expected.get("sha256").is_some() => has_digest(ascii(&to_json(reply)).as_bytes()),
        (Value::BulkString(found), Json::String(_) | Json::Object(_)) => *found == bytes(expected),
        (Value::Array(items), Json::Array(others)) => {
            items.len() == others.len() && items.iter().zip(others).all(|(a, b)| is_match(a, b))
        }
        _ => to_json(reply) == *expected,
    }
}

fn to_json(reply: &Value) -> Json {
    match reply {
        Value::Nil => Json::Null,
        Value::Okay => json!("OK"),
        Value::Int(number) => json!(number),
        Value::SimpleString(text) => json!(text),
        Value::BulkString(bytes) => match str::from_utf8(bytes) {
            Ok(text) if !bytes.contains(&0) => json!(text),
            _ => json!({ "base64": BASE64_STANDARD.encode(bytes) }),
        },
        Value::Array(items) => items.iter().map(to_json).collect(),
        other => panic!("{other:?} is not RESP2"),
    }
}

/// JSON without spaces, and with every character beyond `~` escaped.
fn ascii(json: &Json) -> String {
    let mut text = String::new();
    for unit in json.to_string().encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..=b'~') => text.push(byte.into()),
            _ => write!(text, "\\u{unit:04x}").unwrap(),
        }
    }
    text
}
