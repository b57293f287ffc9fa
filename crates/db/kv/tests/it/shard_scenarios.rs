//! MIT 6.5840's tests of a sharded store and of its controller, with the originals' thresholds.
//! Here every node belongs to group 0, which stores the configurations. A group is taken down by
//! stopping its only node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kv_core::{Batch, Command, Reply, hash_slot};
use kv_node::node::Handle;
use stdx::NodeId;
use testkit::DEADLINE;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, get, group, place, run, set, settled};
use crate::switch::Switch;

/// Three nodes. Group 2 is only on node 2, group 3 only on node 3, and together they own all slots.
async fn two_groups_apart() -> TestCluster {
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    for id in [2, 3] {
        change(&handle, |it| it.join(group(id), vec![n(id)])).await;
    }
    change(&handle, |it| it.leave(group(1))).await;
    cluster
}

async fn fill(handle: &Handle, count: usize) -> Vec<String> {
    let keys: Vec<String> = (0..count).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        set(handle, key, key).await;
    }
    keys
}

/// How many of these keys can be read within `span`.
async fn readable(handle: &Handle, keys: &[String], span: Duration) -> usize {
    let mut reads = JoinSet::new();
    for key in keys {
        let (handle, key) = (handle.clone(), key.clone());
        reads.spawn(async move {
            let mut batch = Batch::new();
            let key = key.as_bytes();
            batch.push(&Command::Get { key });
            let read = timeout(span, handle.database().execute(batch)).await;
            matches!(read, Ok(Ok(replies)) if replies == [Reply::Value(Some(key.to_vec().into()))])
        });
    }
    let read = reads.join_all().await;
    read.into_iter().filter(|is_read| *is_read).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_init_query_5a() {
    let cluster = TestCluster::started(1).await;
    let first = cluster.handle(n(1)).admin().shards(None).await.unwrap();
    assert_eq!(first.number, 1);
    assert_eq!(first.held_by(group(1)).len(), 16_384);
}

/// And `TestProgressShutdown5A`: a live group serves, whichever others are down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_static_shards_5a() {
    let mut cluster = two_groups_apart().await;
    let handle = cluster.handle(n(1));
    let keys = fill(&handle, 40).await;
    let configuration = handle.admin().shards(None).await.unwrap();
    let (alive, dead): (Vec<_>, Vec<_>) = keys
        .into_iter()
        .partition(|key| configuration.holder(hash_slot(key.as_bytes())) == group(2));
    cluster.kill(n(3));
    let read = tokio::join!(
        readable(&handle, &dead[..5], Duration::from_secs(2)),
        readable(&handle, &alive, DEADLINE)
    );
    assert_eq!(read, (0, alive.len()));
    cluster.start(n(3)).await;
    assert_eq!(readable(&handle, &dead, Duration::from_secs(30)).await, dead.len());
}

/// And `TestStaticOneShardGroup5A`: a group of three survives the loss of its leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_shutdown_5a() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let nodes = vec![n(1), n(2), n(3)];
    let handle = cluster.handle(n(1));
    for id in [2, 3] {
        change(&handle, |it| it.join(group(id), nodes.clone())).await;
    }
    let keys = fill(&handle, 60).await;
    drop(handle);
    for id in [1, 2, 3] {
        cluster.kill(n(id));
        let other = cluster.handle(n(id % 3 + 1));
        for key in &keys {
            assert_eq!(get(&other, key).await.as_ref(), Some(key));
        }
        cluster.start(n(id)).await;
    }
}

/// The node's applied state predates sharding, and clients connect as soon as it listens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_just_started_finds_keys_that_moved() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let nodes = vec![n(1), n(2), n(3)];
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), nodes.clone())).await;
    let keys = fill(&handle, 60).await;
    drop(handle);
    for id in [1, 2, 3] {
        cluster.kill(n(id));
        cluster.start(n(id)).await;
        let handle = cluster.handle(n(id));
        let mut all = Batch::new();
        for key in &keys {
            let key = key.as_bytes();
            all.push(&Command::Get { key });
        }
        let found = within("reads", handle.database().execute(all)).await.unwrap();
        let value = |key: &String| Reply::Value(Some(key.clone().into_bytes().into()));
        assert_eq!(found, keys.iter().map(value).collect::<Vec<_>>());
        set(&handle, &keys[0], &keys[0]).await;
    }
}

