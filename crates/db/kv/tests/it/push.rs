//! Pub/sub, keyspace notifications, client-side caching, blocking commands and the diagnostic
//! commands, through RESP on one node, on three, and on three groups.

mod across;
mod blocking;
mod caching;
mod clients;
mod contention;
mod databases;
mod diagnostics;
mod discovery;
mod doubt;
mod events;
mod eviction;
mod export;
#[cfg(target_os = "linux")]
mod long_commands;
mod metadata;
mod new_options;
mod outage;
mod partitions;
mod permissions;
mod phantoms;
mod pools;
mod pubsub;
mod replicas;
mod restored_code;
mod rounds;
mod routing;
mod stalls;
mod windows;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::hash_slot;
use kv_resp::{Options, RespServer};
use resp::Value;
use stdx::NodeId;
use testkit::{AsyncClient, Redis};
use tokio::io::AsyncReadExt as _;

use crate::cluster::{TestCluster, n, within};
use crate::shards::{group, settled};
use crate::topology::{listen, three_groups};

/// A cluster with a RESP listener at every node.
struct Site {
    servers: BTreeMap<NodeId, RespServer>,
    cluster: TestCluster,
}

impl Site {
    async fn of(size: u64) -> Self {
        let cluster = TestCluster::started(size).await;
        cluster.leader().await;
        Self::around(cluster)
    }

    /// Three nodes and three groups. Node 1 has no replica of group 3.
    async fn sharded() -> Self {
        Self::around(three_groups(&[2, 3]).await)
    }

    fn around(cluster: TestCluster) -> Self {
        let ids: Vec<_> = cluster.nodes.keys().copied().collect();
        let servers = BTreeMap::new();
        let mut site = Self { servers, cluster };
        ids.into_iter().for_each(|id| site.listen(id));
        site
    }

    fn listen(&mut self, id: NodeId) {
        let options = Options { threads: NonZeroUsize::MIN, ..Options::default() };
        let server = listen(self.cluster.handle(id), options);
        self.servers.insert(id, server);
    }

    async fn connect(&self, id: NodeId) -> Client {
        Client::connect(self.servers[&id].local_addr()).await
    }

    fn kill(&mut self, id: NodeId) {
        self.cluster.kill(id);
        self.servers.remove(&id);
    }

    /// Waits until each node has probed the others, and knows their RESP addresses.
    async fn until_introduced(&self) {
        let knows_all = |id: &NodeId| {
            self.cluster.handle(*id).monitor().resp_peers().len() + 1 == self.servers.len()
        };
        self.cluster.until("all addresses", |_| self.servers.keys().all(knows_all)).await;
    }

    /// The leader of the home group, and the two other nodes.
    async fn roles(&self) -> [NodeId; 3] {
        let leader = self.cluster.leader().await;
        [0, 1, 2].map(|step| n((leader.get() - 1 + step) % 3 + 1))
    }

    /// One key in each of the three groups.
    async fn key_per_group(&self) -> [String; 3] {
        let configuration = settled(&self.cluster.handle(n(1))).await;
        [1, 2, 3].map(|id| {
            let slots = configuration.held_by(group(id));
            let mut keys = (0..).map(|number| format!("key{number}"));
            let found = keys.find(|key| slots.contains(hash_slot(key.as_bytes())));
            found.unwrap()
        })
    }
}

/// A client that writes requests as words, and shows replies as text.
struct Client(AsyncClient);

impl Client {
    async fn connect(address: SocketAddr) -> Self {
        Self(AsyncClient::connect(address).await)
    }

    /// Sends one request per line. `''` is the empty argument.
    async fn send(&mut self, lines: &str) {
        let lines = lines.lines().filter(|line| !line.trim().is_empty());
        let lines = lines.map(|line| line.split_whitespace().map(|it| it.trim_matches('\'')));
        self.0.send_all(lines.map(Iterator::collect).collect()).await;
    }

    async fn send_words(&mut self, words: &[&str]) {
        self.0.send_words(words).await;
    }

    /// The next reply or push; `None` once the server has closed the connection.
    async fn try_next(&mut self) -> Option<String> {
        self.0.next().await.as_ref().map(show)
    }

    async fn next(&mut self) -> String {
        self.try_next().await.unwrap()
    }

    async fn expect(&mut self, replies: &[&str]) {
        for reply in replies {
            assert_eq!(self.next().await, *reply);
        }
    }

    async fn call(&mut self, line: &str) -> String {
        self.send(line).await;
        self.next().await
    }

    /// Retries a repeatable command until a leader has answered it.
    async fn retry(&mut self, line: &str) -> String {
        within("a leader", async {
            loop {
                let reply = self.call(line).await;
                let passing = ["-UNKNOWN", "-CLUSTERDOWN", "-TRYAGAIN"];
                if !passing.iter().any(|code| reply.starts_with(code)) {
                    return reply;
                }
            }
        })
        .await
    }

    /// Runs a write exactly once, whatever happens to the leader.
    async fn write(&mut self, line: &str) -> String {
        static TOKENS: AtomicU64 = AtomicU64::new(0);
        let token = TOKENS.fetch_add(1, Ordering::Relaxed);
        self.retry(&format!("KONTIKI.ONCE {token} {line}")).await
    }

    /// Waits until the reply to a request contains a text.
    async fn until(&mut self, line: &str, text: &str) {
        let holds = async || self.call(line).await.contains(text);
        testkit::clock::eventually(testkit::DEADLINE, text, holds).await;
    }
}

fn show(value: &Value) -> String {
    let list = |items: &[Value]| items.iter().map(show).collect::<Vec<_>>().join(" ");
    match value {
        Value::Null => "nil".to_owned(),
        Value::Simple(text) | Value::Bulk(text) | Value::Verbatim { text, .. } => {
            String::from_utf8_lossy(text).into_owned()
        }
        Value::Error(text) => format!("-{}", String::from_utf8_lossy(text)),
        Value::Integer(number) => number.to_string(),
        Value::Array(items) | Value::Set(items) => format!("[{}]", list(items)),
        Value::Push(items) => format!(">[{}]", list(items)),
        other => format!("{other:?}"),
    }
}

/// Sends a script as one pipeline to a node and to Redis, in both protocols, and compares the bytes.
async fn compare_with_redis(script: &str) {
    let Some(redis) = Redis::start() else {
        return;
    };
    let site = Site::of(1).await;
    for protocol in [2, 3] {
        let mut transcripts = Vec::new();
        for address in [redis.address(), site.servers[&n(1)].local_addr()] {
            let mut client = Client::connect(address).await;
            client.call(&format!("HELLO {protocol}")).await;
            client.send(&format!("FLUSHALL\n{script}\nQUIT")).await;
            let mut text = String::new();
            let read = within("the replies", client.0.stream.read_to_string(&mut text));
            read.await.unwrap();
            transcripts.push(text.replace("\r\n", " "));
        }
        assert_eq!(transcripts[1], transcripts[0], "RESP{protocol}");
    }
}
