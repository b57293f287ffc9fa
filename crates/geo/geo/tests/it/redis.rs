//! The Redis frontend: connections, limits, durability, and its relation to the native protocol.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use geo::{Options, StartError, proto as pb};
use resp::{Value, encode_request};
use testkit::AsyncClient;
use testkit::clock::{go_virtual, within};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep};

use crate::regions::{REMOTE, Region, eventually, everything};

/// A Redis connection.
pub(crate) struct Redis(pub(crate) AsyncClient);

impl Redis {
    pub(crate) async fn at(address: SocketAddr) -> Self {
        Self(AsyncClient::connect(address).await)
    }

    pub(crate) async fn of(region: &Region) -> Self {
        Self::at(region.server.resp_address().unwrap()).await
    }

    /// The next reply, or `None` once the connection is closed.
    pub(crate) async fn next(&mut self) -> Option<Value> {
        self.0.next().await
    }

    /// Sends commands, separated by `;`, in one write.
    pub(crate) async fn replies(&mut self, commands: &str) -> Vec<Value> {
        let requests = commands.split(';').map(|it| it.split_whitespace().collect());
        self.0.send_all(requests.collect()).await;
        let mut replies = Vec::new();
        for _ in commands.split(';') {
            replies.push(self.next().await.unwrap());
        }
        replies
    }

    /// As [`replies`](Self::replies), but as text. Errors are reduced to their code.
    pub(crate) async fn ask(&mut self, commands: &str) -> String {
        let replies = self.replies(commands).await;
        replies.iter().map(show).collect::<Vec<_>>().join("; ")
    }

    /// Repeats commands until they get these replies.
    pub(crate) async fn await_replies(&mut self, commands: &str, expected: &str) {
        let limit = 10 * REMOTE;
        eventually(limit, commands, async || self.ask(commands).await == expected).await;
    }
}

pub(crate) fn show(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Simple(text) | Value::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        Value::Error(text) => String::from_utf8_lossy(text).split(' ').take(1).collect(),
        Value::Array(items) => {
            format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

/// Starts a region with a Redis listener, once an earlier one has released its directory.
pub(crate) async fn start(name: &str, joins: &[&Region], dir: Option<&Path>) -> Region {
    start_with(name, joins, dir, false).await
}

pub(crate) async fn start_with(
    name: &str,
    joins: &[&Region],
    dir: Option<&Path>,
    has_local_conditions: bool,
) -> Region {
    let started = std::time::Instant::now();
    loop {
        let change = |options: &mut Options| {
            options.resp_listen = Some("127.0.0.1:0".to_owned());
            options.data_dir = dir.map(Path::to_owned);
            options.resp_local_conditions = has_local_conditions;
        };
        match Region::try_start_with(name, 2, joins, change).await {
            Err(StartError::Journal(_)) if started.elapsed() < testkit::DEADLINE => {
                sleep(Duration::from_millis(10)).await;
            }
            started => return started.unwrap(),
        }
    }
}

/// Two regions that have loaded the store.
pub(crate) async fn pair() -> [Region; 2] {
    pair_with(false).await
}

pub(crate) async fn pair_with(has_local_conditions: bool) -> [Region; 2] {
    let eu = start_with("eu", &[], None, has_local_conditions).await;
    let us = start_with("us", &[&eu], None, has_local_conditions).await;
    Redis::of(&us).await.await_replies("DBSIZE", "0").await;
    eu.meet(1).await;
    [eu, us]
}

pub(crate) fn partition(regions: &[Region], is_on: bool) {
    regions.iter().for_each(|region| region.relay.block(is_on));
}

#[tokio::test]
async fn concurrent_increments_are_distinct_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let region = start("eu", &[], Some(dir.path())).await;
    let mut clients = tokio::task::JoinSet::new();
    for _ in 0..8 {
        let mut redis = Redis::of(&region).await;
        clients.spawn(async move {
            let mut replies = Vec::new();
            for _ in 0..10 {
                replies.push(redis.ask("INCR n; INCR n; INCR n").await);
            }
            replies.join("; ")
        });
    }
    let replies = clients.join_all().await.join("; ");
    let mut numbers: Vec<u32> = replies.split("; ").map(|it| it.parse().unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=240));
    let writes = "SET k v PXAT 4000000000000; SADD s a b; SREM s a; INCR d; DEL d";
    Redis::of(&region).await.ask(writes).await;
    drop(region);
    let region = start("eu", &[], Some(dir.path())).await;
    let mut redis = Redis::of(&region).await;
    let replies = redis.ask("INCR n; PEXPIRETIME k; SMEMBERS s; INCR d").await;
    assert_eq!(replies, "241; 4000000000000; [b]; 1");
}

