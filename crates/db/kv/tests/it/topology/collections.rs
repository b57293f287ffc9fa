//! Collection commands on every topology. The oracles are a real Redis and a single Kontiki node.
//!
//! The files in `collections/` have one template per line: a command with placeholders (see
//! `fill`), optionally behind a word of these marks:
//!
//! | Mark | Meaning |
//! | --- | --- |
//! | `~` | the order of the reply's elements is unspecified |
//! | `?` | only success or failure is compared. The command's effect must still be deterministic |
//! | `+` | Redis 7 lacks it, so only Redis 8.4 or later gets it |
//! | `!` | Redis differs, so it does not get it. Another line must have the same command |
//!
//! The lines with `+` have their own keys, and so do those with `!`.

use std::collections::BTreeSet;

use bytes::Bytes;
use resp::Value;
use stdx::Prng;
use testkit::Redis;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::deployment::{Connection, Deployment, Shape, Transport};
use super::expect::{Expect, brief, is_error};
use super::table::{CommandTable, Request, words};
use super::{SHARDED, contend, long_run, migrate};
use crate::cluster::n;

const FILES: &[&str] = &[
    include_str!("collections/generic.txt"),
    include_str!("collections/types.txt"),
    include_str!("collections/blocking.txt"),
    include_str!("collections/streams.txt"),
];

/// A transaction with one of these cannot also have a collection command that spans groups.
const KEYSPACE_WIDE: [&str; 3] = ["FLUSHALL", "FLUSHDB", "SWAPDB"];

/// The placeholders for keys. Each has a key in each of [`TAGS`], whose slots `migrate` moves.
const TYPES: [&str; 9] =
    ["$hash", "$list", "$set", "$zset", "$stream", "$geo", "$hll", "$bitmap", "$string"];
const TAGS: [&str; 2] = ["a", "b"];

/// With `$ballast`, a group has so many keys that it flushes and swaps lazily, over several entries.
/// They precede the other keys of their slots, which therefore move last.
const BALLAST_KEYS: usize = 2_100;
const LAZY: &str = "MSET $ballast|FLUSHDB|SWAPDB 0 1|SWAPDB 0 1|SWAPDB 0/1 2|SWAPDB 0/1 2|DBSIZE\
    |MGET $string $string $any|HLEN $hash|HSET $hash $pairs|SET $string $value|APPEND $string $value";

/// Elections that one run tolerates. After each it starts again with an empty keyspace.
const INTERRUPTIONS_MAX: usize = 8;

/// A line's marks and its command.
#[derive(Clone, Copy, Debug)]
pub(super) struct Template(&'static str, pub(super) &'static str);

pub(super) fn templates() -> impl Iterator<Item = Template> {
    let lines = FILES.iter().flat_map(|file| file.lines());
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| match line.split_once(' ') {
        Some((marks, rest)) if line.starts_with(['~', '?', '+', '!']) => Template(marks, rest),
        _ => Template("", line),
    })
}

impl Template {
    /// The prefix of its keys.
    fn space(self) -> &'static str {
        self.0.matches(['+', '!']).next().unwrap_or_default()
    }

    fn fill(self, prng: &mut Prng) -> Request {
        let field = |prng: &mut Prng| format!("f{}", prng.below(8));
        let score = |prng: &mut Prng| format!("{}{}", prng.below(9), pick(prng, &["", ".5"]));
        let mut request = Vec::new();
        for word in self.1.split(' ') {
            // Enough of them make a collection span several pages.
            let many = (0..prng.below(150) + 1).map(|at| format!("m{at:03}-{}", "x".repeat(20)));
            match word {
                "$field" => request.push(field(prng)),
                "$value" => request.push(pick(prng, &["", "1", "-7", "v", "1.5"]).to_owned()),
                "$index" => request.push((prng.below(14).cast_signed() - 7).to_string()),
                "$count" => request.push(prng.below(5).to_string()),
                "$score" => request.push(score(prng)),
                "$ballast" => {
                    let tag = pick(prng, &TAGS);
                    request.extend((0..2 * BALLAST_KEYS).map(|at| format!("#{{{tag}}}{at}")));
                }
                "$members" => request.extend(many),
                "$pairs" => request.extend(many.flat_map(|it| [it, field(prng)])),
                "$scored" => request.extend(many.flat_map(|it| [score(prng), it])),
                _ if word == "$any" || TYPES.contains(&word) => {
                    let is_any = word == "$any" || prng.chance(1, 20);
                    let kind = if is_any { pick(prng, &TYPES) } else { word };
                    let space = self.space();
                    request.push(format!("{space}{{{}}}{}", pick(prng, &TAGS), &kind[1..]));
                }
                // `LEFT/RIGHT` is either.
                _ => request.push(pick(prng, &word.split('/').collect::<Vec<_>>()).to_owned()),
            }
        }
        let words = request.into_iter().map(|word| match &*word {
            "$payload" => super::dumps::payload(prng),
            _ => Bytes::from(word),
        });
        words.collect()
    }

    fn assert_same(self, request: &Request, expected: &Value, found: &Value, oracle: &str) {
        let normal = |value: &Value| match value {
            Value::Error(_) if self.0.contains('?') => vec!["failure".to_owned()],
            _ if self.0.contains('?') => Vec::new(),
            Value::Array(items) | Value::Set(items) if self.0.contains('~') => sorted(items),
            Value::Map(pairs) if self.0.contains('~') => sorted(pairs),
            _ => vec![format!("{value:?}")],
        };
        assert!(
            normal(expected) == normal(found),
            "{}\n{oracle}: {}\nfound: {}",
            brief(request),
            brief(expected),
            brief(found)
        );
    }
}

