//! Cross-shard `MSET`s share transactions, and their decision records are deleted.
//!
//! In a runtime with one thread, all requests that are spawned together are queued before the task
//! that runs their transaction starts.

use std::collections::BTreeSet;

use engine::Bookmark;
use kv_core::layout::take_record;
use kv_core::once::name_in;
use kv_core::shards::{Decision, Part, PartStep};
use kv_core::{
    AppendReturning, Batch, Command, Put, Reply, ReplyError, SlotSet, Transaction, hash_slot,
};
use kv_node::node::{ExecuteError, Handle};
use tokio::task::{JoinHandle, JoinSet, spawn};

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, get, group, run};

/// The prefixes of the names of decision records, and of the saved replies of committed parts.
const DECIDED: &[u8] = b"\0decided ";
const COMMITTED: &[u8] = b"\0part ";

/// A client's keys: one in the home group, one in the other.
fn keys_of(client: usize) -> [String; 2] {
    ["b", "a"].map(|tag| format!("{{{tag}}}{client}"))
}

async fn two_groups() -> (TestCluster, Handle) {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let two = change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let holders = keys_of(0).map(|key| two.holder(hash_slot(key.as_bytes())));
    assert_eq!(holders, [1, 2].map(group));
    // Requests share a transaction only once the router knows where their keys are.
    for key in keys_of(0) {
        assert_eq!(get(&handle, &key).await, None);
    }
    (cluster, handle)
}

fn multi_put(handle: &Handle, client: usize) -> JoinHandle<Reply> {
    let (handle, keys, value) = (handle.clone(), keys_of(client), client.to_string());
    spawn(async move {
        let pairs = keys.iter().map(|key| (key.as_bytes(), value.as_bytes()));
        let command = Command::MultiPut { pairs: pairs.collect(), only_if_none_exists: false };
        run(&handle, &command).await
    })
}

fn increment(handle: &Handle) -> JoinHandle<Reply> {
    let (handle, keys) = (handle.clone(), keys_of(0));
    spawn(async move {
        let then = keys.iter().map(|key| Command::Increment { key: key.as_bytes(), by: 1 });
        let transaction = Transaction { then: then.collect(), ..Transaction::default() };
        run(&handle, &Command::Transaction(Box::new(transaction))).await
    })
}

async fn assert_written(handle: &Handle, client: usize) {
    for key in keys_of(client) {
        assert_eq!(get(handle, &key).await, Some(client.to_string()));
    }
}

/// The number of the home group's protocol records of one kind.
fn count(handle: &Handle, prefix: &[u8]) -> usize {
    let view = handle.database().view();
    let exported = view.export(&SlotSet::all(), &Bookmark::default(), usize::MAX);
    let exported = exported.unwrap();
    let mut records = &exported.records[..];
    let names = core::iter::from_fn(|| take_record(&mut records));
    let names = names.filter_map(|(key, _)| name_in(key));
    names.filter(|name| name.starts_with(prefix)).count()
}

#[tokio::test]
async fn concurrent_msets_share_a_transaction_whose_decision_record_is_deleted() {
    let (cluster, handle) = two_groups().await;
    let clients: Vec<_> = (0..20).map(|client| multi_put(&handle, client)).collect();
    for (client, reply) in clients.into_iter().enumerate() {
        assert_eq!(reply.await.unwrap(), Reply::Ok);
        assert_written(&handle, client).await;
    }
    assert_eq!(count(&handle, COMMITTED), 1);
    let is_deleted = |_: &[_]| count(&handle, DECIDED) == 0;
    cluster.until("the deletion", is_deleted).await;
}

#[tokio::test]
async fn a_locked_key_delays_only_its_own_client() {
    let (_cluster, handle) = two_groups().await;
    let [key, _] = keys_of(0);
    let slot = hash_slot(key.as_bytes());
    let part = Box::new(Transaction {
        then: vec![Command::Put(Put::new(key.as_bytes(), b"aborted"))],
        ..Transaction::default()
    });
    let command = |step| Command::Part(Box::new(Part { id: b"lock", step }));
    let prepare = command(PartStep::Hold { decider: slot, part });
    assert_eq!(run(&handle, &prepare).await, Reply::Integer(1));
    let [delayed, other] = [0, 1].map(|client| multi_put(&handle, client));
    assert_eq!(other.await.unwrap(), Reply::Ok);
    let abort = command(PartStep::Finish { slot, decision: Decision::Forget, keep_ms: 0 });
    assert_eq!(run(&handle, &abort).await, Reply::Nil);
    assert_eq!(delayed.await.unwrap(), Reply::Ok);
    for client in [0, 1] {
        assert_written(&handle, client).await;
    }
    assert_eq!(count(&handle, COMMITTED), 2, "each ran by itself");
}