#[tokio::test]
async fn a_region_that_restarts_in_isolation_answers_once_it_has_settled_its_time() {
    let dir = tempfile::tempdir().unwrap();
    let eu = start("eu", &[], None).await;
    let us = start("us", &[&eu], Some(dir.path())).await;
    Redis::of(&us).await.await_replies("SET n 0 PX 1", "OK").await;
    eu.relay.block(true);
    drop(us);
    let us = start("us", &[], Some(dir.path())).await;
    assert_eq!(Redis::of(&us).await.ask("INCR n").await, "1");
}

#[tokio::test]
async fn both_protocols_share_values_counters_sets_and_expiry() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, client) = (Redis::of(&region).await, region.client(0));
    let add = async |amount| {
        let counter = "n".into();
        let mut stub = client.stub().unwrap();
        let added = stub.add(pb::AddRequest { counter, amount }).await;
        added.unwrap().into_inner().total
    };
    client.put("k", "native").await.unwrap();
    assert_eq!(add(5).await, 5);
    assert_eq!(redis.ask("GET k; INCR n").await, "native; 6");
    assert_eq!(add(1).await, 7);
    assert_eq!(redis.ask("DEL n; SET @k v").await, "1; ERR");
    assert_eq!(add(2).await, 2);
    redis.ask("EXPIRE k 1; EXPIRE n 1; SET z kept").await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(client.get("k").await.unwrap(), None);
    assert_eq!(everything(&client).await, [("z".into(), "kept".into())]);
    assert_eq!(add(3).await, 3);
    assert_eq!(redis.ask("GET n; TTL n").await, "3; -1");
}

#[tokio::test]
async fn a_key_has_one_meaning_in_both_protocols() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, client) = (Redis::of(&region).await, region.client(0));
    let mut stub = client.stub().unwrap();
    redis.ask("INCRBY visits 7; SET n 10; INCR n; HSET h f v; SADD s m").await;
    assert_eq!(client.get("visits").await.unwrap().unwrap(), "7");
    assert_eq!(
        everything(&client).await,
        [("n".into(), "11".into()), ("visits".into(), "7".into())]
    );
    let added = stub.add(pb::AddRequest { counter: "n".into(), amount: 1 }).await;
    assert_eq!(added.unwrap().into_inner().total, 12);
    assert_eq!(stub.status(pb::StatusRequest {}).await.unwrap().into_inner().keys, 4);
    client.put("visits", "1").await.unwrap();
    for key in ["n", "h", "s"] {
        client.delete(key).await.unwrap();
    }
    assert_eq!(redis.ask("GET visits; EXISTS n h s; DBSIZE").await, "1; 0; 1");
}

#[tokio::test]
async fn native_reads_do_not_show_what_a_renewed_key_held_before() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, client) = (Redis::of(&region).await, region.client(0));
    redis.ask("SET n 7 EX 1; SADD s a b; EXPIRE s 1").await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(redis.ask("INCR n; SADD s b c").await, "1; 2");
    assert_eq!(client.get("n").await.unwrap().unwrap(), "1");
    assert_eq!(everything(&client).await, [("n".into(), "1".into())]);
    let request = pb::MembersRequest { set: "s".into(), ..Default::default() };
    let page = client.stub().unwrap().members(request).await.unwrap();
    assert_eq!(page.into_inner().members, ["b", "c"]);
}

#[tokio::test]
async fn native_writes_start_a_new_key_after_expiry_or_deletion() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, client) = (Redis::of(&region).await, region.client(0));
    redis.ask("INCRBY n 5; EXPIRE n 1; SADD s old; EXPIRE s 1").await;
    redis.ask("SET d 7 EX 100").await;
    sleep(Duration::from_secs(2)).await;
    client.put("n", "10").await.unwrap();
    client.put("s", "text").await.unwrap();
    for key in ["s", "d"] {
        client.delete(key).await.unwrap();
    }
    let (counter, amount) = ("d".into(), 1);
    let mut stub = client.stub().unwrap();
    stub.add(pb::AddRequest { counter, amount }).await.unwrap();
    let replies = redis.ask("GET n; TTL n; SMEMBERS s; GET d; TTL d").await;
    assert_eq!(replies, "10; -1; []; 1; -1");
}

