//! Scripts and renames whose keys are in several groups.

use core::time::Duration;

use kv_node::api::PinnedReplies;

use super::Site;
use crate::cluster::n;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_between_groups_keeps_the_deadline() {
    const DEADLINE: &str = "99999999999999";
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut client = site.connect(n(2)).await;
    client.write(&format!("SET {a} v PXAT {DEADLINE}")).await;
    for round in 0..5 {
        assert_eq!(client.write(&format!("RENAME {a} {b}")).await, "OK");
        let renames = format!("MULTI\nRENAME {b} {c}\nRENAME {c} {a}");
        let commits = async || {
            client.send(&renames).await;
            client.expect(&["OK", "QUEUED", "QUEUED"]).await;
            client.call(&format!("KONTIKI.ONCE r{round} EXEC")).await == "[OK OK]"
        };
        testkit::clock::eventually(testkit::DEADLINE, "the commit", commits).await;
    }
    assert_eq!(client.retry(&format!("PEXPIRETIME {a}")).await, DEADLINE);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_with_a_token_and_a_large_reply_is_committed() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut client = site.connect(n(2)).await;
    client.write(&format!("SETRANGE {c} 9000000 x")).await;
    client.write(&format!("RPUSH {a} job")).await;
    let commands = format!("MULTI\nGET {c}\nGET {c}\nLMOVE {a} {b} LEFT RIGHT");
    let commits = async || {
        client.send(&commands).await;
        client.expect(&["OK", "QUEUED", "QUEUED", "QUEUED"]).await;
        let reply = client.call("KONTIKI.ONCE t EXEC").await;
        // After an unknown outcome, a retry finds that the reply was too large to be saved.
        !reply.starts_with('-') || reply.starts_with("-ERR")
    };
    testkit::clock::eventually(testkit::DEADLINE, "the commit", commits).await;
    assert_eq!(client.retry(&format!("LRANGE {b} 0 -1")).await, "[job]");
}

/// Each node reads undeclared keys and pages from its own replicas, most of which are followers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_sees_the_latest_pages_of_every_group() {
    let site = Site::sharded().await;
    let keys = site.key_per_group().await;
    let counts = keys.each_ref().map(|key| format!("#redis.call('smembers','{key}')"));
    let script = format!("EVAL return{{{}}} 0", counts.join(","));
    let mut writer = site.connect(n(1)).await;
    for round in 1..=6 {
        let members: Vec<_> = (0..200).map(|it| format!("member-{round}-{it}")).collect();
        let mut reader = site.connect(n(round % 3 + 1)).await;
        for key in &keys {
            let add = format!("SADD {key} {}", members.join(" "));
            assert_eq!(writer.write(&add).await, "200");
        }
        let count = 200 * round;
        let expected = format!("[{count} {count} {count}]");
        assert_eq!(reader.retry(&script).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_of_a_group_without_a_quorum_hold_up_no_others() {
    let mut site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    let set = |key: &str| format!("EVAL return(redis.call('set',KEYS[1],7)) 1 {key}");
    // Node 1 forwards the third group's requests to node 2, which waits for a leader as well.
    for id in [n(1), n(2)] {
        site.kill(id);
        let mut config = site.cluster.config(id);
        config.leader_wait = Duration::from_secs(2);
        let node = site.cluster.try_start_with(config).await.unwrap();
        site.cluster.nodes.insert(id, node);
        site.listen(id);
    }
    // The third group has only two replicas.
    site.kill(n(3));
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.retry(&set(&a)).await, "OK");
    // While its leader's lease lasts, a script could still propose a write, with an unknown outcome.
    client.until(&format!("GET {c}"), "-CLUSTERDOWN").await;
    // Served one by one, these would take longer than the deadline of the next reply.
    let (mut waiting, count) = (Vec::new(), "EVAL return(redis.call('dbsize')) 0");
    for script in [&set(&c), count].repeat(100) {
        let mut other = site.connect(n(1)).await;
        other.send(script).await;
        waiting.push(other);
    }
    assert_eq!(client.retry(&set(&a)).await, "OK");
    for other in &mut waiting {
        let reply = other.next().await;
        assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    }
    // The reply says that nothing was executed.
    let listing = format!("EVAL redis.call('incr',KEYS[1]);redis.call('keys','*') 1 {a}");
    assert!(client.call(&listing).await.starts_with("-CLUSTERDOWN"));
    assert_eq!(client.retry(&format!("GET {a}")).await, "7");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_scripts_of_one_node_publish_in_the_order_of_their_commits() {
    const COUNT: usize = 40;
    let site = Site::of(1).await;
    let mut subscriber = site.connect(n(1)).await;
    subscriber.call("SUBSCRIBE counts").await;
    let mut clients = Vec::new();
    for _ in 0..COUNT {
        clients.push(site.connect(n(1)).await);
    }
    for client in &mut clients {
        let script = "EVAL redis.call('publish','counts',redis.call('incr','n')) 0";
        client.send(script).await;
    }
    for count in 1..=COUNT {
        assert_eq!(subscriber.next().await, format!("[message counts {count}]"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cross_shard_read_uses_more_keys_than_an_entry_has_room_for() {
    let site = Site::sharded().await;
    let mut client = site.connect(n(2)).await;
    let numbers: Vec<_> = (0..66_000).map(|it: u32| it.to_string()).collect();
    for part in numbers.chunks(6_000) {
        client.write(&format!("RPUSH a {}", part.join(" "))).await;
    }
    let reply = client.retry("SORT_RO a BY w* LIMIT 0 2").await;
    assert_eq!(reply, "[0 1]");
}

/// The cross-shard read is cut, and runs again. So must the next read, which the log has pinned.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pinned_read_that_runs_again_releases_its_pin() {
    let site = Site::sharded().await;
    let [a, _, c] = site.key_per_group().await;
    site.connect(n(1)).await.write(&format!("SETRANGE {c} 39999999 x")).await;
    // This node has no replica of the third group, so it cannot foresee the large replies.
    let mut client = site.connect(n(1)).await;
    client.send(&format!("SET {a} v\nMGET {a} {c}\nGET {c}")).await;
    assert_eq!(client.next().await, "OK");
    assert_eq!(client.next().await.len(), "[v ]".len() + 40_000_000);
    assert_eq!(client.next().await.len(), 40_000_000);
    for id in [1, 2, 3].map(n) {
        assert_eq!(PinnedReplies::unclaimed_count(site.cluster.handle(id).database()), 0);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_with_a_token_is_discarded_if_a_watched_key_came_and_went() {
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut client = site.connect(n(2)).await;
    client.write(&format!("RPUSH {a} job")).await;
    for (is_written, expected) in [(true, "nil"), (false, "[job]")] {
        assert_eq!(client.retry(&format!("WATCH {c}")).await, "OK");
        if is_written {
            client.write(&format!("SET {c} v")).await;
            client.write(&format!("DEL {c}")).await;
        }
        client
            .send(&format!("MULTI\nLMOVE {a} {b} LEFT RIGHT\nKONTIKI.ONCE {is_written} EXEC"))
            .await;
        client.expect(&["OK", "QUEUED", expected]).await;
    }
}
