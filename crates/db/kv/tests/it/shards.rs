//! Several groups on the same nodes: slots migrate under load, and cross-shard commands are atomic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kv_core::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use kv_core::{
    Batch, Claimant, Command, Compare, Deadline, Expiry, Fence, Fenced, LockCommand, Put, Reply,
    ReplyError, Transaction, hash_slot,
};
use kv_node::api::shards::Configuration;
use kv_node::node::Handle;
use stdx::{GroupId, NodeId, Prng};
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, put, within};

pub(crate) const fn group(id: u64) -> GroupId {
    GroupId::new(id)
}

pub(crate) async fn run(handle: &Handle, command: &Command<'_>) -> Reply {
    let mut batch = Batch::new();
    batch.push(command);
    let replies = within("a command", handle.database().execute(batch)).await;
    replies.unwrap().pop().unwrap()
}

pub(crate) async fn get(handle: &Handle, key: &str) -> Option<String> {
    let key = key.as_bytes();
    match run(handle, &Command::Get { key }).await {
        Reply::Value(value) => value.map(|value| String::from_utf8(value.to_vec()).unwrap()),
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn set(handle: &Handle, key: &str, value: &str) {
    let replies = within("a write", handle.database().execute(put(key, value))).await;
    assert_eq!(replies.unwrap(), [Reply::Ok]);
}

/// Changes the configuration, and waits until all slot migrations have finished.
pub(crate) async fn change(
    handle: &Handle,
    change: impl Fn(&Configuration) -> Result<Configuration, kv_node::api::shards::ChangeError>,
) -> Configuration {
    within("a change of groups", handle.admin().change_shards(change)).await.unwrap();
    settled(handle).await
}

/// Moves a group's replicas to `nodes`, and waits for completion.
pub(crate) async fn place(handle: &Handle, group: GroupId, nodes: &[NodeId]) {
    let placed = handle.admin().change_shards(|it| it.place(group, nodes.to_vec()));
    within("the change", placed).await.unwrap();
    within("the group's way", async {
        let is_there = |it: &Configuration| it.groups[&group].before.is_empty();
        while !handle.admin().shards(None).await.is_ok_and(|it| is_there(&it)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
}

pub(crate) async fn settled(handle: &Handle) -> Configuration {
    within("the move of slots", async {
        loop {
            // A leader change may be in progress.
            if let Ok(configuration) = handle.admin().shards(None).await
                && configuration.is_settled()
            {
                return configuration;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
}

async fn count(handle: &Handle) -> Reply {
    run(handle, &Command::Count).await
}

/// `TestJoinBasic5A`, `TestDeleteBasic5A`, `TestJoinLeaveBasic5A`: a group serves the slots that it
/// receives, also after a restart, and deletes those that migrate away.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_go_where_their_slots_go_and_survive_a_restart() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    for number in 0..300 {
        set(&handle, &format!("key-{number}"), &number.to_string()).await;
    }
    let nodes = || vec![n(1)];
    let two = change(&handle, |it| it.join(group(2), nodes())).await;
    assert_eq!((two.number, two.held_by(group(2)).len()), (2, 8_192));
    within("the end of what the other group took", async {
        while handle.database().view().len() >= 200 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    assert_eq!(count(&handle).await, Reply::Integer(300));
    drop(handle);
    cluster.shut_down(n(1)).await;
    cluster.start(n(1)).await;
    let handle = cluster.handle(n(1));
    for number in 0..300 {
        let found = get(&handle, &format!("key-{number}")).await;
        assert_eq!(found, Some(number.to_string()));
    }
    let one = change(&handle, |it| it.leave(group(2))).await;
    assert_eq!(one.held_by(group(1)).len(), 16_384);
    assert_eq!(count(&handle).await, Reply::Integer(300));
    assert_eq!(handle.database().view().len(), 300);
    assert_eq!(handle.admin().shards(Some(2)).await.unwrap().number, 2);
}

/// This many groups are opened by several threads, with unequal shares.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_many_groups_restarts_with_the_keys_of_each() {
    let mut cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    // Each join waits for its migrations, whose configuration changes would compete with the next.
    for id in 2..=25 {
        change(&handle, |it| it.join(group(id), vec![n(1)])).await;
    }
    drop(handle);
    for round in ["killed", "shut down"] {
        for number in 0..300 {
            set(&cluster.handle(n(1)), &format!("key-{number}"), round).await;
        }
        match round {
            "killed" => cluster.kill(n(1)),
            _ => cluster.shut_down(n(1)).await,
        }
        cluster.start(n(1)).await;
        let handle = cluster.handle(n(1));
        for number in 0..300 {
            let found = get(&handle, &format!("key-{number}")).await;
            assert_eq!(found.as_deref(), Some(round));
        }
        assert_eq!(count(&handle).await, Reply::Integer(300));
    }
}

/// `TestManyConcurrentClerkReliable5A`, and `TestProgressJoin5A`: continuous slot migration is
/// invisible to clients that are unaware of sharding.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slot_migration_is_invisible_to_clients() {
    const CLIENTS: usize = 6;
    let cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let nodes: Vec<NodeId> = cluster.nodes.keys().copied().collect();
    let handle = cluster.handle(n(1));
    let (stop, done) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let mut clients = JoinSet::new();
    for client in 0..CLIENTS {
        let handle = cluster.handle(nodes[client % nodes.len()]);
        let (stop, done) = (Arc::clone(&stop), Arc::clone(&done));
        clients.spawn(async move {
            let mut sums: BTreeMap<String, i64> = BTreeMap::new();
            let mut prng = Prng::from_seed(client as u64);
            while !stop.load(Ordering::Relaxed) {
                let name = format!("{client}-{}", prng.below(50));
                let key = name.as_bytes();
                let reply = run(&handle, &Command::Increment { key, by: 1 }).await;
                let sum = sums.entry(name).or_default();
                *sum += 1;
                assert_eq!(reply, Reply::Integer(*sum), "a write was lost or doubled");
                done.fetch_add(1, Ordering::Relaxed);
            }
            sums
        });
    }
    for id in 2..=4 {
        let nodes = nodes.clone();
        change(&handle, |it| it.join(group(id), nodes.clone())).await;
    }
    for id in [1, 3] {
        change(&handle, |it| it.leave(group(id))).await;
    }
    stop.store(true, Ordering::Relaxed);
    for sums in clients.join_all().await {
        for (key, sum) in sums {
            assert_eq!(get(&handle, &key).await, Some(sum.to_string()));
        }
    }
    let done = done.load(Ordering::Relaxed);
    assert!(done >= 100, "{done} writes");
}

pub(crate) fn transfer<'a>(from: (&'a str, u64), to: &'a str) -> Transaction<'a> {
    Transaction {
        compares: vec![Compare::version(from.0.as_bytes(), from.1)],
        then: vec![
            Command::Increment { key: from.0.as_bytes(), by: -1 },
            Command::Increment { key: to.as_bytes(), by: 1 },
        ],
        otherwise: Vec::new(),
    }
}

/// Transfers between groups conserve money, and no read sees half of one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cross_shard_transaction_is_atomic_for_every_client() {
    const ACCOUNTS: u64 = 6;
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let names: Vec<String> = (0..ACCOUNTS).map(|id| format!("account-{id}")).collect();
    for name in &names {
        set(&handle, name, "100").await;
    }
    for id in 2..=3 {
        change(&handle, |it| it.join(group(id), vec![n(1)])).await;
    }
    let mut payers = JoinSet::new();
    for seed in 0..3 {
        let (handle, names) = (handle.clone(), names.clone());
        payers.spawn(async move {
            let mut prng = Prng::from_seed(seed);
            for _ in 0..40 {
                let mut picked = names.clone();
                prng.shuffle(&mut picked);
                let key = picked[0].as_bytes();
                let with_value = false;
                let Reply::Seen(seen) = run(&handle, &Command::Look { key, with_value }).await
                else {
                    panic!("no look");
                };
                let version = seen.record.map_or(0, |(meta, _)| meta.version);
                let paid = transfer((&picked[0], version), &picked[1]);
                let reply = run(&handle, &Command::Transaction(Box::new(paid))).await;
                assert!(matches!(reply, Reply::Transaction(_)), "{reply:?}");
            }
        });
    }
    let looks = || Transaction {
        then: names.iter().map(|name| Command::Get { key: name.as_bytes() }).collect(),
        ..Transaction::default()
    };
    let mut seen = 0;
    while payers.try_join_next().is_none() || !payers.is_empty() {
        let Reply::Transaction(all) = run(&handle, &Command::Transaction(Box::new(looks()))).await
        else {
            panic!("no answer");
        };
        let amounts = all.replies.iter().map(|reply| match reply {
            Reply::Value(Some(amount)) => {
                let amount = core::str::from_utf8(amount).unwrap();
                amount.parse::<i64>().unwrap()
            }
            other => panic!("{other:?}"),
        });
        assert_eq!(amounts.sum::<i64>(), 600);
        seen += 1;
    }
    assert!(seen >= 3, "{seen} looks");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_on_several_keys_mean_what_they_meant() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let names: Vec<String> = (0..8).map(|id| format!("k{id}")).collect();
    let pairs = |only_if_none_exists| Command::MultiPut {
        pairs: names.iter().map(|name| (name.as_bytes(), &b"v"[..])).collect(),
        only_if_none_exists,
    };
    assert_eq!(run(&handle, &pairs(true)).await, Reply::Integer(1));
    assert_eq!(run(&handle, &pairs(true)).await, Reply::Integer(0));
    assert_eq!(run(&handle, &pairs(false)).await, Reply::Ok);
    run(&handle, &Command::Put(Put::new(b"k0", b"moved"))).await;
    let rename = Command::Rename { source: b"k0", target: b"k1", only_if_absent: false };
    assert_eq!(run(&handle, &rename).await, Reply::Ok);
    assert_eq!(get(&handle, "k1").await.as_deref(), Some("moved"));
    let keys = names.iter().map(String::as_bytes).collect();
    assert_eq!(run(&handle, &Command::Delete { keys }).await, Reply::Integer(7));
    run(&handle, &pairs(false)).await;
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    assert_eq!(count(&handle).await, Reply::Integer(0));
}

/// The source group has been idle for a while when the key migrates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_lives_no_longer_for_having_moved() {
    const IDLE: Duration = Duration::from_secs(1);
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let put = Put { expiry: Expiry::Set(Deadline::After(60_000)), ..Put::new(b"key", b"value") };
    run(&handle, &Command::Put(put)).await;
    let slot = hash_slot(b"key");
    assert_eq!(settled(&handle).await.holder(slot), group(2));
    tokio::time::sleep(IDLE).await;
    change(&handle, |it| it.assign(&[slot].into_iter().collect(), group(1))).await;
    let expires_ms = handle.database().view().get(b"key").unwrap().unwrap().meta.expires_ms;
    let left = expires_ms - handle.database().now_ms();
    assert!((50_000..59_500).contains(&left), "{left} ms are left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_with_the_latest_deadline_migrates() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let put = Put { expiry: Expiry::Set(Deadline::At(i64::MAX)), ..Put::new(b"key", b"value") };
    run(&handle, &Command::Put(put)).await;
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let slot = hash_slot(b"key");
    assert_eq!(settled(&handle).await.holder(slot), group(2));
    change(&handle, |it| it.assign(&[slot].into_iter().collect(), group(1))).await;
    let view = handle.database().view();
    let expires_ms = view.get(b"key").unwrap().unwrap().meta.expires_ms;
    assert!(expires_ms > 1 << 59, "{expires_ms}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_of_the_largest_size_migrates_behind_small_ones() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    // The slots of the tags are 12,182 and 15,495: both move, and in this order.
    set(&handle, "{foo}", &"s".repeat(10_000)).await;
    let key = format!("{{a}}{}", "k".repeat(KEY_BYTES_MAX - 3));
    set(&handle, &key, &"v".repeat(VALUE_BYTES_MAX)).await;
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let slot = hash_slot(key.as_bytes());
    assert_eq!(settled(&handle).await.holder(slot), group(2));
    assert_eq!(get(&handle, &key).await.unwrap().len(), VALUE_BYTES_MAX);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_cannot_be_decoded_is_an_error_and_not_an_empty_reply() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    assert_eq!(run(&handle, &Command::Count).await, Reply::Integer(0));
    let mut batch = Batch::new();
    batch.push_encoded(b"\xff");
    handle.database().ask(group(1), batch).await.unwrap_err();
}

/// Group 1 stores the locks, and other groups store the keys that they fence.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_lost_a_lock_writes_no_key_of_any_group() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let two = change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let name_in = |id| {
        let mut names = (0..).map(|number| format!("key-{number}"));
        names.find(|name| two.holder(hash_slot(name.as_bytes())) == group(id))
    };
    let names = [name_in(1).unwrap(), name_in(2).unwrap()];
    let (near, far) = (names[0].as_bytes(), names[1].as_bytes());
    let acquire = |owner| {
        Command::Lock(LockCommand::Acquire { name: b"lock", owner, ttl_ms: 60_000, wait_ms: 0 })
    };
    let Reply::Version(token) = run(&handle, &acquire(b"me")).await else {
        panic!("it is free");
    };
    let fence = Fence { name: b"lock", token };
    let fenced = |command| Command::Fenced(Box::new(Fenced { fence, command }));
    let both = || {
        let add = |key| Command::Increment { key, by: 1 };
        Command::Transaction(Box::new(Transaction {
            then: vec![add(near), add(far)],
            ..Transaction::default()
        }))
    };
    for (command, expected) in [
        (Command::Increment { key: far, by: 5 }, Reply::Integer(5)),
        (Command::Increment { key: near, by: 5 }, Reply::Integer(5)),
        (Command::Put(Put::new(far, b"7")), Reply::Ok),
    ] {
        assert_eq!(run(&handle, &fenced(command)).await, expected);
    }
    assert!(matches!(run(&handle, &fenced(both())).await, Reply::Transaction(_)));
    let free = LockCommand::Release { name: b"lock", who: Claimant::Token(token) };
    assert_eq!(run(&handle, &Command::Lock(free)).await, Reply::Integer(1));
    run(&handle, &acquire(b"other")).await;
    for command in [Command::Delete { keys: vec![far] }, both()] {
        let refused = run(&handle, &fenced(command)).await;
        assert!(matches!(refused, Reply::Error(ReplyError::Fenced { .. })), "{refused:?}");
    }
    assert_eq!(get(&handle, &names[0]).await.as_deref(), Some("6"));
    assert_eq!(get(&handle, &names[1]).await.as_deref(), Some("8"));
}

/// The Redis Cluster commands that cluster-aware clients send.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_clients_hear_who_leads_and_move_slots_by_their_own_words() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    let options = kv_resp::Options {
        listen: "127.0.0.1:0".to_owned(),
        shows_leaders: true,
        ..kv_resp::Options::default()
    };
    let frontend = kv_resp::RespServer::start(handle.clone(), &options).unwrap();
    let client = redis::Client::open(format!("redis://{}/", frontend.local_addr())).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    for number in 0..50 {
        set(&handle, &format!("key-{number}"), "v").await;
    }
    let mut ask = async |words: &str| {
        let mut words = words.split(' ');
        let mut command = redis::cmd(words.next().unwrap());
        words.for_each(|word| {
            command.arg(word);
        });
        let answer = within("an answer", command.query_async(&mut connection)).await;
        let answer: redis::Value = answer.unwrap();
        format!("{answer:?}")
    };
    assert_eq!(ask("DBSIZE").await, "int(50)");
    let runs = ask("CLUSTER SLOTS").await;
    assert!(runs.contains("int(8192), int(16383)"), "{runs}");
    let me = ask("CLUSTER MYID").await;
    let (_, me) = me.split_once("'\"").unwrap();
    let (me, _) = me.split_once('"').unwrap();
    // A node id refers to the first group that the node leads.
    let moved = ask(&format!("CLUSTER MIGRATESLOTS SLOTSRANGE 9000 9099 NODE {me}")).await;
    assert_eq!(moved, "ok");
    let configuration = settled(&handle).await;
    assert_eq!(configuration.holder(9_000), group(1));
    let task = ask("CLUSTER MIGRATION IMPORT 9100 9100").await;
    assert!(task.contains("0000004"), "{task}");
    // Poll until completion, as scripts do: this node's view may be slightly stale.
    within("the end of the task", async {
        let mut status = String::new();
        while !status.contains("completed") {
            tokio::time::sleep(Duration::from_millis(10)).await;
            status = ask("CLUSTER MIGRATION STATUS ID 4").await;
        }
    })
    .await;
    assert_eq!(ask("MGET key-1 key-2 key-none").await.matches("bulk-string").count(), 2);
}
