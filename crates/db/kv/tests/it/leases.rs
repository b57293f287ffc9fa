//! Lease reads at leaders, on real nodes with real clocks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kv_core::Reply;
use kv_node::node::{BoundedClock, Handle, Role, Scope};
use raft::{Lease, LeaseClock, LeasePolicy, TrueTime};
use stdx::NodeId;

use crate::cluster::{TestCluster, n, put, read, within, write};
use crate::frontends::open_line;
use crate::read_leases::assert_reply;
use crate::shards::{change, group};
use crate::topology::listen;

const fn lease(millis: u64) -> Lease {
    Lease { duration: Duration::from_millis(millis), drift_ppm: 500 }
}

const fn log(millis: u64) -> LeasePolicy {
    LeasePolicy::Log(lease(millis), LeaseClock::Drift)
}

/// Starts three nodes with a lease policy. Also returns the leader.
async fn under(
    policy: LeasePolicy,
    tune: fn(&mut kv_node::config::Config),
) -> (TestCluster, NodeId) {
    let mut cluster = TestCluster::new(3);
    cluster.tune = tune;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    let leader = cluster.leader().await;
    within("the change", cluster.handle(leader).admin().set_lease(policy)).await.unwrap();
    cluster
        .until("the policy everywhere", |it| it.iter().all(|status| status.lease_policy == policy))
        .await;
    (cluster, leader)
}

/// Kills the leader and waits for the next one, which may have no lease yet.
async fn succeed(cluster: &mut TestCluster, leader: NodeId) -> NodeId {
    cluster.kill(leader);
    let mut next = None;
    cluster
        .until("another leader", |it| {
            let leads = it.iter().find(|it| it.role == Role::Leader);
            next = leads.map(|it| it.node_id);
            next.is_some()
        })
        .await;
    next.unwrap()
}

/// The value of a key, if there is one.
type Value = Option<Vec<u8>>;

