//! The clients' workloads: all operations on a few keys for a while, then on other keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kv::client::{Client, Consistency, Operation, Outcome as Committed, TxnRequest};
use kv_proto::kv::v1 as pb;
use stdx::Prng;
use tokio::time::sleep;

use super::frontends::{Answer, Ask, Frontend, Redis, Reply};
use super::history::{History, Op, Outcome, Record};
use super::holders::Held;

/// How long a key is used. A history of a few hundred calls is checked instantly; one of a million
/// calls is intractable.
const KEY_PERIOD: Duration = Duration::from_secs(2);
/// The number of keys in use at a time.
const KEYS: u64 = 3;
/// The name prefix of key pairs.
pub(super) const PAIR: &str = "pair";
/// The prefix of the keys that the watcher ignores: collections, probes and ballast.
pub(super) const UNWATCHED: &str = "unwatched/";

/// State shared by all clients.
#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) history: History,
    pub(crate) held: Held,
    /// Held by each request for a slot migration, and while there must be none.
    pub(super) migrations: tokio::sync::Mutex<()>,
    /// The longest pause between two calls.
    pause_max: Duration,
    over: AtomicBool,
}

impl Load {
    pub(crate) fn new(pause_max: Duration) -> Arc<Self> {
        Arc::new(Self {
            history: History::new(),
            held: Held::default(),
            migrations: tokio::sync::Mutex::default(),
            pause_max,
            over: AtomicBool::new(false),
        })
    }

    pub(crate) fn end(&self) {
        self.over.store(true, Ordering::Release);
    }

    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Ordering::Acquire)
    }

    /// Waits between two requests, each of which counts as `weight` calls.
    pub(super) async fn pause(&self, prng: &mut Prng, weight: u32) {
        sleep(prng.duration(Duration::ZERO..self.pause_max * weight)).await;
    }

    /// Picks one of the keys currently in use.
    fn key(&self, prng: &mut Prng, kind: &str) -> String {
        format!("{}/{}", self.present(kind), prng.below(KEYS))
    }

    /// The prefix of the keys currently in use.
    pub(super) fn present(&self, kind: &str) -> String {
        let period = u64::try_from(KEY_PERIOD.as_nanos()).expect("some seconds");
        format!("{kind}/{}", self.history.now_ns() / period)
    }
}

/// A client's name in the history. It changes after a call with an unknown outcome: that call may
/// still be in flight, and a client does one thing at a time.
pub(super) struct Name {
    base: String,
    renewals: u32,
}

impl Name {
    pub(super) const fn new(base: String) -> Self {
        Self { base, renewals: 0 }
    }

    pub(super) const fn renew(&mut self) {
        self.renewals += 1;
    }

    pub(super) fn current(&self) -> String {
        match self.renewals {
            0 => self.base.clone(),
            renewals => format!("{}.{renewals}", self.base),
        }
    }
}

/// Reads and writes single keys until the load is over.
pub(crate) async fn use_keys(
    load: Arc<Load>,
    name: String,
    mut frontend: Frontend,
    mut prng: Prng,
) {
    let mut name = Name::new(name);
    let mut seen = None;
    for count in 0.. {
        if load.is_over() {
            return;
        }
        let key = load.key(&mut prng, "one");
        // Values are unique, so a read identifies its write.
        let value = format!("{} {count}\n", name.base);
        let ask = draw(&mut prng, &frontend, value, seen.as_ref());
        let start_ns = load.history.now_ns();
        let answer = frontend.ask(&key, &ask).await;
        let record = record(&name, &key, &ask, &answer, start_ns, load.history.now_ns());
        if let Answer::Done(Reply::Found(found)) = answer {
            seen = found;
        }
        if record.outcome == Outcome::Unknown {
            name.renew();
        }
        load.history.push(record);
        load.pause(&mut prng, 1).await;
    }
}

fn draw(prng: &mut Prng, frontend: &Frontend, value: String, seen: Option<&String>) -> Ask {
    match prng.below(20) {
        0..8 => Ask::Get,
        8..10 if !frontend.only_appends() => Ask::Put(value),
        10 if !frontend.only_appends() => Ask::Delete,
        11..15 if frontend.compares() => Ask::CompareAndSet { expected: seen.cloned(), value },
        _ => Ask::Append(value),
    }
}

pub(super) fn record(
    name: &Name,
    key: &str,
    ask: &Ask,
    answer: &Answer<Reply>,
    start_ns: u64,
    end_ns: u64,
) -> Record {
    let (op, mut value) = match ask {
        Ask::Get => (Op::Get, None),
        Ask::Put(value) => (Op::Put, Some(value)),
        Ask::Append(value) => (Op::Append, Some(value)),
        Ask::Delete => (Op::Delete, None),
        Ask::CompareAndSet { value, .. } => (Op::CompareAndSet, Some(value)),
    };
    let expected = match ask {
        Ask::CompareAndSet { expected, .. } => expected.clone(),
        _ => None,
    };
    let outcome = match answer {
        Answer::Done(Reply::Found(found)) => {
            value = found.as_ref();
            Outcome::Ok
        }
        Answer::Done(Reply::Done) => Outcome::Ok,
        Answer::Done(Reply::Refused) => Outcome::Refused,
        Answer::Failed => Outcome::Failed,
        // An unanswered read has no effect.
        Answer::Unknown if op == Op::Get => Outcome::Failed,
        Answer::Unknown => Outcome::Unknown,
    };
    Record {
        process: name.current(),
        op,
        key: key.to_owned(),
        value: value.cloned(),
        expected,
        start_ns,
        end_ns,
        outcome,
    }
}