#[tokio::test]
async fn names_leave_out_what_is_deleted_or_expired() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, client) = (Redis::of(&region).await, region.client(0));
    let names = async |kind: pb::Kind| {
        let mut request = pb::ListNamesRequest::default();
        request.set_kind(kind);
        let page = client.stub().unwrap().list_names(request).await;
        page.unwrap().into_inner().names
    };
    redis.ask("INCR a; INCR b; DEL b; INCR c; DECR c").await;
    assert_eq!(names(pb::Kind::Counter).await, ["a", "c"]);
    redis.ask("EXPIRE a 1; SADD s m; SADD t m; EXPIRE s 1").await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(names(pb::Kind::Counter).await, ["c"]);
    assert_eq!(names(pb::Kind::Set).await, ["t"]);
}

#[tokio::test]
async fn a_slow_clock_stays_corrected_for_expiries_in_a_partition() {
    go_virtual();
    let regions = pair().await;
    let [eu, us] = &regions;
    let (mut at_eu, mut at_us) = (Redis::of(eu).await, Redis::of(us).await);
    us.clock_ms.store(-8_000, Ordering::Relaxed);
    sleep(Duration::from_secs(5)).await;
    partition(&regions, true);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(at_us.ask("SET k v EX 100").await, "OK");
    let set_at = Instant::now();
    partition(&regions, false);
    at_eu.await_replies("GET k", "v").await;
    let left: u64 = at_eu.ask("TTL k").await.parse().unwrap();
    let lasts = left + set_at.elapsed().as_secs();
    assert!((98..=101).contains(&lasts), "{lasts} s");
}

#[tokio::test]
async fn a_partition_keeps_only_the_expired_values_that_the_other_side_has() {
    go_virtual();
    let regions = pair().await;
    let [eu, us] = &regions;
    let (mut at_eu, mut at_us) = (Redis::of(eu).await, Redis::of(us).await);
    at_eu.ask("SET a 1 EX 10; SET b 1 EX 10").await;
    at_us.await_replies("DBSIZE", "2").await;
    partition(&regions, true);
    assert_eq!(at_us.ask("SET b kept").await, "OK");
    sleep(Duration::from_secs(6)).await;
    assert_eq!(at_eu.ask("SET c 1 EX 1; SET d 1 EX 1").await, "OK; OK");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(at_us.ask("SET d kept").await, "OK");
    sleep(Duration::from_secs(40)).await;
    assert_eq!((&*at_eu.ask("DBSIZE").await, eu.stored_values().await), ("0", 2));
    assert_eq!(eu.status().await.deleted, 0);
    partition(&regions, false);
    at_eu.await_replies("GET d", "kept").await;
    for region in &regions {
        eventually(Duration::from_secs(90), "it is reclaimed", async || {
            sleep(Duration::from_secs(1)).await;
            (region.stored_values().await, region.status().await.deleted) == (2, 0)
        })
        .await;
        assert_eq!(Redis::of(region).await.ask("MGET a b c d").await, "[nil kept nil kept]");
    }
}

#[tokio::test]
async fn commands_that_need_coordination_are_refused_with_the_reason() {
    let region = start("eu", &[], None).await;
    let mut redis = Redis::of(&region).await;
    let others = ["SET k v NX EX 5", "SETNX k v", "WATCH k", "SPOP s"];
    for command in others.into_iter().chain(["GETDEL k", "RENAME k l"]) {
        let reply = format!("{:?}", redis.replies(command).await);
        assert!(reply.contains("needs coordination between regions"), "{reply}");
    }
    let replies = redis.ask("SET a 1; MULTI; SET k v NX; EXEC; GET k; GET a").await;
    assert_eq!(replies, "OK; OK; ERR; EXECABORT; nil; 1");
    // A client that sends each command in a packet of its own.
    for (command, reply) in
        [("MULTI", "OK"), ("INCR a", "QUEUED"), ("MULTI", "ERR"), ("DISCARD", "OK"), ("GET a", "1")]
    {
        assert_eq!(redis.ask(command).await, reply, "{command}");
    }
}