/// Reads one key if that is possible without waiting.
fn read_now(handle: &Handle, key: &str) -> Option<Value> {
    let scope = Scope::Keys(&[key.as_bytes()]);
    handle
        .database()
        .read_now(scope, |view| {
            let found = view.get(key.as_bytes())?;
            Ok(found.map(|found| found.value.into_owned()))
        })
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_the_lease_in_the_log_a_new_leader_serves_reads_before_it_acknowledges_writes() {
    let (mut cluster, leader) = under(log(5_000), |_| {}).await;
    write(&cluster.handle(leader), "key", "value").await;
    cluster.assert_agreement().await;
    let killed = Instant::now();
    let next = succeed(&mut cluster, leader).await;
    let handle = cluster.handle(next);
    let writer = tokio::spawn({
        let handle = handle.clone();
        async move { handle.database().execute(put("other", "new")).await }
    });
    cluster.until("reads", |_| read_now(&handle, "key").is_some()).await;
    assert_eq!(read_now(&handle, "key"), Some(Some(b"value".to_vec())));
    assert_eq!(read_now(&handle, "absent"), Some(None));
    assert!(!handle.monitor().status().has_lease && !writer.is_finished());
    let outcome = within("the write", writer).await.unwrap();
    assert_eq!(outcome, Ok(vec![Reply::Ok]));
    // The newest entry of the old leader was at most a third of a lease old.
    assert!(killed.elapsed() > Duration::from_secs(3));
    assert_eq!(read(&handle, "other").await.as_deref(), Some("new"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_inherited_lease_serves_the_frontends_with_one_group_and_with_two() {
    for is_sharded in [false, true] {
        // The successor commits nothing during this test, so no read barrier can complete.
        let (mut cluster, policy) = (TestCluster::started(3).await, log(60_000));
        let first = cluster.handle(cluster.leader().await);
        if is_sharded {
            let two = change(&first, |it| it.join(group(2), [1, 2, 3].map(n).into())).await;
            assert_eq!(two.holder(kv_core::hash_slot(b"b")), group(1));
            cluster.until("the drop", |_| first.database().view().shifts().is_empty()).await;
        }
        within("the policy", async {
            while cluster.handle(cluster.leader().await).admin().set_lease(policy).await.is_err() {}
        })
        .await;
        write(&first, "b", "v").await;
        cluster.assert_agreement().await;
        let leader = cluster.leader().await;
        let next = succeed(&mut cluster, leader).await;
        let handle = cluster.handle(next);
        cluster.until("reads", |_| read_now(&handle, "b").is_some()).await;

        let resp = listen(handle.clone(), kv_resp::Options::default());
        let reads = "GET b\r\nMGET b {b}2\r\nWATCH b\r\n";
        let replies = "$1\r\nv\r\n*2\r\n$1\r\nv\r\n$-1\r\n+OK\r\n";
        assert_reply(resp.local_addr(), reads, replies).await;
        // More than are routed together.
        let (reads, replies) = ("Get:b\nGet:{b}2\n".repeat(20), "b:v\n".repeat(20));
        assert_reply(open_line(&handle).local_addr(), &reads, &replies).await;
        assert!(!handle.monitor().status().has_lease);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_wait_while_a_new_leader_waits_an_old_lease_out() {
    let policy = LeasePolicy::WaitOut(lease(3_000));
    let (mut cluster, leader) = under(policy, |_| {}).await;
    // A successor waits only for a lease that a follower has recorded.
    cluster.until("a lease", |it| it.iter().any(|status| status.has_lease)).await;
    let killed = Instant::now();
    let next = succeed(&mut cluster, leader).await;
    assert!(read_now(&cluster.handle(next), "key").is_none());
    // At the leader itself, and forwarded.
    let writes = cluster.nodes.values().map(|node| {
        let handle = node.handle();
        tokio::spawn(async move { handle.database().execute(put("key", "value")).await })
    });
    for outcome in writes.collect::<Vec<_>>() {
        let outcome = within("a write", outcome).await.unwrap();
        assert_eq!(outcome, Ok(vec![Reply::Ok]));
    }
    assert!(killed.elapsed() > Duration::from_secs(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_policy_changes_under_load_and_no_read_is_stale() {
    let (cluster, leader) = under(log(500), |_| {}).await;
    let stop = Arc::new(AtomicBool::new(false));
    let handles: Vec<Handle> = cluster.nodes.values().map(kv_node::node::Node::handle).collect();
    let load = tokio::spawn({
        let stop = Arc::clone(&stop);
        async move {
            let mut written = 0;
            while !stop.load(Ordering::Relaxed) {
                written += 1;
                let value = written.to_string();
                write(&handles[written % 3], "key", &value).await;
                for handle in &handles {
                    assert_eq!(read(handle, "key").await.as_ref(), Some(&value));
                    let now = read_now(handle, "key");
                    assert!(now.is_none_or(|found| found == Some(value.clone().into_bytes())));
                }
            }
            written
        }
    });
    for policy in [
        LeasePolicy::Off,
        LeasePolicy::WaitOut(lease(500)),
        log(700),
        LeasePolicy::Promised,
        log(300),
    ] {
        let handle = cluster.handle(leader);
        within("a change", handle.admin().set_lease(policy)).await.unwrap();
        let wants_lease = policy != LeasePolicy::Off;
        let applied = handle.monitor().status().applied.get();
        cluster
            .until("service under the policy", |it| {
                let leads = it.iter().find(|it| it.node_id == leader).unwrap();
                leads.lease_policy == policy
                    && leads.has_lease == wants_lease
                    && leads.applied.get() > applied + 10
            })
            .await;
    }
    stop.store(true, Ordering::Relaxed);
    assert!(within("the load", load).await.unwrap() > 10);
}

/// Whether the clocks below report their time as reliable.
static SURE: AtomicBool = AtomicBool::new(true);

#[derive(Debug)]
struct TestClock;

impl BoundedClock for TestClock {
    fn read(&self) -> Option<TrueTime> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let now = u64::try_from(now.as_nanos()).unwrap();
        SURE.load(Ordering::Relaxed)
            .then_some(TrueTime { earliest: now - 1_000_000, latest: now + 1_000_000 })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clock_that_is_no_longer_sure_of_the_time_costs_the_lease_and_nothing_else() {
    let policy = LeasePolicy::Log(lease(1_000), LeaseClock::Interval);
    let tune: fn(&mut kv_node::config::Config) =
        |config| config.bounded_clock = Arc::new(TestClock);
    let (cluster, leader) = under(policy, tune).await;
    for sure in [true, false, true] {
        SURE.store(sure, Ordering::Relaxed);
        cluster
            .until("the lease that the clock allows", |it| it.iter().any(|it| it.has_lease) == sure)
            .await;
        let value = sure.to_string();
        write(&cluster.handle(leader), "key", &value).await;
        assert_eq!(read(&cluster.handle(leader), "key").await, Some(value));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shorter_election_timeout_counts_when_older_promises_are_over() {
    let long = Duration::from_secs(2);
    let mut cluster = TestCluster::new(1);
    let config = |cluster: &TestCluster, timeout| {
        let mut config = cluster.config(n(1));
        config.raft.election_timeout_min = timeout;
        config.raft.election_timeout_max = timeout * 2;
        config
    };
    for (timeout, waits) in
        [(long, false), (Duration::from_millis(300), true), (Duration::from_millis(300), false)]
    {
        let began = Instant::now();
        let node = cluster.try_start_with(config(&cluster, timeout)).await;
        // Only a lower bound: even a start without a wait may be slow on a busy machine.
        assert!(!waits || began.elapsed() >= long);
        cluster.nodes.insert(n(1), node.unwrap());
        cluster.shut_down(n(1)).await;
    }
}