/// How a client updates two keys atomically.
pub(crate) enum Pairs {
    /// `Txn`, which the client retries with an idempotency key.
    Grpc(Client),
    /// `MULTI` and `EXEC`; reads with `MGET`.
    Redis(Redis),
}

/// Appends the same text to two keys, and reads both, until the load ends. The two are one object
/// in the history: a client that finds them different has seen half of a transaction.
pub(crate) async fn use_pairs(load: Arc<Load>, name: String, mut pairs: Pairs, mut prng: Prng) {
    let mut name = Name::new(name);
    for count in 0.. {
        if load.is_over() {
            return;
        }
        let key = load.key(&mut prng, PAIR);
        let start_ns = load.history.now_ns();
        let (ask, answer) = if prng.chance(1, 2) {
            let value = format!("{} {count}\n", name.base);
            let answer = pairs.add(&both(&key), &value).await;
            (Ask::Append(value), answer.map_done(|()| Reply::Done))
        } else {
            (Ask::Get, pairs.look(&key).await)
        };
        let record = record(&name, &key, &ask, &answer, start_ns, load.history.now_ns());
        if record.outcome == Outcome::Unknown {
            name.renew();
        }
        load.history.push(record);
        load.pause(&mut prng, 1).await;
    }
}

/// The two keys of a pair.
fn both(pair: &str) -> [String; 2] {
    ["a", "b"].map(|which| format!("{pair}/{which}"))
}

impl Pairs {
    async fn look(&mut self, pair: &str) -> Answer<Reply> {
        self.read(&both(pair)).await.map_done(|[a, b]| {
            assert_eq!(a, b, "{pair}: half of a transaction was seen");
            Reply::Found(a)
        })
    }

    async fn add(&mut self, keys: &[String; 2], value: &str) -> Answer<()> {
        match self {
            Self::Grpc(client) => {
                let appends = keys.iter().map(|key| {
                    pb::operation::Operation::Append(pb::AppendRequest {
                        key: key.clone().into(),
                        value: value.to_owned().into(),
                        fence: None,
                        once: None,
                    })
                });
                match client.txn(transaction(appends)).await {
                    Committed::Committed(_) => Answer::Done(()),
                    Committed::Rejected(_) => Answer::Failed,
                    Committed::Unknown(_) => Answer::Unknown,
                }
            }
            Self::Redis(redis) => {
                let mut both = redis::pipe();
                both.atomic();
                for key in keys {
                    both.cmd("APPEND").arg(key).arg(value);
                }
                redis.run_all::<(u64, u64)>(&both).await.map_done(drop)
            }
        }
    }

    async fn read(&mut self, keys: &[String; 2]) -> Answer<[Option<String>; 2]> {
        match self {
            Self::Grpc(client) => {
                let gets = keys.iter().map(|key| {
                    pb::operation::Operation::Get(pb::GetRequest {
                        key: key.clone().into(),
                        consistency: Consistency::Linearizable.into(),
                        ..pb::GetRequest::default()
                    })
                });
                let Committed::Committed(found) = client.txn(transaction(gets)).await else {
                    return Answer::Failed;
                };
                let mut values = found.results.into_iter().map(|result| match result.result {
                    Some(pb::operation_result::Result::Get(get)) => {
                        let value = get.value.map(|value| value.value);
                        value.map(|value| String::from_utf8_lossy(&value).into_owned())
                    }
                    other => panic!("a get is answered with {other:?}"),
                });
                Answer::Done([values.next(), values.next()].map(Option::flatten))
            }
            Self::Redis(redis) => {
                let mut both = redis::cmd("MGET");
                both.arg(keys);
                let found = redis.run::<(Option<String>, Option<String>)>(&both).await;
                found.map_done(|(a, b)| [a, b])
            }
        }
    }
}

fn transaction(operations: impl Iterator<Item = pb::operation::Operation>) -> TxnRequest {
    let operations = operations.map(Some);
    TxnRequest {
        success: operations.map(|operation| Operation { operation }).collect(),
        ..TxnRequest::default()
    }
}

/// Does a final read of every key that was used.
pub(crate) async fn read_all(load: &Load, client: &Client) {
    let name = Name::new("last".to_owned());
    let (mut frontend, mut pairs) = (Frontend::Grpc(client.clone()), Pairs::Grpc(client.clone()));
    for key in load.history.keys() {
        let start_ns = load.history.now_ns();
        let answer = if key.starts_with(PAIR) {
            pairs.look(&key).await
        } else {
            frontend.ask(&key, &Ask::Get).await
        };
        assert!(matches!(answer, Answer::Done(_)), "{key} can't be read at the end");
        let end_ns = load.history.now_ns();
        load.history.push(record(&name, &key, &Ask::Get, &answer, start_ns, end_ns));
    }
}
