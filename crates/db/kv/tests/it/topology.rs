//! Topology equivalence: a command means the same on one node, on three, and on three groups whose
//! slots move while cross-shard transactions contend for its keys.
//!
//! A seeded generator sends every command through RESP2, RESP3, gRPC and the line protocol (HTTP
//! has no data routes). Each reply, and the whole state, must match an independent sequential
//! model. A real Redis gets the pipelines that it supports, and must match the same model. The
//! generator reads `COMMAND`, and fails if a command has no template.
//!
//! `KONTIKI_TOPOLOGY_SEEDS=100..200` runs these seeds instead of one, and every limit everywhere.

mod background;
mod checker;
mod collections;
mod commands;
pub(crate) mod deployment;
mod dumps;
mod expect;
mod generator;
mod grpc_checker;
mod grpc_generator;
mod grpc_model;
mod limits;
mod line;
mod model;
mod scripts;
mod session;
mod table;

use std::env;
use std::ops::Range;

use kv_core::{Batch, Command, Compare, SlotSet, Transaction, hash_slot};
use kv_node::api::ReplyStream;
use kv_node::api::shards::Order;
use kv_node::node::Handle;
use kv_proto::kv::v1::operation::Operation;
use kv_resp::{Options, RespServer};
use stdx::Prng;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::checker::{Checked, Checker, Step};
use self::deployment::{Deployment, Shape, Transport};
use self::generator::{Generator, KEYS};
use self::grpc_checker::{LOCK_HOUR_MS, LockCall, acquire};
use self::limits::{HUGE, LARGE, Limit, MEDIUM, SMALL};
use self::model::Model;
use crate::cluster::{TestCluster, n, read, write};
use crate::shards::{change, group};

/// Steps between two comparisons of the whole state.
const AUDIT_PERIOD: usize = 50;

/// Steps between the end of a slot migration and the start of the next.
const MIGRATION_PERIOD: usize = 5;

/// A whole run has about 500 steps. The slowest topology gets a sample, except in a long run.
const ALL_STEPS: usize = usize::MAX;
const SAMPLE_STEPS: usize = 150;

const SHARDED: Shape = Shape::ThreeGroups(Order::PerKey);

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

/// The seeds of a long run, if one is requested.
fn long_run() -> Option<Range<u64>> {
    let text = env::var("KONTIKI_TOPOLOGY_SEEDS").ok()?;
    let bounds = text.split_once("..");
    let seeds = bounds.and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    Some(seeds.expect("KONTIKI_TOPOLOGY_SEEDS is a range, such as 100..200"))
}

/// A step for another frontend than RESP. `sent` collects the idempotent gRPC operations.
fn other_step(generator: &mut Generator, model: &Model, sent: &mut Vec<Operation>) -> Step {
    let mut batch = |generator: &mut Generator, count_max| {
        let count = 1 + generator.prng.below(count_max);
        let operations = (0..count).map(|_| generator.guarded_operation(model, sent));
        operations.collect::<Vec<_>>()
    };
    let owner = format!("owner-{}", generator.prng.below(2));
    let is_free = !model.locks.contains_key(&b"lock"[..]);
    match generator.prng.below(24) {
        kind if kind == 0 || is_free => {
            Step::Lock(acquire("lock".into(), owner.into(), LOCK_HOUR_MS))
        }
        1 => Step::Lock(LockCall::Renew(generator.fencing_token(model))),
        2 => Step::Lock(LockCall::Release(generator.fencing_token(model))),
        3 => Step::Lock(LockCall::Inspect),
        4 => Step::Classic("{a}1", "two words"),
        5..9 => Step::Lines(generator.lines()),
        9..13 => Step::Batch(batch(generator, 8)),
        13..15 => Step::Stream((0..3).map(|_| batch(generator, 4)).collect()),
        _ => Step::Unary(batch(generator, 1).remove(0)),
    }
}

