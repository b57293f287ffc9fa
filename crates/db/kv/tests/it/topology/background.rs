//! Eviction, expiry, swaps, flushes and large values at once, through every frontend, with the data
//! on disk and with slots in flight.
//!
//! A key without a time to live must always equal the model. One with a time to live may also be
//! gone, but then it must stay so.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_core::limits::VALUE_BYTES_MAX;
use kv_proto::kv::v1::kv_client::KvClient;
use kv_proto::kv::v1::put_request::Expiry;
use kv_proto::kv::v1::{GetRequest, PutRequest};
use resp::Value;
use stdx::{ByteSize, Prng};
use testkit::DEADLINE;
use testkit::clock::eventually;
use tokio::sync::watch;

use super::deployment::{Connection, Deployment, Shape, Transport};
use super::{long_run, migrate};
use crate::cluster::n;

const STEPS: usize = 160;

/// The values of each burst of cached keys, and the room that `maxmemory` leaves besides the large
/// values. A few bursts fill it.
const BURST_KEYS: usize = 24;
const CACHED_BYTES: usize = 4 << 10;
const ROOM_BYTES: usize = 200 << 10;

/// Times to live. Only eviction removes a key with the long one.
const SHORT_MS: u64 = 20;
const LONG_MS: u64 = 3_600_000;

#[derive(Clone)]
enum Item {
    /// A string and its time to live.
    String(Bytes, Option<u64>),
    List(VecDeque<Bytes>),
}

impl Item {
    fn large_bytes(&self) -> usize {
        let large = |it: &Bytes| if it.len() > CACHED_BYTES { it.len() } else { 0 };
        match self {
            Self::String(value, _) => large(value),
            Self::List(elements) => elements.iter().map(large).sum(),
        }
    }
}

struct Run<'a> {
    deployment: &'a Deployment,
    prng: Prng,
    databases: [BTreeMap<String, Item>; 2],
    /// How often each thing that the run must cover has happened.
    seen: BTreeMap<&'static str, usize>,
}

