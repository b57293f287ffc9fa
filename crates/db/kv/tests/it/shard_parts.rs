//! Cross-shard transactions that are retried, or whose coordinator fails.

use kv_core::shards::{Decision, Part, PartStep, StagedStep, staged_id};
use kv_core::{Command, Once, Reply, RequestName, Transaction, hash_slot};
use kv_node::api::shards::Configuration;
use kv_node::node::Handle;
use stdx::ByteSize;

use crate::cluster::{TestCluster, n};
use crate::read_leases::assert_reply;
use crate::shards::{change, get, group, run, set};
use crate::topology::listen;

/// In the first half of all slots, and in the second.
const KEYS: [&str; 2] = ["b", "a"];

fn counting<'a>(keys: &[&'a str]) -> Box<Transaction<'a>> {
    let then = keys.iter().map(|key| Command::Increment { key: key.as_bytes(), by: 1 });
    Box::new(Transaction { then: then.collect(), ..Transaction::default() })
}

async fn once(handle: &Handle, token: &str, command: &Command<'_>) -> Reply {
    let name =
        RequestName { bytes: token.as_bytes(), sequence: 0, previous: None, keep_ms: 600_000 };
    let command = command.clone();
    run(handle, &Command::Once(Box::new(Once { name, command }))).await
}

async fn divide(handle: &Handle) {
    let two = change(handle, |it| it.join(group(2), vec![n(1)])).await;
    assert_eq!(KEYS.map(|key| two.holder(hash_slot(key.as_bytes()))), [1, 2].map(group));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_runs_once_whether_its_keys_part_or_come_together() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let both = Command::Transaction(counting(&KEYS));
    let together = once(&handle, "together", &both).await;
    divide(&handle).await;
    assert_eq!(once(&handle, "together", &both).await, together);
    let apart = once(&handle, "apart", &both).await;
    assert_eq!(once(&handle, "apart", &both).await, apart);
    change(&handle, |it| it.leave(group(2))).await;
    assert_eq!(once(&handle, "apart", &both).await, apart);
    for key in KEYS {
        assert_eq!(get(&handle, key).await.as_deref(), Some("2"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_a_dead_node_prepared_become_readable_without_writes() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    divide(&handle).await;
    let [key, _] = KEYS;
    set(&handle, key, "7").await;
    let slot = hash_slot(key.as_bytes());
    let hold = PartStep::Hold { decider: slot, part: counting(&[key]) };
    for step in [hold, PartStep::Decide { slot, decision: Decision::Then }] {
        let part = Command::Part(Box::new(Part { id: b"left", step }));
        assert_eq!(run(&handle, &part).await, Reply::Integer(1));
    }
    cluster
        .until("the keys are free", |_| handle.database().view().parts_older_than(0).is_empty())
        .await;
    assert_eq!(get(&handle, key).await.as_deref(), Some("8"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_waits_for_a_prepared_key_even_if_one_group_has_all_slots_again() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let resp = listen(handle.clone(), kv_resp::Options::default());
    divide(&handle).await;
    set(&handle, "b", "7").await;
    change(&handle, |it| it.leave(group(2))).await;
    cluster.until("one group", |_| !handle.database().is_sharded()).await;
    // The state after the other part has committed and its slots have migrated here. It is made
    // last, so that the part is not resolved during the migration.
    let slot = hash_slot(b"b");
    let hold = PartStep::Hold { decider: slot, part: counting(&["b"]) };
    for step in [hold, PartStep::Decide { slot, decision: Decision::Then }] {
        let part = Command::Part(Box::new(Part { id: b"left", step }));
        assert_eq!(run(&handle, &part).await, Reply::Integer(1));
    }
    assert_reply(resp.local_addr(), "GET b\r\n", "$1\r\n8\r\n").await;
    cluster.until("one group again", |_| !handle.database().is_sharded()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_wait_for_a_dead_group_hold_up_neither_other_keys_nor_slots() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let (handle, dead) = (cluster.handle(leader), n(leader.get() % 3 + 1));
    change(&handle, |it| it.join(group(2), vec![dead])).await;
    cluster.kill(dead);
    let [near, far] = KEYS.map(|key| hash_slot(key.as_bytes()));
    for (key, decider) in [("{b}1", far), ("{b}2", near)] {
        let step = PartStep::Hold { decider, part: counting(&[key]) };
        let id = key.as_bytes();
        let part = Command::Part(Box::new(Part { id, step }));
        assert_eq!(run(&handle, &part).await, Reply::Integer(1));
    }
    handle.database().read_barrier().await.unwrap();
    let held = || handle.database().view().parts_older_than(0);
    let is_free = |_: &[_]| held().iter().all(|part| part.decider == far);
    cluster.until("the other key is free", is_free).await;
    let first = [0].into_iter().collect();
    // Move only this slot: none can migrate from the dead group.
    let join = |it: &Configuration| {
        let joined = it.join(group(3), vec![leader])?;
        joined.stay().unwrap().assign(&first, group(3))
    };
    assert_eq!(change(&handle, join).await.holder(0), group(3));
    assert_eq!(held().len(), 1);
    cluster.start(dead).await;
    let are_free = |_: &[_]| held().is_empty();
    cluster.until("all keys are free", are_free).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archiver_gets_cuts_of_busy_groups_while_a_transaction_is_staged() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    divide(&handle).await;
    let source = handle.admin().archive_source(ByteSize::mib(1));
    let (id, slots) = (staged_id([7; 16]), [0].into_iter().collect());
    let step = StagedStep::Open { decider: 0, slots, locks_slots: false, request: b"" };
    let open = Command::Part(Box::new(Part { id: &id, step: PartStep::Staged(step) }));
    cluster.until("the cluster's id", |_| source.cluster_id().is_some()).await;
    assert_eq!(run(&handle, &open).await, Reply::Ok);
    let cutting = tokio::task::spawn_blocking(move || {
        testkit::eventually("a cut that needed a pause", || {
            source.cut(vec![group(1), group(2)]).is_ok_and(|it| !it.blocked.is_zero())
        });
    });
    while !cutting.is_finished() {
        // This renews the part.
        let (renewed, ()) = tokio::join!(run(&handle, &open), set(&handle, "a", "1"));
        assert_eq!(renewed, Reply::Ok);
    }
    cutting.await.unwrap();
}
