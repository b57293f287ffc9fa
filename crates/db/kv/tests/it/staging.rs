//! Changes that exceed a log entry, on real nodes.

use engine::SnapshotReader;
use kv::api::Staging;
use kv::resp_server::Options;
use kv_core::layout::take_record;
use kv_core::shards::{Decision, PartStep, StagedStep, staged_id};
use kv_core::{Batch, Command, Part, Put, SlotSet, Transaction};
use tokio::task::spawn_blocking;

use crate::cluster::{TestCluster, n};
use crate::frontends::{Client, Frontends, show};
use crate::shards::group;
use crate::topology::{listen, three_groups};

/// Waits until the cluster has enabled staging.
pub(crate) async fn enabled(cluster: &TestCluster) {
    let supports = |id: &_| cluster.handle(*id).database().supports(kv::api::Feature::Level11);
    cluster.until("feature level 11", |_| cluster.nodes.keys().all(supports)).await;
}

/// Makes all nodes stage small changes too.
pub(crate) async fn scale_down(cluster: &TestCluster) {
    enabled(cluster).await;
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
    scale_down(&cluster).await;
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
    enabled(&cluster).await;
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
