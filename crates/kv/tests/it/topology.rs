//! Topology equivalence: a seeded generator sends the same requests to a single node and to
//! clusters of other shapes, and every reply must be the same.
//!
//! The single node is the sequential model; `differential` compares it with Redis. The generator
//! checks its templates against `COMMAND`, so a new data command cannot be left out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BytesMut;
use kv::node::Handle;
use kv::resp_server::{Options, RespServer};
use kv::shards::Order;
use kv_core::{Batch, Command, Compare, SlotSet, Transaction, hash_slot};
use resp::{Value, encode_request};
use stdx::Prng;
use tokio::task::{JoinSet, spawn_blocking};

use crate::cluster::{TestCluster, n};
use crate::doors::{Client, show};
use crate::shards::{change, group};

/// K is a key, V a value, N a number; `K..` and `P..` are many keys, and many pairs.
const TEMPLATES: &str = "SET K V|SET K V NX|SET K V XX GET|SET K V EX 9000|SET K V IFEQ V\
    |SETNX K V|SETEX K 9000 V|PSETEX K 9000000 V|GET K|GETSET K V|GETDEL K|GETEX K PERSIST\
    |GETEX K EX 9000|MGET K K K|MGET K..|MSET K V K V|MSET P..|MSETNX K V K V|APPEND K V|STRLEN K\
    |GETRANGE K N N|SUBSTR K N N|SETRANGE K 2 V|INCR K|DECR K|INCRBY K N|DECRBY K N\
    |INCRBYFLOAT K N|LCS K K|DIGEST K|DELEX K IFEQ V|DEL K K|DEL K..|UNLINK K|EXISTS K K|EXISTS K..\
    |TOUCH K..|TYPE K|RENAME K K|RENAMENX K K|EXPIRE K 9000|PEXPIRE K 9000000 NX\
    |EXPIREAT K 9999999999|PEXPIREAT K 1|PERSIST K|TTL K|PTTL K|EXPIRETIME K|PEXPIRETIME K\
    |DBSIZE|KEYS *|KEYS {a}*|FLUSHALL|FLUSHDB";

/// Commands whose replies are arbitrary; they have tests of their own.
const TESTED_ELSEWHERE: [&str; 3] = ["SCAN", "RANDOMKEY", "LOLWUT"];

/// Stands for the fencing token, which differs between clusters.
const TOKEN: &str = "TOKEN";

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "{a}1", "{a}2", "{b}1"];
const VALUES: [&str; 5] = ["", "1", "-7", "10.5", "text"];
const NUMBERS: [&str; 4] = ["0", "1", "-1", "3"];

/// Key counts on both sides of the limit for reads that share a batch with writes.
const MANY: [usize; 4] = [63, 64, 65, 300];

type Request = Vec<String>;

pub(crate) fn listen(handle: Handle, mut options: Options) -> RespServer {
    "127.0.0.1:0".clone_into(&mut options.listen);
    RespServer::start(handle, &options).unwrap()
}

/// Three nodes with three groups; group 3 has only the given nodes.
pub(crate) async fn three_groups(nodes_of_third: &[u64]) -> TestCluster {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    for (id, nodes) in [(2, &[1, 2, 3][..]), (3, nodes_of_third)] {
        let nodes: Vec<_> = nodes.iter().copied().map(n).collect();
        change(&handle, |it| it.join(group(id), nodes.clone())).await;
    }
    cluster
}

fn words(text: &str) -> Request {
    text.split(' ').map(str::to_owned).collect()
}

fn command(prng: &mut Prng) -> Request {
    let templates: Vec<_> = TEMPLATES.split('|').collect();
    let mut template = *prng.choose(&templates).unwrap();
    if template.starts_with("FLUSH") && prng.chance(2, 3) {
        template = "MSET K V K V K V";
    }
    let mut request = Vec::new();
    for word in template.split(' ') {
        let is_pairs = word == "P..";
        if is_pairs || word == "K.." {
            for nth in 0..*prng.choose(&MANY).unwrap() {
                request.push(
                    KEYS.get(nth)
                        .map_or_else(|| format!("k{nth}"), |it| (*it).to_owned()),
                );
                request.extend(is_pairs.then(|| nth.to_string()));
            }
            continue;
        }
        let choices = match word {
            "K" => &KEYS[..],
            "V" => &VALUES,
            "N" => &NUMBERS,
            _ => &[word],
        };
        request.push((*prng.choose(choices).unwrap()).to_owned());
    }
    request
}

