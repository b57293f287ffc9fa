//! Publishing and subscribing.

use super::{Client, Site, compare_with_redis};
use crate::cluster::n;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_gives_the_same_replies() {
    compare_with_redis(
        "UNSUBSCRIBE \n PUNSUBSCRIBE \n SUNSUBSCRIBE \n UNSUBSCRIBE a b \n SUBSCRIBE
        PUBLISH a b \n PUBLISH a \n SPUBLISH a b \n ECHO between \n PUBLISH a b
        PUBSUB \n PUBSUB bogus \n PUBSUB NUMSUB \n PUBSUB NUMSUB a b \n PUBSUB NUMPAT x
        PUBSUB CHANNELS a b \n PUBSUB SHARDCHANNELS \n PUBSUB SHARDNUMSUB a
        SUBSCRIBE a b a \n PSUBSCRIBE p* \n SSUBSCRIBE s \n PING \n PING x \n PING x y \n GET k
        PUBSUB NUMSUB a s c \n PUBSUB CHANNELS a* \n PUBSUB NUMPAT \n PUBSUB SHARDCHANNELS
        UNSUBSCRIBE b c \n UNSUBSCRIBE \n UNSUBSCRIBE \n PUNSUBSCRIBE \n GET k \n SUNSUBSCRIBE
        PING \n MULTI \n PUBLISH a b \n SET k v \n PUBSUB NUMPAT \n PUBLISH a c \n GET k \n EXEC
        MULTI \n SUBSCRIBE a \n EXEC \n RESET \n PUBSUB NUMSUB a \n PING",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_reach_and_count_the_subscribers_of_all_nodes_in_order() {
    let site = Site::sharded().await;
    let mut first = site.connect(n(1)).await;
    let mut second = site.connect(n(2)).await;
    let mut third = site.connect(n(3)).await;
    assert_eq!(first.call("SUBSCRIBE news").await, "[subscribe news 1]");
    second.call("HELLO 3").await;
    second.send("SUBSCRIBE news\nPSUBSCRIBE n*").await;
    second.expect(&[">[subscribe news 1]", ">[psubscribe n* 2]"]).await;
    assert_eq!(third.call("SSUBSCRIBE news").await, "[ssubscribe news 1]");
    for id in [1, 2, 3].map(n) {
        let mut publisher = site.connect(id).await;
        let queries =
            "PUBSUB NUMSUB news x\nPUBSUB CHANNELS\nPUBSUB NUMPAT\nPUBSUB SHARDNUMSUB news";
        publisher.send(queries).await;
        publisher.expect(&["[news 2 x 0]", "[news]", "1", "[news 1]"]).await;
        let pipeline = (0..200).map(|number| format!("PUBLISH news {number}\n"));
        publisher.send(&pipeline.collect::<String>()).await;
        for number in 0..200 {
            assert_eq!(publisher.next().await, "3");
            assert_eq!(first.next().await, format!("[message news {number}]"));
            assert_eq!(second.next().await, format!(">[message news {number}]"));
            assert_eq!(second.next().await, format!(">[pmessage n* news {number}]"));
        }
        assert_eq!(publisher.call("SPUBLISH news x").await, "1");
        assert_eq!(third.next().await, "[smessage news x]");
    }
    drop((first, second));
    let mut observer = site.connect(n(3)).await;
    observer.until("PUBSUB NUMSUB news", "[news 0]").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishing_needs_no_leader_and_reaches_a_node_that_has_returned() {
    let mut site = Site::of(3).await;
    let [leader, other, last] = site.roles().await;
    let mut subscribers = Vec::new();
    for id in [leader, other, last] {
        subscribers.push(site.connect(id).await);
        subscribers.last_mut().unwrap().call("SUBSCRIBE c").await;
    }
    let mut publisher = site.connect(last).await;
    assert_eq!(publisher.call("PUBLISH c before").await, "3");
    site.kill(leader);
    site.kill(other);
    publisher.until("PUBSUB NUMSUB c", "[c 1]").await;
    assert_eq!(publisher.call("PUBLISH c alone").await, "1");
    (subscribers[2].expect(&["[message c before]", "[message c alone]"])).await;
    site.cluster.start(leader).await;
    site.listen(leader);
    let mut returned = site.connect(leader).await;
    returned.retry("SUBSCRIBE c").await;
    publisher.until("PUBSUB NUMSUB c", "[c 2]").await;
    assert_eq!(publisher.call("PUBLISH c again").await, "2");
    assert_eq!(returned.next().await, "[message c again]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_publishes_only_if_it_commits() {
    let site = Site::of(1).await;
    let (mut subscriber, mut client) = (site.connect(n(1)).await, site.connect(n(1)).await);
    subscriber.call("SUBSCRIBE c").await;
    let script = "WATCH k \n SET k 1 \n MULTI \n PUBLISH c aborted \n EXEC
        MULTI \n PUBLISH c discarded \n DISCARD \n MULTI \n PUBLISH c committed \n INCR k \n EXEC";
    client.send(script).await;
    client.expect(&["OK", "OK", "OK", "QUEUED", "nil", "OK", "QUEUED", "OK"]).await;
    client.expect(&["OK", "QUEUED", "QUEUED", "[1 2]"]).await;
    subscriber.send("UNSUBSCRIBE").await;
    subscriber.expect(&["[message c committed]", "[unsubscribe c 0]"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_subscriber_is_disconnected_without_a_gap_and_the_others_go_on() {
    let site = Site::of(1).await;
    let (mut slow, mut quick) = (site.connect(n(1)).await, site.connect(n(1)).await);
    let mut publisher = site.connect(n(1)).await;
    slow.call("SUBSCRIBE c").await;
    quick.call("SUBSCRIBE c").await;
    let filler = "x".repeat(1 << 20);
    let mut sent = 0;
    while publisher.call(&format!("PUBLISH c {sent}:{filler}")).await == "2" {
        assert!(quick.next().await.starts_with(&format!("[message c {sent}:")));
        sent += 1;
        assert!(sent < 200, "the limit is 32 MiB");
    }
    assert!(sent > 32, "{sent}");
    let mut received = 0;
    while let Some(message) = slow.try_next().await {
        assert!(message.starts_with(&format!("[message c {received}:")));
        received += 1;
    }
    assert!(received < sent);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn channel_rules_are_enforced_and_losing_a_channel_closes_the_connection() {
    let site = Site::of(3).await;
    let mut admin = site.connect(n(1)).await;
    let rules = "ACL SETUSER app on nopass +@all &news.* &alerts";
    assert_eq!(admin.retry(rules).await, "OK");
    let sign_in = async || -> Client {
        let mut client = site.connect(n(2)).await;
        client.until("AUTH app x", "OK").await;
        client
    };
    let (mut news, mut alerts) = (sign_in().await, sign_in().await);
    let denied = ["PUBLISH other x", "SUBSCRIBE alerts x", "PSUBSCRIBE news.a*", "SSUBSCRIBE x"];
    for line in denied {
        let reply = news.retry(line).await;
        assert_eq!(reply, "-NOPERM No permissions to access a channel");
    }
    assert!(news.retry("ACL LOG 1").await.contains("reason channel"));
    assert_eq!(news.retry("PUBLISH news.a x").await, "0");
    assert_eq!(news.retry("PSUBSCRIBE news.*").await, "[psubscribe news.* 1]");
    assert_eq!(alerts.retry("SUBSCRIBE alerts").await, "[subscribe alerts 1]");
    admin.retry("ACL SETUSER app resetchannels &alerts").await;
    assert_eq!(news.try_next().await, None);
    assert_eq!(admin.retry("PUBLISH alerts x").await, "1");
    assert_eq!(alerts.next().await, "[message alerts x]");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_counts_the_subscribers_of_all_nodes_and_a_muted_client_gets_its_confirmations() {
    let site = Site::sharded().await;
    let (mut client, mut subscriber) = (site.connect(n(1)).await, site.connect(n(2)).await);
    subscriber.send("CLIENT REPLY OFF \n PING \n SUBSCRIBE a b \n PING \n UNSUBSCRIBE b").await;
    subscriber.expect(&["[subscribe a 1]", "[subscribe b 2]", "[unsubscribe b 1]"]).await;
    let script = "EVAL return(redis.call(unpack(ARGV))) 0";
    client.until(&format!("{script} PUBSUB NUMSUB a b"), "[a 1 b 0]").await;
    for line in [
        "PUBSUB CHANNELS",
        "PUBSUB NUMPAT",
        "PUBSUB SHARDNUMSUB a",
        "PUBSUB HELP",
        "CLUSTER MYID",
        "COMMAND COUNT",
    ] {
        assert_eq!(client.retry(&format!("{script} {line}")).await, client.retry(line).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_counts_the_subscribers_of_all_nodes() {
    let site = Site::of(3).await;
    site.until_introduced().await;
    let mut subscribers = Vec::new();
    for (id, line) in [(1, "SUBSCRIBE news"), (2, "SUBSCRIBE news"), (3, "PSUBSCRIBE n*")] {
        subscribers.push(site.connect(n(id)).await);
        subscribers.last_mut().unwrap().call(line).await;
    }
    let mut publisher = site.connect(n(1)).await;
    // Patterns at other nodes count once the cluster has raised its level.
    publisher.until("EVAL return(redis.call('publish','never',1)) 0", "1").await;
    assert_eq!(publisher.retry("EVAL return(redis.call('publish','news',1)) 0").await, "3");
    assert_eq!(publisher.retry("EVAL return(redis.call('publish','other',1)) 0").await, "0");
    assert_eq!(subscribers[1].next().await, "[message news 1]");
}
