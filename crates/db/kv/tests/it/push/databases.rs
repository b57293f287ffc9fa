//! The sizes of databases, and `FLUSHDB` and `SWAPDB` beside many keys.

use kv_core::{SLOT_COUNT, hash_slot};
use testkit::DEADLINE;
use testkit::clock::eventually;
use tokio::io::AsyncWriteExt as _;

use super::Site;
use super::blocking::blocked;
use crate::cluster::n;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn info_counts_each_database_without_hidden_records() {
    let mut site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    for line in ["SET a 0", "SELECT 3", "SET a 3 EX 900", "SET b 3 EX 900"] {
        assert_eq!(client.retry(line).await, "OK");
    }
    for line in ["PERSIST b", "HSET h f v", "HEXPIRE h 900 FIELDS 1 f"] {
        client.write(line).await;
    }
    let expected = "db0:keys=1,expires=0\r\ndb3:keys=3,expires=1\r\n";
    let info = client.call("INFO keyspace").await;
    assert!(info.ends_with(expected), "{info}");
    site.servers.clear();
    site.cluster.shut_down(n(1)).await;
    site.cluster.start(n(1)).await;
    site.listen(n(1));
    let mut client = site.connect(n(1)).await;
    client.until("INFO keyspace", expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_swap_wakes_a_blocked_client_before_its_record_has_moved() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    // Records move in the order of their slots.
    let mut names = (0..).map(|it| format!("queue{it}"));
    let queue = names.find(|it| hash_slot(it.as_bytes()) == SLOT_COUNT - 1).unwrap();
    assert_eq!(client.call("SELECT 1").await, "OK");
    for part in 0..20 {
        let pairs: Vec<_> = (0..5_000).map(|key| format!("{part}:{key} v")).collect();
        assert_eq!(client.retry(&format!("MSET {}", pairs.join(" "))).await, "OK");
    }
    // On a busy machine, one swap may end before the client has asked.
    eventually(DEADLINE, "a wake-up during the swap", async || {
        assert_eq!(client.write(&format!("RPUSH {queue} job")).await, "1");
        let mut worker = blocked(&site, n(1), &format!("BLPOP {queue} 0")).await;
        assert_eq!(client.write("SWAPDB 0 1").await, "OK");
        assert_eq!(worker.next().await, format!("[{queue} job]"));
        client.call("INFO memory").await.contains("lazyfree_pending_objects:1")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_deletes_by_pattern_page_by_page() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    // One page of them all would be too long for `unpack`.
    let pairs: Vec<_> = (0..9_000).map(|key| format!("k{key} v")).collect();
    let write = format!("MSET other v {}", pairs.join(" "));
    assert_eq!(client.retry(&write).await, "OK");
    let script = "redis.call('del', 'k1', 'k2') redis.call('sadd', 'k2', 1)
        for key = 1, 20 do redis.call('set', 'knew' .. key, 1) end
        local cursor, count = '0', 0
        repeat
          local page = redis.call('scan', cursor, 'match', 'k*', 'count', 500, 'type', 'string')
          cursor, count = page[1], count + redis.call('del', 'none', unpack(page[2]))
        until cursor == '0'
        return count";
    client.send_words(&["EVAL", script, "0"]).await;
    assert_eq!(client.next().await, "9018");
    assert_eq!(client.call("DBSIZE").await, "2");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefixed_key_with_a_wrong_tag_is_refused_and_changes_no_other_key() {
    const KEY: &str = r#""\x00\xff\xc1\x9e\x5d\xf8\x13\xa7\xe4\x01{aa}k""#;
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry("SET ready 1").await, "OK");
    assert_eq!(client.call("SELECT 1").await, "OK");
    let mut inline = async |line: &str| {
        let line = format!("{line}\r\n");
        client.0.stream.write_all(line.as_bytes()).await.unwrap();
        client.next().await
    };
    // The same bytes are valid as an element.
    assert_eq!(inline(&format!("RPUSH k {KEY}")).await, "1");
    for line in [
        format!("RPUSH {KEY} v"),
        format!("LLEN {KEY}"),
        format!("BLPOP none {KEY} 1"),
        format!("LMOVE k {KEY} LEFT LEFT"),
        format!("EVAL \"return redis.call('lpop',ARGV[1])\" 0 {KEY}"),
    ] {
        let reply = inline(&line).await;
        assert!(reply.contains("reserved prefix"), "{line}: {reply}");
    }
    assert_eq!(client.call("LLEN k").await, "1");
}