/// Sends every command in every way, between steps for the other frontends.
async fn check_commands(checker: &mut Checker<'_>, seed: u64, steps_max: usize) {
    assert_eq!(checker.table.uncovered(), [""; 0], "commands without a template");
    checker.reset().await;
    let (mut generator, mut sent) = (Generator::new(seed, &checker.table), Vec::new());
    for count in 1.. {
        let step = match generator.prng.chance(1, 3) {
            true => Some(other_step(&mut generator, &checker.model, &mut sent)),
            false => generator.pipeline(&checker.model, &checker.table).map(Step::Resp),
        };
        let step = step.filter(|_| count <= steps_max);
        let is_audited = step.is_none() || count % AUDIT_PERIOD == 0;
        while check_steps(checker, step.as_slice(), is_audited).await.is_err() {
            checker.recover().await;
        }
        if step.is_none() {
            break;
        }
    }
}

/// Checks each limit with the last size that it allows, and with the next.
async fn check_limits(checker: &mut Checker<'_>, limits: &[Limit]) {
    for (name, limit, steps) in limits {
        for size in [*limit, limit + 1] {
            checker.context = format!("{name}: {size}");
            checker.reset().await;
            while check_steps(checker, &steps(size), true).await.is_err() {
                checker.recover().await;
            }
        }
    }
}

async fn check_steps(checker: &mut Checker<'_>, steps: &[Step], is_audited: bool) -> Checked {
    for step in steps {
        checker.check(step).await?;
    }
    if is_audited {
        checker.audit().await?;
    }
    Ok(())
}

/// Locks the generator's keys in cross-shard transactions that change nothing.
async fn contend(handle: Handle, mut steps: watch::Receiver<usize>) -> usize {
    let (mut prng, mut count) = (Prng::from_seed(1), 0);
    while steps.changed().await.is_ok() {
        let compared = (0..2).map(|_| Compare::anchor(prng.choose(&KEYS).unwrap()));
        let mut batch = Batch::new();
        batch.push(&Command::Transaction(Box::new(Transaction {
            compares: compared.collect(),
            then: vec![Command::Persist { key: b"absent" }],
            otherwise: Vec::new(),
        })));
        count += usize::from(handle.database().execute(batch).await.is_ok());
    }
    count
}

/// Moves the slots of the generator's keys between the groups.
async fn migrate(handle: Handle, mut steps: watch::Receiver<usize>) -> usize {
    let (mut prng, mut count) = (Prng::from_seed(2), 0);
    loop {
        let due = *steps.borrow() + MIGRATION_PERIOD;
        if steps.wait_for(|it| *it >= due).await.is_err() {
            return count;
        }
        let keys = (0..2).map(|_| *prng.choose(&KEYS).unwrap());
        let slots: SlotSet = keys.map(hash_slot).collect();
        let target = group(prng.range(1..4));
        change(&handle, |it| it.assign(&slots, target)).await;
        count += 1;
    }
}

