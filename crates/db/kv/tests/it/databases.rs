//! Numbered databases on one node and on three groups.

use kv_node::node::Handle;
use kv_resp::Options;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::{TestCluster, n, within};
use crate::topology::{listen, three_groups};

/// Requests, each with its reply, in which spaces stand for line ends. `<empty>` is an empty line.
const TRANSCRIPT: &str = "\
    MSET a 0 b 0 => +OK
    SELECT 1 => +OK
    MGET a b => *2 $-1 $-1
    RANDOMKEY => $-1
    MSET a 1 c 1 => +OK
    KONTIKI.ONCE token INCR a => :2
    HSET h f v => :1
    DBSIZE => :3
    KEYS [ab] => *1 $1 a
    TYPE h => +hash
    GET c <empty> GET c <empty> EXISTS b => $1 1 $1 1 :0
    WATCH a => +OK
    SELECT 0 => +OK
    SET a changed => +OK
    MULTI => +OK
    DBSIZE => +QUEUED
    KEYS [bch] => +QUEUED
    EXEC => *2 :2 *1 $1 b
    MULTI => +OK
    SELECT 1 => +QUEUED
    GET a => +QUEUED
    DISCARD => +OK
    GET a => $7 changed
    MULTI => +OK
    SET t 0 => +QUEUED
    SELECT 2 => +QUEUED
    SELECT 16 => +QUEUED
    SET t 2 => +QUEUED
    DBSIZE => +QUEUED
    EXEC => *5 +OK +OK -ERR DB index is out of range +OK :1
    GET t => $1 2
    MULTI => +OK
    EVAL \"return redis.call('getdel','t')\" 0 => +QUEUED
    SELECT 0 => +QUEUED
    EVAL \"return redis.call('getdel','t')\" 0 => +QUEUED
    EXEC => *3 $1 2 +OK $1 0
    WATCH t => +OK
    SET t 0 => +OK
    MULTI => +OK
    SELECT 1 => +QUEUED
    SET t 1 => +QUEUED
    EXEC => *-1
    GETDEL t => $1 0
    MOVE a 1 => :0
    MOVE b 15 => :1
    MOVE a 0 => -ERR source and destination objects are the same
    MOVE a 16 => -ERR DB index is out of range
    COPY a a DB 15 => :1
    SWAPDB 0 1 => +OK
    HGET h f => $1 v
    GET a => $1 2
    FLUSHDB => +OK
    DBSIZE => :0
    SELECT 15 => +OK
    DBSIZE => :2
    EVAL \"redis.call('set','c',1) redis.call('del','a','b') \
        return redis.call('scan',0,'type','string')\" 0 => *2 $1 0 *1 $1 c
    FLUSHDB x => -ERR syntax error
    FLUSHDB ASYNC => +OK
    DBSIZE => :0
    SELECT 1 => +OK
    ACL SETUSER ann on nopass ~a +@all => +OK
    AUTH ann any => +OK
    GET a => $7 changed
    RANDOMKEY => $1 a
    GET b => -NOPERM No permissions to access a key
    RESET => +RESET
    GET a => $-1
    QUIT => +OK";

/// Sends the transcript as one pipeline.
async fn assert_transcript(handle: Handle) {
    let server = listen(handle, Options::default());
    let lines = TRANSCRIPT.lines().map(|it| it.trim().split_once(" => ").unwrap());
    let (requests, replies): (Vec<_>, Vec<_>) = lines.unzip();
    let mut stream = TcpStream::connect(server.local_addr()).await.unwrap();
    let (sent, mut found) = (requests.join("\r\n") + "\r\n", String::new());
    let sent = sent.replace(" <empty> ", "\r\n\r\n");
    stream.write_all(sent.as_bytes()).await.unwrap();
    within("the replies", stream.read_to_string(&mut found)).await.unwrap();
    assert_eq!(found.trim_end().replace("\r\n", " "), replies.join(" "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_are_separate_on_one_node_and_counted_after_a_restart() {
    let mut cluster = TestCluster::started(1).await;
    cluster.leader().await;
    assert_transcript(cluster.handle(n(1))).await;
    cluster.shut_down(n(1)).await;
    cluster.start(n(1)).await;
    let count = kv_core::Command::Database(kv_core::DatabaseCommand::Count(1));
    let reply = crate::shards::run(&cluster.handle(n(1)), &count).await;
    assert_eq!(reply, kv_core::Reply::Integer(1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn databases_are_separate_on_three_groups() {
    let cluster = three_groups(&[2, 3]).await;
    assert_transcript(cluster.handle(n(1))).await;
}
