//! `maxmemory` and its policies.

use kv::store::{Location, Store};
use kv_core::eviction::Policy;
use kv_proto::kv::v1::PutRequest;
use kv_proto::kv::v1::kv_client::KvClient;
use testkit::DEADLINE;
use testkit::clock::eventually;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tonic::Code;

use super::{Client, Site, compare_with_redis};
use crate::cluster::{TestCluster, n, within};
use crate::frontends::Frontends;
use crate::switch::Switch;

fn keys(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

/// Writes values of 1,000 bytes.
async fn fill(client: &mut Client, keys: &[String], options: &str) {
    let value = "v".repeat(1_000);
    let lines: Vec<_> = keys.iter().map(|key| format!("SET {key} {value} {options}")).collect();
    client.send(&lines.join("\n")).await;
    let mut failed = Vec::new();
    for line in &lines {
        failed.extend((client.next().await != "OK").then_some(line));
    }
    for line in failed {
        assert_eq!(client.retry(line).await, "OK");
    }
}

async fn existing(client: &mut Client, keys: &[String]) -> usize {
    client.retry(&format!("EXISTS {}", keys.join(" "))).await.parse().unwrap()
}

async fn until_at_most(client: &mut Client, keys: usize) {
    let fits = async || client.retry("DBSIZE").await.parse::<usize>().unwrap() <= keys;
    eventually(DEADLINE, "eviction", fits).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_gives_the_same_replies() {
    compare_with_redis(
        "CONFIG SET maxmemory 1gb \n CONFIG GET maxmemory \n CONFIG SET maxmemory 70M
        CONFIG GET maxmemory \n CONFIG SET maxmemory -1 \n CONFIG SET maxmemory 1tb
        CONFIG SET maxmemory-policy other \n CONFIG SET maxmemory 0 maxmemory-policy ALLKEYS-lfu
        CONFIG GET maxmemory-policy \n CONFIG GET maxmemory",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_policy_spares_the_keys_that_it_should_in_all_groups() {
    let site = Site::sharded().await;
    let [leader, follower, _] = site.roles().await;
    let (mut writer, mut reader) = (site.connect(leader).await, site.connect(follower).await);
    for policy in Policy::ALL.map(Policy::name).into_iter().filter(|it| *it != "noeviction") {
        let [durable, hot, cold] = [("durable", 20), ("hot", 20), ("cold", 260)]
            .map(|(name, count)| keys(&format!("{policy}:{name}"), count));
        writer.retry(&format!("CONFIG SET maxmemory 1mb maxmemory-policy {policy}")).await;
        writer.retry("FLUSHALL").await;
        fill(&mut writer, &durable, "").await;
        fill(&mut writer, &hot, "EX 9000").await;
        fill(&mut writer, &cold, "EX 5000").await;
        // Only another node knows of these accesses. The first ones make the last one later.
        for _ in 0..10 {
            reader.retry(&format!("MGET {}", hot.join(" "))).await;
        }
        writer.retry("CONFIG SET maxmemory 200k").await;
        until_at_most(&mut writer, 190).await;
        assert!(existing(&mut writer, &cold).await > 100, "{policy} evicts too much");
        assert!(policy.ends_with("random") || existing(&mut writer, &hot).await == 20, "{policy}");
        let kept = existing(&mut writer, &durable).await;
        assert!(policy.starts_with("allkeys") || kept == 20, "{policy}");
        assert!(!policy.starts_with("allkeys-l") || kept < 20, "{policy}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_an_eligible_key_only_commands_that_add_data_are_refused() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    for policy in ["noeviction", "volatile-lru"] {
        fill(&mut client, &keys("key", 20), "").await;
        client.call(&format!("CONFIG SET maxmemory 5k maxmemory-policy {policy}")).await;
        client.until("SET small v", "-OOM").await;
        for (line, reply) in [
            ("KONTIKI.ONCE token RPUSH list x", "-OOM"),
            ("EVAL redis.call('set','a',1) 0", "-OOM"),
            ("EVAL redis.call('del','key1')redis.call('set','a',1) 0", "nil"),
            ("STRLEN key0", "1000"),
            ("DEL key0", "1"),
            ("MULTI", "OK"),
            ("INCR counter", "-OOM"),
            ("EXEC", "-EXECABORT"),
            ("CONFIG SET maxmemory 0", "OK"),
            ("SET small v", "OK"),
        ] {
            assert!(client.call(line).await.starts_with(reply), "{policy}: {line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_evicts_a_large_collection_and_no_other_key() {
    let mut site = Site::of(3).await;
    let [leader, follower, _] = site.roles().await;
    let mut client = site.connect(follower).await;
    client.retry("CONFIG SET maxmemory 1m maxmemory-policy volatile-ttl").await;
    client.retry("CONFIG SET notify-keyspace-events Ee").await;
    client.retry("SELECT 2").await;
    client.write(&format!("RPUSH list {}", keys(&"x".repeat(40), 15_000).join(" "))).await;
    client.write("EXPIRE list 1000").await;
    site.kill(leader);
    client.write("SET elected 1").await;
    let mut subscriber = site.connect(follower).await;
    subscriber.call("SUBSCRIBE __keyevent@2__:evicted").await;
    let small = keys("key", 250);
    fill(&mut client, &small, "EX 5000").await;
    client.write("SETRANGE large 200000 x").await;
    assert_eq!(subscriber.next().await, "[message __keyevent@2__:evicted list]");
    client.until("INFO stats", "evicted_keys:1\r").await;
    assert_eq!(existing(&mut client, &small).await, small.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_does_not_wait_for_a_silent_node() {
    let mut cluster = TestCluster::new(3);
    // No request to the silent node times out during the test.
    cluster.tune = |config| config.leader_wait = 10 * DEADLINE;
    let switch = Switch::start(&mut cluster).await;
    let site = Site::around(cluster);
    let [leader, other, silent] = site.roles().await;
    let mut client = site.connect(leader).await;
    client.retry("CONFIG SET maxmemory 100k maxmemory-policy allkeys-lru").await;
    switch.break_links(&[[leader, silent], [silent, leader], [other, silent], [silent, other]]);
    fill(&mut client, &keys("key", 300), "").await;
    until_at_most(&mut client, 100).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_lfu_policy_reports_hot_keys() {
    let site = Site::of(3).await;
    let mut client = site.connect(n(1)).await;
    client.retry("MSET hot 1 cold 1").await;
    assert!(client.call("OBJECT FREQ hot").await.starts_with("-ERR An LFU"));
    client.retry("CONFIG SET maxmemory-policy allkeys-lfu").await;
    assert!(client.call("OBJECT IDLETIME hot").await.starts_with("-ERR An LFU"));
    let mut other = site.connect(n(2)).await;
    other.retry("SET probe 1").await;
    let is_counted = async || {
        other.retry("GET probe").await;
        client.retry("OBJECT FREQ probe").await != "5"
    };
    eventually(DEADLINE, "the other node's accesses", is_counted).await;
    other.retry(&format!("MGET{}", " hot".repeat(100))).await;
    assert_eq!(client.call("OBJECT FREQ cold").await, "5");
    for line in ["OBJECT FREQ hot", "EVAL return(redis.call('object','freq','hot')) 0"] {
        // The count may have halved.
        assert!(matches!(&*client.call(line).await, "8" | "9"), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_access_at_any_node_ends_the_idle_time() {
    let site = Site::sharded().await;
    let (mut client, mut other) = (site.connect(n(1)).await, site.connect(n(2)).await);
    client.retry("SELECT 1").await;
    other.retry("SELECT 1").await;
    client.retry("MSET used 1 idle 1").await;
    let is_idle = async || client.retry("OBJECT IDLETIME used").await != "0";
    eventually(DEADLINE, "an idle second", is_idle).await;
    other.retry("GET used").await;
    other.retry("TTL idle").await;
    let script = "EVAL return(redis.call('object','idletime','idle')) 0";
    let idle = "OBJECT IDLETIME idle";
    let lines = ["OBJECT IDLETIME used", "TYPE used", idle, script, "MULTI", idle, "EXEC"];
    client.send(&lines.join("\n")).await;
    let mut seconds = Vec::new();
    for _ in lines {
        seconds.extend(client.next().await.trim_matches(['[', ']']).parse::<u64>().ok());
    }
    assert!(seconds.len() == 4 && seconds[1..].iter().all(|it| *it > seconds[0]), "{seconds:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_expiring_keys_among_many_are_evicted_by_their_rank() {
    let site = Site::sharded().await;
    let mut client = site.connect(n(1)).await;
    let [durable, late, early] = [keys("d", 2_000), keys("late", 30), keys("early", 170)];
    client.retry(&format!("MSET {} 1", durable.join(" 1 "))).await;
    fill(&mut client, &late, "EX 9000").await;
    fill(&mut client, &early, "EX 5000").await;
    client.retry("CONFIG SET maxmemory 230k maxmemory-policy volatile-ttl").await;
    until_at_most(&mut client, 2_110).await;
    assert_eq!(existing(&mut client, &[durable, late].concat()).await, 2_030);
}

/// Sends requests of the line protocol, and returns the first reply.
async fn ask_line(frontends: &Frontends, requests: &str) -> String {
    let mut stream = TcpStream::connect(frontends.line.local_addr()).await.unwrap();
    stream.write_all(requests.as_bytes()).await.unwrap();
    let mut replies = BufReader::new(stream).lines();
    within("a reply", replies.next_line()).await.unwrap().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_keep_their_state_and_accesses_through_every_frontend_count() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.resp.local_addr()).await;
    let store = Store::open(&Location::Cluster(vec![frontends.grpc.to_string()])).await.unwrap();
    let services = ["market/{order.01}/", "accounts/market/person/", "mr/job/", "miner/job/"];
    let state = services.map(|prefix| keys(prefix, 5)).concat();
    let [by_grpc, by_line, cold] = [keys("grpc", 10), keys("line", 10), keys("cold", 260)];
    client.retry("CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru").await;
    for keys in [&state, &by_grpc, &by_line, &cold] {
        fill(&mut client, keys, "").await;
    }
    // The first accesses make the last one later than the writes.
    for _ in 0..5 {
        for (grpc, line) in by_grpc.iter().zip(&by_line) {
            store.get(grpc.as_bytes()).await.unwrap().unwrap();
            assert!(ask_line(&frontends, &format!("Get:{line}\n")).await.starts_with(line));
        }
    }
    client.retry("CONFIG SET maxmemory 200k").await;
    until_at_most(&mut client, 190).await;
    for keys in [&state, &by_grpc, &by_line] {
        assert_eq!(existing(&mut client, keys).await, keys.len(), "{}", keys[0]);
    }
    client.retry("CONFIG SET maxmemory 1k").await;
    until_at_most(&mut client, state.len()).await;
    assert_eq!(existing(&mut client, &state).await, state.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_frontend_refuses_data_beyond_the_limit_except_that_of_services() {
    let frontends = Frontends::open().await;
    let mut client = Client::connect(frontends.resp.local_addr()).await;
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", frontends.grpc));
    let mut grpc = KvClient::new(endpoint.unwrap().connect().await.unwrap());
    let put = |key: &'static str| PutRequest { key: key.into(), ..PutRequest::default() };
    fill(&mut client, &keys("key", 20), "").await;
    client.retry("CONFIG SET maxmemory 5k").await;
    client.until("SET small v", "-OOM").await;
    assert_eq!(grpc.put(put("page")).await.unwrap_err().code(), Code::ResourceExhausted);
    assert!(ask_line(&frontends, "Put:page:v\n").await.contains("exceeds maxmemory"));
    grpc.put(put("market/format")).await.unwrap();
    assert!(ask_line(&frontends, "Delete:key0\nGet:key1\n").await.starts_with("key1:"));
    assert_eq!(client.retry("EXISTS page key0 market/format").await, "1");
}