/// Runs a check. If the cluster is sharded, slots move and keys are contended meanwhile. Both are
/// paced by the checker's steps, so they overlap with them however fast the machine is.
async fn disturbed(deployment: &Deployment, seed: u64, check: impl AsyncFnOnce(&mut Checker<'_>)) {
    let (mut checker, mut background) = (Checker::new(deployment, seed).await, JoinSet::new());
    if let Shape::ThreeGroups(_) = deployment.shape {
        let handle = |id| deployment.cluster.handle(n(id));
        background.spawn(contend(handle(2), checker.steps.subscribe()));
        background.spawn(migrate(handle(1), checker.steps.subscribe()));
    }
    check(&mut checker).await;
    checker.quit().await;
    for count in background.join_all().await {
        assert!(count > 0, "nothing ran beside the generator");
    }
}

async fn assert_commands(shape: Shape, transport: Transport, seed: u64, steps_max: usize) {
    let deployment = Deployment::start(shape, transport).await;
    assert_commands_on(&deployment, seed, steps_max).await;
}

async fn assert_commands_on(deployment: &Deployment, seed: u64, steps_max: usize) {
    let steps_max = long_run().map_or(steps_max, |_| ALL_STEPS);
    for seed in long_run().unwrap_or(seed..seed + 1) {
        disturbed(deployment, seed, async |it| {
            check_commands(it, seed, steps_max).await;
        })
        .await;
    }
}

async fn assert_limits(shape: Shape, transport: Transport, limits: &[&[Limit]]) {
    let deployment = Deployment::start(shape, transport).await;
    let all = [&SMALL[..], &MEDIUM, &LARGE, &HUGE];
    let limits = long_run().map_or(limits, |_| &all).concat();
    disturbed(&deployment, 0, async |it| check_limits(it, &limits).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_on_one_node() {
    assert_commands(Shape::OneNode, Transport::Plain, 1, ALL_STEPS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_on_three_nodes_with_tls() {
    assert_commands(Shape::ThreeNodes, Transport::Tls, 2, ALL_STEPS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_on_three_groups() {
    assert_commands(SHARDED, Transport::Plain, 3, ALL_STEPS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_on_three_groups_with_tls_in_strict_order() {
    assert_commands(Shape::ThreeGroups(Order::Strict), Transport::Tls, 4, SAMPLE_STEPS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_with_read_leases() {
    for (shape, seed) in [(Shape::ThreeNodes, 5), (SHARDED, 6)] {
        let deployment = Deployment::start(shape, Transport::Plain).await;
        crate::read_leases::enable(&deployment.cluster).await;
        assert_commands_on(&deployment, seed, SAMPLE_STEPS / 3).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_when_transactions_are_staged() {
    for (shape, seed) in [(Shape::OneNode, 7), (SHARDED, 8)] {
        let deployment = Deployment::start(shape, Transport::Plain).await;
        crate::staging::scale_down(&deployment.cluster);
        assert_commands_on(&deployment, seed, SAMPLE_STEPS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_match_the_model_when_replies_are_streamed() {
    for (shape, seed) in [(Shape::OneNode, 9), (SHARDED, 10)] {
        let deployment = Deployment::start(shape, Transport::Plain).await;
        for node in deployment.cluster.nodes.values() {
            // Only the shortest replies, such as `:1`, still fit.
            ReplyStream::scale_down(node.handle().database(), 4);
        }
        assert_commands_on(&deployment, seed, SAMPLE_STEPS).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_match_the_model_on_one_node_with_tls() {
    assert_limits(Shape::OneNode, Transport::Tls, &[&SMALL, &MEDIUM, &LARGE]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_match_the_model_on_three_nodes() {
    assert_limits(Shape::ThreeNodes, Transport::Plain, &[&SMALL, &MEDIUM]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_match_the_model_on_three_groups() {
    assert_limits(SHARDED, Transport::Plain, &[&SMALL, &MEDIUM]).await;
}

/// The threads of the runtime that started a node may all wait for a long command.
#[test]
fn encrypted_links_work_while_the_main_runtime_is_blocked() {
    let runtime = || Builder::new_current_thread().enable_all().build().unwrap();
    let main = runtime();
    let deployment = main.block_on(Deployment::start(Shape::ThreeNodes, Transport::Tls));
    // The leader is linked to both followers, and they to it.
    main.block_on(async {
        for node in 1..=3 {
            write(&deployment.cluster.handle(n(node)), "key", "before").await;
        }
    });
    runtime().block_on(async {
        for node in 1..=3 {
            let handle = deployment.cluster.handle(n(node));
            write(&handle, "key", &node.to_string()).await;
        }
        let handle = deployment.cluster.handle(deployment.cluster.leader().await);
        assert_eq!(read(&handle, "key").await.as_deref(), Some("3"));
    });
    main.block_on(async { drop(deployment) });
}
