//! Large replies, strings and databases behave as in Redis, on one group and on three.

use bytes::BytesMut;
use kv_core::collections::{Call, Op, Token, tokens};
use kv_core::limits::VALUE_BYTES_MAX;
use kv_core::streamed::Piece;
use kv_core::{Command, Reply, hash_slot};
use kv_node::api::shards::Order;
use kv_node::api::{Freshness, ReplyStream};
use kv_resp::Options;
use resp::{Value, encode_request};
use stdx::Prng;
use testkit::Redis;
use tokio::task::spawn_blocking;

use crate::cluster::{TestCluster, n};
use crate::frontends::{Client, Frontends, show};
use crate::shards::{group, settled};
use crate::topology::{listen, three_groups};

/// Clients of a cluster and of Redis.
struct Pair {
    clients: [Client; 2],
    /// What `A` and `B` stand for. With three groups, the node has no replica of `A`. `T` is
    /// another key of its slot.
    keys: [String; 2],
}

impl Pair {
    /// Compares the replies to a pipeline whose requests are separated by `|`. `#N` stands for a
    /// value of N KiB, and `!` for a token that only the cluster gets.
    fn check(&mut self, pipeline: &str) {
        let word = |word: &str| match (word, word.strip_prefix('#')) {
            ("A", _) => self.keys[0].clone(),
            ("B", _) => self.keys[1].clone(),
            ("T", _) => format!("{{{}}}t", self.keys[0]),
            (_, Some(kib)) => format!("{:x<1023}y", pipeline.len()).repeat(kib.parse().unwrap()),
            _ => word.to_owned(),
        };
        let token = format!("KONTIKI.ONCE {} ", pipeline.replace([' ', '|'], "-"));
        for (client, prefix) in self.clients.iter_mut().zip([token.as_str(), ""]) {
            let mut bytes = BytesMut::new();
            for request in pipeline.replace('!', prefix).split('|') {
                encode_request(&mut bytes, &request.split(' ').map(word).collect::<Vec<_>>());
            }
            client.send(&bytes);
        }
        for request in pipeline.split('|') {
            let [found, expected] = self.clients.each_mut().map(Client::receive);
            let is_same = found == expected || request.starts_with("HELLO");
            assert!(is_same, "{request:.99}: {:.200}, not {:.200}", show(&found), show(&expected));
        }
    }
}

async fn compare(is_sharded: bool, run: fn(&mut Pair)) {
    compare_with(Options::default(), is_sharded, run).await;
}

async fn compare_with(options: Options, is_sharded: bool, run: fn(&mut Pair)) {
    let Some(redis) = Redis::start() else { return };
    let mut keys = ["a", "b"].map(str::to_owned);
    let cluster = if is_sharded { three_groups(&[2]).await } else { TestCluster::started(1).await };
    if is_sharded {
        let configuration = settled(&cluster.handle(n(1))).await;
        keys = [3, 2].map(|id| {
            let mut keys = (0..).map(|number| format!("key{number}"));
            keys.find(|key| configuration.holder(hash_slot(key.as_bytes())) == group(id)).unwrap()
        });
    }
    let server = listen(cluster.handle(n(1)), options);
    let clients = [server.local_addr(), redis.address()].map(Client::connect);
    spawn_blocking(move || run(&mut Pair { clients, keys })).await.unwrap();
}

fn replies(pair: &mut Pair) {
    for id in 1..=34 {
        pair.check(&format!("XADD A {id}-1 f #300 g small h #724|XADD A {id}-2 f v"));
    }
    pair.check("SET B #1024|XRANGE A - +|NOSUCH|XLEN A|TTL B|GET A|GET B");
    pair.check("HELLO 3|XREAD STREAMS A 0");
    pair.check("WATCH B|MULTI|STRLEN B|XREVRANGE A + -|EXISTS A B c|GET A|EXEC");
    pair.check("MULTI|DBSIZE|XRANGE A - +|KEYS B|EXEC");
    pair.check(&format!("MGET A none{}", " B".repeat(33)));
    pair.check(&format!("MULTI|INCR c|MGET{}|GETDEL B|EXEC|GET c", " B".repeat(32)));
    pair.check(&format!("DEL A|RPUSH B{0}|RPUSH B{0}|RPUSH B{0} end", " #1024".repeat(11)));
    pair.check("LINDEX B -1");
    pair.check("INCR c|LPOP B 33|LPOP B|EXISTS B");
}

