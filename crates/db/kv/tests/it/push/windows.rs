//! Mixed pipelines: their replies, their order, and the log entries that they cost.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use kv_core::{Change, Kind};
use stdx::Prng;

use super::{Client, Site};
use crate::cluster::{n, within};
use crate::shards::group;

const COMMANDS: usize = 200;

/// The pipelines whose entries are counted. The median leaves out the first, in which the window for
/// replies still grows, and any that a busy machine has cut into two jobs.
const PIPELINES: usize = 9;

/// A space would end the argument.
const SCRIPT: &str = "redis.call('PUBLISH','news',ARGV[1]);return(redis.call('INCR',KEYS[1]))";

/// Draws a web application's commands, and predicts their replies and messages.
struct Application {
    prng: Prng,
    name: u64,
    has_scripts: bool,
    strings: BTreeMap<String, u64>,
    queue: VecDeque<u64>,
    serial: u64,
    requests: String,
    replies: Vec<String>,
    messages: Vec<String>,
}

impl Application {
    fn new(name: u64, has_scripts: bool) -> Self {
        let (strings, queue, serial) = Default::default();
        let (requests, replies, messages) = Default::default();
        let prng = Prng::from_seed(name);
        Self { prng, name, has_scripts, strings, queue, serial, requests, replies, messages }
    }

    fn key(&mut self) -> String {
        format!("app{}:{}", self.name, self.prng.below(40))
    }

    fn add(&mut self, request: &str, reply: &str) {
        self.requests += request;
        self.requests.push('\n');
        self.replies.push(reply.to_owned());
    }

    fn increment(&mut self, key: &str) -> u64 {
        *self.strings.entry(key.to_owned()).and_modify(|it| *it += 1).or_insert(1)
    }

    fn get(&self, key: &str) -> String {
        self.strings.get(key).map_or_else(|| "nil".to_owned(), u64::to_string)
    }

    fn draw(&mut self) {
        self.serial += 1;
        let (key, other, serial, name) = (self.key(), self.key(), self.serial, self.name);
        match self.prng.below(10) {
            0 => {
                self.strings.insert(key.clone(), serial);
                self.add(&format!("SET {key} {serial} EX 1000"), "OK");
            }
            1 => {
                self.add("MULTI", "OK");
                for request in [
                    format!("INCR {key}"),
                    format!("GET {other}"),
                    format!("PUBLISH news {serial}"),
                ] {
                    self.add(&request, "QUEUED");
                }
                let reply = format!("[{} {} 1]", self.increment(&key), self.get(&other));
                self.add("EXEC", &reply);
                self.messages.push(serial.to_string());
            }
            2 if self.has_scripts => {
                let reply = self.increment(&key).to_string();
                self.add(&format!("EVAL {SCRIPT} 1 {key} {serial}"), &reply);
                self.messages.push(serial.to_string());
            }
            3 => {
                self.add(&format!("PUBLISH news {serial}"), "1");
                self.messages.push(serial.to_string());
            }
            4 => self.add("PING", "PONG"),
            5 => {
                self.queue.push_back(serial);
                self.add(&format!("RPUSH queue{name} {serial}"), &self.queue.len().to_string());
            }
            6 => {
                let job =
                    self.queue.pop_front().map_or_else(|| "nil".to_owned(), |it| it.to_string());
                self.add(&format!("LPOP queue{name}"), &job);
            }
            7 => self.add("GET popular", "nil"),
            8 => {
                let reply = format!("[{} {}]", self.get(&key), self.get(&other));
                self.add(&format!("MGET {key} {other}"), &reply);
            }
            _ => self.add(&format!("GET {key}"), &self.get(&key)),
        }
    }

    /// Sends one pipeline, and checks its replies.
    async fn run(&mut self, client: &mut Client) {
        (0..COMMANDS).for_each(|_| self.draw());
        client.send(&core::mem::take(&mut self.requests)).await;
        for (nth, reply) in self.replies.drain(..).enumerate() {
            assert_eq!(client.next().await, reply, "reply {nth}");
        }
    }
}

async fn subscriber(site: &Site) -> Client {
    site.until_introduced().await;
    let mut subscriber = site.connect(n(3)).await;
    assert_eq!(subscriber.call("SUBSCRIBE news").await, "[subscribe news 1]");
    subscriber
}

/// The median number of entries of a pipeline, in all groups.
async fn entries_per_pipeline(site: &Site, groups: u64, has_scripts: bool) -> u64 {
    let (mut subscriber, mut client) = (subscriber(site).await, site.connect(n(1)).await);
    client.write("DEL warm up all groups").await;
    let entries = || {
        let of_group = |id| {
            let nodes = site.cluster.nodes.keys().map(|it| site.cluster.handle(*it));
            let replicas = nodes.flat_map(|it| it.monitor().groups());
            replicas.filter(|it| it.group == group(id)).map(|it| it.applied.get()).max().unwrap()
        };
        (1..=groups).map(of_group).sum::<u64>()
    };
    let (mut application, mut counts) = (Application::new(1, has_scripts), Vec::new());
    for _ in 0..PIPELINES {
        let before = entries();
        application.run(&mut client).await;
        counts.push(entries() - before);
        for message in application.messages.drain(..) {
            assert_eq!(subscriber.next().await, format!("[message news {message}]"));
        }
    }
    counts.sort_unstable();
    counts[PIPELINES / 2]
}

