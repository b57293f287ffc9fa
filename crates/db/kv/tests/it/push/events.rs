//! Keyspace notifications.

use std::collections::BTreeSet;

use testkit::Redis;

use super::{Client, Site, compare_with_redis};
use crate::cluster::n;
use crate::shards::{change, group};

const WRITES: &str = "SET a 1 \n SET a 2 EX 100 \n SET a 3 NX \n SET a 3 KEEPTTL \n PERSIST a
    PERSIST a \n SETEX b 100 x \n GETSET b y \n APPEND b z \n SETRANGE b 1 z \n SETRANGE b 1 ''
    INCR a \n DECRBY a 2 \n INCRBYFLOAT a 0.5 \n INCR b \n MSET c 1 d 2 \n MSETNX d 1 e 2
    EXPIRE c 100 \n EXPIRE c 100 NX \n EXPIRE c -1 \n GETEX d EX 100 \n GETEX d PERSIST \n GETEX d
    RENAME d e \n RENAMENX e a \n COPY e f \n GETDEL e \n GETDEL e \n DEL a b nosuch \n UNLINK f
    HSET h f v \n HDEL h f \n MULTI \n SET m 1 \n DEL m \n EXEC
    SELECT 3 \n SET a 1 \n HSET h f v \n MOVE a 2 \n SET last 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_fires_the_same_events() {
    let Some(redis) = Redis::start() else {
        return;
    };
    let site = Site::of(1).await;
    for filter in ["KEA", "E$", "K$gn"] {
        let mut received = Vec::new();
        for address in [redis.address(), site.servers[&n(1)].local_addr()] {
            let mut writer = Client::connect(address).await;
            let setup = format!("CONFIG SET notify-keyspace-events {filter}\nSET old 1\nFLUSHALL");
            writer.send(&setup).await;
            writer.expect(&["OK", "OK", "OK"]).await;
            let mut subscriber = Client::connect(address).await;
            let mut events = vec![subscriber.call("PSUBSCRIBE *").await];
            writer.send(WRITES).await;
            while !events.last().unwrap().contains("last") {
                events.push(subscriber.next().await);
            }
            received.push(events);
        }
        assert_eq!(received[1], received[0], "{filter}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_prints_the_same_filters() {
    let filters = ["KA", "EA", "gKE", "$lshzxeKE", "Km", "xE", "''"];
    let name = "notify-keyspace-events";
    let lines = filters.map(|it| format!("CONFIG SET {name} {it}\nCONFIG GET {name}\n"));
    compare_with_redis(&lines.concat()).await;
}

async fn subscribe(site: &Site, id: stdx::NodeId) -> Client {
    let mut subscriber = site.connect(id).await;
    subscriber.call("PSUBSCRIBE __keyevent@0__:*").await;
    subscriber
}

/// Expects these events next, in any order and without duplicates.
async fn hear(subscriber: &mut Client, expected: &[(&str, &str)]) {
    let text =
        |(name, key): &(_, _)| format!("[pmessage __keyevent@0__:* __keyevent@0__:{name} {key}]");
    let mut expected: BTreeSet<_> = expected.iter().map(text).collect();
    while !expected.is_empty() {
        let event = subscriber.next().await;
        assert!(expected.remove(&event), "{event} instead of {expected:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_hears_each_expiry_of_every_group_once() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut writer = site.connect(n(2)).await;
    let set = "CONFIG SET notify-keyspace-events Ex$";
    assert_eq!(writer.retry(set).await, "OK");
    let mut subscribers = Vec::new();
    for id in [1, 2, 3].map(n) {
        subscribers.push(subscribe(&site, id).await);
    }
    for (options, names) in [("PX 20", &["set", "expired"][..]), ("", &["set"])] {
        let mut expected = Vec::new();
        for key in [&a, &b, &c] {
            writer.write(&format!("SET {key} v {options}")).await;
            expected.extend(names.iter().map(|name| (*name, key.as_str())));
        }
        for subscriber in &mut subscribers {
            hear(subscriber, &expected).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_follow_a_flush_of_several_groups_fire_their_events() {
    let site = Site::sharded().await;
    let keys = site.key_per_group().await;
    let mut writer = site.connect(n(2)).await;
    writer.retry("CONFIG SET notify-keyspace-events E$").await;
    // The first node has no replica of the third group.
    let mut subscribers = [subscribe(&site, n(1)).await, subscribe(&site, n(2)).await];
    for _ in 0..3 {
        for key in &keys {
            writer.write(&format!("SET {key} v")).await;
        }
        for subscriber in &mut subscribers {
            hear(subscriber, &keys.each_ref().map(|key| ("set", &**key))).await;
        }
        writer.write("FLUSHALL").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_are_committed_with_a_flush_of_several_groups_fire_their_events() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut writer = site.connect(n(2)).await;
    writer.retry("CONFIG SET notify-keyspace-events E$").await;
    let mut subscribers = [subscribe(&site, n(1)).await, subscribe(&site, n(2)).await];
    let script = "redis.call('mset',KEYS[1],1,KEYS[3],1);redis.call('flushall');\
                  redis.call('set',KEYS[2],1)";
    for _ in 0..3 {
        assert_eq!(writer.call(&format!("EVAL {script} 3 {a} {b} {c}")).await, "nil");
        writer.send(&format!("MULTI\nSET {{{c}}}2 v\nFLUSHALL\nEXEC")).await;
        writer.expect(&["OK", "QUEUED", "QUEUED", "[OK OK]"]).await;
        for subscriber in &mut subscribers {
            let keys = [&a, &b, &c, &format!("{{{c}}}2")];
            hear(subscriber, &keys.map(|key| ("set", &**key))).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_fire_once_across_a_failover_a_restart_and_a_new_group() {
    let mut site = Site::of(3).await;
    let [leader, other, last] = site.roles().await;
    let mut writer = site.connect(other).await;
    writer.retry("CONFIG SET notify-keyspace-events E$").await;
    let mut subscriber = subscribe(&site, last).await;
    let mut write_and_hear = async |subscribers: &mut [&mut Client], round: usize| {
        for key in (0..10).map(|number| format!("{round}-{number}")) {
            writer.write(&format!("SET {key} v")).await;
            for subscriber in &mut *subscribers {
                hear(subscriber, &[("set", &key)]).await;
            }
        }
    };
    write_and_hear(&mut [&mut subscriber], 0).await;
    site.kill(leader);
    write_and_hear(&mut [&mut subscriber], 1).await;
    site.cluster.start(leader).await;
    site.listen(leader);
    let mut returned = site.connect(leader).await;
    returned.retry("GET k").await;
    returned.until("CONFIG GET notify-keyspace-events", "$E").await;
    let mut returned = subscribe(&site, leader).await;
    write_and_hear(&mut [&mut subscriber, &mut returned], 2).await;
    let join = |it: &kv_node::api::shards::Configuration| it.join(group(2), vec![leader, other]);
    change(&site.cluster.handle(other), join).await;
    write_and_hear(&mut [&mut subscriber, &mut returned], 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_without_a_net_change_fires_its_events() {
    let site = Site::of(1).await;
    let mut writer = site.connect(n(1)).await;
    let set = "CONFIG SET notify-keyspace-events EA";
    assert_eq!(writer.retry(set).await, "OK");
    let mut subscriber = subscribe(&site, n(1)).await;
    let script = "EVAL redis.call('rpush','q',1);return(redis.call('lpop','q')) 0";
    assert_eq!(writer.call(script).await, "1");
    hear(&mut subscriber, &[("rpush", "q"), ("lpop", "q"), ("del", "q")]).await;
}