impl Run<'_> {
    fn note(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    fn node(&mut self) -> usize {
        self.prng.index(self.deployment.frontends.len())
    }

    /// A key in one of the slots that migrate.
    fn key(&mut self, family: &str, count: u64) -> String {
        let tag = self.prng.choose(&['a', 'b', 'c', 'd', 'e']).unwrap();
        format!("{family}{{{tag}}}{}", self.prng.below(count))
    }

    /// A unique value, which the line protocol reads as one line.
    fn value(&mut self, length: usize) -> Bytes {
        let word = format!("{:016x}", self.prng.next_u64());
        (word.repeat(length / word.len() + 1) + "\n").into()
    }

    /// Sends requests to any node until none is refused or has an unknown outcome.
    async fn pipeline(&mut self, database: usize, requests: Vec<Vec<Bytes>>) -> Vec<Value> {
        let address = self.deployment.frontends[self.node()].resp.local_addr();
        let requests = [vec![words(&format!("SELECT {database}"))], requests].concat();
        let mut replies = Vec::new();
        eventually(DEADLINE, "replies", async || {
            replies = Connection::open(address, None).await.pipeline(&requests).await;
            replies.iter().all(|reply| {
                let Value::Error(text) = reply else { return true };
                let codes = ["OOM", "TRYAGAIN", "CLUSTERDOWN", "UNKNOWN"];
                assert!(codes.iter().any(|it| text.starts_with(it.as_bytes())), "{text:?}");
                false
            })
        })
        .await;
        replies.split_off(1)
    }

    /// Runs a command exactly once.
    async fn once(&mut self, database: usize, line: &str, value: Option<Bytes>) -> Value {
        let mut request = words(&format!("KONTIKI.ONCE {} {line}", self.prng.next_u64()));
        request.extend(value);
        self.pipeline(database, vec![request]).await.remove(0)
    }

    /// Sets a limit that has room for the large values, and for more of these bytes.
    async fn limit(&mut self, added: usize) {
        let items = self.databases.iter().flat_map(BTreeMap::values);
        let large = items.map(Item::large_bytes).sum::<usize>() + added;
        let policy = self.prng.choose(&["lru", "lfu", "random", "ttl"]).unwrap();
        let bytes = large + large / 16 + ROOM_BYTES;
        let line = format!("CONFIG SET maxmemory {bytes} maxmemory-policy volatile-{policy}");
        self.pipeline(0, vec![words(&line)]).await;
    }

    /// Stores a string through any frontend that can.
    async fn set(&mut self, database: usize, key: String, value: Bytes, ttl_ms: Option<u64>) {
        let frontends = &self.deployment.frontends[self.node()];
        match self.prng.below(3) {
            0 if database == 0 && value.len() <= VALUE_BYTES_MAX => {
                let (key, expiry) = (key.clone().into(), ttl_ms.map(Expiry::ExpireAfterMs));
                let put = PutRequest { key, value: value.clone(), expiry, ..PutRequest::default() };
                let mut client = KvClient::new(frontends.grpc.clone());
                eventually(DEADLINE, "a put", async || client.put(put.clone()).await.is_ok()).await;
                self.note("gRPC write");
            }
            1 if database == 0 && value.len() <= CACHED_BYTES && ttl_ms.is_none() => {
                let put = [format!("Put:{key}:").as_bytes(), value.trim_ascii_end()].concat();
                let lines = [format!("Delete:{key}").into(), put.into()];
                eventually(DEADLINE, "lines", async || {
                    let mut connection = Connection::open(frontends.line.local_addr(), None).await;
                    connection.lines(&lines).await.is_empty()
                })
                .await;
                self.note("line write");
            }
            _ => drop(self.pipeline(database, vec![set(&key, &value, ttl_ms)]).await),
        }
        self.databases[database].insert(key, Item::String(value, ttl_ms));
    }

    /// Reads a string through any frontend that can.
    async fn get(&mut self, database: usize, key: &str) {
        let frontends = &self.deployment.frontends[self.node()];
        let is_short = self.databases[database].get(key).is_none_or(|it| it.large_bytes() == 0);
        let found = match self.prng.below(3) {
            0 if database == 0 && is_short => {
                let get = GetRequest { key: key.to_owned().into(), ..GetRequest::default() };
                let (mut client, mut found) = (KvClient::new(frontends.grpc.clone()), None);
                eventually(DEADLINE, "a get", async || {
                    found = client.get(get.clone()).await.ok();
                    found.is_some()
                })
                .await;
                found.unwrap().into_inner().value.map(|it| it.value)
            }
            1 if database == 0 && is_short => {
                let mut lines = Vec::new();
                eventually(DEADLINE, "lines", async || {
                    let mut connection = Connection::open(frontends.line.local_addr(), None).await;
                    lines = connection.lines(&[format!("Get:{key}").into()]).await;
                    !lines.iter().any(|it| it.starts_with(b"ERR"))
                })
                .await;
                lines.pop().map(|line| [&line[key.len() + 1..], b"\n"].concat().into())
            }
            _ => bulk(self.pipeline(database, vec![words(&format!("GET {key}"))]).await.remove(0)),
        };
        self.compare(database, key, found.as_ref());
    }

    fn compare(&mut self, database: usize, key: &str, found: Option<&Bytes>) {
        match (self.databases[database].get(key).cloned(), found) {
            (Some(Item::String(_, Some(ttl_ms))), None) => {
                self.databases[database].remove(key);
                self.note(if ttl_ms == LONG_MS { "eviction" } else { "expiry" });
            }
            (Some(Item::String(value, _)), _) => assert!(found == Some(&value), "{key} differs"),
            _ => assert!(found.is_none(), "{key} is back"),
        }
    }

    async fn burst(&mut self, database: usize) {
        let mut requests = Vec::new();
        for _ in 0..BURST_KEYS {
            let (key, value) = (self.key("cached", 20), self.value(CACHED_BYTES - 32));
            let ttl_ms = Some(if self.prng.chance(1, 4) { SHORT_MS } else { LONG_MS });
            requests.push(set(&key, &value, ttl_ms));
            self.databases[database].insert(key, Item::String(value, ttl_ms));
        }
        self.pipeline(database, requests).await;
    }

    async fn push(&mut self, database: usize, value: Bytes) {
        let key = self.key("list", 1);
        let length = self.once(database, &format!("RPUSH {key}"), Some(value.clone())).await;
        let list = self.databases[database].entry(key).or_insert(Item::List(VecDeque::new()));
        let Item::List(elements) = list else { unreachable!("the families of keys differ") };
        elements.push_back(value);
        assert_eq!(length, Value::Integer(elements.len().try_into().unwrap()));
    }

    async fn pop(&mut self, database: usize) {
        let key = self.key("list", 1);
        let found = bulk(self.once(database, &format!("LPOP {key}"), None).await);
        let expected = match self.databases[database].get_mut(&key) {
            Some(Item::List(elements)) => elements.pop_front(),
            _ => None,
        };
        assert!(found == expected, "the element of {key} differs");
    }

    async fn delete_large(&mut self) {
        for at in 0..self.databases.len() {
            let large = self.databases[at].extract_if(.., |_, item| item.large_bytes() > 0);
            let requests = large.map(|(key, _)| words(&format!("DEL {key}"))).collect();
            self.pipeline(at, requests).await;
        }
    }

    /// Stores a string or an element that exceeds a record, in place of the last one.
    async fn store_large(&mut self, database: usize) {
        self.delete_large().await;
        let value = self.value(VALUE_BYTES_MAX);
        self.limit(value.len()).await;
        if self.seen.get("large string") > self.seen.get("large element") {
            self.push(database, value).await;
            self.note("large element");
        } else {
            let key = self.key("string", 4);
            self.set(database, key, value, None).await;
            self.note("large string");
        }
    }

    async fn step(&mut self, number: usize) {
        let database = self.prng.index(2);
        match self.prng.below(20) {
            _ if number % 50 == 20 => self.store_large(database).await,
            _ if number % 50 == 35 => {
                self.audit().await;
                self.once(database, "FLUSHDB", None).await;
                self.databases[database].clear();
                self.limit(0).await;
            }
            0 | 1 => {
                self.once(0, "SWAPDB 0 1", None).await;
                self.databases.swap(0, 1);
                self.note("swap");
            }
            2..6 => self.burst(database).await,
            kind @ 6..12 => {
                let ttl_ms = [None, Some(SHORT_MS), Some(LONG_MS)][self.prng.index(3)];
                let (family, ttl_ms) =
                    if kind < 10 { ("string", None) } else { ("cached", ttl_ms) };
                let (key, value) = (self.key(family, 4), self.value(500));
                self.set(database, key, value, ttl_ms).await;
            }
            12 | 13 => {
                let value = self.value(500);
                self.push(database, value).await;
            }
            14 => self.pop(database).await,
            kind => {
                let key = self.key(if kind < 17 { "string" } else { "cached" }, 4);
                self.get(database, &key).await;
            }
        }
    }

    /// Compares all keys.
    async fn audit(&mut self) {
        for database in 0..self.databases.len() {
            let items = Vec::from_iter(self.databases[database].clone());
            let read = |(key, item): &(String, Item)| match item {
                Item::String(..) => words(&format!("GET {key}")),
                Item::List(_) => words(&format!("LRANGE {key} 0 -1")),
            };
            let replies = self.pipeline(database, items.iter().map(read).collect()).await;
            for ((key, item), reply) in items.into_iter().zip(replies) {
                if let Item::List(elements) = item {
                    let expected = Value::Array(elements.into_iter().map(Value::Bulk).collect());
                    assert!(reply == expected, "{key} differs");
                } else {
                    self.compare(database, &key, bulk(reply).as_ref());
                }
            }
            let listed = self.pipeline(database, vec![words("KEYS *")]).await.remove(0);
            let Value::Array(listed) = listed else { panic!("no list of keys") };
            for key in listed.into_iter().filter_map(bulk) {
                let key = str::from_utf8(&key).unwrap();
                assert!(self.databases[database].contains_key(key), "{key} is back");
            }
        }
    }

    /// Whether the keys with a short life have expired, and the others fit the limit.
    async fn has_settled(&mut self) -> bool {
        self.audit().await;
        let (mut cached, mut has_short) = (0, false);
        for item in self.databases.iter().flat_map(BTreeMap::values) {
            if let Item::String(value, Some(ttl_ms)) = item {
                (cached, has_short) = (cached + value.len(), has_short || *ttl_ms == SHORT_MS);
            }
        }
        cached <= ROOM_BYTES && !has_short
    }
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|it| it.to_owned().into()).collect()
}

