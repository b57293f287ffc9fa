//! Differential test: the same random commands run on the state machine and a real `redis-server`.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::BytesMut;
use engine::{Engine, MemoryEngine};
use kv_core::{
    AppendReturning, Batch, Command, Condition, Deadline, ExpireCondition, Expiry, ListQuery, Put,
    Reply, ReplyError, Returning, begin_payload, glob_match, hash_slot,
};
use resp::Value;
use stdx::{Prng, Term};
use testkit::Client;

/// A running server and a connection to it.
struct Redis {
    _server: testkit::Redis,
    client: Client,
}

impl Redis {
    /// Returns `None` if `redis-server` is not installed.
    fn start(options: &[&str]) -> Option<Self> {
        let server = testkit::Redis::start_with(options)?;
        Some(Self { client: Client::connect(server.address()), _server: server })
    }

    fn call(&mut self, arguments: &[&[u8]]) -> Value {
        self.client.call_bytes(arguments)
    }
}

/// The reply that a frontend would send.
fn answer_of(reply: Reply, name: &str) -> Value {
    match (reply, name) {
        (Reply::Ok, "SETNX") => Value::Integer(1),
        (Reply::Nil, "SETNX") => Value::Integer(0),
        (Reply::Ok, _) => Value::Simple("OK".into()),
        (Reply::Nil, _) => Value::Null,
        (Reply::Integer(number), _) => Value::Integer(number),
        (Reply::Value(value), _) => value.map_or(Value::Null, Value::Bulk),
        (Reply::Float(text), _) => Value::Bulk(text),
        (Reply::Error(ReplyError::TooLarge), _) => {
            Value::Error("ERR string exceeds maximum allowed size (proto-max-bulk-len)".into())
        }
        (Reply::Error(ReplyError::InvalidExpireTime), name) => Value::Error(
            format!("ERR invalid expire time in '{}' command", name.to_lowercase()).into(),
        ),
        (Reply::Error(error), _) => Value::Error(format!("ERR {error}").into()),
        (other, _) => panic!("unexpected reply {other:?}"),
    }
}

/// Takes a command's name, its arguments, and the state machine's form of it.
type Run<'r> = dyn FnMut(&str, Vec<Vec<u8>>, &Command<'_>) + 'r;

/// Generates random commands in both forms.
struct Draw {
    prng: Prng,
    now_ms: i64,
}

impl Draw {
    fn key(&mut self) -> Vec<u8> {
        format!("k{}", self.prng.below(12)).into_bytes()
    }

    fn value(&mut self) -> Vec<u8> {
        const VALUES: [&str; 40] = [
            "",
            "0",
            "1",
            "-1",
            "10",
            "007",
            "-0",
            "+5",
            " 5",
            "5 ",
            "9223372036854775807",
            "9223372036854775806",
            "-9223372036854775808",
            "9223372036854775808",
            "1e3",
            "3.0e2",
            "0.1",
            "-2.5",
            "1.000000000000000001",
            "1e-7",
            "123456789.987654321",
            "inf",
            "-inf",
            "nan",
            "0x1A",
            "0x.8p3",
            "1e400",
            "1e4000",
            "1e5000",
            "1e-5000",
            ".5",
            "5.",
            "abc",
            "hello world",
            "3.14159265358979323846264338327950288",
            "99999999999999999999",
            "0.30000000000000004",
            "1e17",
            "1e18",
            "-1e-18",
        ];
        if self.prng.chance(1, 4) {
            let digits = 1 + self.prng.below(25);
            let mut text = String::new();
            for at in 0..digits {
                text.push(char::from(b'0' + u8::try_from(self.prng.below(10)).unwrap()));
                if at == digits / 2 {
                    text.push('.');
                }
            }
            return text.into_bytes();
        }
        self.prng.choose(&VALUES).unwrap().as_bytes().to_vec()
    }

    /// A deadline long ago or in the far future: none passes during the test.
    fn at_ms(&mut self) -> i64 {
        if self.prng.chance(1, 5) {
            1 + i64::try_from(self.prng.below(1_000)).unwrap()
        } else {
            self.now_ms + 100_000_000 + i64::try_from(self.prng.below(3)).unwrap() * 1_000
        }
    }

