//! `redis-cli --rdb`.

use std::process::Command;

use testkit::{Redis, peers};
use tokio::task::spawn_blocking;

use super::{Client, Site};
use crate::cluster::n;

/// Writes a value of each type, and returns the reads that show them.
async fn fill(client: &mut Client, prefix: &str, len: usize) -> Vec<String> {
    let pairs: Vec<_> = (0..len).map(|it| format!("{it} member{it}")).collect();
    let entries = format!("for i = 1, {len} do redis.call('xadd', KEYS[1], i, 'f', i) end");
    client.send_words(&["EVAL", &entries, "1", &format!("{prefix}stream")]).await;
    assert_eq!(client.next().await, "nil");
    let mut reads = Vec::new();
    for (write, read) in [
        ("SET @string text", "GET @string"),
        ("SET @empty ''", "GET @empty"),
        ("RPUSH @list PAIRS", "LRANGE @list 0 -1"),
        ("EXPIREAT @list 4000000000", "EXPIRETIME @list"),
        ("SADD @set PAIRS", "SORT @set ALPHA"),
        ("ZADD @zset PAIRS", "ZRANGE @zset 0 -1 WITHSCORES"),
        ("ZPOPMIN @zset", "ZCARD @zset"),
        ("HSET @hash PAIRS", "HMGET @hash PAIRS"),
        ("XGROUP CREATE @stream g 0", "XRANGE @stream - +"),
        ("XREADGROUP GROUP g c COUNT 2 STREAMS @stream >", "XPENDING @stream g"),
    ] {
        let fill = |line: &str| line.replace('@', prefix).replace("PAIRS", &pairs.join(" "));
        assert!(!client.write(&fill(write)).await.starts_with('-'), "{write}");
        reads.push(fill(read));
    }
    reads
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_loads_a_dump_of_all_groups_databases_and_types() {
    let Some(program) = peers::program("redis-cli") else { return };
    let site = Site::sharded().await;
    let mut ours = site.connect(n(1)).await;
    let library = "#!lua name=l\nredis.register_function('f', function() return 7 end)";
    ours.send_words(&["FUNCTION", "LOAD", library]).await;
    assert_eq!(ours.next().await, "l");
    let mut reads = vec!["FCALL f 0".to_owned()];
    // The keys of the second prefix precede their pages in a snapshot.
    for (database, prefix, len) in [(0, "small", 3), (0, "\0{tag}", 500), (5, "large", 500)] {
        reads.extend([format!("SELECT {database}"), "DBSIZE".to_owned()]);
        ours.call(&format!("SELECT {database}")).await;
        reads.extend(fill(&mut ours, prefix, len).await);
    }
    assert_eq!(ours.write("SETRANGE paged 17000000 end").await, "17000003");
    reads.extend(["STRLEN paged", "GETRANGE paged -5 -1"].map(str::to_owned));
    let (directory, mut cli) = (tempfile::tempdir().unwrap(), Command::new(program));
    let port = site.servers[&n(1)].local_addr().port().to_string();
    cli.args(["-h", "127.0.0.1", "-p", &port, "--rdb"]).arg(directory.path().join("dump.rdb"));
    let output = spawn_blocking(move || cli.output()).await.unwrap().unwrap();
    assert!(output.status.success(), "{output:?}");
    let options = ["--dir", directory.path().to_str().unwrap(), "--sanitize-dump-payload", "yes"];
    let Some(redis) = Redis::start_with(&options) else { return };
    let mut theirs = Client::connect(redis.address()).await;
    theirs.until("PING", "PONG").await;
    for read in reads {
        assert_eq!(theirs.call(&read).await, ours.retry(&read).await, "{read}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_a_transaction_and_a_user_of_some_keys_get_no_dump() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    for (line, reply) in [
        ("SYNC", "-ERR replicas are not supported"),
        ("REPLCONF capa eof rdb-only 1", "OK"),
        ("MULTI", "OK"),
        ("SYNC", "QUEUED"),
        ("EXEC", "[-ERR Command not allowed inside a transaction]"),
        ("ACL SETUSER app on >password +@all ~app:*", "OK"),
        ("AUTH app password", "OK"),
        ("SYNC", "-NOPERM"),
    ] {
        assert!(client.call(line).await.starts_with(reply), "{line}");
    }
}