/// A pipeline: plain commands, a transaction, or either under a token or a fence.
fn pipeline(prng: &mut Prng, number: usize) -> Vec<Request> {
    let terms = match prng.below(6) {
        0 => words(&format!("KONTIKI.ONCE token-{number}")),
        1 => words(&format!("KONTIKI.FENCE lock {TOKEN}")),
        2 => words("KONTIKI.FENCE lock 99"),
        _ => Vec::new(),
    };
    let mut commands: Vec<_> = (0..=prng.below(8)).map(|_| command(prng)).collect();
    let is_named = terms.first().is_some_and(|it| it == "KONTIKI.ONCE");
    if prng.chance(1, 2) {
        commands[0].splice(..0, terms);
        if is_named && !commands.iter().any(|it| it[0].starts_with("FLUSH")) {
            commands.push(commands[0].clone());
        }
        return commands;
    }
    // `KEYS` in a transaction is a documented difference.
    commands.retain(|it| it[0] != "KEYS");
    commands.insert(0, words("MULTI"));
    commands.push([terms, words("EXEC")].concat());
    let mut requests = Vec::new();
    if prng.chance(1, 2) {
        requests.push(words(&format!("WATCH {}", prng.choose(&KEYS).unwrap())));
    }
    requests.extend(commands.iter().cloned());
    if is_named {
        // The retry of a client that has lost its connection, and with it the `WATCH`.
        requests.extend(commands);
    }
    requests
}

/// Sends a pipeline and returns its replies, without what depends on time or on hash order.
fn exchange(client: &mut Client, token: &str, requests: &[Request]) -> Vec<String> {
    let mut bytes = BytesMut::new();
    for request in requests {
        let words = request
            .iter()
            .map(|it| if it == TOKEN { token } else { it });
        encode_request(&mut bytes, &words.collect::<Vec<_>>());
    }
    client.send(&bytes);
    let replies = requests.iter().map(|request| {
        let mut reply = client.receive();
        if let ("KEYS", Value::Array(keys)) = (request[0].as_str(), &mut reply) {
            keys.sort_by_key(show);
        }
        blur_deadlines(&mut reply);
        show(&reply).replace(token, TOKEN)
    });
    replies.collect()
}

/// Only times reach such numbers; keep their order of magnitude.
fn blur_deadlines(value: &mut Value) {
    match value {
        Value::Integer(number) if *number > 5_000 => *number = 10_i64.pow((*number / 2).ilog10()),
        Value::Array(values) => values.iter_mut().for_each(blur_deadlines),
        _ => {}
    }
}

/// Runs `count` pipelines on the model and on all subjects, which are clients of one cluster.
fn compare(seed: u64, count: usize, mut model: Client, mut subjects: Vec<Client>) {
    let mut prng = Prng::from_seed(seed);
    let [model_token, token] = [&mut model, &mut subjects[0]].map(|client| {
        let reply = client.line("KONTIKI.LOCK lock owner 3600000");
        reply.strip_prefix(':').unwrap().to_owned()
    });
    let mut history = Vec::new();
    let last = KEYS.map(|key| words(&format!("GET {key}")));
    for number in 0..=count {
        let mut requests = pipeline(&mut prng, number);
        if number == count {
            requests = [&last[..], &[words("KEYS *"), words("DBSIZE")]].concat();
        }
        let lines = requests.iter().map(|it| it[..it.len().min(10)].join(" "));
        history.push(lines.collect::<Vec<_>>().join("; "));
        let subject = prng.index(subjects.len());
        let found = exchange(&mut subjects[subject], &token, &requests);
        let recent = &history[history.len().saturating_sub(4)..];
        assert_eq!(
            found,
            exchange(&mut model, &model_token, &requests),
            "seed {seed}: {recent:#?}"
        );
    }
}