    #[expect(clippy::too_many_lines, reason = "a flat list of commands")]
    fn draw(&mut self, run: &mut Run<'_>) {
        let (key, other, value, at_ms) = (self.key(), self.key(), self.value(), self.at_ms());
        let at_text = at_ms.to_string().into_bytes();
        let deadline = Deadline::At(at_ms);
        let by = *self.prng.choose(&[1, -1, 7, i64::MAX, i64::MIN + 1, 1_000]).unwrap();
        let mut put = Put::new(&key, &value);
        match self.prng.below(18) {
            0 | 1 => self.draw_set(&key, &value, at_ms, run),
            2 => {
                put.condition = Condition::IfAbsent;
                run("SETNX", vec![key.clone(), value.clone()], &Command::Put(put));
            }
            3 => {
                put.returning = Returning::Old;
                run("GETSET", vec![key.clone(), value.clone()], &Command::Put(put));
            }
            4 => run("GETDEL", vec![key.clone()], &Command::GetDelete { key: &key }),
            5 => self.draw_getex(&key, at_ms, run),
            6 => {
                let returning = AppendReturning::NewLength;
                let command = Command::Append { key: &key, value: &value, returning };
                run("APPEND", vec![key.clone(), value.clone()], &command);
            }
            7 => {
                let offset = if self.prng.chance(1, 20) { 600 << 20 } else { self.prng.below(30) };
                let command = Command::SetRange { key: &key, offset, value: &value };
                let offset = offset.to_string().into_bytes();
                run("SETRANGE", vec![key.clone(), offset, value.clone()], &command);
            }
            8 => run("INCR", vec![key.clone()], &Command::Increment { key: &key, by: 1 }),
            9 => {
                let command = Command::Increment { key: &key, by };
                run("INCRBY", vec![key.clone(), by.to_string().into_bytes()], &command);
            }
            10 => {
                let command = Command::Increment { key: &key, by: -by };
                run("DECRBY", vec![key.clone(), by.to_string().into_bytes()], &command);
            }
            11 | 12 => {
                let command = Command::IncrementFloat { key: &key, by: &value };
                run("INCRBYFLOAT", vec![key.clone(), value.clone()], &command);
            }
            13 => {
                let only = self.prng.chance(1, 2);
                let pairs = vec![(&key[..], &value[..]), (&other[..], b"x")];
                let command = Command::MultiPut { pairs, only_if_none_exists: only };
                let name = if only { "MSETNX" } else { "MSET" };
                let arguments = vec![key.clone(), value.clone(), other.clone(), b"x".to_vec()];
                run(name, arguments, &command);
            }
            14 => {
                let command = Command::Delete { keys: vec![&key, &other] };
                run("DEL", vec![key.clone(), other.clone()], &command);
            }
            15 => {
                let (word, condition) = *self
                    .prng
                    .choose(&[
                        ("", ExpireCondition::Always),
                        ("NX", ExpireCondition::IfNone),
                        ("XX", ExpireCondition::IfSome),
                        ("GT", ExpireCondition::IfLater),
                        ("LT", ExpireCondition::IfSooner),
                    ])
                    .unwrap();
                let mut arguments = vec![key.clone(), at_text];
                if !word.is_empty() {
                    arguments.push(word.as_bytes().to_vec());
                }
                run("PEXPIREAT", arguments, &Command::Expire { key: &key, deadline, condition });
            }
            16 => run("PERSIST", vec![key.clone()], &Command::Persist { key: &key }),
            _ => {
                let only_if_absent = self.prng.chance(1, 2);
                let command = Command::Rename { source: &key, target: &other, only_if_absent };
                let name = if only_if_absent { "RENAMENX" } else { "RENAME" };
                run(name, vec![key.clone(), other.clone()], &command);
            }
        }
    }

    fn draw_set(&mut self, key: &[u8], value: &[u8], at_ms: i64, run: &mut Run<'_>) {
        let mut put = Put::new(key, value);
        let mut arguments = vec![key.to_vec(), value.to_vec()];
        match self.prng.below(3) {
            0 => {}
            1 => {
                put.expiry = Expiry::Keep;
                arguments.push(b"KEEPTTL".to_vec());
            }
            _ => {
                put.expiry = Expiry::Set(Deadline::At(at_ms));
                arguments.extend([b"PXAT".to_vec(), at_ms.to_string().into_bytes()]);
            }
        }
        match self.prng.below(3) {
            0 => {}
            1 => {
                put.condition = Condition::IfAbsent;
                arguments.push(b"NX".to_vec());
            }
            _ => {
                put.condition = Condition::IfPresent;
                arguments.push(b"XX".to_vec());
            }
        }
        if self.prng.chance(1, 2) {
            put.returning = Returning::Old;
            arguments.push(b"GET".to_vec());
        }
        run("SET", arguments, &Command::Put(put));
    }

    fn draw_getex(&mut self, key: &[u8], at_ms: i64, run: &mut Run<'_>) {
        let mut arguments = vec![key.to_vec()];
        let expiry = match self.prng.below(3) {
            0 => Expiry::Keep,
            1 => {
                arguments.push(b"PERSIST".to_vec());
                Expiry::Clear
            }
            _ => {
                arguments.extend([b"PXAT".to_vec(), at_ms.to_string().into_bytes()]);
                Expiry::Set(Deadline::At(at_ms))
            }
        };
        run("GETEX", arguments, &Command::GetExpire { key, expiry });
    }
}

