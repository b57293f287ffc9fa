//! Listings and `KEYS` on more keys than a scan may cover: through the key index, beside writers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::{Batch, Command, ListQuery, Put, Reply, Transaction};
use kv_node::node::Handle;

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, group, run, set};

/// Each of two groups gets more than 4,096.
const KEYS: usize = 10_000;

async fn fill(handle: &Handle) {
    let mut batch = Batch::new();
    (0..KEYS).for_each(|number| batch.put(format!("old:{number:05}").as_bytes(), b""));
    let replies = within("the fill", handle.database().execute(batch)).await;
    assert_eq!(replies.unwrap(), vec![Reply::Ok; KEYS]);
}

async fn keys(handle: &Handle, pattern: &'static [u8]) -> Vec<String> {
    let database = handle.database().clone();
    let read = handle.database().run_bulk_read(async move {
        let command = Command::Keys { pattern };
        database.read_barrier().await.unwrap();
        if let Some(reply) = database.answer_applied(&command).await.unwrap() {
            return reply;
        }
        let mut batch = Batch::new();
        batch.push(&command);
        database.execute(batch).await.unwrap().remove(0)
    });
    let reply = within("KEYS", read).await;
    let Reply::Listing(page) = &reply else {
        panic!("{reply:?}");
    };
    let keys = page.items.iter().map(|it| it.key.to_vec());
    let mut keys: Vec<_> = keys.map(|key| String::from_utf8(key).unwrap()).collect();
    keys.sort();
    keys
}

/// One client creates numbered keys in order, so every snapshot has a gapless run of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_is_one_snapshot_beside_a_writer() {
    let name = |number: u64| format!("new:{number:09}");
    for groups in [1, 2] {
        let cluster = TestCluster::started(1).await;
        let handle = cluster.handle(n(1));
        if groups == 2 {
            change(&handle, |it| it.join(group(2), vec![n(1)])).await;
        }
        fill(&handle).await;
        let written = Arc::new(AtomicU64::new(0));
        let (writer, acknowledged) = (handle.clone(), Arc::clone(&written));
        let writer = tokio::spawn(async move {
            for number in 0.. {
                set(&writer, &name(number), "").await;
                acknowledged.store(number + 1, Ordering::SeqCst);
            }
        });
        let mut rounds = 0;
        while rounds < 10 || written.load(Ordering::SeqCst) < 20 {
            let before = written.load(Ordering::SeqCst);
            let found = keys(&handle, b"[n]ew:*").await;
            let count = found.len() as u64;
            assert!((before..=written.load(Ordering::SeqCst) + 1).contains(&count));
            assert_eq!(found, (0..count).map(name).collect::<Vec<_>>());
            assert!(!writer.is_finished());
            rounds += 1;
        }
        assert_eq!(keys(&handle, b"old:*").await.len(), KEYS);
        writer.abort();
        assert!(writer.await.unwrap_err().is_cancelled());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_builds_its_index_before_a_forwarded_transaction_lists() {
    let cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = *cluster.nodes.keys().find(|it| **it != leader).unwrap();
    let (leader, follower) = (cluster.handle(leader), cluster.handle(follower));
    fill(&leader).await;
    let list = Command::List(ListQuery::new(b"old:0999", None, 100));
    assert!(leader.database().view().prepare([&list]).is_some());
    let transaction = Command::Transaction(Box::new(Transaction {
        then: vec![Command::Put(Put::new(b"old:0999x", b"")), list.clone()],
        ..Transaction::default()
    }));
    let Reply::Transaction(done) = run(&follower, &transaction).await else {
        panic!("the transaction was refused");
    };
    assert!(matches!(&done.replies[1], Reply::Listing(page) if page.items.len() == 11));
    let nodes = cluster.nodes.keys().map(|id| cluster.handle(*id));
    let indexed = nodes.filter(|it| it.database().view().prepare([&list]).is_none());
    assert_eq!(indexed.count(), 1);
}