#[tokio::test]
async fn limits_are_refused_and_the_connection_goes_on() {
    let region = start("eu", &[], None).await;
    let mut redis = Redis::of(&region).await;
    let (key, value) = ("k".repeat(64 << 10), "v".repeat(1 << 20));
    let commands = format!("SET {key} {value}; SET {key}k v; SET k {value}v; SADD s {key}k");
    assert_eq!(redis.ask(&commands).await, "OK; ERR; ERR; ERR");
    let replies = redis.ask(&format!("SET k {value}; GET k; GET k; GET k; INCR n")).await;
    assert!(replies == format!("OK; {value}; {value}; {value}; 1"));
    redis.0.stream.write_all(b"POST / HTTP/1.1\r\nDEL k\r\n").await.unwrap();
    assert_eq!(redis.next().await, None);
}

#[tokio::test]
async fn a_loading_region_says_so() {
    let eu = start("eu", &[], None).await;
    eu.relay.block(true);
    let us = start("us", &[&eu], None).await;
    let mut redis = Redis::of(&us).await;
    let replies = redis.ask("GET k; INCR n; PING; ACL SETUSER eve on nopass +@all").await;
    assert_eq!(replies, "LOADING; LOADING; PONG; ERR");
    let replies = redis.ask("GET k; MULTI; INCR n; EXEC; PING").await;
    assert_eq!(replies, "LOADING; OK; QUEUED; LOADING; PONG");
    assert!(redis.ask("INFO persistence").await.contains("loading:1"));
}

#[tokio::test]
async fn a_client_may_send_a_long_pipeline_before_it_reads() {
    let region = start("eu", &[], None).await;
    let mut redis = Redis::of(&region).await;
    // Both directions exceed what the sockets buffer, and the replies their limit.
    let (value, mut echo) = (vec![b'v'; 1 << 20], BytesMut::new());
    encode_request(&mut echo, &[&b"ECHO"[..], &value[..]]);
    for _ in 0..120 {
        within("the pipeline", redis.0.stream.write_all(&echo)).await.unwrap();
    }
    let expected = Some(Value::Bulk(value.into()));
    for _ in 0..120 {
        assert!(redis.next().await == expected);
    }
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn beyond_the_memory_limit_clients_only_read_and_delete() {
    let eu = start("eu", &[], None).await;
    let us = Region::start_with("us", 1, &[&eu], |options| {
        options.resp_listen = Some("127.0.0.1:0".to_owned());
        options.memory_bytes_max = Some(1_000);
    })
    .await;
    Redis::of(&eu).await.ask("MSET a 1 b 2").await;
    let mut redis = Redis::of(&us).await;
    redis.await_replies("GET b", "2").await;
    let replies = redis.ask("SET c 1; MULTI; DEL b; INCR n; EXEC; DEL a; KEYS *").await;
    assert_eq!(replies, "OOM; OK; QUEUED; QUEUED; OOM; 1; [b]");
    assert_eq!(redis.ask("EVAL return(redis.call('incr','n')) 0").await, "OOM");
    let script = "redis.call('del','b')redis.call('set','b',3)";
    assert_eq!(redis.ask(&format!("EVAL {script} 0; GET b")).await, "OOM; 2");
    let refusal = us.client(0).put("c", "1").await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::ResourceExhausted);
    let info = redis.ask("INFO memory").await;
    assert!(info.contains("maxmemory:1000\r") && !info.contains("used_memory:0"), "{info}");
}

#[tokio::test]
async fn client_quotas_apply() {
    let region = Region::start_with("eu", 1, &[], |options| {
        options.resp_listen = Some("127.0.0.1:0".to_owned());
        options.client_allowance.connections = Some(1);
        options.client_allowance.memory = Some(10_000);
    })
    .await;
    let mut first = Redis::of(&region).await;
    assert_eq!(first.ask("PING").await, "PONG");
    assert_eq!(Redis::of(&region).await.next().await, None);
    let request = format!("*2\r\n$4\r\nECHO\r\n$99999\r\n{}", "v".repeat(20_000));
    first.0.stream.write_all(request.as_bytes()).await.unwrap();
    // The close may overtake the error.
    while let Some(reply) = first.next().await {
        assert!(format!("{reply:?}").contains("--client-memory"), "{reply:?}");
    }
}