/// Migrated keys are deleted at the source: both groups together grow by at most 10,000 bytes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_delete_basic_5a() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    for number in 0..60 {
        set(&handle, &format!("key-{number}"), &"v".repeat(10_000)).await;
    }
    let size = || handle.monitor().status().data.memory_bytes;
    let before = size();
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    within("the end of what moved", async {
        while size() > before + 10_000 {
            sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

/// Groups 2 to 8 join and then leave, 200 ms apart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_many_join_leave_reliable_5a() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let keys = fill(&handle, 60).await;
    for id in 2..=9 {
        let joined = handle.admin().change_shards(|it| it.join(group(id), vec![n(1)]));
        within("a group", joined).await.unwrap();
        sleep(Duration::from_millis(200)).await;
    }
    for id in 2..=9 {
        let left = handle.admin().change_shards(|it| it.leave(group(id)));
        within("its end", left).await.unwrap();
        sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(settled(&handle).await.held_by(group(1)).len(), 16_384);
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
}

/// A key that stays in its shard can be read while a group joins and leaves. `shard-sim` asserts
/// the rate, 100 reads in 4 s, in virtual time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_progress_join_5a() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let two = change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let three = two.join(group(3), vec![n(1)]).unwrap();
    let stays = (0..)
        .map(|number| format!("key-{number}"))
        .find(|key| {
            let slot = hash_slot(key.as_bytes());
            two.holder(slot) == three.wanted(slot)
        })
        .unwrap();
    set(&handle, &stays, "here").await;
    let (done, finished) = (AtomicBool::new(false), AtomicBool::new(false));
    let changes = async {
        let mut rounds = 0;
        while rounds < 2 || !done.load(Ordering::Relaxed) {
            change(&handle, |it| it.join(group(3), vec![n(1)])).await;
            change(&handle, |it| it.leave(group(3))).await;
            rounds += 1;
        }
        finished.store(true, Ordering::Relaxed);
    };
    let reads = async {
        let mut count = 0;
        while !finished.load(Ordering::Relaxed) {
            assert_eq!(get(&handle, &stays).await.as_deref(), Some("here"));
            count += 1;
            done.store(count >= 100, Ordering::Relaxed);
            tokio::task::yield_now().await;
        }
    };
    let both = async { tokio::join!(changes, reads) };
    within("100 reads during at least 4 changes", both).await;
}

/// A migration waits for a group that is down, and ends once it is back. `shard-sim` asserts the
/// limit of 2 s in virtual time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_join_leave_5b() {
    let mut cluster = two_groups_apart().await;
    let handle = cluster.handle(n(1));
    let keys = fill(&handle, 60).await;
    cluster.kill(n(3));
    let left = handle.admin().change_shards(|it| it.leave(group(3)));
    within("the change", left).await.unwrap();
    let waited = timeout(Duration::from_secs(1), settled(&handle)).await;
    assert!(waited.is_err(), "its slots are in a group that is down");
    cluster.start(n(3)).await;
    settled(&handle).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
}

/// And `TestAcquireLockConcurrentUnreliable5C`: 4 concurrent administrators for 2 s; each
/// configuration is created by exactly one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_concurrent_reliable_5c() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let keys = fill(&handle, 60).await;
    let mut administrators = JoinSet::new();
    for id in 2..=5 {
        let handle = handle.clone();
        administrators.spawn(async move {
            let (began, mut numbers) = (Instant::now(), Vec::new());
            while began.elapsed() < Duration::from_secs(2) {
                let join = handle.admin().change_shards(|it| it.join(group(id), vec![n(1)]));
                numbers.push(within("a join", join).await.unwrap().number);
                let leave = handle.admin().change_shards(|it| it.leave(group(id)));
                numbers.push(within("a leave", leave).await.unwrap().number);
            }
            numbers
        });
    }
    let mut numbers = administrators.join_all().await.concat();
    numbers.sort_unstable();
    let expected: Vec<u64> = (2..2 + numbers.len() as u64).collect();
    assert_eq!(numbers, expected);
    settled(&handle).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
}

