//! Idempotent requests that are retried after an unknown outcome: each takes effect once, and
//! returns its first reply.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use kv::client::{Client, Consistency, Options, Outcome};
use kv_core::{Batch, Command, Reply, RequestName};
use kv_proto::kv::v1 as pb;
use kv_proto::kv::v1::kv_client::KvClient;
use kv_proto::reason::SLOTS_KEY;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{TestCluster, n, read, within};
use crate::frontends::Frontends;
use crate::shards::{change, group};

/// `INCR n` with an idempotency key.
fn named_increment(name: &[u8]) -> Batch {
    let mut one = Batch::new();
    one.push(&Command::Increment { key: b"n", by: 1 });
    let name = RequestName { bytes: name, sequence: 0, previous: None, keep_ms: 600_000 };
    let mut named = Batch::new();
    named.push_once(name, &one);
    named
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_write_counts_once_across_leaders_and_restarts() {
    let mut cluster = TestCluster::started(3).await;
    let send = async |cluster: &TestCluster, name: &[u8]| {
        let leader = cluster.leader().await;
        let handle = cluster.handle(leader);
        let sent = within("a write", handle.database().execute(named_increment(name)));
        (leader, sent.await.unwrap())
    };
    let (leader, first) = send(&cluster, b"first").await;
    assert_eq!(first, [Reply::Integer(1)]);
    assert_eq!(send(&cluster, b"second").await.1, [Reply::Integer(2)]);

    cluster.kill(leader);
    let (next, again) = send(&cluster, b"first").await;
    assert_ne!(next, leader);
    assert_eq!(again, [Reply::Integer(1)]);

    cluster.start(leader).await;
    for id in 1..=3 {
        cluster.shut_down(n(id)).await;
    }
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    assert_eq!(send(&cluster, b"first").await.1, [Reply::Integer(1)]);
    assert_eq!(send(&cluster, b"second").await.1, [Reply::Integer(2)]);
    let handle = cluster.handle(n(1));
    assert_eq!(read(&handle, "n").await.as_deref(), Some("2"));
    cluster.assert_agreement().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_clients_repeat_a_command_with_a_token() {
    let frontends = Frontends::open().await;
    let (mut one, mut other) = (frontends.connect(), frontends.connect());
    assert_eq!(one.line("KONTIKI.ONCE t1 INCR n"), ":1");
    assert_eq!(one.line("KONTIKI.ONCE t2 INCR n"), ":2");
    assert_eq!(other.line("KONTIKI.ONCE t1 INCR n"), ":1");
    assert_eq!(other.line("GET n"), "$1 2");
    // An error reply is saved, too.
    let failure = "-ERR value is not an integer or out of range";
    assert_eq!(one.line("SET n text"), "+OK");
    assert_eq!(one.line("KONTIKI.ONCE t3 INCR n"), failure);
    assert_eq!(one.line("SET n 7"), "+OK");
    assert_eq!(one.line("KONTIKI.ONCE t3 INCR n"), failure);
    // A command whose RESP reply differs from the reply that the state machine saves.
    assert_eq!(one.line("KONTIKI.ONCE t4 SET n 8 GET"), "$1 7");
    assert_eq!(other.line("KONTIKI.ONCE t4 SET n 8 GET"), "$1 7");

    let whole = ["MULTI", "INCR n", "APPEND log x", "KONTIKI.ONCE t5 EXEC"];
    for client in [&mut one, &mut other] {
        let replies = whole.map(|line| client.line(line));
        assert_eq!(replies, ["+OK", "+QUEUED", "+QUEUED", "*2 :9 :1"]);
    }
    assert_eq!(one.line("MGET n log"), "*2 $1 9 $1 x");

    for (line, why) in [
        ("KONTIKI.ONCE t6 GET n", "-ERR only commands that write need a token"),
        ("KONTIKI.ONCE t6 SET n", "-ERR wrong number of arguments for 'set' command"),
        ("KONTIKI.ONCE t6 NOSUCH", "-ERR unknown command"),
    ] {
        let reply = one.line(line);
        assert!(reply.starts_with(why), "{line}: {reply}");
    }
    // Saved replies are not keys.
    assert_eq!(one.line("DBSIZE"), ":2");
    assert_eq!(one.line("KEYS *n*"), "*1 $1 n");
    frontends.close().await;
}

fn once(session: &'static str, sequence: u64, previous_key: &'static str) -> Option<pb::Once> {
    Some(pb::Once { session: session.into(), sequence, previous_key: previous_key.into() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_numbers_its_writes() {
    let frontends = Frontends::open().await;
    let endpoint = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let mut raw = KvClient::new(endpoint.connect().await.unwrap());
    let append = |key: &'static str, once| pb::AppendRequest {
        key: key.into(),
        value: Bytes::from_static(b"x"),
        fence: None,
        once,
    };
    for (key, sequence, previous, length) in [
        ("a", 1, "", 1),
        ("a", 1, "", 1),
        ("a", 2, "a", 2),
        ("a", 2, "a", 2),
        // In another slot; the saved reply in the slot of `a` is deleted.
        ("b", 3, "a", 1),
        ("b", 3, "a", 1),
    ] {
        let request = append(key, once("s", sequence, previous));
        let answer = raw.append(request).await.unwrap().into_inner();
        assert_eq!(answer.length, length, "{key} {sequence}");
    }
    // The reply to this request is no longer saved.
    let status = raw.append(append("b", once("s", 2, ""))).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists, "{status:?}");

    let request = pb::TxnRequest {
        compare: vec![pb::Compare {
            key: "c".into(),
            with: Some(pb::compare::With::Exists(false)),
            ..pb::Compare::default()
        }],
        success: vec![pb::Operation {
            operation: Some(pb::operation::Operation::Append(append("c", None))),
        }],
        failure: Vec::new(),
        fence: None,
        once: once("only this one", 0, ""),
    };
    let first = raw.txn(request.clone()).await.unwrap().into_inner();
    assert!(first.succeeded);
    // The key exists by now, but the retry returns the saved reply.
    let again = raw.txn(request.clone()).await.unwrap().into_inner();
    assert_eq!(again, first);
    let fresh = pb::TxnRequest { once: None, ..request };
    assert!(!raw.txn(fresh).await.unwrap().into_inner().succeeded);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_ends_after_its_time() {
    let cluster = TestCluster::started(1).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    let mut one = Batch::new();
    one.push(&Command::Increment { key: b"n", by: 1 });
    let name = RequestName { bytes: b"brief", sequence: 0, previous: None, keep_ms: 50 };
    let mut named = Batch::new();
    named.push_once(name, &one);
    assert_eq!(handle.database().execute(named.clone()).await.unwrap(), [Reply::Integer(1)]);
    // This test needs time to pass.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(handle.database().execute(named).await.unwrap(), [Reply::Integer(2)]);
}

/// The HTTP/2 frames in `bytes` from `at` on: offset, type and flags.
fn frames(bytes: &[u8], mut at: usize) -> Vec<(usize, u8, u8)> {
    const HEADER_BYTES: usize = 9;
    let mut found = Vec::new();
    while let Some([a, b, c, kind, flags, ..]) = bytes.get(at..at + HEADER_BYTES) {
        found.push((at, *kind, *flags));
        at += HEADER_BYTES + usize::try_from(u32::from_be_bytes([0, *a, *b, *c])).unwrap();
    }
    found
}

/// Captures a client's unanswered request, without what it sent when it gave up.
async fn held_back(mut client: TcpStream) -> Vec<u8> {
    const PREFACE_BYTES: usize = 24;
    const RST_STREAM: u8 = 3;
    let mut held = Vec::new();
    loop {
        let frames = frames(&held, PREFACE_BYTES);
        if let Some((end, ..)) = frames.iter().find(|(_, kind, _)| *kind == RST_STREAM) {
            held.truncate(*end);
            return held;
        }
        assert_ne!(client.read_buf(&mut held).await.unwrap(), 0, "it gives up");
    }
}

/// Sends the captured request, and waits for its reply.
async fn let_go(held: &[u8], to: SocketAddr) {
    const HEADERS: u8 = 1;
    const END_STREAM: u8 = 1;
    let mut late = TcpStream::connect(to).await.unwrap();
    late.write_all(held).await.unwrap();
    let mut answer = Vec::new();
    let ends = |(_, kind, flags): &(usize, u8, u8)| *kind == HEADERS && flags & END_STREAM != 0;
    while !frames(&answer, 0).iter().any(ends) {
        assert_ne!(late.read_buf(&mut answer).await.unwrap(), 0, "an answer");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_arrives_late_is_not_executed() {
    let frontends = Frontends::open().await;
    // A proxy to the node in which the first request gets stuck, as in a frozen node.
    let stuck = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [stuck.local_addr().unwrap(), frontends.grpc].map(|it| it.to_string());
    let client = Client::new(&Options {
        attempt_timeout: Duration::from_secs(2),
        ..Options::new(addresses)
    })
    .unwrap();
    let held = tokio::spawn(async move { held_back(stuck.accept().await.unwrap().0).await });
    assert_eq!(client.append("a", "x").await, Outcome::Committed(1));
    let held = within("a request that got stuck", held).await.unwrap();
    for key in ["b", "c"] {
        assert_eq!(client.append(key, "x").await, Outcome::Committed(1));
    }

    within("an answer", let_go(&held, frontends.grpc)).await;
    let found = client.get("a", Consistency::Linearizable).await.unwrap();
    assert_eq!(found.unwrap().value, "x");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sharded_cluster_names_the_slots_in_which_a_session_should_stay() {
    let frontends = Frontends::open().await;
    let endpoint = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let mut raw = KvClient::new(endpoint.connect().await.unwrap());
    let mut slots = async |key: &'static str, sequence| {
        let delete = pb::DeleteRequest {
            keys: vec![key.into()],
            once: once(key, sequence, ""),
            ..pb::DeleteRequest::default()
        };
        let request = pb::TxnRequest {
            success: vec![pb::Operation {
                operation: Some(pb::operation::Operation::Delete(pb::DeleteRequest {
                    once: None,
                    ..delete.clone()
                })),
            }],
            once: once(key, sequence + 1, key),
            ..pb::TxnRequest::default()
        };
        let alone = raw.delete(delete).await.unwrap().into_parts().0;
        let within = raw.txn(request).await.unwrap().into_parts().0;
        assert_eq!(alone.get(SLOTS_KEY), within.get(SLOTS_KEY));
        alone.get(SLOTS_KEY).map(|it| it.to_str().unwrap().to_owned())
    };
    assert_eq!(slots("a", 1).await, None);
    change(&frontends.handle(), |it| it.join(group(2), vec![n(1)])).await;
    // The node learns of a configuration just after group 0 has applied it.
    within("the node's new configuration", async {
        while frontends.handle().database().slots_around(b"a") != Some(8_192..=16_383) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    assert_eq!(slots("a", 3).await.unwrap(), "8192-16383");
    assert_eq!(slots("b", 1).await.unwrap(), "0-8191");
    frontends.close().await;
}
