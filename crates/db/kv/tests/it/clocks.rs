//! Nodes with wrong wall clocks: nothing expires early or late, and the status names the node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kv_core::machine::SWEEP_RECORDS_MIN;
use kv_core::{Batch, Command, Deadline, Expiry, Put, Reply};
use kv_node::node::{ASTRAY_MS, Handle};
use stdx::NodeId;

use crate::cluster::{TestCluster, n, within, write};

const HOUR_MS: i64 = 3_600_000;

/// A cluster and the offsets of its clocks.
struct Clocks {
    cluster: TestCluster,
    errors: BTreeMap<NodeId, Arc<AtomicI64>>,
}

impl Clocks {
    fn new(size: u64) -> Self {
        Self {
            cluster: TestCluster::new(size),
            errors: (1..=size).map(|id| (n(id), Arc::default())).collect(),
        }
    }

    async fn start_all(&mut self) {
        for (id, error) in &self.errors {
            let mut config = self.cluster.config(*id);
            config.clock_error_ms = Arc::clone(error);
            let node = self.cluster.try_start_with(config).await.unwrap();
            self.cluster.nodes.insert(*id, node);
        }
    }

    fn kill_all(&mut self) {
        self.errors.keys().for_each(|id| self.cluster.kill(*id));
    }

    fn set(&self, id: NodeId, error_ms: i64) {
        self.errors[&id].store(error_ms, Ordering::Relaxed);
    }
}

fn date_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(since.as_millis()).unwrap()
}

async fn put_until(handle: &Handle, key: &str, deadline: Deadline) {
    let mut batch = Batch::new();
    batch.push(&Command::Put(Put {
        expiry: Expiry::Set(deadline),
        ..Put::new(key.as_bytes(), b"")
    }));
    let replies = within("a write", handle.database().execute(batch)).await.unwrap();
    assert_eq!(replies, [Reply::Ok]);
}

async fn exists(handle: &Handle, key: &str) -> bool {
    within("a read", handle.database().read_barrier()).await.unwrap();
    handle.database().view().exists(key.as_bytes()).unwrap()
}