macro_rules! costs {
    ($($name:ident: $site:expr, $groups:literal, $scripts:literal => $max:literal;)*) => {$(
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        async fn $name() {
            let entries = entries_per_pipeline(&$site.await, $groups, $scripts).await;
            assert!(entries <= $max, "{entries} entries");
        }
    )*};
}

costs! {
    mixed_commands_share_an_entry: Site::of(3), 1, false => 4;
    mixed_commands_and_scripts_share_an_entry: Site::of(3), 1, true => 4;
    mixed_commands_share_a_transaction_of_three_groups: Site::sharded(), 3, false => 18;
    mixed_commands_and_scripts_share_a_transaction_of_three_groups: Site::sharded(), 3, true => 18;
}

/// All of them read one key, so their transactions contend for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applications_at_all_nodes_get_the_replies_of_one_server() {
    let site = Site::sharded().await;
    let _subscriber = subscriber(&site).await;
    let mut applications = tokio::task::JoinSet::new();
    for name in 0..6_u64 {
        let mut client = site.connect(n(name % 3 + 1)).await;
        client.write("DEL warm up all groups").await;
        let mut application = Application::new(name, name.is_multiple_of(2));
        applications.spawn(async move {
            for _ in 0..4 {
                application.run(&mut client).await;
            }
        });
    }
    applications.join_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_sees_every_change_of_a_window_with_scripts_in_order() {
    let site = Site::of(1).await;
    let (handle, mut client) = (site.cluster.handle(n(1)), site.connect(n(1)).await);
    client.write("DEL k").await;
    let from = handle.database().view().applied().next();
    let script = "EVAL return(redis.call('INCR',KEYS[1])) 1 k";
    let rest = "RPUSH q a\nMULTI\nINCR k\nINCR k\nEXEC\nLPOP q\nSET k end";
    client.send(&format!("SET k 1\n{script}\nINCR k\n{rest}")).await;
    client.expect(&["OK", "2", "3", "1", "OK", "QUEUED", "QUEUED", "[4 5]", "a", "OK"]).await;
    let mut watch = handle.database().watch(Bytes::new(), Some(from)).await.unwrap();
    let mut seen = Vec::new();
    while seen.last().is_none_or(|it| it != "k=end") {
        for revision in within("changes", watch.next()).await.unwrap().revisions {
            seen.extend(Change::all(&revision.changes).map(|change| match change {
                Change::Put { key, value, kind: Kind::String, .. } => {
                    format!("{}={}", key.escape_ascii(), value.escape_ascii())
                }
                Change::Put { key, kind, .. } => format!("{}:{}", key.escape_ascii(), kind.name()),
                other => format!("-{}", other.key().unwrap().escape_ascii()),
            }));
        }
    }
    assert_eq!(seen, ["k=1", "k=2", "k=3", "q:list", "k=4", "k=5", "-q", "k=end"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn errors_and_discarded_transactions_keep_their_places_in_a_window() {
    let body = "SET a 1\nMULTI\nINCR a\nNOSUCH\nEXEC\nPING\nMULTI\nINCR a\nDISCARD\nEXEC\nLPUSH a x\n\
                MULTI\nMULTI\nLPUSH a x\nINCR a\nPING\nEXEC\nSET a\nECHO b\nMULTI\nEXEC\nSET a 1 EX x\n\
                MULTI\nGET a\nTTL a\nEXEC\nMULTI\nSELECT 1\nSET a 7\nEXEC\nGET a\nSELECT 0\nGET a\n";
    let script = "EVAL return(redis.call('INCR',KEYS[1])) 1 b\n";
    let mixed = body.replace("SET a 1\n", &format!("SET a 1\n{script}")).replace("PING\n", script);
    super::compare_with_redis(&format!("{body}{mixed}")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_stands_for_one_request() {
    const REFUSED: &str = "-ERR the token was used for another request: nothing was executed";
    let site = Site::sharded().await;
    let ([a, b, _], mut client) = (site.key_per_group().await, site.connect(n(1)).await);
    client.write(&format!("SADD set {}", "m ".repeat(3))).await;
    for (first, reply, other) in [
        (format!("INCR {a}"), "1", format!("DEL {a}")),
        ("SPOP set".to_owned(), "m", "SADD set x".to_owned()),
        (format!("MSET {a} 5 {b} 6"), "OK", format!("MSET {a} 5 {b} 7")),
    ] {
        let once = |request: &str| format!("KONTIKI.ONCE token-{reply} {request}");
        assert_eq!(client.retry(&once(&first)).await, reply);
        assert_eq!(client.retry(&once(&other)).await, REFUSED);
        assert_eq!(client.retry(&once(&first.to_lowercase())).await, reply);
    }
    for (last, reply) in [("INCR", "[6 7]"), ("DECR", REFUSED), ("INCR", "[6 7]")] {
        client.send(&format!("MULTI\nINCR {a}\n{last} {b}\nKONTIKI.ONCE exec EXEC")).await;
        client.expect(&["OK", "QUEUED", "QUEUED", reply]).await;
    }
    assert_eq!(client.call(&format!("MGET {a} {b} set")).await, "[6 7 nil]");
}