#[tokio::test]
async fn a_shutdown_deletes_the_decision_records_that_are_still_queued() {
    let (mut cluster, handle) = two_groups().await;
    assert_eq!(multi_put(&handle, 0).await.unwrap(), Reply::Ok);
    drop(handle);
    cluster.shut_down(n(1)).await;
    cluster.start(n(1)).await;
    let handle = cluster.handle(n(1));
    assert_written(&handle, 0).await;
    let counts = [COMMITTED, DECIDED].map(|prefix| count(&handle, prefix));
    assert_eq!(counts, [1, 0]);
}

#[tokio::test]
async fn transactions_on_the_same_keys_share_a_commit_and_get_their_own_replies() {
    let (_cluster, handle) = two_groups().await;
    let clients: Vec<_> = (0..20).map(|_| increment(&handle)).collect();
    for (sum, reply) in (1..).zip(clients) {
        let Reply::Transaction(done) = reply.await.unwrap() else { panic!("client {sum} failed") };
        assert_eq!(done.replies, [sum, sum].map(Reply::Integer));
    }
    assert_eq!(count(&handle, COMMITTED), 1);
}

/// The first rounds conflict, so two nodes forward the later ones.
#[tokio::test]
async fn transactions_on_hot_keys_run_once_and_atomically_from_every_node() {
    let (cluster, nodes) = (TestCluster::started(3).await, [n(1), n(2), n(3)]);
    let handles = nodes.map(|node| cluster.handle(node));
    change(&handles[0], |it| it.join(group(2), nodes.to_vec())).await;
    for handle in &handles {
        for key in keys_of(0) {
            assert_eq!(get(handle, &key).await, None);
        }
    }
    let mut sums = Vec::new();
    for _ in 0..12 {
        let clients: Vec<_> = handles.iter().cycle().take(60).map(increment).collect();
        for client in clients {
            let reply = client.await.unwrap();
            let Reply::Transaction(done) = &reply else { panic!("{reply:?}") };
            let Reply::Integer(sum) = done.replies[0] else { panic!("{reply:?}") };
            assert_eq!(done.replies, [sum, sum].map(Reply::Integer));
            sums.push(sum);
        }
    }
    sums.sort_unstable();
    assert_eq!(sums, (1..=720).collect::<Vec<i64>>());
}

/// Appends an id to a key in each group. Returns it, and whether that ran, if known.
async fn append(handle: Handle, id: usize) -> (usize, Option<bool>) {
    let (keys, value, mut batch) = (keys_of(0), format!("{id} "), Batch::new());
    let mut transaction = Transaction::default();
    for key in &keys {
        let (key, value) = (key.as_bytes(), value.as_bytes());
        transaction.then.push(Command::Append {
            key,
            value,
            returning: AppendReturning::NewLength,
        });
    }
    batch.push(&Command::Transaction(Box::new(transaction)));
    let outcome = handle.database().execute(batch).await;
    match outcome.as_deref() {
        Ok([Reply::Transaction(_)]) => (id, Some(true)),
        Ok([Reply::Error(ReplyError::Undecided)]) | Err(ExecuteError::Unknown) => (id, None),
        Ok([Reply::Error(_)]) | Err(_) => (id, Some(false)),
        Ok(other) => panic!("{other:?}"),
    }
}

/// The clients' two nodes conflict, so they forward to the third, which leads the home group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forwarded_transactions_run_once_and_atomically_when_their_coordinator_is_killed() {
    let (mut cluster, nodes) = (TestCluster::started(3).await, [n(1), n(2), n(3)]);
    change(&cluster.handle(n(1)), |it| it.join(group(2), nodes.to_vec())).await;
    let coordinator = cluster.leader().await;
    let others = nodes.into_iter().filter(|it| *it != coordinator);
    let handles: Vec<_> = others.map(|node| cluster.handle(node)).collect();
    let (mut clients, mut outcomes) = (JoinSet::new(), Vec::new());
    for id in 0..1_200 {
        clients.spawn(append(handles[id % 2].clone(), id));
        if clients.len() == 32 {
            outcomes.push(within("a reply", clients.join_next()).await.unwrap().unwrap());
        }
        if id == 1_000 {
            cluster.kill(coordinator);
        }
    }
    outcomes.extend(within("the last replies", clients.join_all()).await);
    assert!(outcomes.iter().any(|&(id, has_run)| id > 1_000 && has_run == Some(true)));

    let [first, second] = keys_of(0);
    let text = get(&handles[0], &first).await.unwrap();
    assert_eq!(get(&handles[1], &second).await.unwrap(), text);
    let mut ids = BTreeSet::new();
    for id in text.split_whitespace() {
        assert!(ids.insert(id.parse::<usize>().unwrap()), "{id} ran twice");
    }
    for (id, has_run) in outcomes {
        assert!(has_run.is_none_or(|it| it == ids.contains(&id)), "{id} was told {has_run:?}");
    }
}
