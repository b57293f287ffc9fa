//! Isolation between clients: a transaction is visible entirely or not at all, and a pipelined read
//! sees exactly the writes before it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use bytes::BytesMut;
use resp::{Value, encode_request};

use crate::frontends::{Client, Frontends, show};

/// Sends all requests at once, then reads all replies.
fn pipeline(client: &mut Client, requests: &[&str]) -> Vec<String> {
    let mut bytes = BytesMut::new();
    for request in requests {
        let words: Vec<&str> = request.split(' ').collect();
        encode_request(&mut bytes, &words);
    }
    client.send(&bytes);
    requests.iter().map(|_| show(&client.receive())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn half_of_a_transaction_is_never_visible() {
    let frontends = Frontends::open().await;
    let over = AtomicBool::new(false);
    let (mut writer, mut crowd, mut reader) =
        (frontends.connect(), frontends.connect(), frontends.connect());
    let keys: Vec<String> = (0..40).map(|key| format!("k{key}")).collect();
    thread::scope(|scope| {
        // Unrelated writes vary the position of the transactions within log entries.
        scope.spawn(|| {
            let noise: Vec<String> = (0..45).map(|key| format!("SET other{key} x")).collect();
            let noise: Vec<&str> = noise.iter().map(String::as_str).collect();
            while !over.load(Ordering::Relaxed) {
                pipeline(&mut crowd, &noise);
            }
        });
        scope.spawn(|| {
            for round in 0..300 {
                let sets = keys.iter().map(|key| format!("SET {key} {round}"));
                let mut requests = vec!["MULTI".to_owned()];
                requests.extend(sets);
                requests.push("EXEC".to_owned());
                let requests: Vec<&str> = requests.iter().map(String::as_str).collect();
                pipeline(&mut writer, &requests);
            }
            over.store(true, Ordering::Relaxed);
        });
        let mut look = vec!["MGET"];
        look.extend(keys.iter().map(String::as_str));
        let mut looks = 0;
        while !over.load(Ordering::Relaxed) {
            let Value::Array(values) = reader.call(&look) else {
                panic!("MGET answers with an array");
            };
            assert!(
                values.iter().all(|value| *value == values[0]),
                "half of a transaction: {values:?}"
            );
            looks += 1;
        }
        assert!(looks > 100, "{looks} looks prove little");
    });
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transaction_runs_only_if_what_was_watched_is_as_it_was() {
    let frontends = Frontends::open().await;
    let (mut one, mut other) = (frontends.connect(), frontends.connect());
    let mut say = |line: &str| one.line(line);
    assert_eq!(say("SET a 1"), "+OK");
    assert_eq!(say("WATCH a b"), "+OK");
    assert_eq!(other.line("SET a 2"), "+OK");
    assert_eq!([say("MULTI"), say("INCR a"), say("EXEC")], ["+OK", "+QUEUED", "_"]);
    // `EXEC` has cleared the watch.
    assert_eq!([say("MULTI"), say("INCR a"), say("EXEC")], ["+OK", "+QUEUED", "*1 :3"]);

    assert_eq!(say("WATCH a"), "+OK");
    assert_eq!(other.line("DEL a"), ":1");
    assert_eq!(other.line("SET a 3"), "+OK");
    assert_eq!([say("MULTI"), say("GET a"), say("EXEC")], ["+OK", "+QUEUED", "_"]);

    assert_eq!(say("WATCH a none"), "+OK");
    assert_eq!(say("UNWATCH"), "+OK");
    assert_eq!(other.line("SET none 1"), "+OK");
    assert_eq!([say("MULTI"), say("INCR a"), say("EXEC")], ["+OK", "+QUEUED", "*1 :4"]);

    assert_eq!(say("WATCH a none"), "+OK");
    assert_eq!([say("MULTI"), say("INCR a"), say("EXEC")], ["+OK", "+QUEUED", "*1 :5"]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_between_writes_see_exactly_what_stands_before_them() {
    let frontends = Frontends::open().await;
    let mut client = frontends.connect();
    let requests = [
        "GET a",
        "SET a 1",
        "GET a",
        "INCR a",
        "MGET a b",
        "TTL a",
        "EXPIRE a 100",
        "TTL a",
        "DEL a",
        "GET a",
        "EXISTS a",
        "SET a",
        "KEYS *",
        "SET b x",
        "INCR b",
        "STRLEN b",
        "DBSIZE",
        "PING",
    ];
    let expected = [
        "_",
        "+OK",
        "$1 1",
        ":2",
        "*2 $1 2 _",
        ":-1",
        ":1",
        ":100",
        ":1",
        "_",
        ":0",
        "-ERR wrong number of arguments for 'set' command",
        "*0",
        "+OK",
        "-ERR value is not an integer or out of range",
        ":1",
        ":1",
        "+PONG",
    ];
    assert_eq!(pipeline(&mut client, &requests), expected);

    // More requests than fit in one batch, with long runs of reads.
    let mut requests = Vec::new();
    let mut expected = Vec::new();
    for round in 1..=3_000 {
        requests.push("INCR n");
        expected.push(format!(":{round}"));
        for _ in 0..if round % 1_000 == 0 { 40 } else { 1 } {
            requests.push("GET n");
            let text = round.to_string();
            expected.push(format!("${} {text}", text.len()));
        }
    }
    assert_eq!(pipeline(&mut client, &requests), expected);
    frontends.close().await;
}