#[tokio::test]
async fn info_shows_the_lag_of_each_peer_and_the_memory_of_tombstones() {
    go_virtual();
    let regions = pair().await;
    let mut eu = Redis::of(&regions[0]).await;
    partition(&regions, true);
    eu.ask("SET kept v EX 600; SET gone v; DEL gone").await;
    sleep(Duration::from_secs(5)).await;
    let info = eu.ask("INFO").await;
    for line in ["region0:name=us,state=offline,", "\ntombstones:1\r", "db0:keys=1,expires=1,"] {
        assert!(info.contains(line), "{info}");
    }
    for zero in ["outbound_changes=0", "outbound_lag_ms=0", "used_memory_tombstones:0"] {
        assert!(info.contains(&zero[..zero.len() - 1]) && !info.contains(zero), "{info}");
    }
}

#[tokio::test]
async fn native_writes_share_the_deadline_of_a_redis_key() {
    go_virtual();
    let region = start("eu", &[], None).await;
    let (mut redis, mut stub) = (Redis::of(&region).await, region.client(0).stub().unwrap());
    redis.ask("INCR n; SADD s a; EXPIRE n 5; EXPIRE s 5").await;
    for (count, expected) in [(2, "2; 2; 5; 5"), (1, "1; 1; -1; -1")] {
        let added = stub.add(pb::AddRequest { counter: "n".into(), amount: 1 }).await;
        assert_eq!(added.unwrap().into_inner().total, count);
        let (set, add) = ("s".into(), vec!["b".into()]);
        stub.change_set(pb::ChangeSetRequest { set, add, ..Default::default() }).await.unwrap();
        assert_eq!(redis.ask("GET n; SCARD s; TTL n; TTL s").await, expected);
        sleep(Duration::from_secs(6)).await;
    }
}

#[tokio::test]
async fn native_writes_to_an_expired_key_keep_what_another_region_has_extended() {
    go_virtual();
    let regions = pair().await;
    let (mut eu, mut us) = (Redis::of(&regions[0]).await, Redis::of(&regions[1]).await);
    let client = regions[1].client(0);
    let add = async |counter: &'static str, amount| {
        let request = pb::AddRequest { counter: counter.into(), amount };
        client.stub().unwrap().add(request).await.unwrap().into_inner().total
    };
    sleep(Duration::from_secs(3)).await;
    assert_eq!([add("n", 5).await, add("m", 5).await], [5, 5]);
    us.ask("EXPIRE n 10; EXPIRE m 10; SET v 7 EX 10").await;
    eu.await_replies("GET v", "7").await;
    partition(&regions, true);
    assert_eq!(eu.ask("EXPIRE n 600; EXPIRE m 600; EXPIRE v 600").await, "1; 1; 1");
    sleep(Duration::from_secs(15)).await;
    assert_eq!([add("n", 1).await, add("v", 1).await], [1, 1]);
    client.put("m", "10").await.unwrap();
    partition(&regions, false);
    for redis in [&mut eu, &mut us] {
        redis.await_replies("MGET n m v", "[6 10 8]").await;
    }
}

#[tokio::test]
async fn native_clients_see_a_value_without_its_deadline() {
    go_virtual();
    let regions = pair().await;
    sleep(Duration::from_secs(3)).await;
    let mut events = regions[0].server.local().watch("", 8).await.unwrap();
    partition(&regions, true);
    Redis::of(&regions[0]).await.ask("SET k first EX 600").await;
    assert_eq!(events.recv().await.unwrap().value.unwrap(), "first");
    sleep(Duration::from_secs(1)).await;
    let large = "v".repeat(1 << 20);
    Redis::of(&regions[1]).await.ask(&format!("SET k {large} EX 600")).await;
    partition(&regions, false);
    assert!(events.recv().await.unwrap().value.unwrap() == large);
    let client = regions[0].client(0);
    assert!(client.get("k").await.unwrap().unwrap() == large);
    assert!(everything(&client).await == [("k".to_owned(), large)]);
    let conflicts = client.stub().unwrap().conflicts(pb::ConflictsRequest::default()).await;
    let conflicts = format!("{:?}", conflicts.unwrap().into_inner());
    assert!(conflicts.contains("b\"first\""));
}