/// Waits until a key is gone.
async fn gone(handle: &Handle, key: &str) {
    within(key, async {
        while exists(handle, key).await {
            // No event reports the expiry; the deadline bounds this loop.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

/// Keys expire on time, with a TTL and with an absolute deadline.
async fn assert_normal(handle: &Handle) {
    put_until(handle, "brief", Deadline::After(200)).await;
    gone(handle, "brief").await;
    let span_ms = 600_000;
    put_until(handle, "dated", Deadline::At(date_ms() + span_ms)).await;
    assert!(exists(handle, "dated").await, "it is gone at once");
    let view = handle.database().view();
    let deadline = view.meta(b"dated").unwrap().unwrap().expires_ms;
    let left_ms = i64::try_from(deadline - handle.database().now_ms()).unwrap();
    // The cluster's wall-clock time may be slightly off, and this machine busy.
    assert!(left_ms.abs_diff(span_ms) < 5_000, "{left_ms} ms are left");
}

#[tokio::test]
async fn a_leap_of_a_single_nodes_clock_shortens_no_time_to_live() {
    let mut clocks = Clocks::new(1);
    clocks.start_all().await;
    let handle = clocks.cluster.handle(n(1));
    put_until(&handle, "long", Deadline::After(600_000)).await;
    for error_ms in [24 * HOUR_MS, -24 * HOUR_MS, 0] {
        clocks.set(n(1), error_ms);
        write(&handle, "other", "value").await;
        put_until(&handle, "brief", Deadline::After(200)).await;
        gone(&handle, "brief").await;
        assert!(exists(&handle, "long").await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_first_read_is_stale_for_a_key_that_expired_while_all_nodes_were_down() {
    for size in [1, 3] {
        let mut clocks = Clocks::new(size);
        clocks.start_all().await;
        let handle = clocks.cluster.handle(clocks.cluster.leader().await);
        put_until(&handle, "session", Deadline::After(600_000)).await;
        put_until(&handle, "long", Deadline::After(86_400_000)).await;
        drop(handle);
        clocks.kill_all();
        (1..=size).for_each(|id| clocks.set(n(id), HOUR_MS));
        clocks.start_all().await;
        // These reads wait for the election, as those of reconnecting clients do.
        let mut readers = tokio::task::JoinSet::new();
        for id in 1..=size {
            let handle = clocks.cluster.handle(n(id));
            readers.spawn(async move {
                within("a leader", async {
                    while handle.database().read_barrier().await.is_err() {
                        tokio::task::yield_now().await;
                    }
                })
                .await;
                ["session", "long"].map(|key| handle.database().view().exists(key.as_bytes()))
            });
        }
        for found in readers.join_all().await {
            assert_eq!(found.map(Result::unwrap), [false, true], "{size} nodes");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_keys_that_expired_while_all_nodes_were_down_are_removed_by_many_entries() {
    const ENTRIES: u64 = 8;
    let mut clocks = Clocks::new(3);
    clocks.start_all().await;
    let handle = clocks.cluster.handle(clocks.cluster.leader().await);
    for entry in 0..ENTRIES {
        let mut batch = Batch::new();
        for number in 0..SWEEP_RECORDS_MIN {
            batch.push(&Command::Put(Put {
                expiry: Expiry::Set(Deadline::After(600_000)),
                ..Put::new(format!("{entry}:{number}").as_bytes(), b"")
            }));
        }
        let written = within("a write", handle.database().execute(batch));
        assert_eq!(written.await.unwrap().len(), SWEEP_RECORDS_MIN);
    }
    let written = handle.database().view().applied();
    drop(handle);
    clocks.kill_all();
    (1..=3).for_each(|id| clocks.set(n(id), HOUR_MS));
    clocks.start_all().await;
    let handle = clocks.cluster.handle(clocks.cluster.leader().await);
    assert!(!exists(&handle, "7:999").await);
    let database = handle.database();
    assert_eq!(database.view().keys(1, &|_| true).unwrap().len(), 0);
    within("the removal", async {
        while !database.view().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert!(database.view().applied() >= written.plus(ENTRIES));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_clock_moves_no_time_and_is_named() {
    let mut clocks = Clocks::new(3);
    clocks.set(n(2), HOUR_MS);
    clocks.start_all().await;
    clocks.cluster.leader().await;
    let handle = clocks.cluster.handle(n(1));
    put_until(&handle, "long", Deadline::After(600_000)).await;
    for id in [2, 1, 3, 2] {
        let leader = clocks.cluster.leader().await;
        if leader != n(id) {
            let transfer = clocks.cluster.handle(leader);
            within("a transfer", transfer.admin().transfer(Some(n(id)))).await.unwrap();
        }
        clocks.cluster.leader().await;
        assert_normal(&handle).await;
        assert!(exists(&handle, "long").await, "with node {id} as leader");
    }
    let is_named = |ahead_ms: Option<i64>| ahead_ms.is_some_and(|it| it.abs_diff(HOUR_MS) < 1_000);
    clocks
        .cluster
        .until("the wrong clock is known", |statuses| {
            statuses.iter().all(|status| {
                let wrong = |id: u64| status.members.iter().find(|it| it.node_id == n(id));
                let error = |id| wrong(id).and_then(|member| member.clock_ahead_ms);
                is_named(error(2)) && error(1).is_some_and(|it| it.unsigned_abs() < ASTRAY_MS)
            })
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_time_ran_ahead_is_normal_again_when_the_clocks_are_right() {
    let mut clocks = Clocks::new(3);
    // This produces the state that earlier versions stored after a leader had a wrong clock.
    (1..=3).for_each(|id| clocks.set(n(id), HOUR_MS));
    clocks.start_all().await;
    clocks.cluster.leader().await;
    write(&clocks.cluster.handle(n(1)), "key", "value").await;
    put_until(&clocks.cluster.handle(n(1)), "long", Deadline::After(600_000)).await;
    clocks.kill_all();
    (1..=3).for_each(|id| clocks.set(n(id), 0));
    clocks.start_all().await;
    clocks.cluster.leader().await;
    let handle = clocks.cluster.handle(n(1));
    within("the calendar is right", async {
        loop {
            let time = handle.database().view().time();
            let shown = i64::try_from(time.date_of(time.now_ms())).unwrap();
            if shown.abs_diff(date_ms()) < 1_000 {
                return;
            }
            write(&handle, "other", "value").await;
        }
    })
    .await;
    assert_normal(&handle).await;
    assert!(exists(&handle, "long").await);
}