fn apply(engine: &MemoryEngine, now_ms: i64, command: &Command<'_>) -> Reply {
    let mut batch = Batch::new();
    batch.push(command);
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, u64::try_from(now_ms).unwrap());
    payload.extend_from_slice(batch.bytes());
    let mut replies = Vec::new();
    engine.apply(engine.applied().next(), Term::new(1), &payload, Some(&mut replies)).unwrap();
    replies.pop().unwrap()
}

/// Everything in the engine: key, value, deadline as `PEXPIRETIME` gives it.
fn contents(engine: &MemoryEngine) -> Vec<(Vec<u8>, Vec<u8>, i64)> {
    let items = engine.view().list(&ListQuery::new(b"", None, 1_000)).unwrap().items;
    items
        .into_iter()
        .map(|item| {
            let deadline = i64::try_from(item.meta.expires_ms).unwrap();
            (item.key.to_vec(), item.value.to_vec(), if deadline == 0 { -1 } else { deadline })
        })
        .collect()
}

fn contents_of_redis(redis: &mut Redis) -> Vec<(Vec<u8>, Vec<u8>, i64)> {
    let Value::Array(keys) = redis.call(&[b"KEYS", b"*"]) else { panic!("KEYS") };
    let mut all = Vec::new();
    for key in keys {
        let Value::Bulk(key) = key else { panic!("a key") };
        let value = redis.call(&[b"GET", &key]);
        let Value::Integer(deadline) = redis.call(&[b"PEXPIRETIME", &key]) else {
            panic!("PEXPIRETIME")
        };
        // It may have had a deadline in the past, and be gone now.
        match value {
            Value::Bulk(value) => all.push((key.to_vec(), value.to_vec(), deadline)),
            other => assert_eq!(other, Value::Null),
        }
    }
    all.sort();
    all
}

#[test]
fn random_commands_have_the_outcome_that_redis_gives_them() {
    let Some(mut redis) = Redis::start(&[]) else {
        return;
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now_ms = i64::try_from(now.as_millis()).unwrap();
    for seed in 0..10 {
        redis.call(&[b"FLUSHALL"]);
        let engine = MemoryEngine::new();
        let mut draw = Draw { prng: Prng::from_seed(seed), now_ms };
        for step in 0..1_000 {
            draw.draw(&mut |name, arguments, command| {
                let mut words = vec![name.as_bytes()];
                words.extend(arguments.iter().map(|argument| &argument[..]));
                let expected = redis.call(&words);
                let actual = answer_of(apply(&engine, now_ms, command), name);
                let text = words.iter().map(|word| String::from_utf8_lossy(word));
                let text: Vec<_> = text.collect();
                assert_eq!(actual, expected, "seed {seed} step {step}: {text:?}");
            });
            if step % 50 == 0 {
                let expected = contents_of_redis(&mut redis);
                assert_eq!(contents(&engine), expected, "seed {seed} step {step}");
            }
        }
    }
    compare_patterns(&mut redis);
}

fn compare_patterns(redis: &mut Redis) {
    const ALPHABET: &[u8] = b"ab-*?[]^\\c";
    let mut prng = Prng::from_seed(77);
    let mut draw = |length: usize| -> Vec<u8> {
        (0..prng.index(length) + 1).map(|_| *prng.choose(ALPHABET).unwrap()).collect()
    };
    redis.call(&[b"FLUSHALL"]);
    let mut keys: Vec<_> = (0..300).map(|_| draw(5)).collect();
    keys.sort();
    keys.dedup();
    for key in &keys {
        redis.call(&[b"SET", key, b""]);
    }
    for _ in 0..3_000 {
        let pattern = draw(7);
        let Value::Array(found) = redis.call(&[b"KEYS", &pattern]) else { panic!("KEYS") };
        let mut expected: Vec<_> = found
            .into_iter()
            .map(|key| match key {
                Value::Bulk(key) => key.to_vec(),
                other => panic!("a key: {other:?}"),
            })
            .collect();
        expected.sort();
        let matching = keys.iter().filter(|key| glob_match(&pattern, key));
        let actual: Vec<_> = matching.cloned().collect();
        assert_eq!(actual, expected, "{}", String::from_utf8_lossy(&pattern));
    }
}

#[test]
fn keys_have_the_slots_that_redis_gives_them() {
    // Only a server in cluster mode answers `CLUSTER KEYSLOT`.
    let bus = testkit::free_ports(1).to_string();
    let options = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let Some(mut redis) = Redis::start(&options) else {
        return;
    };
    let mut prng = Prng::from_seed(78);
    for _ in 0..500 {
        let length = prng.index(40);
        let key: Vec<u8> = (0..length).map(|_| *prng.choose(b"ab{}c12").unwrap()).collect();
        let expected = redis.call(&[b"CLUSTER", b"KEYSLOT", &key]);
        assert_eq!(Value::Integer(hash_slot(&key).into()), expected, "{key:?}");
    }
}