/// The node must not assume that it is still the group's only member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_comes_back_to_the_node_where_it_began() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(2));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    change(&handle, |it| it.leave(group(1))).await;
    let keys = fill(&handle, 60).await;
    let stop = Arc::<AtomicBool>::default();
    let counts = [1, 2].map(|id| {
        let (handle, is_over) = (cluster.handle(n(id)), Arc::clone(&stop));
        tokio::spawn(async move {
            let key = format!("count-{id}");
            let key = key.as_bytes();
            for expected in 1.. {
                let reply = run(&handle, &Command::Increment { key, by: 1 }).await;
                assert_eq!(reply, Reply::Integer(expected));
                if is_over.load(Ordering::Relaxed) {
                    return;
                }
            }
        })
    });
    for _ in 0..3 {
        place(&handle, group(2), &[n(2)]).await;
        place(&handle, group(2), &[n(1)]).await;
    }
    stop.store(true, Ordering::Relaxed);
    for count in counts {
        count.await.unwrap();
    }
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
    cluster.shut_down(n(1)).await;
    cluster.start(n(1)).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
}

/// A group moves from two nodes to two others, one replica at a time, under continuous writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_changes_its_nodes_while_it_serves() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1), n(2)])).await;
    change(&handle, |it| it.leave(group(1))).await;
    let keys = fill(&handle, 60).await;
    let stop = Arc::<AtomicBool>::default();
    let (is_over, writer) = (Arc::clone(&stop), handle.clone());
    let writes = tokio::spawn(async move {
        let (mut count, mut longest) = (0, Duration::ZERO);
        while !is_over.load(Ordering::Relaxed) {
            count += 1;
            let began = Instant::now();
            set(&writer, "counted", &count.to_string()).await;
            longest = longest.max(began.elapsed());
        }
        (count, longest)
    });
    place(&handle, group(2), &[n(3)]).await;
    stop.store(true, Ordering::Relaxed);
    let (written, longest) = writes.await.unwrap();
    assert!(longest < Duration::from_secs(5), "one took {longest:?}");
    // The other groups are no longer needed, and keep only a little metadata.
    for id in [1, 2] {
        let dir = cluster.data_dir(n(id)).join("groups/2");
        let names = || {
            let names = std::fs::read_dir(&dir).unwrap();
            names.map(|it| it.unwrap().file_name()).collect::<Vec<_>>()
        };
        within("the end of the data", async {
            while names() != ["LEFT"] {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await;
    }
    cluster.shut_down(n(3)).await;
    let span = Duration::from_secs(1);
    assert_eq!(readable(&handle, &keys, span).await, 0);
    cluster.start(n(3)).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
    assert_eq!(get(&handle, "counted").await, Some(written.to_string()));
    // Move the group back to its former nodes, also after a restart.
    cluster.shut_down(n(2)).await;
    cluster.start(n(2)).await;
    place(&handle, group(2), &[n(1), n(2), n(3)]).await;
    place(&handle, group(2), &[n(1), n(2)]).await;
    cluster.shut_down(n(3)).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 60);
    assert_eq!(get(&handle, "counted").await, Some(written.to_string()));
    let refused = handle.admin().change_shards(|it| it.place(group(2), vec![n(4)])).await;
    assert_eq!(refused.unwrap_err().to_string(), "node 4 is not a member of the cluster");
}

/// The partitioned node still reaches the third node, so it could keep leading a group that the
/// controller's leader cannot reach.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_partitioned_from_the_controllers_leader_disturbs_no_other() {
    let mut cluster = TestCluster::new(3);
    let switch = Switch::start(&mut cluster).await;
    let leader = cluster.leader().await;
    let handle = cluster.handle(leader);
    for id in [2, 3, 4] {
        change(&handle, |it| it.join(group(id), [1, 2, 3].map(n).to_vec())).await;
    }
    let planned = handle.admin().shards(None).await.unwrap().leaders();
    let mut others = planned.iter().filter(|(id, _)| **id != group(1));
    let (&led, &cut) = others.find(|(_, node)| **node != leader).unwrap();
    let led_by = async |is_meant: &dyn Fn(NodeId) -> bool| {
        while !handle.monitor().leader_of(led).is_some_and(is_meant) {
            sleep(Duration::from_millis(10)).await;
        }
    };
    within("the planned leader", led_by(&|node| node == cut)).await;
    let term = handle.monitor().status().term;

    switch.cut(Some([leader, cut]));
    within("another leader", led_by(&|node| node != cut)).await;
    let keys = fill(&handle, 40).await;
    change(&handle, |it| it.assign(&it.held_by(led), group(1))).await;
    assert_eq!(readable(&handle, &keys, DEADLINE).await, 40);
    assert_eq!(handle.monitor().status().term, term);

    switch.cut(None);
    within("its group again", led_by(&|node| node == cut)).await;
}
