//! The total order that the line protocol, and RESP in strict order, promise across groups. Only
//! another client can observe it, so the sequential model in `topology` cannot.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use kv_core::hash_slot;
use kv_resp::Options;
use resp::Value;

use crate::cluster::n;
use crate::frontends::{Client, open_line};
use crate::shards::{group, settled};
use crate::topology::{listen, three_groups};

const ROUNDS: usize = 40;

/// Sends a pipeline `ROUNDS` times, each after the line that ends the replies to the previous one.
fn send_rounds(address: SocketAddr, pipeline: &str, end: &str) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(testkit::DEADLINE)).unwrap();
    let mut replies = BufReader::new(stream.try_clone().unwrap()).lines();
    for _ in 0..ROUNDS {
        stream.write_all(pipeline.as_bytes()).unwrap();
        while !replies.next().unwrap().unwrap().ends_with(end) {}
    }
}

/// While `write` appends to the keys in their order, no snapshot shows a later key ahead.
fn assert_ordered(reader: SocketAddr, keys: &[String; 3], write: impl FnOnce() + Send) {
    let mut client = Client::connect(reader);
    let [first, second, third] = keys;
    let mut lengths = || {
        let Value::Array(values) = client.call(&["MGET", first, second, third]) else {
            panic!("the snapshot was refused");
        };
        let lengths = values.iter().map(|value| match value {
            Value::Bulk(bytes) => bytes.len(),
            _ => 0,
        });
        lengths.collect::<Vec<_>>()
    };
    thread::scope(|scope| {
        let writer = scope.spawn(write);
        while !writer.is_finished() {
            let found = lengths();
            assert!(found.is_sorted_by(|a, b| a >= b), "{keys:?}: {found:?}");
        }
    });
    assert_eq!(lengths(), [ROUNDS; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn line_requests_and_strict_pipelines_take_effect_in_order_across_groups() {
    // The first key's group has no replica at the writer's node, so it is the slowest.
    let cluster = three_groups(&[2, 3]).await;
    let handle = cluster.handle(n(1));
    let configuration = settled(&handle).await;
    let keys = |prefix: &str| {
        [3, 2, 1].map(|id| {
            let mut keys = (0..).map(|nth| format!("{prefix}{nth}"));
            keys.find(|key| configuration.holder(hash_slot(key.as_bytes())) == group(id)).unwrap()
        })
    };
    let options = Options { shows_leaders: true, ..Options::default() };
    let (strict, line) = (listen(handle.clone(), options), open_line(&handle));
    let reader = listen(cluster.handle(n(2)), Options::default());

    let [a, b, c] = &keys("line-");
    let pipeline = format!("Put:{a}:\nPut:{b}:\nPut:{c}:\n\n");
    let write = || send_rounds(line.local_addr(), &pipeline, "it is empty");
    assert_ordered(reader.local_addr(), &keys("line-"), write);

    let [a, b, c] = &keys("resp-");
    let pipeline = format!("APPEND {a} x\r\nAPPEND {b} x\r\nAPPEND {c} x\r\nPING\r\n");
    let write = || send_rounds(strict.local_addr(), &pipeline, "+PONG");
    assert_ordered(reader.local_addr(), &keys("resp-"), write);

    // These change their group so often that they become one transaction.
    let [hash, list, set] = &keys("job-");
    let jobs = format!("HSET {hash} f v\r\nLPUSH {list} j\r\nSADD {set} j\r\n").repeat(3);
    for (prefix, last) in [("shared-", String::new()), ("bundle-", format!("LPOP {list}\r\n"))] {
        let appends = keys(prefix).map(|key| format!("APPEND {key} x\r\n")).concat();
        let pipeline = format!("{jobs}{appends}{last}PING\r\n");
        let write = || send_rounds(strict.local_addr(), &pipeline, "+PONG");
        assert_ordered(reader.local_addr(), &keys(prefix), write);
    }
    let length = Client::connect(reader.local_addr()).call(&["LLEN", list]);
    assert_eq!(length, Value::Integer(i64::try_from(5 * ROUNDS).unwrap()));

    // The reader's node has a replica of every group, and the writer's has not.
    assert_reads_are_ordered(strict.local_addr(), strict.local_addr(), &keys("routed-"));
    assert_reads_are_ordered(strict.local_addr(), reader.local_addr(), &keys("local-"));
}

/// Pipelined reads in the reverse order never find an earlier key behind a later one, and every
/// acknowledged write is seen at once.
fn assert_reads_are_ordered(writer: SocketAddr, reader: SocketAddr, keys: &[String; 3]) {
    let pipeline = keys.each_ref().map(|key| format!("APPEND {key} x\r\n")).concat() + "PING\r\n";
    let reads = [2, 1, 0].map(|nth: usize| format!("STRLEN {}\r\n", keys[nth]).repeat(8)).concat();
    let mut stream = TcpStream::connect(reader).unwrap();
    stream.set_read_timeout(Some(testkit::DEADLINE)).unwrap();
    let mut replies = BufReader::new(stream.try_clone().unwrap()).lines();
    let mut lengths = || -> Vec<usize> {
        stream.write_all(reads.as_bytes()).unwrap();
        replies.by_ref().take(24).map(|line| line.unwrap()[1..].parse().unwrap()).collect()
    };
    thread::scope(|scope| {
        let writer = scope.spawn(|| send_rounds(writer, &pipeline, "+PONG"));
        while !writer.is_finished() {
            let found = lengths();
            assert!(found.is_sorted(), "{found:?}");
        }
    });
    assert_eq!(lengths(), [ROUNDS; 24]);
    let (mut writer, mut reader) = (Client::connect(writer), Client::connect(reader));
    for key in keys.iter().cycle().take(3 * ROUNDS) {
        let length = writer.call(&["APPEND", key, "x"]);
        assert_eq!(reader.call(&["STRLEN", key]), length, "{key}");
    }
}