/// Every way to write a large string, and to get it back from a write.
fn writes(pair: &mut Pair) {
    let look = "STRLEN A|GETRANGE A 1048000 1050000|GETRANGE A -2000 -1";
    pair.check(&format!("SELECT 1|SET A old EX 900|MSET B 1 A #16500|TTL A|INCR B|{look}"));
    pair.check(&format!("MULTI|APPEND A #16400|SETRANGE A 1048576 x|DEL B|EXEC|{look}"));
    let [ours, redis] = &mut pair.clients;
    let Value::Bulk(payload) = ours.call(&["DUMP", &pair.keys[0]]) else { panic!("no payload") };
    let mut restore = BytesMut::new();
    encode_request(&mut restore, &[&b"RESTORE"[..], pair.keys[1].as_bytes(), b"0", &payload]);
    for client in [ours, redis] {
        client.send(&restore);
        assert_eq!(show(&client.receive()), "+OK");
    }
    pair.check(&format!("SETNX A #16401|{look}|DEL A|STRLEN B"));
    pair.check("GETDEL B|APPEND B x");
    pair.check(&format!("MSETNX A #16330 c 1|{look}"));
}

/// Elements that exceed a record, as job queues store them.
fn long_elements(pair: &mut Pair) {
    pair.check("RPUSH A first|LPUSH A #16400|RPUSH A last|LINSERT A AFTER first #17000|LLEN A");
    pair.check("LPUSH A new|RPOP A|BRPOP A 0|LPOS A first|COPY A B|LINDEX B 1|DEL B");
    pair.check("LSET A 2 #33000|RPOPLPUSH A T|RENAME T B|LRANGE B 0 -1|BLPOP B 0|DEL A B");
    pair.check("XADD B 1-1 result #33000|XREAD BLOCK 1 STREAMS B 0|DEL B");
    pair.check("RPUSH A #16400 x|LREM A 1 #16400|EVAL return(#redis.call('lpop',KEYS[1])) 1 A");
    pair.check("MULTI|HSET A status queued result #16400|XADD B 1-1 result #16400|EXEC");
    pair.check("HSET A status done|HSTRLEN A result|HMGET A status result|XREVRANGE B + -");
    pair.check("XGROUP CREATE B g 0|XREADGROUP GROUP g c STREAMS B >|XDEL B 1-1|DEL B");
    let [ours, redis] = &mut pair.clients;
    let Value::Bulk(payload) = ours.call(&["DUMP", &pair.keys[0]]) else { panic!("no payload") };
    let mut restore = BytesMut::new();
    encode_request(&mut restore, &[&b"RESTORE"[..], pair.keys[1].as_bytes(), b"0", &payload]);
    for client in [ours, redis] {
        client.send(&restore);
        assert_eq!(show(&client.receive()), "+OK");
    }
    pair.check("HGET B result|HSET B result short|HGET B result|HDEL A result|HLEN A");
    pair.check("DEL A|!RPUSH A #16400|LLEN A");
}

/// Large replies that no replica could foresee, of requests that delete what they return.
fn logged_replies(pair: &mut Pair) {
    let fill = "SETRANGE A 34603008 x";
    for pipeline in [
        "MULTI|RENAME A T|GET T|DEL T|EXEC",
        "MULTI|RENAME A B|GET B|DEL B|!EXEC",
        "MULTI|INCR B|GET A|DBSIZE|GETDEL A|!EXEC",
        "MULTI|DBSIZE|GET A|SELECT 1|DBSIZE|EXEC|SELECT 0",
        "RENAME A T|!GETDEL T|APPEND T x",
        "MULTI|PING|GET A|EXEC|GETRANGE A 1 -1|DEL A",
    ] {
        pair.check(&format!("{fill}|{pipeline}|DEL A B T"));
    }
    pair.check(fill);
    pair.check("GET A|GET B|INCR B|STRLEN A|NOSUCH|INCR B|GET B");
    pair.check("DEL A B");
    pair.check(&format!("{}BLMPOP 0 1 A LEFT COUNT 3|EXISTS A", "RPUSH A #11000|".repeat(3)));
    pair.check(&format!("MULTI|{fill}|DUMP A|DEL A"));
    let Value::Array(replies) = pair.clients[0].call(&["EXEC"]) else { panic!("no replies") };
    assert!(matches!(replies[..], [_, Value::Bulk(_), Value::Integer(1)]));
}