fn set(key: &str, value: &Bytes, ttl_ms: Option<u64>) -> Vec<Bytes> {
    let expiry = ttl_ms.map(|it| words(&format!("PX {it}")));
    [words(&format!("SET {key}")), vec![value.clone()], expiry.unwrap_or_default()].concat()
}

fn bulk(value: Value) -> Option<Bytes> {
    match value {
        Value::Bulk(bytes) => Some(bytes),
        Value::Null => None,
        _ => panic!("the reply is no string"),
    }
}

async fn assert_model(shape: Shape, seed: u64) {
    for seed in long_run().unwrap_or(seed..seed + 1) {
        let deployment = Deployment::start_with(shape, Transport::Plain, |config| {
            (config.engine_memory, config.checkpoint_dirty) = (ByteSize::kib(1), ByteSize::kib(64));
        })
        .await;
        let (steps, paced) = watch::channel(0);
        let migrations = (shape != Shape::OneNode)
            .then(|| tokio::spawn(migrate(deployment.cluster.handle(n(1)), paced)));
        let (prng, databases, seen) = (Prng::from_seed(seed), <[_; 2]>::default(), BTreeMap::new());
        let mut run = Run { deployment: &deployment, prng, databases, seen };
        run.limit(0).await;
        for number in 0..STEPS {
            steps.send_replace(number);
            run.step(number).await;
        }
        drop(steps);
        if let Some(migrations) = migrations {
            assert!(migrations.await.unwrap() > 0, "no slot has moved");
        }
        run.delete_large().await;
        run.limit(0).await;
        eventually(DEADLINE, "expiry and eviction", async || run.has_settled().await).await;
        assert_eq!(run.seen.len(), 7, "seed {seed} covers only {:?}", run.seen);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_expiry_swaps_and_large_values_match_the_model_on_one_node() {
    assert_model(Shape::OneNode, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_expiry_swaps_and_large_values_match_the_model_on_three_groups() {
    assert_model(Shape::ThreeGroups(kv_node::api::shards::Order::Strict), 2).await;
}
