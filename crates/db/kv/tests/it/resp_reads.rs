//! Reads run where their data is, and transactions list keys on every topology.

use std::num::NonZeroUsize;

use kv_core::limits::KEY_BYTES_MAX;
use kv_resp::{Options, RespServer};
use resp::Value;
use tokio::task::spawn_blocking;

use crate::cluster::{TestCluster, n};
use crate::frontends::{Client, show};
use crate::topology::{listen, three_groups};

/// Runs a blocking client against node 1.
async fn with_client(cluster: &TestCluster, run: impl FnOnce(&mut Client) + Send + 'static) {
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    spawn_blocking(move || run(&mut client)).await.unwrap();
}

fn transaction(client: &mut Client, commands: &[&str]) -> Vec<Value> {
    assert_eq!(client.line("MULTI"), "+OK");
    for command in commands {
        assert_eq!(client.line(command), "+QUEUED", "{command}");
    }
    match client.call(&["EXEC"]) {
        Value::Array(replies) => replies,
        other => panic!("{commands:?}: {}", show(&other)),
    }
}

fn shown(replies: &[Value]) -> Vec<String> {
    replies.iter().map(show).collect()
}

fn sorted(keys: &Value) -> String {
    let Value::Array(keys) = keys else {
        panic!("{keys:?}");
    };
    let mut keys = shown(keys);
    keys.sort();
    keys.join(" ")
}

/// A transaction may return 32 MiB, so these fit only if no value leaves its group.
fn read_parts_of_large_values(client: &mut Client) {
    let mut reads = Vec::new();
    let mut expected = Vec::new();
    // One key in each of three groups.
    for key in ["a", "b", "c"] {
        let reply = client.line(&format!("SETRANGE {key} 1999999 x"));
        assert_eq!(reply, ":2000000");
        for _ in 0..20 {
            reads.extend([format!("STRLEN {key}"), format!("GETRANGE {key} -1 -1")]);
            reads.push(format!("OBJECT ENCODING {key}"));
            expected.extend([":2000000", "$1 x", "$3 raw"]);
        }
    }
    let mut reads: Vec<_> = reads.iter().map(String::as_str).collect();
    assert_eq!(shown(&transaction(client, &reads)), expected);
    reads.extend(["APPEND a y", "GETRANGE a -2 -1"]);
    expected.extend([":2000001", "$2 xy"]);
    assert_eq!(shown(&transaction(client, &reads)), expected);
}

fn list_in_transactions(client: &mut Client) {
    assert_eq!(client.line("FLUSHALL"), "+OK");
    assert_eq!(shown(&transaction(client, &["RANDOMKEY"])), ["_"]);
    assert_eq!(client.line("MSET a 1 b 2 c 3 dd 4"), "+OK");
    for first in ["KEYS dd", "CLUSTER GETKEYSINSLOT 0 1"] {
        let scan = "SCAN 0 MATCH ? COUNT 100";
        let replies = transaction(client, &[first, scan, "RANDOMKEY", "GET b", "DBSIZE"]);
        let is_keys = first.starts_with("KEYS");
        assert_eq!(sorted(&replies[0]), if is_keys { "$2 dd" } else { "" });
        let Value::Array(page) = &replies[1] else {
            panic!("{replies:?}");
        };
        assert_eq!([show(&page[0]), sorted(&page[1])], ["$1 0", "$1 a $1 b $1 c"]);
        assert!(["$1 a", "$1 b", "$1 c", "$2 dd"].contains(&&*show(&replies[2])));
        assert_eq!(shown(&replies[3..]), ["$1 2", ":4"]);
    }
    for line in ["WATCH c", "SET c 0", "MULTI", "KEYS *"] {
        assert!(client.line(line).starts_with('+'), "{line}");
    }
    assert_eq!(client.line("EXEC"), "_");
}

