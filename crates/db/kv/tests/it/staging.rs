//! Changes that exceed a log entry, on real nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use engine::SnapshotReader;
use kv_core::layout::take_record;
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::{Batch, Command, Part, Put, SlotSet, Transaction};
use kv_node::api::Staging;
use kv_resp::Options;
use tokio::task::spawn_blocking;

use crate::cluster::{TestCluster, n};
use crate::frontends::{Client, Frontends, show};
use crate::shards::group;
use crate::topology::{listen, three_groups};

/// Makes all nodes stage small changes too.
pub(crate) fn scale_down(cluster: &TestCluster) {
    cluster.nodes.values().for_each(|node| Staging(node.handle().database()).scale_down());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_that_cannot_be_divided_exceeds_an_entry_and_runs_once() {
    let frontends = Frontends::open().await;
    let (mut client, value) = (frontends.connect(), "v".repeat(9 << 20));
    for _ in 0..2 {
        let push = ["KONTIKI.ONCE", "token", "RPUSH", "list", &value, &value];
        assert_eq!(show(&client.call(&push)), ":2");
    }
    assert_eq!(client.line("RENAME list other"), "+OK");
    assert_eq!(client.line("LLEN other"), ":2");
    assert!(client.call(&["LINDEX", "other", "1"]) == resp::Value::Bulk(value.into()));
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_in_stages_keeps_the_deadlines_of_its_key_and_fields() {
    let cluster = three_groups(&[2, 3]).await;
    scale_down(&cluster);
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    let fields: Vec<_> = (0..300).map(|nth| format!("f{nth} {nth:020}")).collect();
    assert_eq!(client.line(&format!("HSET a {}", fields.join(" "))), ":300");
    for (command, expected) in [
        ("EXPIREAT a 4000000000", ":1"),
        ("HEXPIREAT a 3900000000 FIELDS 1 f7", "*1 :1"),
        ("COPY a b", ":1"),
        ("COPY a b", ":0"),
        ("RENAMENX a b", ":0"),
        ("RENAMENX b c", ":1"),
        ("COPY c d", ":1"),
        ("RENAME c d", "+OK"),
        ("EXISTS b c", ":0"),
        ("HEXPIRETIME d FIELDS 2 f7 f8", "*2 :3900000000 :-1"),
        ("PERSIST d", ":1"),
    ] {
        assert_eq!(client.line(command), expected, "{command}");
    }
    assert_eq!(client.line("HGETALL d"), client.line("HGETALL a"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_and_backups_never_see_half_of_a_commit_whose_coordinator_is_lost() {
    let mut cluster = TestCluster::started(3).await;
    let (leader, mut steps) = (cluster.leader().await, Batch::new());
    let add = |number, key: &'static [u8]| {
        let then = vec![Command::Put(Put::new(key, b"1"))];
        let chunk = Box::new(Transaction { then, ..Transaction::default() });
        PartStep::Staged(StagedStep::Add { number, chunk })
    };
    let (slots, id) = (SlotSet::all(), &staged_id([1; 16]));
    for step in [
        PartStep::Staged(StagedStep::Open { decider: 0, slots, locks_slots: false, request: b"" }),
        add(0, b"a"),
        add(1, b"b"),
        PartStep::Decide { slot: 0, decision: Decision::Then },
        PartStep::Staged(StagedStep::Run { number: 0 }),
    ] {
        steps.push(&Command::Part(Box::new(Part { id, step })));
    }
    cluster.handle(leader).database().ask(group(1), steps).await.unwrap();
    cluster.kill(leader);
    let handle = cluster.handle(cluster.leader().await);
    let server = listen(handle.clone(), Options::default());
    let address = server.local_addr();
    let call = |line: &'static str| spawn_blocking(move || Client::connect(address).line(line));
    assert_eq!(call("INCR c").await.unwrap(), ":1");
    let source = handle.admin().backup().await.unwrap();
    let backup = spawn_blocking(move || {
        let (mut snapshot, mut keys) =
            (SnapshotReader::open(source.snapshot().unwrap()).unwrap(), 0);
        while snapshot.advance().unwrap() {
            let mut records = snapshot.records();
            keys += std::iter::from_fn(|| take_record(&mut records))
                .filter(|it| it.0.len() == 1)
                .count();
        }
        keys
    });
    let calls = [("EXISTS a b", ":2"), ("DBSIZE", ":3"), ("INCR b", ":2"), ("STRLEN b", ":1")];
    for (reply, expected) in calls.map(|(line, expected)| (call(line), expected)) {
        assert_eq!(reply.await.unwrap(), expected);
    }
    assert_eq!(backup.await.unwrap(), 3);
    assert!(!handle.database().is_sharded());
    cluster.until("the fast path", |_| handle.database().view().slots().is_none()).await;
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_that_outlasts_any_reservation_finishes_beside_producers() {
    const DRAIN: &str = "local jobs, began = redis.call('lrange', KEYS[1], 0, -1), os.clock() \
        while os.clock() < began + 2.2 do redis.call('exists', 'a') end \
        redis.call('del', KEYS[1]) return #jobs";
    let cluster = three_groups(&[2, 3]).await;
    let servers = [1, 2].map(|id| listen(cluster.handle(n(id)), Options::default()));
    let mut client = Client::connect(servers[0].local_addr());
    assert_eq!(client.line(&format!("RPUSH q{}", " a-job-of-some-length".repeat(500))), ":500");
    let number =
        |reply: resp::Value| show(&reply)[1..].parse::<usize>().map_err(|_| reply).unwrap();
    let is_drained = AtomicBool::new(false);
    let produce = |push: &[&str]| {
        let mut client = Client::connect(servers[1].local_addr());
        let turns = (0..1_000_000).take_while(|_| !is_drained.load(Ordering::Relaxed));
        turns.filter(|_| number(client.call(push)) > 0).count()
    };
    let (drained, added) = std::thread::scope(|scope| {
        let plain = scope.spawn(|| produce(&["RPUSH", "q", "job"]));
        let script =
            scope.spawn(|| produce(&["EVAL", "return redis.call('rpush', KEYS[1], 1)", "1", "q"]));
        let drained = client.call(&["EVAL", DRAIN, "1", "q"]);
        is_drained.store(true, Ordering::Relaxed);
        (drained, plain.join().unwrap() + script.join().unwrap())
    });
    assert_eq!(number(drained) + number(client.call(&["LLEN", "q"])), 500 + added);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_writes_are_all_in_its_tail_runs_once() {
    let cluster = three_groups(&[2, 3]).await;
    scale_down(&cluster);
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    let read = format!("STRLEN {}", "k".repeat(64));
    for _ in 0..2 {
        assert_eq!(client.line("MULTI"), "+OK");
        for command in [&read[..], "INCR a", "MSET b 1 c 2", "DEL b c d"] {
            assert_eq!(client.line(command), "+QUEUED");
        }
        assert_eq!(client.line("KONTIKI.ONCE token EXEC"), "*4 :0 :1 +OK :2");
    }
}
