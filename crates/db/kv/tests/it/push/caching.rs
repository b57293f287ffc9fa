//! `CLIENT TRACKING`.

use kv_core::hash_slot;
use wal::disk::MemoryDisk;

use super::{Client, Site, compare_with_redis};
use crate::cluster::{TestCluster, n};
use crate::shards::{change, group, settled};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_gives_the_same_replies() {
    compare_with_redis(
        "CLIENT CACHING yes \n CLIENT TRACKING on PREFIX a \n CLIENT TRACKING on BCAST OPTIN
        CLIENT TRACKING on OPTIN OPTOUT \n CLIENT TRACKING on REDIRECT 99999
        CLIENT TRACKING on REDIRECT x \n CLIENT TRACKING on REDIRECT \n CLIENT TRACKING on bogus
        CLIENT TRACKING on BCAST PREFIX a PREFIX ab \n CLIENT TRACKING on BCAST PREFIX b PREFIX a
        CLIENT TRACKING on BCAST PREFIX ab \n CLIENT TRACKINGINFO \n CLIENT TRACKING on
        CLIENT TRACKING off \n CLIENT TRACKING on OPTIN NOLOOP \n CLIENT GETREDIR
        CLIENT CACHING no \n CLIENT CACHING x \n CLIENT CACHING yes \n CLIENT TRACKINGINFO \n PING
        CLIENT TRACKINGINFO \n CLIENT CACHING yes \n GET \n CLIENT TRACKINGINFO
        CLIENT TRACKING on OPTOUT \n RESET \n CLIENT GETREDIR",
    )
    .await;
}