fn pick<'w>(prng: &mut Prng, choices: &[&'w str]) -> &'w str {
    prng.choose(choices).unwrap()
}

fn sorted(items: &[impl std::fmt::Debug]) -> Vec<String> {
    let mut items: Vec<_> = items.iter().map(|it| format!("{it:?}")).collect();
    items.sort();
    items
}

/// Connections to one server or cluster: to each node with RESP2, then with RESP3.
struct Server(Vec<Connection>);

impl Server {
    async fn connect(addresses: impl Iterator<Item = std::net::SocketAddr>) -> Self {
        let mut connections = Vec::new();
        for address in addresses {
            for hello in ["HELLO 2", "HELLO 3"] {
                let mut connection = Connection::open(address, None).await;
                connection.pipeline(&[words(hello)]).await;
                connections.push(connection);
            }
        }
        Self(connections)
    }

    async fn of(deployment: &Deployment) -> Self {
        Self::connect(deployment.frontends.iter().map(|it| it.resp.local_addr())).await
    }

    async fn run(&mut self, connection: usize, requests: &[Request]) -> Vec<Value> {
        let at = connection % self.0.len();
        self.0[at].pipeline(requests).await
    }
}

/// Runs a few commands as a pipeline, as a transaction, or each with an idempotency token and
/// twice. Returns one reply for each; `None` after an election.
async fn run_wrapped(
    (server, connection): (&mut Server, usize),
    (table, prng): (&CommandTable, &mut Prng),
    requests: &[Request],
) -> Option<Vec<Value>> {
    let is_write = |request: &Request| table.find(request).is_some_and(|it| it.is_write);
    let (mode, mut sent, mut answers) = (prng.below(4), Vec::new(), Vec::new());
    let is_transaction = mode == 0;
    sent.extend(is_transaction.then(|| words("MULTI")));
    for request in requests {
        if mode == 1 && is_write(request) {
            let once = words(&format!("KONTIKI.ONCE {}", prng.below(u64::MAX)));
            sent.extend(std::iter::repeat_n([once, request.clone()].concat(), 2));
        } else {
            sent.push(request.clone());
        }
        answers.push(sent.len() - 1);
    }
    sent.extend(is_transaction.then(|| words("EXEC")));
    let mut replies = server.run(connection, &sent).await;
    let is_lost = |it: &Value| is_error(it, "UNKNOWN") || is_error(it, "CLUSTERDOWN");
    if replies.iter().any(is_lost) {
        return None;
    }
    Some(match replies.pop_if(|_| is_transaction) {
        Some(Value::Array(replies)) => replies,
        Some(error) => vec![error; requests.len()],
        None => answers.iter().map(|at| replies[*at].clone()).collect(),
    })
}

/// Redis lacks the keys of the other templates, so it does not get listings either.
fn suits_redis(redis: &CommandTable, template: Template, request: &Request) -> bool {
    match template.space() {
        "" => request[0] != "DBSIZE" && request[0] != "KEYS",
        "+" => ["MSETEX", "XDELEX"].iter().all(|it| redis.find(&words(it)).is_some()),
        _ => false,
    }
}

/// [`CommandTable::uncovered`] requires a template for each command; this, one that Redis gets.
fn assert_redis_gets_every_command(table: &CommandTable) {
    let names = |is_withheld: bool| -> BTreeSet<_> {
        let chosen = templates().filter(|it| (it.space() == "!") == is_withheld);
        let commands = chosen.filter_map(|it| table.find(&words(it.1)));
        commands.map(|it| &it.name).collect()
    };
    let missing = &names(true) - &names(false);
    assert!(missing.is_empty(), "never sent to Redis: {missing:?}");
}