/// Compares all nodes of a cluster with a fresh single node.
async fn assert_equivalent(cluster: &TestCluster, seed: u64, count: usize, order: Order) {
    let single = TestCluster::started(1).await;
    let model = listen(single.handle(n(1)), Options::default());
    let options = Options {
        pipeline_order: order,
        ..Options::default()
    };
    let servers = [1, 2, 3].map(|id| listen(cluster.handle(n(id)), options.clone()));
    let subjects = servers.iter().map(|it| Client::connect(it.local_addr()));
    let (subjects, client) = (subjects.collect(), Client::connect(model.local_addr()));
    let compared = spawn_blocking(move || compare(seed, count, client, subjects));
    compared.await.unwrap();
}

/// Locks the generator's keys in cross-shard transactions that change nothing.
async fn contend(handle: Handle, stop: Arc<AtomicBool>) -> usize {
    let (mut prng, mut count) = (Prng::from_seed(1), 0);
    while !stop.load(Ordering::Relaxed) {
        let compared = (0..2).map(|_| Compare::anchor(prng.choose(&KEYS).unwrap().as_bytes()));
        let mut batch = Batch::new();
        batch.push(&Command::Transaction(Box::new(Transaction {
            compares: compared.collect(),
            then: vec![Command::Persist { key: b"absent" }],
            otherwise: Vec::new(),
        })));
        count += usize::from(handle.execute(batch).await.is_ok());
    }
    count
}

/// Moves the slots of the generator's keys between the groups.
async fn migrate(handle: Handle, stop: Arc<AtomicBool>) -> usize {
    let (mut prng, mut count) = (Prng::from_seed(2), 0);
    while !stop.load(Ordering::Relaxed) {
        let keys = (0..2).map(|_| prng.choose(&KEYS).unwrap().as_bytes());
        let slots: SlotSet = keys.map(hash_slot).collect();
        let target = group(prng.range(1..4));
        change(&handle, |it| it.assign(&slots, target)).await;
        count += 1;
    }
    count
}

async fn assert_equivalent_under_migration(seed: u64, count: usize, order: Order) {
    // Node 1 has no replica of group 3, so its requests for that group cross the network.
    let cluster = three_groups(&[2, 3]).await;
    let (stop, mut background) = (Arc::new(AtomicBool::new(false)), JoinSet::new());
    background.spawn(contend(cluster.handle(n(2)), Arc::clone(&stop)));
    background.spawn(migrate(cluster.handle(n(1)), Arc::clone(&stop)));
    assert_equivalent(&cluster, seed, count, order).await;
    stop.store(true, Ordering::Relaxed);
    for count in background.join_all().await {
        assert!(count > 0, "nothing ran beside the generator");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_answer_like_one() {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    assert_equivalent(&cluster, 1, 200, Order::PerKey).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_groups_answer_like_one_node_while_slots_move_and_keys_are_contended() {
    assert_equivalent_under_migration(2, 200, Order::PerKey).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_groups_answer_like_one_node_in_strict_order() {
    assert_equivalent_under_migration(3, 80, Order::Strict).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_generator_has_a_template_for_every_data_command() {
    let single = TestCluster::started(1).await;
    let server = listen(single.handle(n(1)), Options::default());
    let Value::Array(commands) = Client::connect(server.local_addr()).call(&["COMMAND"]) else {
        panic!("COMMAND returns an array");
    };
    let templates = TEMPLATES.split('|').map(|it| it.split(' ').next().unwrap());
    let covered: BTreeSet<_> = templates.chain(TESTED_ELSEWHERE).collect();
    let mut missing = Vec::new();
    for command in &commands {
        let Value::Array(fields) = command else {
            panic!("{command:?}");
        };
        let (name, flags) = (show(&fields[0]).to_uppercase(), show(&fields[2]));
        let name = name.split(' ').next_back().unwrap();
        let is_data = flags.contains("+write") || flags.contains("+readonly");
        if is_data && !name.starts_with("KONTIKI.") && !covered.contains(name) {
            missing.push(name.to_owned());
        }
    }
    assert!(commands.len() > covered.len());
    assert_eq!(missing, [""; 0]);
}