fn control_transactions(client: &mut Client) {
    // No replica could decode a comparison of this key.
    let too_long = "k".repeat(KEY_BYTES_MAX + 1);
    assert_eq!(show(&client.call(&["WATCH", &too_long, "a"])), "+OK");
    let replies = transaction(client, &["SET a 1", "UNWATCH", "GET a"]);
    assert_eq!(shown(&replies), ["+OK", "+OK", "$1 1"]);

    // A queued `UNWATCH` does not lift the watch.
    for line in ["WATCH a", "SET a 2", "MULTI", "UNWATCH", "SET a 3"] {
        assert!(client.line(line).starts_with('+'), "{line}");
    }
    assert_eq!(client.line("EXEC"), "_");

    assert_eq!(client.line("MULTI"), "+OK");
    let refused = client.line("CLUSTER CANCELSLOTMIGRATIONS");
    assert_eq!(refused, "-ERR Command not allowed inside a transaction");
    assert!(client.line("EXEC").starts_with("-EXECABORT"));
}

async fn check_all(cluster: &TestCluster) {
    with_client(cluster, |client| {
        read_parts_of_large_values(client);
        list_in_transactions(client);
        control_transactions(client);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_reads_in_place_and_lists_in_transactions() {
    check_all(&TestCluster::started(1).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_groups_read_in_place_and_list_in_transactions() {
    // Node 1 has no replica of group 3.
    check_all(&three_groups(&[2, 3]).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn info_in_a_transaction_does_not_deadlock_with_writes() {
    let cluster = TestCluster::started(1).await;
    let writer = with_client(&cluster, |client| {
        for _ in 0..20 {
            client.send("INCR n\r\n".repeat(500).as_bytes());
            (0..500).for_each(|_| drop(client.receive()));
        }
        assert_eq!(client.line("GET n"), "$5 10000");
    });
    let reader = with_client(&cluster, |client| {
        for _ in 0..200 {
            assert_eq!(transaction(client, &["INFO", "GET n", "INFO"]).len(), 3);
        }
    });
    tokio::join!(writer, reader);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_transaction_has_a_bounded_reply() {
    with_client(&TestCluster::started(1).await, |client| {
        assert_eq!(client.line("SETRANGE k 15999999 x"), ":16000000");
        let replies = transaction(client, &["GET k"; 35]);
        assert!(!matches!(replies[33], Value::Error(_)));
        let refusal = "-ERR the reply exceeds 512 MiB; ask for less at a time";
        assert_eq!(show(&replies[34]), refusal);
    })
    .await;
}

/// Both clients share a thread. The second ends the slow reads early, by deleting their key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_of_slow_reads_lets_other_clients_run() {
    for cluster in [TestCluster::started(1).await, three_groups(&[1, 2, 3]).await] {
        let options = Options {
            listen: "127.0.0.1:0".to_owned(),
            threads: NonZeroUsize::MIN,
            ..Options::default()
        };
        let server = RespServer::start(cluster.handle(n(1)), &options).unwrap();
        let [mut slow, mut other] = [(); 2].map(|()| Client::connect(server.local_addr()));
        let run = move || {
            let members: Vec<_> = (0..10_000).map(|it| it.to_string()).collect();
            let reads = "SINTERCARD 2 s s\r\n".repeat(600);
            // An election or a slow commit can delay a deletion until the reads are over.
            testkit::eventually("a deletion between the first read and the last", || {
                other.line("DEL s started");
                assert_eq!(slow.line(&format!("SADD s {}", members.join(" "))), ":10000");
                slow.send(format!("SET started 1\r\n{reads}").as_bytes());
                testkit::eventually("the first write", || other.line("EXISTS started") == ":1");
                assert_eq!(other.line("DEL s"), ":1");
                let replies: Vec<_> = (0..=600).map(|_| show(&slow.receive())).collect();
                replies[1] == ":10000" && replies[600] == ":0"
            });
        };
        spawn_blocking(run).await.unwrap();
    }
}