/// Transactions with large replies.
fn pinned_replies(pair: &mut Pair) {
    pair.check(&format!("SETRANGE A 34603008 x|{}PING", "RPUSH B #11000|".repeat(2)));
    pair.check("MULTI|PING|GET A|EXEC");
    pair.check("WATCH A|MULTI|LRANGE B 0 -1|LPOP B 2|RPUSH B x|GETSET A y|LPOP B|GET A|EXEC");
    // The replies of this entry are large only together.
    pair.check(&format!("SET A #2000|{}DEL A B", "GET A|INCR B|".repeat(20)));
    // The executor starts its threads on first use.
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let mut names = threads.flat_map(|it| std::fs::read_to_string(it.path().join("comm")));
    assert!(!names.any(|name| name.starts_with("scripts-")));
}

/// Large replies from a group of which the node has no replica.
fn remote_replies(pair: &mut Pair) {
    for pipeline in ["GET A|MSET A 1 B 2", "MGET A B|DEL A", "GET A|!SET A x", "GET A|FLUSHALL"] {
        pair.check("SETRANGE A 34603008 x");
        pair.check(&format!("{pipeline}|GET A|DEL A B"));
    }
    // This element exceeds a message between nodes.
    pair.check("RPUSH A #66000 x|LPOP A|LPOP A");
}

fn strings(pair: &mut Pair) {
    let (mut prng, edge) = (Prng::from_seed(1), VALUE_BYTES_MAX as u64);
    pair.check(&format!("SETRANGE A {} x|EXPIRE A 900|APPEND A yz|TYPE A|PERSIST A", edge - 1));
    for _ in 0..150 {
        // Around the boundaries of chunks, and the end.
        let [at, end] =
            [(); 2].map(|()| (edge / 4_096 + prng.below(6)) * 4_096 + prng.below(9) - 4);
        let (bit, last, flag) = (at * 8 + prng.below(8), end * 8 + prng.below(8), prng.below(2));
        let request = match prng.below(9) {
            0 => format!("SETBIT A {bit} {flag}"),
            1 => format!("SETRANGE A {at} #{}", prng.below(6)),
            2 => "APPEND A tail".to_owned(),
            3 => format!("BITFIELD A INCRBY i40 {bit} -77 GET u33 {last}"),
            4 => format!("BITCOUNT A {bit} {last} BIT"),
            5 => format!("BITPOS A {flag} {bit} {last} BIT"),
            6 => format!("BITPOS A {flag} {at}"),
            _ => format!("GETRANGE A {at} {end}"),
        };
        let script =
            if prng.below(3) == 0 { "EVAL return(redis.call(unpack(ARGV))) 0 " } else { "" };
        pair.check(&format!("{script}{request}|STRLEN A|GETBIT A {bit}"));
    }
    pair.check("INCR A|LLEN A|OBJECT ENCODING A|RENAME A B|BITOP OR B B none|GETDEL B|EXISTS A B");
    pair.check("SET A #17000 NX EX 900|PERSIST A|SETBIT A 280000000 1|BITCOUNT A|MGET B A");
    pair.check("SET A short|GET A|MULTI|SETRANGE A 20000000 x|RENAME A B|EXEC|STRLEN B");
    pair.check("SETBIT B 4294967295 1|STRLEN B|GETRANGE B -2 -1|APPEND B x|DEL B");
    // A sparse string has a short record and no pages. The read lets the replica catch up.
    pair.check("SETRANGE B 34603008 x");
    pair.check("STRLEN B");
    pair.check("GETDEL B|APPEND B x");
}

/// Reads that exceed a batch or a page.
fn long_reads(pair: &mut Pair) {
    let keys = " A B".repeat(32_769);
    pair.check(&format!("MSET A 1 B 2|MGET{keys}|INCR A|HMGET none{keys}|GET A"));
    let pairs: Vec<_> = (0..1_100).map(|key| format!(" k{key} v")).collect();
    pair.check(&format!("MSET{}|RPUSH list v", pairs.concat()));
    let client = &mut pair.clients[0];
    assert_eq!(client.line("MULTI"), "+OK");
    assert_eq!(client.line("SCAN 0 TYPE string COUNT 2000"), "+QUEUED");
    let reply = client.line("EXEC");
    assert!(
        reply.starts_with("*1 *2") && reply.contains(" k") && !reply.contains("list"),
        "{reply}"
    );
}