async fn tracking(site: &Site, options: &str) -> Client {
    let mut client = site.connect(n(1)).await;
    client.call("HELLO 3").await;
    let reply = client.retry(&format!("CLIENT TRACKING on {options}")).await;
    assert_eq!(reply, "OK");
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_at_any_node_invalidates_a_key_of_any_group_once_per_read() {
    let site = Site::sharded().await;
    let keys = site.key_per_group().await;
    let (mut reader, mut writer) = (tracking(&site, "").await, site.connect(n(3)).await);
    for key in &keys {
        let marker = format!("{{{key}}}marker");
        assert_eq!(reader.retry(&format!("GET {key}")).await, "nil");
        assert_eq!(reader.retry(&format!("EXISTS {marker}")).await, "0");
        for written in [key, key, &marker] {
            writer.write(&format!("SET {written} v")).await;
        }
        for invalid in [key, &marker] {
            assert_eq!(reader.next().await, format!(">[invalidate [{invalid}]]"));
        }
    }
    writer.retry("FLUSHALL").await;
    assert_eq!(reader.next().await, ">[invalidate nil]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reads_in_pipelined_scripts_in_transactions_and_after_blocking_are_invalidated() {
    let site = Site::sharded().await;
    let mut writer = site.connect(n(3)).await;
    let mut reader = tracking(&site, "").await;
    reader.send("EVAL_RO return 1 first\r\nEVAL redis.call('get','second') 0").await;
    assert_eq!([reader.next().await, reader.next().await], ["nil", "nil"]);
    writer.write("SET first v").await;
    writer.write("SET second v").await;
    assert_eq!(reader.next().await, ">[invalidate [second]]");

    let list = format!("CLIENT LIST ID {}", reader.call("CLIENT ID").await);
    reader.send("XREAD BLOCK 0 STREAMS stream 0").await;
    site.connect(n(1)).await.until(&list, "flags=b").await;
    writer.write("XADD stream 1-0 f v").await;
    while !reader.next().await.contains("1-0") {}
    writer.write("XADD stream 2-0 f v").await;
    assert_eq!(reader.next().await, ">[invalidate [stream]]");

    for (mode, line) in [("off", "CLIENT TRACKING on"), ("on OPTIN", "CLIENT CACHING yes")] {
        let mut reader = site.connect(n(1)).await;
        reader.call("HELLO 3").await;
        reader.retry(&format!("CLIENT TRACKING {mode}")).await;
        for line in ["MULTI", line, "EXISTS key", "EXEC"] {
            reader.call(line).await;
        }
        writer.write("SET key v").await;
        assert_eq!(reader.next().await, ">[invalidate [key]]");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_mode_selects_the_keys_and_a_redirect_the_connection() {
    let site = Site::of(1).await;
    let (mut subscriber, mut idle) = (site.connect(n(1)).await, site.connect(n(1)).await);
    idle.call("HELLO 3").await;
    let ids = [subscriber.call("CLIENT ID").await, idle.call("CLIENT ID").await];
    subscriber.call("SUBSCRIBE __redis__:invalidate").await;
    let mut opt_in = tracking(&site, &format!("OPTIN REDIRECT {}", ids[0])).await;
    let mut opt_out = tracking(&site, &format!("OPTOUT REDIRECT {}", ids[1])).await;
    let mut broadcast = tracking(&site, "BCAST PREFIX b PREFIX d").await;
    let script = "GET a \n CLIENT CACHING yes \n GET b \n GET c
        CLIENT CACHING yes \n MULTI \n GET x \n GET d \n EXEC";
    opt_in.send(script).await;
    while opt_in.next().await != "[nil nil]" {}
    let script = "CLIENT CACHING no \n GET a \n GET b \n GET d";
    opt_out.send(script).await;
    opt_out.expect(&["OK", "nil", "nil", "nil"]).await;
    let mut writer = site.connect(n(1)).await;
    writer.call("MSET a 1 b 1 c 1 d 1").await;
    for key in ["b", "d"] {
        let message = format!("[message __redis__:invalidate [{key}]]");
        assert_eq!(subscriber.next().await, message);
        for client in [&mut idle, &mut broadcast] {
            assert_eq!(client.next().await, format!(">[invalidate [{key}]]"));
        }
    }
    drop((opt_in, opt_out, broadcast));
    writer.until("INFO clients", "tracking_clients:0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn noloop_withholds_only_a_clients_own_writes() {
    let site = Site::of(1).await;
    let mut writer = site.connect(n(1)).await;
    for options in ["NOLOOP", "BCAST NOLOOP"] {
        let mut client = tracking(&site, options).await;
        let own = "GET a \n GET b \n SET a 1 \n SET a 2 NX \n MULTI \n INCR a \n EXEC";
        client.send(own).await;
        let replies = ["nil", "nil", "OK", "nil", "OK", "QUEUED", "[2]"];
        client.expect(&replies).await;
        for key in ["b", "a"] {
            writer.call(&format!("SET {key} other")).await;
            assert_eq!(client.next().await, format!(">[invalidate [{key}]]"));
        }
        writer.call("FLUSHALL").await;
        assert_eq!(client.next().await, ">[invalidate nil]");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn noloop_withholds_a_scripts_writes_and_not_the_next_change() {
    let site = Site::sharded().await;
    check_noloop_scripts(&site).await;
    crate::staging::scale_down(&site.cluster);
    check_noloop_scripts(&site).await;
}

async fn check_noloop_scripts(site: &Site) {
    let keys = site.key_per_group().await;
    let (mut client, mut writer) = (tracking(site, "NOLOOP").await, site.connect(n(1)).await);
    let (key, other) = (&keys[0], &keys[1]);
    for calls in [
        "@('set',K,2)",
        "@('del',K)",
        "@('get',K)",
        "@('del',K)@('rpush',K,1)@('rpush',K,2)",
        "@('set',K,2)@('del',K)",
        "@('setbit',K,9,1)@('setbit',K,90000,1)",
        "@('set',K,2)@('set',KEYS[2],2)",
    ] {
        for before in [format!("DEL {key}"), format!("SETRANGE {key} 100000 x")] {
            writer.retry(&before).await;
            client.retry(&format!("EXISTS {key}")).await;
            let script = calls.replace('@', "redis.call").replace(",K,", ",KEYS[1],");
            let script = script.replace(",K)", ",KEYS[1])");
            assert_eq!(client.retry(&format!("EVAL {script} 2 {key} {other}")).await, "nil");
            assert_eq!(client.call("PING").await, "PONG", "{before}, {calls}");
            writer.retry(&format!("SET {key} other")).await;
            assert_eq!(client.next().await, format!(">[invalidate [{key}]]"), "{before}, {calls}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_to_a_client_of_another_node_is_refused() {
    let site = Site::of(3).await;
    let (mut target, mut reader) = (site.connect(n(1)).await, site.connect(n(2)).await);
    let request = format!("CLIENT TRACKING on REDIRECT {}", target.call("CLIENT ID").await);
    assert!(reader.retry(&request).await.contains("does not exist"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalidations_do_not_wait_for_a_remote_replica_that_cannot_write_its_log() {
    let (mut cluster, disk) = (TestCluster::new(4), MemoryDisk::new());
    cluster.disks.insert(n(2), disk.clone());
    for node in 1..=4 {
        cluster.start(n(node)).await;
    }
    cluster.leader().await;
    let (handle, nodes) = (cluster.handle(n(1)), vec![n(2), n(3), n(4)]);
    change(&handle, |it| it.join(group(2), nodes.clone())).await;
    let slots = settled(&handle).await.held_by(group(2));
    let mut keys = (0..).map(|number| format!("key{number}"));
    let key = keys.find(|it| slots.contains(hash_slot(it.as_bytes()))).unwrap();
    let site = Site::around(cluster);
    // Node 1 follows the group at node 2, whose id is the lowest.
    let (mut reader, mut writer) = (tracking(&site, "").await, site.connect(n(3)).await);
    assert_eq!(reader.retry(&format!("GET {key}")).await, "nil");
    let used = disk.names().into_iter().map(|it| disk.content(&it).len() as u64);
    disk.set_capacity(Some(used.sum()));
    // It exceeds the space that the log has preallocated.
    writer.write(&format!("SET {key} {}", "v".repeat(3 << 20))).await;
    assert!(reader.next().await.starts_with(">[invalidate "));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_are_dropped_as_in_redis() {
    compare_with_redis(
        "PING \n CLIENT REPLY OFF \n SET a 1 \n NOSUCH \n CLIENT REPLY SKIP \n INCR a \n GET a
        CLIENT REPLY ON \n CLIENT REPLY SKIP \n GET a \n GET a \n CLIENT REPLY SKIP \n INCR a
        INCR a \n CLIENT REPLY SKIP \n PUBLISH c x \n PUBLISH c x \n CLIENT REPLY SKIP
        EVAL return(1) 0 \n EVAL return(2) 0 \n CLIENT REPLY SKIP \n CLIENT REPLY SKIP \n ECHO a
        ECHO b \n CLIENT REPLY SKIP \n CLIENT REPLY ON \n CLIENT REPLY OFF \n RESET \n GET a",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalidation_is_queued_before_a_write_at_the_same_node_is_acknowledged() {
    let site = Site::of(1).await;
    let (mut reader, mut writer) = (tracking(&site, "").await, site.connect(n(1)).await);
    writer.call("SET key 0").await;
    // The script's reply fills the output buffer.
    let writes = ["INCR key", "EVAL redis.call('incr','key');return('x'):rep(3e5) 1 key"];
    for count in 0..100_usize {
        assert_eq!(reader.call("GET key").await, count.to_string());
        writer.call(writes[count % 2]).await;
        reader.send("PING").await;
        reader.expect(&[">[invalidate [key]]", "PONG"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broadcasts_a_smaller_table_and_a_broken_redirect_are_pushed() {
    let site = Site::of(1).await;
    let (mut writer, mut target) = (site.connect(n(1)).await, tracking(&site, "BCAST").await);
    let id = target.call("CLIENT ID").await;
    target.send("CLIENT REPLY OFF").await;
    writer.call("MSET b 1 a 1").await;
    assert_eq!(target.next().await, ">[invalidate [a b]]");
    let mut reader = tracking(&site, &format!("REDIRECT {id}")).await;
    reader.call("MGET a b").await;
    writer.call("CONFIG SET tracking-table-max-keys 1").await;
    assert_eq!(target.next().await, ">[invalidate [a]]");
    drop(target);
    writer.until("INFO clients", "connected_clients:2").await;
    writer.call("DEL b").await;
    assert_eq!(reader.next().await, format!(">[tracking-redir-broken {id}]"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flush_of_empty_groups_and_a_forced_eviction_invalidate_before_the_next_reply() {
    let site = Site::sharded().await;
    let mut client = tracking(&site, "").await;
    assert_eq!(client.retry("GET missing").await, "nil");
    assert_eq!(client.retry("FLUSHALL").await, "OK");
    client.send("ECHO next").await;
    client.expect(&[">[invalidate nil]", "next"]).await;

    let site = Site::of(1).await;
    let mut client = tracking(&site, "").await;
    client.retry("CONFIG SET maxmemory 100k maxmemory-policy volatile-random").await;
    for line in ["SET volatile v EX 9000", "GET volatile", "SETRANGE large 200000 x"] {
        client.retry(line).await;
    }
    client.send("ECHO next").await;
    client.expect(&[">[invalidate [volatile]]", "next"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_client_gets_its_reply_before_the_invalidation_that_it_causes() {
    let site = Site::sharded().await;
    let (mut client, mut writer) = (tracking(&site, "").await, site.connect(n(1)).await);
    for tag in 0..10 {
        client.retry(&format!("LLEN {{{tag}}}to")).await;
        client.send(&format!("BRPOPLPUSH {{{tag}}}from {{{tag}}}to 0")).await;
        writer.until("INFO clients", "blocked_clients:1").await;
        writer.write(&format!("RPUSH {{{tag}}}from job")).await;
        client.expect(&["job", &format!(">[invalidate [{{{tag}}}to]]")]).await;
    }
}
