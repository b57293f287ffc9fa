//! Clients that write a whole pipeline before they read, as redis-py and Jedis do.

use std::io::{ErrorKind, Write as _};

use bytes::BytesMut;
use kv_core::hash_slot;
use kv_resp::Options;
use resp::{Value, encode_request};

use crate::cluster::{TestCluster, n};
use crate::frontends::{Client, show};
use crate::shards::{group, settled};
use crate::topology::deployment::{Connection, Deployment, Shape, Transport};
use crate::topology::{listen, three_groups};

/// Requests and replies each have 24 MB, far more than the sockets' buffers hold.
const ROUNDS: usize = 800;
const BYTES: usize = 30_000;

async fn assert_answered(transport: Transport) {
    let deployment = Deployment::start(Shape::OneNode, transport).await;
    let (frontends, tls) = (&deployment.frontends[0], deployment.tls.as_ref());
    let text = |nth: usize| format!("{nth:04}").repeat(BYTES / 4);

    let mut requests = BytesMut::new();
    let mut replies = String::new();
    for nth in 0..ROUNDS {
        encode_request(&mut requests, &["ECHO", &text(nth)]);
        replies.extend([format!("${BYTES}\r\n"), text(nth), "\r\n".to_owned()]);
        if nth % 100 == 0 {
            encode_request(&mut requests, &["INCR", "n"]);
            replies.extend([format!(":{}\r\n", nth / 100 + 1)]);
        }
    }
    let client = Connection::open(frontends.resp.local_addr(), tls).await;
    assert!(client.write_then_read(&requests).await == replies.as_bytes());

    // The line protocol repeats the key in its reply, and queues 500 replies.
    let key = text(0);
    let mut client = Connection::open(frontends.line.local_addr(), tls).await;
    assert!(client.lines(&[format!("Put:{key}:v").into()]).await.is_empty());
    let found = client.write_then_read(format!("Get:{key}\n").repeat(2 * ROUNDS).as_bytes()).await;
    assert!(found == format!("{key}:v\n").repeat(2 * ROUNDS).as_bytes(), "{}", found.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pipeline_that_is_written_before_any_reply_is_read_is_answered() {
    assert_answered(Transport::Plain).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_one_is_answered_too() {
    assert_answered(Transport::Tls).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_never_reads_is_closed_at_its_memory_quota() {
    const QUOTA: usize = 8 << 20;
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.client_allowance.memory = Some(QUOTA as u64);
    cluster.start(n(1)).await;
    cluster.leader().await;
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    client.stream.set_write_timeout(Some(testkit::DEADLINE)).unwrap();
    let mut request = BytesMut::new();
    encode_request(&mut request, &["ECHO", &"x".repeat(BYTES)]);
    let mut results = (0..(256 << 20) / BYTES).map(|_| client.stream.write_all(&request));
    let (sent, error) = (results.by_ref().enumerate())
        .find_map(|(sent, result)| Some((sent, result.err()?)))
        .expect("the server takes requests without end");
    assert!(matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::BrokenPipe), "{error}");
    assert!(sent * BYTES > QUOTA / 2, "{sent}");
    // Its memory is free again.
    let text = "x".repeat(QUOTA / 4);
    let reply = Client::connect(server.local_addr()).call(&["ECHO", &text]);
    assert!(reply == Value::Bulk(text.into()));
}

/// Together, the replies of each pipeline exceed a peer message.
#[tokio::test(flavor = "multi_thread")]
async fn large_values_that_forwarded_writes_return_all_arrive() {
    const COUNT: usize = 80;
    // Node 1 has no replica of group 3.
    let cluster = three_groups(&[2, 3]).await;
    let slots = settled(&cluster.handle(n(1))).await.held_by(group(3));
    let mut keys = (0..).map(|number| format!("{{{number}}}"));
    let key = keys.find(|key| slots.contains(hash_slot(key.as_bytes()))).unwrap();
    let server = listen(cluster.handle(n(1)), Options::default());
    let (mut client, value) = (Client::connect(server.local_addr()), "v".repeat(1 << 20));
    assert_eq!(show(&client.call(&["SET", &key, &value])), "+OK");
    assert_eq!(show(&client.call(&["HSET", &format!("{key}h"), "f", &value])), ":1");
    assert_eq!(show(&client.call(&["RPUSH", &format!("{key}l"), &value])), ":1");
    let value = Value::Bulk(value.into());
    let array = Value::Array(vec![value.clone()]);
    for (lines, expected) in [
        ("GETEX $\n", vec![&value]),
        ("SET $ x NX GET\n", vec![&value]),
        ("HGETEX $h FIELDS 1 f\n", vec![&array]),
        ("RPOPLPUSH $l $l\n", vec![&value]),
        ("PERSIST $\nGET $\n", vec![&Value::Integer(0), &value]),
    ] {
        let mut client = Client::connect(server.local_addr());
        client.send(lines.replace('$', &key).repeat(COUNT).as_bytes());
        for (nth, expected) in expected.repeat(COUNT).into_iter().enumerate() {
            let reply = client.receive();
            assert!(reply == *expected, "{lines}{nth}: {:.200}", show(&reply));
        }
    }
    // Small replies have opened the window, so one batch asks for all of the large ones.
    let lines = ["STRLEN $\n".repeat(12 * COUNT), "PING\n".to_owned(), "GET $\n".repeat(COUNT)];
    client.send(lines.concat().replace('$', &key).as_bytes());
    (0..12 * COUNT).for_each(|_| assert_eq!(client.receive(), Value::Integer(1 << 20)));
    assert_eq!(show(&client.receive()), "+PONG");
    (0..COUNT).for_each(|nth| assert!(client.receive() == value, "GET {nth}"));
}