fn databases(pair: &mut Pair) {
    let fill =
        |value| (0..12_000).map(|key| format!(" k{key} {value}")).collect::<Vec<_>>().concat();
    pair.check(&format!("MSET{}|SELECT 1|MSET k1 1 k2 2|RPUSH A #2 #2", fill(0)));
    let look = "DBSIZE|MGET k1 k2 k3 k4|INCR k3|LLEN A|KEYS k777";
    pair.check(&format!("SWAPDB 0 1|{look}|SELECT 0|{look}|MOVE A 1|SELECT 1|{look}"));
    pair.check(&format!("MULTI|SWAPDB 0 1|FLUSHDB|INCR k2|DBSIZE|EXEC|{look}|SELECT 0|{look}"));
    pair.check("WATCH k9|FLUSHDB|MULTI|INCR k9|EXEC|WATCH k8|MULTI|INCR k8|EXEC");
    pair.check(&format!("{look}|SELECT 1|{look}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_replies_equal_those_of_redis_on_one_group() {
    compare(false, replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_replies_equal_those_of_redis_on_three_groups() {
    compare(true, replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logged_replies_equal_those_of_redis_on_one_group() {
    compare(false, logged_replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn logged_replies_equal_those_of_redis_on_three_groups() {
    compare(true, logged_replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_remote_read_precedes_a_write_in_strict_order() {
    let options = Options { pipeline_order: Order::Strict, ..Options::default() };
    compare_with(options, true, |it| it.check("SETRANGE A 34603008 x|GET A|DEL A")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_replies_on_one_group_need_no_executor() {
    compare(false, pinned_replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_remote_reads_precede_writes_in_per_key_order() {
    compare(true, remote_replies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_strings_equal_those_of_redis_on_one_group() {
    compare(false, strings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_strings_equal_those_of_redis_on_three_groups() {
    compare(true, strings).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_writes_equal_those_of_redis_on_three_groups() {
    compare(true, writes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_reads_equal_those_of_redis_on_three_groups() {
    compare(true, long_reads).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_databases_equal_those_of_redis_on_one_group() {
    compare(false, databases).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_databases_equal_those_of_redis_on_three_groups() {
    compare(true, databases).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streamed_reply_shows_one_instant_while_its_key_is_rewritten_or_flushed() {
    let frontends = Frontends::open().await;
    let (mut client, handle, old) = (frontends.connect(), frontends.handle(), "o".repeat(200));
    let read = [Command::Call(Call::new(Op::named("hvals"), [&b"h"[..]], 0))];
    let write = |client: &mut Client, fields: usize, value: &str| {
        let fields: Vec<_> = (0..fields).map(|it| it.to_string()).collect();
        let pairs = fields.iter().flat_map(|field| [field.as_str(), value]);
        let words: Vec<_> = ["HSET", "h"].into_iter().chain(pairs).collect();
        assert!(matches!(client.call(&words), Value::Integer(_)));
    };
    for last in ["DEL h", "FLUSHALL"] {
        write(&mut client, 12_000, &old);
        let stream = ReplyStream::open(handle.database(), &read, Freshness::Linearizable);
        let (mut stream, mut reply) = (stream.await.unwrap(), Vec::new());
        write(&mut client, 3_000, "new");
        assert!(!client.line(last).starts_with('-'));
        while let Ok(Piece::Tokens(part) | Piece::Last(Reply::Output(part))) =
            stream.next_piece().await
        {
            assert!(part.len() < 1 << 20);
            reply.extend_from_slice(&part);
        }
        assert!(tokens(&reply).skip(1).all(|it| it == Token::Bulk(old.as_bytes())));
        assert_eq!(tokens(&reply).count(), 12_001, "{last}");
    }
    drop(handle);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_elements_equal_those_of_redis_on_one_group() {
    compare(false, long_elements).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_elements_equal_those_of_redis_on_three_groups() {
    compare(true, long_elements).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_as_long_as_a_string_reaches_another_node() {
    let cluster = TestCluster::started(3).await;
    let servers = [1, 2].map(|id| listen(cluster.handle(n(id)), Options::default()));
    let [mut publisher, mut subscriber] =
        servers.each_ref().map(|it| Client::connect(it.local_addr()));
    let message = "long".repeat(17 << 20);
    let exchange = move || {
        subscriber.call(&["SUBSCRIBE", "results"]);
        let script = "return redis.call('PUBLISH', 'results', ARGV[1])";
        for request in [&["PUBLISH", "results", &message][..], &["EVAL", script, "0", &message]] {
            assert!(matches!(publisher.call(request), Value::Integer(_)));
            let Value::Array(received) = subscriber.receive() else { panic!("no message") };
            assert!(matches!(&received[2], Value::Bulk(it) if it == message.as_bytes()));
        }
    };
    spawn_blocking(exchange).await.unwrap();
}