/// The servers to compare with, each with its name and its commands.
async fn oracles(
    reference: &Deployment,
    redis: Option<&Redis>,
) -> Vec<(&'static str, Server, CommandTable)> {
    let mut servers = vec![("one node", Server::of(reference).await)];
    if let Some(redis) = redis {
        let addresses = [redis.address()].into_iter();
        servers.push(("Redis", Server::connect(addresses).await));
    }
    let mut oracles = Vec::new();
    for (name, mut server) in servers {
        let table = CommandTable::new(&server.run(0, &[words("COMMAND")]).await[0]);
        oracles.push((name, server, table));
    }
    oracles
}

async fn check(
    deployment: &Deployment,
    seed: u64,
    mut left: Vec<Template>,
    steps: watch::Sender<usize>,
) {
    let reference = Deployment::start(Shape::OneNode, Transport::Plain).await;
    let redis = Redis::start();
    let mut oracles = oracles(&reference, redis.as_ref()).await;
    let (mut server, mut prng) = (Server::of(deployment).await, Prng::from_seed(seed));
    let table = CommandTable::new(&oracles[0].1.run(0, &[words("COMMAND")]).await[0]);
    assert_redis_gets_every_command(&table);
    let has_all_keys = left.iter().all(|it| it.space().is_empty());
    prng.shuffle(&mut left);
    let (mut interruptions, mut is_reset) = (0, false);
    while !left.is_empty() {
        steps.send_modify(|count| *count += 1);
        let chosen = match is_reset {
            true => left.split_off(left.len().saturating_sub(1 + prng.index(6))),
            false => vec![Template("", "FLUSHALL")],
        };
        if prng.chance(1, 25) {
            let select = [words(pick(&mut prng, &["SELECT 0", "SELECT 1"]))];
            for server in oracles.iter_mut().map(|it| &mut it.1).chain([&mut server]) {
                for connection in &mut server.0 {
                    assert!(Expect::OK.allows(&connection.pipeline(&select).await[0]));
                }
            }
        }
        let requests: Vec<_> = chosen.iter().map(|it| it.fill(&mut prng)).collect();
        let connection = prng.index(6);
        let found = run_wrapped((&mut server, connection), (&table, &mut prng), &requests).await;
        is_reset = found.is_some();
        interruptions += usize::from(found.is_none());
        assert!(interruptions <= INTERRUPTIONS_MAX, "too many elections");
        let done = chosen.iter().zip(&requests).zip(found.iter().flatten());
        for ((template, request), found) in done {
            let is_wide = |it: &Request| KEYSPACE_WIDE.iter().any(|name| it[0] == name);
            if requests.iter().any(is_wide)
                && deployment.shape == SHARDED
                && is_error(found, "CROSSSLOT")
            {
                continue;
            }
            for (name, oracle, commands) in &mut oracles {
                if *name != "Redis" || has_all_keys || suits_redis(commands, *template, request) {
                    let expected = oracle.run(connection, std::slice::from_ref(request)).await;
                    let oracle = format!("seed {seed}, {name}");
                    template.assert_same(request, &expected[0], found, &oracle);
                }
            }
        }
    }
}

/// Sends every template `rounds` times.
async fn assert_collections(shape: Shape, seed: u64, rounds: usize) {
    let templates: Vec<_> = (0..rounds).flat_map(|_| templates()).collect();
    assert_templates(shape, seed, &templates).await;
}

async fn assert_templates(shape: Shape, seed: u64, templates: &[Template]) {
    let deployment = Deployment::start(shape, Transport::Plain).await;
    for seed in long_run().unwrap_or(seed..seed + 1) {
        let (steps, mut background) = (watch::Sender::new(0), JoinSet::new());
        if shape == SHARDED {
            let handle = |id| deployment.cluster.handle(n(id));
            background.spawn(contend(handle(2), steps.subscribe()));
            background.spawn(migrate(handle(1), steps.subscribe()));
        }
        check(&deployment, seed, templates.to_vec(), steps).await;
        for count in background.join_all().await {
            assert!(count > 0, "nothing ran beside the generator");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collections_match_redis_on_three_nodes() {
    assert_collections(Shape::ThreeNodes, 1, 6).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collections_match_redis_on_three_groups() {
    assert_collections(SHARDED, 2, 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lazy_flushes_and_swaps_match_redis_on_three_groups() {
    let others = templates().filter(|it| it.space().is_empty() && FILES[0].contains(it.1));
    let mut chosen: Vec<_> = others.collect();
    chosen.extend((0..6).flat_map(|_| LAZY.split('|')).map(|it| Template("", it)));
    assert_templates(SHARDED, 3, &chosen).await;
}
