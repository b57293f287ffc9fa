//! A write that has run is answered, however large its reply is.

use std::io::{self, BufRead, BufReader, Read as _};

use kv_core::collections::{Call, Op, Token, tokens};
use kv_core::pinned::{Handle, no_op};
use kv_core::{Batch, Command, Once, Reply, RequestName};
use kv_node::api::shards::Order;
use kv_node::api::{PinnedReplies, Pipeline};
use kv_resp::Options;
use tokio::task::spawn_blocking;

use crate::cluster::{TestCluster, n};
use crate::frontends::Client;
use crate::topology::{listen, three_groups};

/// No estimate could foresee these replies: the transaction itself creates the string.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_writes_returns_more_than_a_gibibyte() {
    const LENGTH: u64 = 300_000_000;
    let cluster = TestCluster::started(1).await;
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    let exchange = move || {
        assert_eq!(client.line("MULTI"), "+OK");
        let fill = format!("SETRANGE k {} x", LENGTH - 1);
        for request in [&fill, "GET k", "GET k", "GET k", "GETDEL k", "FLUSHALL"] {
            assert_eq!(client.line(request), "+QUEUED");
        }
        client.send(b"EXEC\r\n");
        let mut input = BufReader::with_capacity(1 << 20, &client.stream);
        let mut expect = |skipped, expected: &str| expect(&mut input, skipped, expected);
        expect(0, "*6");
        expect(0, &format!(":{LENGTH}"));
        for _ in 0..4 {
            expect(0, &format!("${LENGTH}"));
            expect(LENGTH - 1, "x");
        }
        expect(0, "+OK");
    };
    spawn_blocking(exchange).await.unwrap();
}

fn batch(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}

/// A request as the node of a blocked client sends it.
fn in_session(sequence: u64, command: Command<'_>) -> Batch {
    let name = RequestName { bytes: b"session", sequence, previous: None, keep_ms: 600_000 };
    batch(&Command::Once(Box::new(Once { name, command })))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_long_reply_of_a_pop_outlives_the_leader() {
    let mut cluster = TestCluster::started(3).await;
    let (leader, element) = (cluster.leader().await, vec![b'e'; 6 << 20]);
    let handle = cluster.handle(leader);
    for _ in 0..3 {
        let push = Call::new(Op::named("rpush"), [&b"list"[..], &element], 0);
        handle.database().execute(batch(&Command::Call(push))).await.unwrap();
    }
    let pop = Command::Call(Call::new(Op::named("lpop"), [&b"list"[..], b"3"], 0));
    let pop = in_session(1, pop);
    let lost = Pipeline(handle.database()).execute(pop.clone(), Order::PerKey).await.unwrap();
    assert!(Handle::is_in(&lost[0]));
    drop(handle);
    cluster.kill(leader);

    let handle = cluster.handle(cluster.leader().await);
    let replies = handle.database().execute(pop).await.unwrap();
    let [Reply::Output(output)] = &replies[..] else { panic!("{replies:?}") };
    assert_eq!(tokens(output).filter(|it| *it == Token::Bulk(&element)).count(), 3);
    assert_eq!(PinnedReplies::unclaimed_count(handle.database()), 1);
    handle.database().execute(in_session(2, no_op(b"list"))).await.unwrap();
    assert_eq!(PinnedReplies::unclaimed_count(handle.database()), 0);
}

/// The limit of a command counts nine bytes for each element, far more than these take.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reply_of_many_tiny_elements_is_saved_for_a_retry() {
    const COUNT: usize = 300_000;
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(n(1));
    for _ in 0..6 {
        let arguments = [&b"list"[..]].into_iter().chain(vec![&b"e"[..]; COUNT / 6]);
        let push = Call::new(Op::named("rpush"), arguments, 0);
        handle.database().execute(batch(&Command::Call(push))).await.unwrap();
    }
    let command = Command::Call(Call::new(Op::named("lpop"), [&b"list"[..], b"300000"], 0));
    let name = RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 600_000 };
    let pop = batch(&Command::Once(Box::new(Once { name, command })));
    for _ in 0..2 {
        let replies = handle.database().execute(pop.clone()).await.unwrap();
        let [Reply::Output(output)] = &replies[..] else { panic!("{replies:?}") };
        assert_eq!(tokens(output).filter(|it| *it == Token::Bulk(b"e")).count(), COUNT);
    }
}

/// The first pipeline is short enough to run step by step, and the second shares a transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_read_of_several_groups_is_answered_before_a_later_write() {
    const LENGTH: u64 = 3 << 20;
    let cluster = three_groups(&[1, 2, 3]).await;
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    let exchange = move || {
        let keys = Vec::from_iter((0..12).map(|nth| format!("key{nth}")));
        for (counts, last) in [(1, 'x'), (12, 'y')] {
            for key in &keys {
                client.line(&format!("SETRANGE {key} {} {last}", LENGTH - 1));
            }
            let writes = keys[..counts].iter().map(|key| format!("SET other-{key} 1\r\n"));
            let (writes, all) = (writes.collect::<Vec<_>>().concat(), keys.join(" "));
            client.send(format!("{writes}MGET {all}\r\nDEL key0\r\n").as_bytes());
            let mut input = BufReader::with_capacity(1 << 20, &client.stream);
            (0..counts).for_each(|_| expect(&mut input, 0, "+OK"));
            expect(&mut input, 0, "*12");
            for _ in &keys {
                expect(&mut input, 0, &format!("${LENGTH}"));
                expect(&mut input, LENGTH - 1, &last.to_string());
            }
            expect(&mut input, 0, ":1");
        }
    };
    spawn_blocking(exchange).await.unwrap();
}

/// Skips some bytes, and checks the rest of the line.
fn expect(input: &mut impl BufRead, skipped: u64, expected: &str) {
    io::copy(&mut input.take(skipped), &mut io::sink()).unwrap();
    let mut line = String::new();
    input.read_line(&mut line).unwrap();
    assert_eq!(line.trim_end(), expected);
}
